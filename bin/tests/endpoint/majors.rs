//! What the catalogues of two major versions mean by the same flag.

use synapse_wal_testing::cases;

use crate::cluster::{Cluster, Server};
use crate::{has, start};

/// A change of roles on a server's own port, which reaches its peer.
async fn change_roles(cluster: &Cluster, node: &str, sql: &str) {
    let sql = format!("BEGIN; SELECT synapse.follow_roles(true); {sql}; SELECT synapse.follow_roles(false); COMMIT");
    cluster.sql(node, &sql).await;
    cluster.settle().await;
}

#[tokio::test]
async fn memberships_and_constraints_mean_the_same_on_15_and_18() {
    let cluster = start(&[Server::Major("15"), Server::Eighteen], "").await;
    cluster.by_role::<2>().await;
    cases!(
        the_daemon_builds_an_index_without_the_right_to_take_its_role(&cluster),
        differences_of_18_are_found(&cluster)
    );

    change_roles(&cluster, "n1", "CREATE ROLE clerk IN ROLE app").await;
    change_roles(&cluster, "n1", "ALTER ROLE clerk NOINHERIT").await;
    let inherits = "SELECT pg_has_role('clerk', 'app', 'USAGE')::text";
    assert_eq!(cluster.value("n2", inherits).await.unwrap(), "false");

    let roles = "CREATE ROLE boss SUPERUSER; CREATE ROLE aide; GRANT boss, app TO aide WITH SET FALSE";
    change_roles(&cluster, "n2", roles).await;
    let member = "SELECT concat(pg_has_role('aide', 'boss', 'MEMBER'), pg_has_role('aide', 'app', 'USAGE'))";
    assert_eq!(cluster.value("n1", member).await.unwrap(), "ft");
}

async fn the_daemon_builds_an_index_without_the_right_to_take_its_role(cluster: &Cluster) {
    cluster.sql("n2", "GRANT app TO synapse WITH SET FALSE").await;
    let session = cluster.session("n1").await;
    for sql in ["SET ROLE app", "CREATE INDEX CONCURRENTLY by_v ON t (v)"] {
        session.batch_execute(sql).await.unwrap();
    }
    let built = "SELECT count(*) FROM pg_index WHERE indexrelid = to_regclass('by_v') AND indisvalid";
    cluster.until_value("n2", built, "1").await;
    let kept = "SELECT concat(pg_has_role('synapse', 'app', 'MEMBER'), pg_has_role('synapse', 'app', 'SET'))";
    assert_eq!(cluster.value("n2", kept).await.unwrap(), "tf");
}

async fn differences_of_18_are_found(cluster: &Cluster) {
    let collation = "CREATE COLLATION own (provider = icu, locale = 'und'";
    for (node, sql) in [
        ("n1", format!("ALTER TABLE t ALTER v SET NOT NULL; {collation})")),
        (
            "n2",
            format!("ALTER TABLE t ADD NOT NULL v NOT VALID; {collation}, rules = '&b < a')"),
        ),
    ] {
        cluster.sql_alone(node, &sql).await;
    }
    let diff = cluster.ctl("n1", &["schema", "diff"]).await;
    has(&diff, "NOT NULL NOT VALID");
    has(&diff, "RULES &b < a");
}
