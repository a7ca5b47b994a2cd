//! The commands for one server, on the store that the nodes of a cluster share.

use serde_json::json;
use synapse_wal_testing::{Server, output};
use synapse_wal_xlog::Version;

use crate::commands::{place, until};
use crate::copies::Programs;

#[test]
fn the_store_of_a_cluster_is_described_and_restored_from_the_writer_of_that_time() {
    let (shared, programs) = (place(), Programs::new());
    let store = shared.path().to_str().unwrap();
    std::fs::create_dir(shared.path().join("nodes")).unwrap();
    let note = |folder: &str, cell: &str, terms: &[i64]| {
        let outline = json!({ "cluster": "shop" });
        let plate = json!({ "folder": folder, "cell": cell, "outline": outline, "began": 1, "terms": terms });
        std::fs::write(shared.path().join(format!("nodes/{folder}.json")), plate.to_string()).unwrap();
    };
    let [n1, n2] = ["n1-7", "n2-8"].map(|folder| {
        let (server, own) = (Server::start(Version::V15, 1), format!("{store}/{folder}"));
        output(server.as_owner("mkdir").arg(&own));
        server.psql(&format!("CREATE TABLE node AS SELECT '{folder}' AS folder"));
        programs.base(&own, &server);
        server
    });
    let moment = n1.value("SELECT clock_timestamp()");
    let micros: i64 = n1
        .value("SELECT (extract(epoch FROM now()) * 1e6)::int8")
        .parse()
        .unwrap();
    for (server, folder) in [(&n1, "n1-7"), (&n2, "n2-8")] {
        server.psql("CREATE TABLE later ()");
        programs.base(&format!("{store}/{folder}"), server);
    }
    note("n1-7", "main", &[1, micros + 1]);
    note("n2-8", "main", &[2]);

    let said = programs.archive(&n1, "info", store, &[]);
    assert_eq!(said.matches("restorable from").count(), 2, "{said}");
    assert!(said.contains(&format!("{store}/n2-8")), "{said}");
    let restored = programs.restore(store, &["--target-time", &moment]);
    until(&restored, "SELECT pg_get_wal_replay_pause_state()", "paused");
    assert_eq!(restored.value("TABLE node"), "n2-8");

    // Where no folder is the right one for certain, they are listed.
    let refuses = |program: &str, words: &[&str]| {
        let said = programs
            .command(&n1, program)
            .args(words)
            .args(["--store", store])
            .output()
            .unwrap();
        let text = String::from_utf8(said.stderr).unwrap();
        assert_eq!(said.status.code(), Some(3), "{text}");
        assert!(
            ["n1-7", "n2-8"]
                .iter()
                .all(|it| text.contains(&format!("{store}/{it}"))),
            "{text}"
        );
    };
    let directory = n1.path().join("restored");
    let plan = ["--plan", "--pgdata", directory.to_str().unwrap()];
    refuses("wal-archive", &["prune"]);
    refuses("pitr-restore", &plan);
    note("n2-8", "b", &[2]);
    refuses("pitr-restore", &[&plan[..], &["--target-time", &moment]].concat());
}
