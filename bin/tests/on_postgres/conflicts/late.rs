//! A row that is committed but becomes visible only later.

use tokio::task::JoinHandle;

use super::log::{joined, parted};
use crate::cluster::Cluster;

/// Finds the applier's query for commits that are not visible yet. The applier repeats it until they are.
const ASKS: &str = "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'synapsed apply%' \
     AND query LIKE '%pg_snapshot_xip%' AND state <> 'idle'";
/// How often in a row the query must be seen. Seeing it once is not enough, because it also runs once before rows are
/// locked.
const SEEN: usize = 3;

/// A commit on n1 that waits for a standby. It is in the WAL and not visible yet.
pub(crate) struct Late(JoinHandle<Result<(), tokio_postgres::Error>>);

impl Late {
    pub(crate) async fn begin(cluster: &Cluster, insert: &str) -> Late {
        let name_nobody = "ALTER SYSTEM SET synchronous_standby_names = 'nobody'";
        cluster.session("n1").await.batch_execute(name_nobody).await.unwrap();
        cluster.sql("n1", "SELECT pg_reload_conf()").await;
        cluster
            .until_value("n1", "SHOW synchronous_standby_names", "nobody")
            .await;
        // Commits begin to wait when the checkpointer has read the setting too.
        cluster.sql("n1", "CHECKPOINT").await;
        let (late, insert) = (
            cluster.session("n1").await,
            format!("SET synchronous_commit = on; {insert}"),
        );
        let commit = tokio::spawn(async move { late.batch_execute(&insert).await });
        let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
        cluster.until_value("n1", waits, "1").await;
        Late(commit)
    }

    /// Lets the commit become visible once the applier waits for it.
    pub(crate) async fn ends_when_awaited(self, cluster: &Cluster) {
        let mut seen = 0;
        let asks = async || {
            seen = if cluster.value("n1", ASKS).await.as_deref() == Some("1") {
                seen + 1
            } else {
                0
            };
            (seen == SEEN).then_some(())
        };
        cluster
            .until("the applier waits for a commit to be visible", asks)
            .await;
        let cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
        cluster.sql("n1", cancel).await;
        self.0.await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn a_row_that_becomes_visible_while_it_is_resolved_is_logged_as_it_stood() {
    let cluster = parted().await;
    let late = Late::begin(&cluster, "INSERT INTO t VALUES (100, 'late', NULL)").await;
    // Both writes are in one transaction. A row that is to be deleted and is not found may be committed but not visible
    // yet. An insert would wait for it.
    cluster
        .sql(
            "n2",
            "INSERT INTO t VALUES (100, 'n2', NULL); DELETE FROM t WHERE id = 100",
        )
        .await;
    cluster.resume("n2", "n1").await;
    late.ends_when_awaited(&cluster).await;
    joined(&cluster).await;
    let images =
        "SELECT string_agg(kind || ' ' || coalesce(local ->> 'a', '-'), ', ' ORDER BY id) FROM synapse.conflict_log";
    let logged = cluster.value("n1", images).await;
    assert_eq!(
        logged.as_deref(),
        Some("insert_exists late, delete_origin_differs late")
    );
    let given = cluster
        .number("n1", "SELECT last_value FROM synapse.conflict_log_id_seq")
        .await;
    assert!(given > 2, "they were logged before the row was visible, and once more");
}
