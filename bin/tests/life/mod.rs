//! The life of a cluster in the commands that an operator types, with nothing set up beforehand. Each story is a script.

use std::path::{Path, PathBuf};

use synapse_wal_testing::Page;

use crate::programs::program;

const GROW: &str = include_str!("grow.sh");
const LOSS: &str = include_str!("loss.sh");
const BANK: &str = include_str!("bank.sh");
const SECOND: &str = include_str!("second.sh");
const SOURCE: &str = include_str!("source.sh");
const FEEDING: &str = include_str!("feeding.sh");
const S3: &str = include_str!("s3.sh");
/// Six unoptimised daemons can starve a writer for longer than the default allows.
const PATIENT: &str = "OPTIONS=(--set endpoint.failover-after=10s)\n";
const DIRECTORY: &str = "mkdir archive\nSTORE=$HOME/archive\n";
/// What the stories find in their directory.
const FILES: [(&str, &str); 6] = [
    ("sample.sql", include_str!("sample.sql")),
    ("tickets.py", include_str!("tickets.py")),
    ("orms.py", include_str!("drivers/orms.py")),
    ("clients.js", include_str!("drivers/clients.js")),
    ("Outbox.java", include_str!("drivers/Outbox.java")),
    ("Jdbc.java", include_str!("drivers/Jdbc.java")),
];

fn installed(name: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../.servers").join(name);
    path.canonicalize().expect("`.ci/prerequisites test` installs it")
}

fn weed() -> String {
    format!("WEED={:?}\n", installed("s3/bin/weed"))
}

fn tell(base_port: u16, stories: &[&str]) {
    let programs = ["synapsed", "synapsectl", "wal-archive", "pitr-restore"].map(program);
    let page = Page::reader(&programs.each_ref().map(|path| path.to_str().expect("a plain path")));
    for (name, text) in FILES {
        std::fs::write(page.home().join(name), text).expect("there is room in /tmp");
    }
    let [oldest, old, new, servers] = ["14/bin", "15/bin", "18/bin", "."].map(installed);
    let given = format!(
        "BASE={base_port} OLDEST={oldest:?} OLD={old:?} NEW={new:?} SERVERS={servers:?}\nPATH=$PATH:$OLD:$NEW\n"
    );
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
    tell(8100, &[&weed(), S3, GROW, include_str!("upgrade.sh"), LOSS]);
}

#[test]
fn a_cluster_of_three_nodes_gets_a_second_cell_in_eight_steps() {
    tell(8300, &[PATIENT, DIRECTORY, GROW, include_str!("cell.sh")]);
}

#[test]
fn a_cluster_of_two_cells_gets_through_a_bad_delete_the_loss_of_one_and_the_loss_of_all_with_s3() {
    tell(
        8400,
        &[PATIENT, &weed(), S3, GROW, BANK, SECOND, include_str!("disasters.sh")],
    );
}

#[test]
fn a_cell_comes_back_alone_after_moves_that_its_archive_lacks() {
    tell(8500, &[DIRECTORY, BANK, include_str!("lone.sh")]);
}

#[test]
fn a_cluster_of_two_cells_is_run_from_any_node_and_goes_from_15_to_18_under_load() {
    tell(
        8600,
        &[PATIENT, DIRECTORY, GROW, BANK, SECOND, include_str!("one_view.sh")],
    );
}

#[test]
fn restores_in_a_hurry_undo_no_good_change_keep_the_rules_and_make_no_second_cluster() {
    tell(7700, &[DIRECTORY, include_str!("hurry.sh")]);
}

#[test]
fn status_fails_for_a_cell_that_is_down_and_names_the_cause_first() {
    tell(7600, &[DIRECTORY, include_str!("outage.sh")]);
}

#[test]
fn scheduled_checks_find_a_lost_row_and_a_damaged_archive() {
    tell(8700, &[DIRECTORY, include_str!("checks.sh")]);
}

#[test]
fn two_clusters_and_a_subscriber_share_a_server_and_an_endpoint_is_reconfigured() {
    tell(8200, &[include_str!("neighbours.sh")]);
}

#[test]
fn a_managed_server_of_14_becomes_three_nodes_of_18_under_load_and_each_step_is_killed() {
    tell(8800, &[PATIENT, SOURCE, include_str!("import.sh")]);
}

#[test]
fn an_import_names_its_obstacles_takes_several_sources_and_leaves_them_as_they_were() {
    tell(8900, &[PATIENT, SOURCE, include_str!("obstacles.sh")]);
}

#[test]
fn an_import_whose_first_node_was_resynced_is_compared_before_its_switch() {
    tell(9400, &[PATIENT, SOURCE, include_str!("resync.sh")]);
}

#[test]
fn an_import_of_ten_times_the_rows_needs_no_more_memory() {
    tell(9000, &[PATIENT, SOURCE, include_str!("memory.sh")]);
}

#[test]
fn a_type_keeps_its_oid_for_five_drivers_through_a_join_a_failover_and_a_move() {
    tell(9100, &[PATIENT, include_str!("types.sh"), include_str!("drivers.sh")]);
}

#[test]
fn a_node_whose_types_have_other_oids_is_named_until_it_is_replaced() {
    let many = "OPTIONS+=(--set cluster.writers=many)\n";
    tell(
        9200,
        &[PATIENT, many, include_str!("types.sh"), include_str!("oids.sh")],
    );
}

#[test]
fn a_writer_whose_metadata_log_is_closed_still_checks_keys_in_all_cells() {
    tell(9900, &[include_str!("closed_log.sh")]);
}

#[test]
fn a_region_is_lost_and_evicted_and_gets_the_writer_back() {
    tell(9300, &[include_str!("regions.sh")]);
}

#[test]
fn a_feed_brings_a_subscriber_through_a_failover_and_is_lost_before_it_stops_writes() {
    tell(
        9500,
        &[PATIENT, include_str!("shop.sh"), FEEDING, include_str!("feed.sh")],
    );
}

#[test]
fn a_subscriber_of_two_cells_gets_what_that_of_one_server_gets() {
    tell(7900, &[PATIENT, include_str!("one_feed.sh")]);
}

#[test]
fn debezium_gets_each_row_of_an_outbox_through_a_failover_and_a_move() {
    tell(
        9700,
        &[
            PATIENT,
            include_str!("tenants.sh"),
            FEEDING,
            include_str!("outbox.sh"),
            include_str!("unread.sh"),
        ],
    );
}

#[test]
fn an_imported_server_follows_the_cluster_and_takes_the_applications_back() {
    tell(9800, &[PATIENT, SOURCE, include_str!("way_back.sh")]);
}

#[test]
fn no_password_of_an_import_is_in_ps_a_log_or_the_wal() {
    tell(7800, &[SOURCE, include_str!("secrets.sh")]);
}

#[test]
fn a_tenant_with_a_home_is_in_no_file_of_another_region_and_homes_outlast_a_restore() {
    tell(9600, &[PATIENT, DIRECTORY, BANK, include_str!("homes.sh")]);
}

#[test]
fn extensions_get_through_a_failover_or_are_refused_by_name() {
    tell(7200, &[PATIENT, include_str!("extensions.sh")]);
}
