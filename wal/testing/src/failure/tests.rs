use super::*;

/// What is in the test's folder after a test with this end.
fn left_by(end: fn()) -> Vec<String> {
    let (scratch, folder) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let cluster = scratch.path().join("cluster");
    fs::create_dir_all(cluster.join("c/n1")).unwrap();
    for name in ["log", "c/n1/synapsed.log", "c/n1/synapse.toml"] {
        fs::write(cluster.join(name), name).unwrap();
    }
    let logs = Logs::kept_in(folder.path(), &cluster);
    assert_eq!(fs::read_link(folder.path().join("cluster.running")).unwrap(), cluster);
    drop(std::panic::catch_unwind(move || {
        let _logs = logs;
        end();
    }));
    let mut find = std::process::Command::new("find");
    let found = crate::output(find.arg(folder.path()).args(["!", "-type", "d", "-printf", "%P\n"]));
    let mut names = Vec::from_iter(found.lines().map(str::to_owned));
    names.sort();
    names
}

#[test]
fn a_test_that_fails_leaves_its_logs_and_one_that_passes_leaves_nothing() {
    assert_eq!(left_by(|| {}), [""; 0]);
    assert_eq!(
        left_by(|| out_of_time("an answer")),
        ["cluster/c/n1/synapsed.log", "cluster/log"]
    );
}
