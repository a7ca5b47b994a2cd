//! A statement begins in all its cells at once, so its round trips do not grow with the cluster.

use rustix::process::Signal;

use super::{bank, start_cells};
use crate::cluster::Server;
use crate::has;
use crate::rounds::signal;

/// With `now()` it is never a short query, and begins a transaction in each cell.
const COUNT: &str = "SELECT count(*) FROM accounts WHERE now() IS NOT NULL";
const POOLED: &str = "FROM pg_stat_activity WHERE usename = 'app'";

#[tokio::test]
async fn a_slow_cell_does_not_keep_the_others_from_beginning_and_a_dead_connection_is_replaced() {
    let mut cluster = start_cells(&[Server::Own], &[Server::Own], "failover-after = '1m', pool-size = 1").await;
    cluster.add_to("c", "c1", Server::Own).await;
    cluster.until_mode("replicate").await;
    bank::open(&cluster, &["n1", "b1", "c1"]).await;
    let mut client = cluster.client("n1").await;

    for (slow, other, wakes_with) in [
        ("b1", "c1", &[Signal::CONT][..]),
        ("c1", "b1", &[Signal::CONT]),
        ("b1", "c1", &[Signal::TERM, Signal::CONT]),
    ] {
        assert_eq!(client.value(COUNT).await, "9");
        let mut pids = Vec::new();
        for row in cluster.query(slow, &format!("SELECT pid {POOLED}")).await {
            pids.extend(row.into_iter().flatten().map(|pid| pid.parse::<i64>().unwrap()));
        }
        assert!(!pids.is_empty(), "{slow} has no pooled connection");
        pids.iter().for_each(|pid| signal(*pid, Signal::STOP));

        client.send(&format!("Q {COUNT}")).await;
        let begun = format!("SELECT count(*) {POOLED} AND state = 'idle in transaction'");
        cluster.until_value(other, &begun, "1").await;
        for sent in wakes_with {
            pids.iter().for_each(|pid| signal(*pid, *sent));
        }
        has(&client.read("Z").await, "(9)");
    }
}
