//! A machine is lost, and another one takes its place under its name.

use std::path::Path;
use std::process::Command;

use crate::certificates::{adopt, until_shown};
use crate::cluster::{Cluster, Server, What};
use crate::members::until_members;

/// No index begins with the ids of `payment`, and the rows of `job` are deleted.
const SCHEMA: &str = "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE job (id serial PRIMARY KEY);
    CREATE TABLE payment (at timestamptz DEFAULT now(), id serial, PRIMARY KEY (at, id))";
const PAY: &str = "INSERT INTO payment DEFAULT VALUES RETURNING id";
const WORK: &str = "INSERT INTO job DEFAULT VALUES RETURNING id";

/// Makes the server of `other` a new node, which gets its certificate with this token.
async fn join_with(other: &mut Cluster, token: &str) {
    other.stop("n1", What::Engine).await;
    let detached = other.detach("n1");
    assert!(detached.status.success(), "{detached:?}");
    let data = other.data_dir("n1");
    std::fs::remove_dir_all(&data).unwrap();
    // Root may join only with a directory of its own.
    std::fs::create_dir(&data).unwrap();
    let config = other.node("n1").config.clone();
    let text = std::fs::read_to_string(&config).unwrap();
    let (text, _) = text.split_once("[tls]").unwrap();
    std::fs::write(&config, text).unwrap();
    let joined = Command::new(env!("CARGO_BIN_EXE_synapsed"))
        .args(["join", "--no-start", "--config"])
        .arg(&config)
        .env("SYNAPSE_JOIN_TOKEN", token)
        .output()
        .unwrap();
    assert!(joined.status.success(), "{joined:?}");
    // The sandbox runs the daemon as the owner of the server's data.
    let owner = format!("--reference={}", other.node("n1").data_dir.display());
    let given = Command::new("chown").arg("-R").arg(owner).arg(&data).status().unwrap();
    assert!(given.success() && Path::new(&data).exists());
    let script = Command::new(env!("CARGO_BIN_EXE_synapsed"))
        .args(["--admin-script", "--config"])
        .arg(&config)
        .output();
    let script = String::from_utf8(script.unwrap().stdout).unwrap();
    other.sql("n1", &script).await;
    other.start_again("n1", What::Engine).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_machine_is_replaced_under_its_name_and_refuses_writes_when_it_comes_back() {
    let mut cluster = Cluster::start(&[Server::Own, Server::Own, Server::Own]).await;
    cluster.ddl(SCHEMA).await;
    cluster.sql("n1", "INSERT INTO t SELECT generate_series(1, 100)").await;
    cluster.settle().await;
    until_shown(&cluster).await;
    adopt(&cluster);
    let all_know = async || {
        let all = cluster.get("n2", "/v1/certificates").await.ok()?.json();
        (all["authorities"].as_array()?.len() == 1).then_some(())
    };
    cluster.until("n2 has the key of the authority", all_know).await;
    let worked = cluster.number("n1", WORK).await;
    cluster.sql("n1", "DELETE FROM job").await;
    for node in ["n2", "n3"] {
        cluster
            .until_value(node, "SELECT count(*) FROM synapse.drawn", "4")
            .await;
    }
    cluster
        .sql(
            "n1",
            "SELECT max(nextval('payment_id_seq')) FROM generate_series(1, 50000)",
        )
        .await;
    let paid = cluster.number("n1", PAY).await;
    cluster.settle().await;
    cluster.kill("n1", What::Both).await;

    let adding = async || {
        let added = cluster.synapsectl("n2", &["node", "add", "n1", "--quiet"]);
        added.status.success().then(|| String::from_utf8(added.stdout).unwrap())
    };
    let token = cluster
        .until("n1 is seen to be dead, and may be replaced", adding)
        .await;
    let mut other = Cluster::start(&[Server::Own]).await;
    other.sql("n1", SCHEMA).await;
    join_with(&mut other, token.trim()).await;
    other.until_value("n1", "SELECT count(*) FROM t", "100").await;
    until_members(&other, "n1", &["n1", "n2", "n3"]).await;
    other.until_ready().await;
    // The node that it was copied from has never written anything. The third must not wait for a transaction of that one.
    other.sql("n1", "INSERT INTO t VALUES (101)").await;
    cluster.until_value("n3", "SELECT count(*) FROM t", "101").await;
    assert!(other.number("n1", WORK).await > worked && other.number("n1", PAY).await > paid);

    cluster.start_again("n1", What::Both).await;
    let stopped = async || (cluster.status("n1").await["state"] == "stopped").then_some(());
    cluster.until("the lost node knows that it was replaced", stopped).await;
    assert!(cluster.try_sql("n1", "INSERT INTO t VALUES (102)").await.is_err());
}
