//! Rows of several nodes that exclude each other: which remain in the table, which are displaced, and what brings these
//! back.

mod constraints;
mod freed;
mod late;
mod load;
mod overlaps;
mod seen;
mod stand;

use crate::cluster::{Cluster, Server};

const THREE: [Server; 3] = [Server::Own, Server::Eighteen, Server::Own];

/// Three nodes with these tables, and every link paused.
async fn parted(tables: &str) -> Cluster {
    let cluster = Cluster::start(&THREE).await;
    cluster.ddl(tables).await;
    cluster.settle().await;
    cluster.hold_all().await;
    cluster
}

/// The rows of `t` and its displaced rows, once all nodes have applied everything: `1:a 2:b | 3:c by 1`.
async fn left(cluster: &Cluster) -> String {
    cluster.resume_all().await;
    cluster.settle().await;
    let mut all = Vec::new();
    for node in cluster.names() {
        let stands = "SELECT coalesce(string_agg(concat_ws(':', id, u, v), ' ' ORDER BY id), 'none') FROM t";
        let displaced = "SELECT coalesce(string_agg((key ->> 'id') || ' by ' || \
             (SELECT string_agg(r ->> 'id', '+') FROM jsonb_array_elements(rivals) r), ' ' ORDER BY key ->> 'id'), 'none') \
             FROM synapse.displaced";
        let stands = cluster.value(&node, stands).await.expect("one row");
        let displaced = cluster.value(&node, displaced).await.expect("one row");
        all.push(format!("{stands} | {displaced}"));
    }
    assert!(all.iter().all(|one| *one == all[0]), "{all:#?}");
    all.swap_remove(0)
}
