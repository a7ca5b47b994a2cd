//! The laws **no read is stale** and **no read is void**.

use crate::network::Network;
use crate::raw::Raw;
use crate::{THREE, has, start, start_with};

const READ: &str = "SELECT v FROM t WHERE id = 1";

#[tokio::test]
async fn a_writer_that_is_cut_off_shows_readers_nothing_stale_or_void() {
    let keys = "wait-timeout = '3m', failover-after = '4s', split = true";
    let mut cluster = start_with(&THREE, keys).await;
    let network = Network::of(&mut cluster).await;
    let [first, ..] = &cluster.by_role::<3>().await;
    cluster
        .client(first)
        .await
        .value("INSERT INTO t VALUES (1, 0), (2, 0)")
        .await;
    cluster.settle().await;
    // A reader's node becomes the writer.
    let mut open = Raw::connect(cluster.port(first) + 1, &[]).await;
    open.value("BEGIN").await;
    let port = open.value("SELECT current_setting('port') FROM t LIMIT 1").await;
    let is_its_node = |node: &String| cluster.node(node).postgres_port.to_string() == port;
    let its_node = cluster.names().into_iter().find(is_its_node).unwrap();
    has(
        &cluster.ctl(first, &["writer", "move", "--to", &its_node]).await,
        "exit 0",
    );
    let [writer, a, b] = &cluster.by_role().await;
    assert_eq!(*writer, its_node);
    let mut late = [
        Raw::connect(cluster.port(writer) + 1, &[]).await,
        cluster.client(writer).await,
    ];

    let mut void = cluster.client(writer).await;
    cluster.hold(writer, a).await;
    cluster.hold(writer, b).await;
    // It cannot be retried with the same result.
    void.value("BEGIN; UPDATE t SET v = 666 WHERE id = 2 RETURNING random()")
        .await;
    void.send("Q COMMIT").await;
    cluster.until_waiting(writer, "SyncRep").await;
    network.part(writer, &[a.clone(), b.clone()]);
    let next = cluster.until_holder(&[a, b]).await;
    cluster
        .client(&next)
        .await
        .value("UPDATE t SET v = 1 WHERE id = 1")
        .await;
    for reader in &mut late {
        reader.send(&format!("Q {READ}")).await;
    }
    let waiting =
        async || (cluster.console(writer, "SHOW CLIENTS").await.matches("waiting").count() >= 3).then_some(());
    tokio::select! {
        answer = late[0].read("Z") => panic!("a cut-off node has answered: {answer}"),
        () = cluster.until("both reads wait for a writer", waiting) => {}
    }
    network.heal();
    cluster.resume_all().await;
    for reader in &mut late {
        assert_eq!(reader.read("Z").await, "T (1) SELECT 1 ZI");
    }
    assert_eq!(void.read("Z").await, "E40001 ZI");
    let is_released = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    cluster.until_value(writer, is_released, "0").await;
    // The reader's lock does not hold up the undo. Its transaction fails, or is retried on a node without the void row.
    cluster
        .until_value(writer, "SELECT count(*) FROM synapse.voided", "1")
        .await;
    let answer = open.query("SELECT v FROM t WHERE id = 2").await;
    assert!(
        ["E40001 ZE", "T (0) SELECT 1 ZT"].contains(&answer.as_str()),
        "{answer}"
    );
    cluster.until_ready().await;
    cluster.equal(&["t"]).await;
}

#[tokio::test]
async fn a_reader_that_keeps_its_connection_waits_for_its_node() {
    let cluster = start(&THREE[..2], "wait-timeout = '3m', quorum = 'off'").await;
    let [writer, other] = &cluster.by_role().await;
    let mut client = cluster.client(writer).await;
    client.value("INSERT INTO t VALUES (1, 0)").await;
    cluster.settle().await;
    let on_other = async || {
        let mut reader = Raw::connect(cluster.port(other) + 1, &[("synapse.pool", "session")]).await;
        let port = reader.value("SELECT current_setting('port')").await;
        (port == cluster.node(other).postgres_port.to_string()).then_some(reader)
    };
    let mut reader = cluster.until("a reader is on the other node", on_other).await;
    cluster.hold(writer, other).await;
    client.value("UPDATE t SET v = 1").await;
    reader.send(&format!("Q {READ}")).await;
    cluster
        .until_console(other, "SHOW NODES", &format!("({other},lagging"))
        .await;
    cluster.resume_all().await;
    assert_eq!(reader.read("Z").await, "T (1) SELECT 1 ZI");
}
