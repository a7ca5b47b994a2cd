//! Nodes that hold rows of their own.

use crate::cluster::{Cluster, Server, What};
use crate::load::Load;
use crate::{NAMES, TABLES, fill};

/// Makes a node new again: its database keeps the application's tables, and everything of SynapseDB is removed.
pub(crate) async fn begin_anew(cluster: &mut Cluster, node: &str) {
    cluster.stop(node, What::Engine).await;
    let detached = cluster.detach(node);
    assert!(detached.status.success(), "{detached:?}");
    std::fs::remove_dir_all(cluster.data_dir(node)).unwrap();
    // The daemon creates the data directory again. Its user may differ from the one that runs this test.
    cluster.stop(node, What::Both).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_nodes_that_hold_rows_are_refused_until_one_gives_way() {
    let mut cluster = Cluster::start(&[Server::Own; 2]).await;
    for node in ["n1", "n2"] {
        begin_anew(&mut cluster, node).await;
        cluster.start_again(node, What::Postgres).await;
        cluster.sql(node, TABLES).await;
    }
    fill(&cluster, "n1", 20_000).await;
    fill(&cluster, "n2", 30_000).await;
    for node in ["n1", "n2"] {
        cluster.start_again(node, What::Engine).await;
    }
    for (node, other) in [("n1", "n2"), ("n2", "n1")] {
        let said = async || {
            let status = cluster.status(node).await;
            (status["state"] == "stopped").then_some(status["problems"].to_string())
        };
        let problems = cluster.until("both are refused", said).await;
        assert!(
            problems.contains(&format!("{node} holds rows, and so does {other}")),
            "{problems}"
        );
        let command = format!("synapsectl node join --from {other} --replace-local --confirm");
        assert!(problems.contains(&command), "{problems}");
    }
    let asked = cluster.synapsectl("n2", &["node", "join", "--from", "n1", "--replace-local"]);
    let text = String::from_utf8_lossy(&asked.stderr).into_owned();
    assert_eq!(asked.status.code(), Some(5), "{text}");
    assert!(text.contains("n2 would lose 32000 rows in 3 tables"), "{text}");
    assert_eq!(cluster.number("n2", "SELECT count(*) FROM t").await, 30_000);

    let displaced = "INSERT INTO synapse.displaced VALUES ('public', 't', '\\x00', '{}', '{}', 'n2:1', 1, '[]'); \
         INSERT INTO synapse.rivals VALUES ('public', 't', '\\x00', '\\x01', '[]', '[]', 'n2:1', 2)";
    cluster.sql("n2", displaced).await;
    let load = Load::start(&cluster, &["n1"]);
    replaced(&cluster, "n2", "n1");
    cluster.until_ready().await;
    load.stop().await;
    cluster.equal(&NAMES).await;
    for table in ["displaced", "rivals"] {
        let left = format!("SELECT count(*) FROM synapse.{table}");
        assert_eq!(cluster.number("n2", &left).await, 0, "{table}");
    }
    assert!(cluster.number("n2", "SELECT max(n) FROM t").await <= 20_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_token_does_not_join_while_it_would_lack_something() {
    let mut cluster = Cluster::start(&[Server::Own; 2]).await;
    for node in ["n1", "n2"] {
        begin_anew(&mut cluster, node).await;
        cluster.start_again(node, What::Postgres).await;
        cluster.sql(node, TABLES).await;
    }
    fill(&cluster, "n1", 10).await;
    cluster.sql("n1", "SELECT lo_create(7)").await;
    for node in ["n1", "n2"] {
        cluster.start_again(node, What::Engine).await;
    }
    let is_refused = async || {
        let problems = cluster.status("n2").await["problems"].to_string();
        problems.contains("only n1 has large objects").then_some(())
    };
    cluster.until("n2 is refused", is_refused).await;
    assert_eq!(cluster.number("n2", "SELECT count(*) FROM t").await, 0);
    cluster.sql("n1", "SELECT lo_unlink(7)").await;
    cluster.until_ready().await;
    cluster.equal(&NAMES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_replaced_while_the_others_write_and_keep_what_it_had_sent() {
    let mut cluster = Cluster::start(&[Server::Own; 3]).await;
    cluster.ddl(TABLES).await;
    fill(&cluster, "n1", 20_000).await;
    cluster.settle().await;
    let load = Load::start(&cluster, &["n1", "n2", "n3"]);
    // In its old incarnation the node sent this to some peers only. It must reach all of them.
    cluster.hold("n2", "n3").await;
    cluster.sql("n2", "INSERT INTO t (id, v) VALUES (-1, 'old life')").await;
    cluster
        .until_value("n1", "SELECT count(*) FROM t WHERE v = 'old life'", "1")
        .await;
    replaced(&cluster, "n2", "n1");
    // The API is not available for a moment, because the daemon restarts.
    let again = async || {
        let status = cluster.get("n2", "/v1/status").await.ok()?.json();
        status["join"]["from"].as_str().map(str::to_owned)
    };
    cluster.until("n2 is copied", again).await;
    cluster.resume("n2", "n3").await;
    cluster.until_ready().await;
    load.stop().await;
    cluster.equal(&NAMES).await;
    assert_eq!(
        cluster
            .number("n3", "SELECT count(*) FROM t WHERE v = 'old life'")
            .await,
        1
    );
    for node in ["n1", "n3", "n2"] {
        cluster.kill(node, What::Engine).await;
        cluster.start_again(node, What::Engine).await;
    }
    cluster.until_ready().await;
    cluster.sql_all("INSERT INTO t (v) VALUES ('after')").await;
    cluster.equal(&NAMES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_rows_are_restored_from_a_node_while_it_is_copied() {
    let cluster = Cluster::start(&[Server::Own; 2]).await;
    cluster.ddl(TABLES).await;
    fill(&cluster, "n1", 10).await;
    cluster.settle().await;
    let (into, from) = (&cluster.node("n1").dsn, &cluster.node("n2").dsn);
    let restore = [
        "table", "restore", "t", "--where", "true", "--dsn", into, "--from", from,
    ];
    let said = || String::from_utf8(cluster.synapsectl("n1", &restore).stderr).unwrap();
    // The copy waits for this lock.
    let holder = cluster.session("n1").await;
    holder.batch_execute("BEGIN; LOCK TABLE k").await.unwrap();
    replaced(&cluster, "n2", "n1");
    let has_begun = async || (cluster.number("n2", "SELECT synapse.is_whole()::int").await == 0).then_some(());
    cluster.until("n2 is being copied", has_begun).await;
    assert!(said().contains("was being copied"), "{}", said());
    holder.batch_execute("COMMIT").await.unwrap();
    cluster.until_ready().await;
    assert!(!said().contains("error"), "{}", said());
}

fn replaced(cluster: &Cluster, node: &str, from: &str) {
    let done = cluster.synapsectl(node, &["node", "join", "--from", from, "--replace-local", "--confirm"]);
    assert!(done.status.success(), "{done:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_that_cannot_begin_leaves_the_node_writable() {
    let mut cluster = Cluster::start(&[Server::Own; 2]).await;
    let tables = "CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY)";
    cluster.ddl(tables).await;
    cluster.settle().await;
    // Writes to `a` are refused first. Then `b` is locked for longer than the daemon waits.
    let application = cluster.session("n2").await;
    let lock = "BEGIN; LOCK TABLE b IN ACCESS EXCLUSIVE MODE";
    application.batch_execute(lock).await.unwrap();
    let arguments = ["node", "join", "--from", "n1", "--replace-local", "--confirm"];
    let asked = cluster.synapsectl("n2", &arguments);
    assert!(!asked.status.success(), "{asked:?}");
    cluster.sql("n2", "INSERT INTO a VALUES (1)").await;
    drop(application);
    cluster.equal(&["a", "b"]).await;

    // Neither a source without its server nor one that is down can give a copy.
    for (what, status) in [
        (What::Postgres, "it does not replicate"),
        (What::Engine, "cannot be reached"),
    ] {
        cluster.stop("n1", what).await;
        if what == What::Postgres {
            cluster
                .until_status("n1", "problems", "replication was interrupted")
                .await;
        }
        let said = String::from_utf8(cluster.synapsectl("n2", &arguments).stderr).unwrap();
        assert!(said.contains("nothing was deleted") && said.contains(status), "{said}");
    }
    cluster.sql("n2", "INSERT INTO a VALUES (2)").await;
    assert_eq!(cluster.number("n2", "SELECT count(*) FROM a").await, 2);
}
