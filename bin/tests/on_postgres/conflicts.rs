//! Writes of several nodes to the same rows at once.

mod filters;
mod kills;
pub(crate) mod late;
mod limits;
mod load;
mod log;
mod moved;
mod order;
mod rows;
mod second;

use crate::cluster::{Cluster, Server};

/// A cluster whose nodes hold the same rows, with every link paused.
async fn parted_among(servers: &[Server]) -> Cluster {
    let cluster = Cluster::start(servers).await;
    cluster.ddl("CREATE TABLE t (id int PRIMARY KEY, a text, b text)").await;
    cluster
        .sql(
            "n1",
            "INSERT INTO t SELECT i, 'first', 'first' FROM generate_series(1, 20) i",
        )
        .await;
    cluster.equal(&["t"]).await;
    cluster.hold_all().await;
    cluster
}
