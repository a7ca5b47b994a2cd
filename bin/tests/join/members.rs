//! Nodes that are removed and come back. The others agree on it in the metadata log.

use serde_json::Value;

use crate::cluster::{Cluster, MIXED, Server, What};
use crate::load::Load;
use crate::{NAMES, TABLES, add};

const REPLACE: [&str; 6] = ["node", "join", "--from", "n1", "--replace-local", "--confirm"];

/// The members as a node names them, if they are agreed there.
async fn members(cluster: &Cluster, node: &str) -> Option<Vec<String>> {
    let answer = cluster.get(node, "/v1/members").await.ok()?.json();
    let names = answer["members"].as_array()?.iter();
    let names = names.map(|member| member["node"].as_str().unwrap_or_default().to_owned());
    (answer["agreed"] == true).then(|| names.collect())
}

pub(crate) async fn until_members(cluster: &Cluster, node: &str, wanted: &[&str]) {
    let look = async || (members(cluster, node).await? == wanted).then_some(());
    cluster.until(&format!("{node} knows {wanted:?}"), look).await;
}

/// Waits until these nodes keep nothing of removed members: no replication origin, and no place for sequences.
pub(crate) async fn until_nothing_is_left(cluster: &Cluster, nodes: &[&str]) {
    for node in nodes {
        let others = nodes.iter().filter(|other| *other != node).copied();
        let others = others.collect::<Vec<_>>().join(" ");
        let names = "SELECT coalesce(string_agg(split_part(roname, '_', 2), ' ' ORDER BY roname), '') FROM pg_replication_origin";
        cluster.until_value(node, names, &others).await;
        let gone = async || {
            let members: Value = cluster.get(node, "/v1/members").await.ok()?.json();
            (members["leaving"] == serde_json::json!([])).then_some(())
        };
        cluster.until("nobody leaves any more", gone).await;
    }
}

pub(crate) fn done(cluster: &Cluster, node: &str, arguments: &[&str]) {
    let output = cluster.synapsectl(node, arguments);
    assert!(output.status.success(), "{arguments:?}: {output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_leaves_under_load_and_comes_back_and_nothing_is_lost() {
    let cluster = Cluster::start(&[Server::Own, Server::Own, Server::Own]).await;
    cluster.ddl(TABLES).await;
    until_members(&cluster, "n2", &["n1", "n2", "n3"]).await;
    let load = Load::start(&cluster, &["n1", "n2"]);
    cluster
        .sql("n3", "INSERT INTO t (v) SELECT 'of n3' FROM generate_series(1, 5000)")
        .await;
    let refused = cluster.synapsectl("n1", &["node", "remove", "n3"]);
    assert_eq!(refused.status.code(), Some(5), "{refused:?}");
    done(&cluster, "n1", &["node", "remove", "n3", "--confirm"]);
    for node in ["n1", "n2"] {
        until_members(&cluster, node, &["n1", "n2"]).await;
        cluster
            .until_value(node, "SELECT count(*) FROM t WHERE v = 'of n3'", "5000")
            .await;
    }
    until_nothing_is_left(&cluster, &["n1", "n2"]).await;
    let said = async || {
        let status = cluster.status("n3").await;
        let problems = status["problems"].to_string();
        (status["state"] == "stopped" && problems.contains("was removed from the cluster")).then_some(())
    };
    cluster.until("n3 knows that it was removed", said).await;
    let write = cluster
        .try_sql("n3", "INSERT INTO t (v) VALUES ('nobody gets it')")
        .await;
    assert!(write.is_err());
    done(&cluster, "n3", &REPLACE);
    until_members(&cluster, "n1", &["n1", "n2", "n3"]).await;
    cluster.until_ready().await;
    load.stop().await;
    cluster.sql("n3", "INSERT INTO t (v) VALUES ('back')").await;
    cluster.equal(&NAMES).await;
    until_nothing_is_left(&cluster, &["n1", "n2", "n3"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_node_is_removed_and_what_one_member_has_of_it_reaches_all() {
    let mut cluster = Cluster::start(&[Server::Own, Server::Own, Server::Own]).await;
    cluster.ddl("CREATE TABLE t (id int PRIMARY KEY)").await;
    until_members(&cluster, "n1", &["n1", "n2", "n3"]).await;
    cluster.hold("n3", "n1").await;
    cluster.hold("n2", "n1").await;
    cluster.sql("n3", "INSERT INTO t SELECT generate_series(1, 100)").await;
    cluster.until_value("n2", "SELECT count(*) FROM t", "100").await;
    cluster.kill("n3", What::Both).await;
    let down = async || (cluster.peer("n1", "n3").await["state"] == "connecting").then_some(());
    cluster.until("n1 has lost its link to n3", down).await;
    let removing = ["node", "remove", "n3", "--confirm"];
    done(&cluster, "n1", &removing);
    cluster.resume("n2", "n1").await;
    cluster.until_value("n1", "SELECT count(*) FROM t", "100").await;
    until_nothing_is_left(&cluster, &["n1", "n2"]).await;
    // It does not know what has happened, and finds out.
    cluster.start_again("n3", What::Both).await;
    let stopped = async || (cluster.status("n3").await["state"] == "stopped").then_some(());
    cluster.until("n3 knows that it was removed", stopped).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_two_nodes_is_removed_while_it_is_dead() {
    let mut cluster = Cluster::start(&MIXED).await;
    until_members(&cluster, "n1", &["n1", "n2"]).await;
    cluster.kill("n2", What::Both).await;
    let down = async || (cluster.peer("n1", "n2").await["state"] == "connecting").then_some(());
    cluster.until("n1 has lost its link to n2", down).await;
    done(&cluster, "n1", &["node", "remove", "n2", "--confirm"]);
    until_members(&cluster, "n1", &["n1"]).await;
    until_nothing_is_left(&cluster, &["n1"]).await;
    cluster.until_status("n1", "state", "streaming").await;
    assert_eq!(cluster.status("n1").await["peers"], serde_json::json!([]));
}

/// One of two voters is gone for good, so no majority is left. The node itself shows that its earlier life is over.
#[tokio::test(flavor = "multi_thread")]
async fn one_of_two_nodes_loses_its_data_and_another_joins() {
    let mut cluster = Cluster::start(&MIXED).await;
    cluster.ddl("CREATE TABLE t (id int PRIMARY KEY)").await;
    until_members(&cluster, "n1", &["n1", "n2"]).await;
    cluster.sql("n1", "INSERT INTO t SELECT generate_series(1, 100)").await;
    done(&cluster, "n2", &REPLACE);
    cluster.until_ready().await;
    cluster.sql("n2", "INSERT INTO t VALUES (101)").await;
    cluster.equal(&["t"]).await;
    until_nothing_is_left(&cluster, &["n1", "n2"]).await;
    add(&mut cluster, "n3").await;
    until_members(&cluster, "n2", &["n1", "n2", "n3"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drained_node_refuses_writes_until_it_is_resumed() {
    let mut cluster = Cluster::start(&MIXED).await;
    cluster.ddl("CREATE TABLE t (id int PRIMARY KEY)").await;
    until_members(&cluster, "n1", &["n1", "n2"]).await;
    cluster.sql("n2", "INSERT INTO t SELECT generate_series(1, 1000)").await;
    done(&cluster, "n1", &["node", "drain", "n2"]);
    assert_eq!(cluster.number("n1", "SELECT count(*) FROM t").await, 1000);
    cluster.stop("n2", What::Engine).await;
    cluster.start_again("n2", What::Engine).await;
    cluster.until_ready().await;
    let refuses = async || cluster.try_sql("n2", "INSERT INTO t VALUES (-1)").await.err();
    let error = cluster.until("n2 refuses writes again", refuses).await;
    assert!(error.to_string().contains("takes no writes"), "{error}");
    cluster.sql("n1", "INSERT INTO t VALUES (1001)").await;
    done(&cluster, "n2", &["node", "resume", "n2"]);
    cluster.sql("n2", "INSERT INTO t VALUES (1002)").await;
    cluster.equal(&["t"]).await;
}

/// As when a configuration has the name of a host, and the cluster has agreed on its address.
#[tokio::test(flavor = "multi_thread")]
async fn a_peer_with_two_addresses_is_linked_again_after_it_was_down() {
    let mut cluster = Cluster::start(&MIXED).await;
    cluster.ddl("CREATE TABLE t (id int PRIMARY KEY)").await;
    until_members(&cluster, "n1", &["n1", "n2"]).await;
    let address = format!("\"{}\"", cluster.node("n2").link);
    let both = format!("{address}, {}", address.replace("127.0.0.1", "localhost"));
    cluster.reconfigure("n1", |text| text.replace(&address, &both)).await;
    cluster.until_ready().await;
    for row in 1..=2 {
        cluster.kill("n2", What::Engine).await;
        cluster.start_again("n2", What::Engine).await;
        cluster.until_ready().await;
        cluster.sql("n2", &format!("INSERT INTO t VALUES ({row})")).await;
        cluster.equal(&["t"]).await;
    }
    let log = std::fs::read_to_string(&cluster.node("n1").log).unwrap();
    assert!(!log.contains("another incarnation"), "{log}");
}

/// The link to the former address is up again when the members agree on the new one, and ends with its dialling.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_joins_again_under_another_address_is_linked_again() {
    let mut cluster = Cluster::start(&[Server::Own, Server::Own, Server::Own]).await;
    cluster.ddl("CREATE TABLE t (id int PRIMARY KEY)").await;
    until_members(&cluster, "n1", &["n1", "n2", "n3"]).await;
    let former = cluster.node("n3").link.clone();
    // Nothing listens there, so n1 has only the agreed address.
    let outdated = |text: &str| text.replace(&former, "127.0.0.1:1");
    cluster.reconfigure("n1", outdated).await;
    let address = former.replace("127.0.0.1", "localhost");
    let moved = |text: &str| text.replace("[cluster]\n", &format!("[cluster]\nadvertise = \"{address}\"\n"));
    cluster.reconfigure("n3", moved).await;
    cluster.until_ready().await;

    done(&cluster, "n3", &REPLACE);
    let is_linked = |line: &str| line.contains("linked") && line.ends_with(&address);
    let log = || std::fs::read_to_string(&cluster.node("n1").log).unwrap();
    let look = async || log().lines().any(is_linked).then_some(());
    cluster.until("n1 is linked by the new address", look).await;
    cluster.until_ready().await;
    cluster.sql("n3", "INSERT INTO t VALUES (1)").await;
    cluster.equal(&["t"]).await;
}
