//! The life of a cluster in the commands that an operator types, with nothing set up beforehand. Each story is a script.

use std::path::{Path, PathBuf};

use synapse_wal_testing::Page;

const GROW: &str = include_str!("grow.sh");
const LOSS: &str = include_str!("loss.sh");
const DIRECTORY: &str = "mkdir archive\nSTORE=$HOME/archive\n";

fn installed(name: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../.servers").join(name);
    path.canonicalize().expect("`.ci/prerequisites test` installs it")
}

fn tell(base_port: u16, stories: &[&str]) {
    let fetch = Path::new(env!("CARGO_BIN_EXE_synapsed")).with_file_name("wal-archive");
    let programs = [
        env!("CARGO_BIN_EXE_synapsed"),
        env!("CARGO_BIN_EXE_synapsectl"),
        fetch.to_str().expect("a plain path"),
    ];
    let page = Page::reader(&programs);
    std::fs::write(page.home().join("sample.sql"), include_str!("sample.sql")).expect("there is room in /tmp");
    let [old, new] = ["15/bin", "18/bin"].map(installed);
    let given = format!("BASE={base_port} OLD={old:?} NEW={new:?}\nPATH=$PATH:$OLD:$NEW\n");
    let output = page.follow(&format!(
        "```bash\n{given}{}{}```\n",
        include_str!("common.sh"),
        stories.concat()
    ));
    let said = [&output.stdout, &output.stderr].map(|said| String::from_utf8_lossy(said));
    assert!(output.status.success(), "{}", said.concat());
    println!("{}", said[1]);
}

#[test]
fn a_server_becomes_three_nodes_that_get_through_a_bad_night_and_the_loss_of_all() {
    tell(
        8000,
        &[DIRECTORY, GROW, include_str!("night.sh"), LOSS, include_str!("back.sh")],
    );
}

#[test]
fn a_database_goes_from_15_to_18_and_comes_back_from_s3() {
    let weed = format!("WEED={:?}\n", installed("s3/bin/weed"));
    tell(
        8100,
        &[&weed, include_str!("s3.sh"), GROW, include_str!("upgrade.sh"), LOSS],
    );
}

#[test]
fn a_cluster_of_three_nodes_gets_a_second_cell_in_eight_steps() {
    // Seven unoptimised daemons can starve a writer for longer than the default allows.
    let patient = "OPTIONS=(--set endpoint.failover-after=10s)\n";
    tell(8300, &[patient, DIRECTORY, GROW, include_str!("cell.sh")]);
}

#[test]
fn two_clusters_and_a_subscriber_share_a_server_and_an_endpoint_is_reconfigured() {
    tell(8200, &[include_str!("neighbours.sh")]);
}
