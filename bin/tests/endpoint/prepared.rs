//! `PREPARE TRANSACTION` when the writer changes.

use crate::cluster::What;
use crate::{THREE, has, start};

#[tokio::test]
async fn a_prepared_transaction_is_waited_for_or_named_and_never_denied() {
    let mut cluster = start(&THREE, "wait-timeout = '3m'").await;
    let [writer, a, b] = &cluster.by_role().await;
    let mut client = cluster.client(b).await;
    let prepare = |id| format!("Q BEGIN|Q INSERT INTO t VALUES ({id})|Q PREPARE TRANSACTION 'g{id}'");
    has(&client.run(&prepare(1)).await, "PREPARE TRANSACTION ZI");
    let refused = cluster.ctl(b, &["writer", "move", "--timeout", "100ms"]).await;
    has(&refused, "exit 5");
    has(&refused, "\"g1\"");

    let moved = tokio::spawn(cluster.ctl(b, &["writer", "move", "--to", a, "--timeout", "20s"]));
    let looks = "SELECT count(*) > 0 FROM pg_stat_activity WHERE query ~ '^SELECT (ARRAY.*pg_prepared_xacts|min.pid)'";
    cluster.until_value(writer, looks, "t").await;
    assert_eq!(client.query("COMMIT PREPARED 'g1'").await, "COMMIT PREPARED ZI");
    has(&moved.await.unwrap(), "exit 0");

    has(&client.run(&prepare(2)).await, "PREPARE TRANSACTION ZI");
    cluster.by_role::<3>().await;
    let forced = ["writer", "move", "--to", writer, "--timeout", "100ms", "--force"];
    has(&cluster.ctl(b, &forced).await, "exit 0");
    assert_eq!(client.query("COMMIT PREPARED 'g2'").await, "E55000 ZI");
    has(&client.error, &format!("is on {a}"));
    assert_eq!(client.query("ROLLBACK PREPARED 'g'").await, "E42704 ZI");
    cluster.until_warning(a, "g2").await;

    cluster.kill(a, What::Both).await;
    let is_unknown = async || {
        let answer = cluster.client(b).await.query("COMMIT PREPARED 'g2'").await;
        assert_ne!(answer, "E42704 ZI");
        (answer == "E57P03 ZI").then_some(())
    };
    cluster.until("the endpoint cannot tell", is_unknown).await;
    cluster.start_again(a, What::Both).await;
    cluster.sql(a, "COMMIT PREPARED 'g2'").await;
    cluster.until_ready().await;
    cluster.equal(&["t"]).await;
    assert_eq!(cluster.number(b, "SELECT count(*) FROM t").await, 2);
}
