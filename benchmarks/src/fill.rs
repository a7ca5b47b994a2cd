//! Creates pgbench's tables in the same way on both sides: first the tables, then the rows on the first node.

use anyhow::Context;

use crate::cluster::Node;
use crate::run::Session;
use crate::{pgbench, sql, token};

/// Counts and sums that change with every TPC-B transaction.
const SUMS: &str = "SELECT concat_ws(' ', (SELECT sum(abalance) FROM pgbench_accounts), \
     (SELECT count(*) FROM pgbench_accounts), (SELECT sum(tbalance) FROM pgbench_tellers), \
     (SELECT sum(bbalance) FROM pgbench_branches), (SELECT count(*) FROM pgbench_history), \
     (SELECT sum(delta) FROM pgbench_history))";

/// Creates empty tables with their keys on each of these nodes.
pub(crate) async fn tables(session: &Session<'_>, label: &str, nodes: &[Node], scale: u32) -> anyhow::Result<()> {
    for (index, node) in nodes.iter().enumerate() {
        let client = sql::connect(node.port, sql::DATABASE).await?;
        sql::run(&client, &[token::TABLE]).await?;
        let label = format!("{label}-n{}", index + 1);
        pgbench::initialize(&session.server.bin, &session.raw, &label, node.port, "dtp", scale).await?;
    }
    Ok(())
}

/// Creates the rows on the first node. They are replicated from there.
pub(crate) async fn rows(session: &Session<'_>, label: &str, nodes: &[Node], scale: u32) -> anyhow::Result<()> {
    let first = nodes.first().context("a cluster has nodes")?;
    let label = format!("{label}-rows");
    pgbench::initialize(&session.server.bin, &session.raw, &label, first.port, "g", scale).await
}

/// The sums of the server on this port.
pub(crate) async fn sums(port: u16) -> anyhow::Result<String> {
    sql::value(&sql::connect(port, sql::DATABASE).await?, SUMS).await
}

/// Fails unless all nodes have the same sums.
pub(crate) async fn check_equal(nodes: &[Node]) -> anyhow::Result<()> {
    let mut first = None;
    for (index, node) in nodes.iter().enumerate() {
        let sums = sums(node.port).await?;
        let expected = first.get_or_insert_with(|| sums.clone());
        anyhow::ensure!(
            sums == *expected,
            "node {} has {sums} and the first {expected}",
            index + 1
        );
    }
    Ok(())
}
