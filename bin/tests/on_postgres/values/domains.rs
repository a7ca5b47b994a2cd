//! Values that break a constraint which their domain has got later.

use crate::cluster::{Cluster, MIXED};

const SCHEMA: &str = "CREATE DOMAIN amount AS int; CREATE DOMAIN code AS char(3); CREATE DOMAIN flag AS boolean;
    CREATE TABLE keyed (id amount PRIMARY KEY, a amount, c code UNIQUE, f flag, v int);
    CREATE TABLE keyless (a amount, c code, f flag, v int); CREATE TABLE lists (a amount[], v int);
    INSERT INTO keyed VALUES (-1, -1, 'x', false, 0), (-2, NULL, 'y', false, 0), (3, -3, 'z', NULL, 0), (-4, -4, 'w', false, 0);
    INSERT INTO keyless SELECT a, c, f, v FROM keyed";
const CONSTRAINTS: &str = "ALTER DOMAIN amount ADD CHECK ((VALUE > 0) IS TRUE) NOT VALID;
    ALTER DOMAIN code ADD CHECK (VALUE < 'a') NOT VALID; ALTER DOMAIN flag ADD CHECK (VALUE) NOT VALID";

#[tokio::test]
async fn a_value_that_breaks_a_constraint_of_its_domain_stays_when_its_row_changes() {
    let cluster = Cluster::start(&MIXED).await;
    cluster.ddl(SCHEMA).await;
    cluster.ddl(CONSTRAINTS).await;
    for (node, change) in [
        ("n1", "UPDATE {} SET v = v + 1"),
        ("n2", "UPDATE {} SET a = 5, c = 'A' WHERE a = -3"),
        ("n2", "DELETE FROM {} WHERE a = -4"),
        (
            "n1",
            "UPDATE {} SET a = (SELECT a FROM keyless WHERE a = -1) WHERE a = 5",
        ),
        (
            "n2",
            "INSERT INTO lists SELECT array_agg(a) FROM {}; UPDATE lists SET v = 1",
        ),
    ] {
        for table in ["keyed", "keyless"] {
            cluster.sql(node, &change.replace("{}", table)).await;
        }
        cluster.equal(&["keyed", "keyless", "lists"]).await;
    }
    cluster.sql("n1", "UPDATE keyed SET id = 10 WHERE id = -2").await;
    cluster.equal(&["keyed"]).await;

    // The later update brings the row back.
    cluster.hold_all().await;
    cluster.sql("n1", "DELETE FROM keyed WHERE id = -1").await;
    cluster.sql("n2", "UPDATE keyed SET v = 7 WHERE id = -1").await;
    cluster.resume_all().await;
    cluster.equal(&["keyed"]).await;
    assert_eq!(cluster.number("n1", "SELECT v FROM keyed WHERE id = -1").await, 7);
    for node in ["n1", "n2"] {
        let refused = cluster.try_sql(node, "INSERT INTO keyless (a) VALUES (-9)").await;
        assert!(refused.is_err(), "the constraints hold again on {node}");
    }
}
