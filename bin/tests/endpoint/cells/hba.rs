//! A session reaches the rows of all cells, so each cell's `pg_hba.conf` has to admit it.

use super::start_cells;
use crate::cluster::Server;
use crate::has;
use crate::hba::greeting;

#[tokio::test]
async fn a_cell_that_has_shards_keeps_out_whom_its_own_rules_reject() {
    let cluster = start_cells(&[Server::Own], &[Server::Own], "failover-after = '1m'").await;
    cluster.add_cell("b1").await;
    cluster.load_hba("b1", "host all all 127.0.0.1/32 trust").await;
    cluster.load_hba("n1", "host all all all trust").await;
    cluster
        .until_status("n1", "warnings", "pg_hba.conf differ between b1 and n1")
        .await;
    let port = cluster.port("n1");
    assert_eq!(greeting(port, 2, "", &[]).await, "trust");
    has(
        &greeting(port, 2, "", &[("synapse.cell", "b")]).await,
        "pg_hba.conf of b1",
    );

    let tables = "CREATE TABLE task (org int PRIMARY KEY); SELECT synapse.shard_table('task', 'org')";
    cluster.client("n1").await.value(tables).await;
    has(&cluster.shard_move("n1", "0", "b").await, "exit 0");
    let is_out = async || {
        greeting(port, 2, "", &[])
            .await
            .contains("pg_hba.conf of b1")
            .then_some(())
    };
    cluster.until("the rules of b count", is_out).await;
    assert_eq!(greeting(port, 1, "", &[]).await, "trust");
}
