//! Runs every command of the pages for operators on the servers of `docs/start/own-servers.md`.

mod life;
#[path = "cluster/programs.rs"]
mod programs;

use std::collections::BTreeSet;

use synapse_wal_testing::Page;

const PAGE: &str = concat!(
    include_str!("../../docs/operate/monitor.md"),
    include_str!("../../docs/operate/nodes.md"),
    include_str!("../../docs/operate/upgrade.md"),
    include_str!("../../docs/operate/security.md"),
    include_str!("../../docs/operate/troubleshooting.md")
);
const GETTING_STARTED: &str = include_str!("../../docs/start/own-servers.md");
/// The order in which the commands make sense, and what each must lead to.
const STORY: &str = include_str!("operations.sh");

/// How a command begins.
const FIRST_WORDS: [&str; 8] = [
    "synapsectl ",
    "synapsed ",
    "pg_dump ",
    "pg_dumpall ",
    "cert ",
    "node ",
    "SELECT ",
    "export ",
];

/// The commands of a page: indented lines without their comments, and code within sentences.
fn commands(page: &str) -> BTreeSet<String> {
    let indented = page.lines().filter(|line| line.starts_with("    "));
    let indented = indented.filter_map(|line| line.trim().split("   ").next());
    // Code in a heading is a message.
    let sentences = page.lines().filter(|line| !line.starts_with('#'));
    let within = sentences.flat_map(|line| line.split('`').skip(1).step_by(2));
    let is_command = |text: &&str| FIRST_WORDS.iter().any(|word| text.starts_with(word));
    // The name of a connection.
    let all = indented.chain(within).filter(|text| *text != "synapsed capture");
    all.filter(is_command).map(str::to_owned).collect()
}

#[test]
fn every_command_of_the_operations_page_does_what_it_says() {
    let (servers, _) = GETTING_STARTED.split_once("## 5.").unwrap();
    // The stories of `life` have one writer. The test of that page may run at the same time.
    let servers = servers
        .replace("\n[endpoint]\nlisten = \"127.0.0.1:753$i\"\n", "writers = \"many\"\n")
        .replace("754$i", "757$i")
        .replace("755$i", "758$i")
        .replace("756$i", "759$i");
    let page = Page::reader(&[env!("CARGO_BIN_EXE_synapsed"), env!("CARGO_BIN_EXE_synapsectl")]);
    let output = page.follow(&format!("{servers}\n```bash\n{STORY}\n```\n"));
    let said = [&output.stdout, &output.stderr].map(|said| String::from_utf8_lossy(said));
    assert!(output.status.success(), "{}", said.concat());

    let ran = std::fs::read_to_string(page.home().join("ran")).unwrap();
    let commands = commands(PAGE);
    assert!(commands.len() > 25, "{commands:?}");
    // A sentence may name a command by some of its words.
    let was_run = |command: &str| {
        ran.lines().any(|line| {
            let mut words = line.split(' ');
            command.split(' ').all(|word| words.any(|run| run == word))
        })
    };
    let left: Vec<&String> = commands.iter().filter(|command| !was_run(command)).collect();
    assert!(left.is_empty(), "operations.sh does not run {left:#?}");
}
