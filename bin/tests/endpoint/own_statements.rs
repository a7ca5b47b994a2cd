//! The statements that the endpoint adds to a client's are cheap, and the client neither sees nor breaks them.

use synapse_wal_testing::cases;

use crate::cluster::{Cluster, Server};
use crate::raw::Raw;
use crate::{has, start};

const CODE: &str = "CREATE VIEW listed AS TABLE pg_prepared_statements;
    CREATE FUNCTION drops() RETURNS void LANGUAGE plpgsql AS 'BEGIN DEALLOCATE ALL; END';
    CREATE FUNCTION runs(sql text) RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE sql; END';
    CREATE FUNCTION drops_late() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN DEALLOCATE ALL; RETURN NULL; END';
    CREATE TABLE late (id serial PRIMARY KEY);
    CREATE CONSTRAINT TRIGGER late AFTER INSERT ON late INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION drops_late();
    INSERT INTO t VALUES (1)";
const WRITE: &str = "Q BEGIN|Q UPDATE t SET id = id|Q COMMIT";
const WRITTEN: &str = "BEGIN ZT UPDATE 1 ZT COMMIT ZI";

#[tokio::test]
async fn the_endpoint_prepares_its_statements_once_and_sends_begin_with_the_first_one() {
    for server in [Server::Major("14"), Server::Eighteen] {
        let cluster = start(&[server], "pool-size = 1").await;
        let (one, other) = (&mut cluster.client("n1").await, &mut cluster.client("n1").await);
        one.value(CODE).await;
        cases!(
            they_stay_prepared_and_unseen(&cluster, one),
            no_client_drops_them_for_good(&cluster, one, other),
            a_lone_begin_holds_no_connection(one, other)
        );
    }
}

/// Until the endpoint has learnt of the new code, any statement may deallocate.
async fn until_reused(cluster: &Cluster, client: &mut Raw) {
    let mut write_twice = async || {
        for _ in 0..2 {
            assert_eq!(client.run(WRITE).await, WRITTEN);
        }
        let reused = "SELECT count(*) FROM listed WHERE name LIKE 'synapse_own_%' AND generic_plans > 1";
        (client.value(reused).await == "2").then_some(())
    };
    cluster
        .until("BEGIN and the commit id are reused", &mut write_twice)
        .await;
}

async fn they_stay_prepared_and_unseen(cluster: &Cluster, client: &mut Raw) {
    until_reused(cluster, client).await;
    assert_eq!(client.value("SELECT count(*) FROM pg_prepared_statements").await, "0");
    assert_eq!(client.run(WRITE).await, WRITTEN);
}

async fn no_client_drops_them_for_good(cluster: &Cluster, one: &mut Raw, other: &mut Raw) {
    for dropping in [
        "Q DEALLOCATE ALL",
        "Q DEALLOCATE synapse_own_1",
        "CSsynapse_own_1|S",
        "P DEALLOCATE ALL|B|E|S",
        "Q SELECT drops()",
        "Q SELECT runs('DEALLOCATE ALL')",
        "Q INSERT INTO late DEFAULT VALUES",
    ] {
        until_reused(cluster, one).await;
        let answers = one
            .run(&format!("Q BEGIN|Q UPDATE t SET id = id|{dropping}|Q COMMIT"))
            .await;
        has(&answers, "ZT COMMIT ZI");
        assert_eq!(other.run(WRITE).await, WRITTEN, "after {dropping}");
    }
}

async fn a_lone_begin_holds_no_connection(one: &mut Raw, other: &mut Raw) {
    one.run("Pb BEGIN ISOLATION LEVEL REPEATABLE READ|Bb|E|S|Q ROLLBACK")
        .await;
    for (begin, answers, level) in [
        ("Q begin;", "BEGIN ZT", "read committed"),
        (
            "Q START TRANSACTION ISOLATION LEVEL SERIALIZABLE",
            "START TRANSACTION ZT",
            "serializable",
        ),
        ("P BEGIN|B|DP|E|S", "1 2 n BEGIN ZT", "read committed"),
        ("Bb|E|S", "2 BEGIN ZT", "repeatable read"),
    ] {
        assert_eq!(one.run(begin).await, answers);
        assert_eq!(other.run(WRITE).await, WRITTEN);
        assert_eq!(one.query("DELETE FROM t").await, "DELETE 1 ZT");
        assert_eq!(one.value("SHOW transaction_isolation").await, level);
        assert_eq!(one.query("ROLLBACK").await, "ROLLBACK ZI");
    }
    assert_eq!(other.value("SELECT count(*) FROM t").await, "1");
}
