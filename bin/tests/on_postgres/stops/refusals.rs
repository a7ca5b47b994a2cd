//! Rows that violate a node's own constraints.

use serde_json::{Value, json};

use crate::cluster::{Cluster, MIXED, What};

/// A cluster whose second node cannot apply a transaction of the first, and that transaction.
async fn stopped() -> (Cluster, String) {
    let cluster = Cluster::start(&MIXED).await;
    cluster
        .ddl("CREATE TABLE t (id int PRIMARY KEY, v int); CREATE TABLE u (id int PRIMARY KEY)")
        .await;
    cluster
        .sql_alone("n2", "ALTER TABLE t ADD CONSTRAINT small CHECK (v < 100)")
        .await;
    cluster.sql("n1", "INSERT INTO t VALUES (1, 1)").await;
    cluster.sql("n1", "INSERT INTO t VALUES (2, 500)").await;
    cluster
        .sql("n1", "INSERT INTO t VALUES (3, 3); INSERT INTO u VALUES (3)")
        .await;
    let peer = until_stopped(&cluster).await;
    (cluster, peer["error"]["txn"].as_str().unwrap().to_owned())
}

async fn until_stopped(cluster: &Cluster) -> Value {
    cluster
        .until_peer("n2", "n1", "stopped", |peer| peer["state"] == "stopped")
        .await
}

async fn until_connected(cluster: &Cluster) {
    cluster
        .until_peer("n2", "n1", "connected", |peer| peer["state"] == "connected")
        .await;
}

#[tokio::test]
async fn a_refused_row_stops_the_link_and_a_skip_keeps_what_it_held() {
    let (cluster, txn) = stopped().await;
    let list = cluster.get("n2", "/v1/apply").await.unwrap().json();
    assert_eq!(list[0]["from"], "n1", "{list}");
    assert_eq!(list[0]["txn"], txn.as_str(), "{list}");
    assert_eq!(list[0]["table"], "public.t", "{list}");
    assert_eq!(list[0]["key"], json!({"id": "2"}), "{list}");
    assert!(list[0]["message"].as_str().unwrap().contains("small"), "{list}");
    assert_eq!(
        cluster
            .value("n2", "SELECT array_agg(id ORDER BY id) FROM t")
            .await
            .as_deref(),
        Some("{1}")
    );

    let skip = |more: &[&'static str]| {
        let base = ["apply", "skip", "--from", "n1", "--txn", &txn];
        cluster.synapsectl("n2", &[&base, more].concat())
    };
    assert_eq!(skip(&[]).status.code(), Some(5), "not without --confirm");
    let wrong = cluster.synapsectl(
        "n2",
        &["apply", "skip", "--from", "n1", "--txn", "n1:1@0/1", "--confirm"],
    );
    assert_eq!(
        wrong.status.code(),
        Some(5),
        "another transaction than the one that is stopped"
    );
    let done = skip(&["--confirm"]);
    assert_eq!(done.status.code(), Some(0), "{}", String::from_utf8_lossy(&done.stderr));
    cluster.settle().await;
    assert_eq!(
        cluster
            .value("n2", "SELECT array_agg(id ORDER BY id) FROM t")
            .await
            .as_deref(),
        Some("{1,3}")
    );
    let kept = cluster
        .query("n2", "SELECT origin, lsn::text, reason, changes FROM synapse.skipped")
        .await;
    assert_eq!(kept.len(), 1, "{kept:?}");
    let row: Vec<&str> = kept[0].iter().flatten().map(String::as_str).collect();
    assert_eq!(format!("{}@{}", row[0], row[1]), txn);
    assert!(row[2].contains("small") && row[3].contains("500"), "{row:?}");
    let difference = cluster.verify(&["t"]).await;
    assert_eq!(difference["equal"], false, "{difference}");
    assert_eq!(
        difference["tables"][0]["differences"][0]["key"],
        json!({"id": 2}),
        "{difference}"
    );
}

#[tokio::test]
async fn a_link_goes_on_by_itself_once_the_cause_is_mended() {
    let (cluster, txn) = stopped().await;
    let retry = cluster.synapsectl("n2", &["apply", "retry", "--from", "n1"]);
    assert_eq!(
        retry.status.code(),
        Some(0),
        "{}",
        String::from_utf8_lossy(&retry.stderr)
    );
    let again = until_stopped(&cluster).await;
    assert_eq!(again["error"]["txn"], txn.as_str(), "nothing was mended");
    cluster.sql_alone("n2", "ALTER TABLE t DROP CONSTRAINT small").await;
    cluster.equal(&["t", "u"]).await;
}

#[tokio::test]
async fn a_stopped_link_stops_again_at_the_same_transaction_after_a_restart() {
    let (mut cluster, txn) = stopped().await;
    cluster.kill("n2", What::Engine).await;
    cluster.start_again("n2", What::Engine).await;
    assert_eq!(until_stopped(&cluster).await["error"]["txn"], txn.as_str());
    cluster.stop("n2", What::Both).await;
    cluster.start_again("n2", What::Both).await;
    assert_eq!(until_stopped(&cluster).await["error"]["txn"], txn.as_str());
    cluster.sql_alone("n2", "ALTER TABLE t DROP CONSTRAINT small").await;
    cluster.equal(&["t", "u"]).await;
}

#[tokio::test]
async fn a_value_that_does_not_fit_is_told_by_column_and_type_and_taken_once_it_does() {
    let cluster = Cluster::start_manual(&MIXED).await;
    cluster
        .sql_all("CREATE TYPE mood AS ENUM ('sad'); CREATE TABLE t (id int PRIMARY KEY, m mood, s varchar(3))")
        .await;
    cluster.sql("n1", "ALTER TYPE mood ADD VALUE 'happy'").await;
    cluster.sql("n1", "INSERT INTO t VALUES (1, 'happy', 'abc')").await;
    let message = until_stopped(&cluster).await["error"]["message"].to_string();
    assert!(message.contains("public.t.m") && message.contains("mood"), "{message}");
    assert!(
        !message.contains("happy"),
        "values are nobody's but the table's: {message}"
    );
    cluster.sql("n2", "ALTER TYPE mood ADD VALUE 'happy'").await;
    until_connected(&cluster).await;
    cluster.sql("n1", "ALTER TABLE t ALTER s TYPE text").await;
    cluster.sql("n1", "INSERT INTO t VALUES (2, 'sad', 'longer')").await;
    let message = until_stopped(&cluster).await["error"]["message"].to_string();
    assert!(message.contains("public.t.s"), "{message}");
    cluster.sql("n2", "ALTER TABLE t ALTER s TYPE text").await;
    until_connected(&cluster).await;
    cluster.equal(&["t"]).await;
}

#[tokio::test]
async fn who_holds_a_lock_that_a_link_waits_for_is_named() {
    let cluster = Cluster::start(&MIXED).await;
    cluster.ddl("CREATE TABLE t (id int PRIMARY KEY, v int)").await;
    cluster.sql("n1", "INSERT INTO t VALUES (1, 1)").await;
    cluster.equal(&["t"]).await;
    let holder = cluster.session("n2").await;
    holder
        .batch_execute("SET application_name = 'payroll'; BEGIN; UPDATE t SET v = 2 WHERE id = 1")
        .await
        .unwrap();
    cluster.sql("n1", "DELETE FROM t WHERE id = 1").await;
    let named = |status: serde_json::Value| {
        let problems = status["problems"].to_string();
        problems.contains("payroll").then_some(problems)
    };
    cluster
        .until("the holder of the lock is named", async || {
            named(cluster.status("n2").await)
        })
        .await;
    holder.batch_execute("ROLLBACK").await.unwrap();
    cluster.equal(&["t"]).await;
    // A prepared transaction has no session.
    cluster.sql("n1", "INSERT INTO t VALUES (1, 1)").await;
    cluster.equal(&["t"]).await;
    cluster
        .sql(
            "n2",
            "BEGIN; UPDATE t SET v = 2 WHERE id = 1; PREPARE TRANSACTION 'forgotten'",
        )
        .await;
    cluster.sql("n1", "DELETE FROM t WHERE id = 1").await;
    cluster
        .until("the prepared transaction is named", async || {
            let problems = cluster.status("n2").await["problems"].to_string();
            problems.contains("forgotten").then_some(())
        })
        .await;
    cluster.sql("n2", "ROLLBACK PREPARED 'forgotten'").await;
    cluster.equal(&["t"]).await;
}
