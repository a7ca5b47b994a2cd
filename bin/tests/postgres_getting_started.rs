//! Follows `docs/start/own-servers.md` and `docs/start/sharding.md` to the letter.

use std::process::Command;

use synapse_wal_testing::Page;

const PAGE: &str = include_str!("../../docs/start/own-servers.md");
/// No configuration of that page names a peer. The first node still has to find the others when it is copied again.
const COPIED_AGAIN: &str = r#"```bash
synapsectl --config "$TRY/n1/synapse.toml" node join --from n3 --replace-local --confirm
timeout 180 bash -c "until grep -q 'deleted all rows' $TRY/n1/log; do sleep 0.2; done"
synapsectl health --ready --wait 3min
[ "$(psql --host=/tmp --port=7541 --username=postgres -At app --command='SELECT count(*) FROM visits')" = 3 ]
```"#;

#[test]
fn a_reader_of_getting_started_ends_with_three_equal_nodes() {
    let page = Page::reader(&[env!("CARGO_BIN_EXE_synapsed"), env!("CARGO_BIN_EXE_synapsectl")]);
    let output = page.follow(&PAGE.replace("## 8.", &format!("{COPIED_AGAIN}\n## 8.")));
    let (said, complained) = (
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
    );
    let logs = Command::new("bash")
        .args(["-c", "for i in 1 2 3; do kill $(cat synapse-try/n$i/pid) $(head -1 synapse-try/pg$i/postmaster.pid); tail -n 20 synapse-try/n$i/log; done 2>/dev/null"])
        .current_dir(page.home())
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{said}\n{complained}\n{}",
        String::from_utf8_lossy(&logs.stdout)
    );
    for node in ["n1", "n2", "n3"] {
        assert!(said.contains(&format!("written through {node}")), "{said}");
    }
    assert!(said.contains("all requirements are met"), "{said}");
}

#[test]
fn a_reader_of_the_first_two_cells_sees_what_the_page_shows() {
    const PAGE: &str = include_str!("../../docs/start/sharding.md");
    const AT_EXIT: &str = r#"```bash
trap 'kill -9 $(jobs -p) 2>/dev/null || true; if cd ~/synapse-cells 2>/dev/null; then tail -n 20 ./*.log >&2; kill -QUIT $(head -qn 1 pg?/postmaster.pid); fi' EXIT
```
"#;
    let page = Page::reader(&[env!("CARGO_BIN_EXE_synapsed"), env!("CARGO_BIN_EXE_synapsectl")]);
    let output = page.follow(&format!("{AT_EXIT}{PAGE}"));
    let [said, complained] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(output.status.success(), "{said}\n{complained}");
    let blocks = PAGE.split("```text\n").skip(1).filter_map(|it| it.split("```").next());
    // Dots stand for what the page leaves out.
    for shown in blocks.flat_map(str::lines).flat_map(|line| line.split('\u{2026}')) {
        assert!(said.contains(shown.trim()), "{shown:?} is not in: {said}");
    }
}
