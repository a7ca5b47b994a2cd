//! The end of the demo: pgbench's tables are sharded, and a second cell gets its share under load.

use std::cell::Cell;
use std::fmt;

use serde::Serialize;
use tokio::sync::watch;

use super::load::Pgbench;
use super::{Options, verdict};
use crate::error::Result;
use crate::query::{connect, run_sql_on_writer, statement_error};
use crate::record::{NodeRecord, Record};
use crate::{Narrator, PgBin, Sandbox};

const CELL: &str = "b";
const NODE: &str = "b1";
const SHARD: &str =
    "SELECT synapse.shard_table('pgbench_accounts', 'aid'), synapse.shard_table('pgbench_tellers', 'tid')";
/// Each transaction adds its amount to an account, and leaves it in the history.
const SUMS: &str = "SELECT count(*), (coalesce(sum(abalance), 0) - (SELECT coalesce(sum(delta), 0) FROM pgbench_history))::int8, \
    (SELECT count(*) FROM pgbench_history) FROM pgbench_accounts";
/// pgbench is started again until the shards have moved.
const ROUND_SECONDS: u64 = 3;

/// What a second cell did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Sharding {
    /// The accounts that have moved to it.
    pub moved: i64,
    /// Those of both cells.
    pub accounts: i64,
    /// Transactions that pgbench was told were committed meanwhile.
    pub acknowledged: u64,
    /// Transactions that the database has.
    pub found: u64,
    /// Transactions that failed in pgbench.
    pub failed: u64,
    /// Whether the cells together have every account once, with the amount of each of these transactions.
    pub whole: bool,
    /// An address for both cells.
    pub dsn: String,
}

impl fmt::Display for Sharding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let whole = if self.whole {
            "the sums agree"
        } else {
            "the sums DIFFER"
        };
        write!(
            f,
            "shards: {} of {} accounts moved to cell {CELL}; {} acknowledged, {} found, {} failed; {whole}",
            self.moved, self.accounts, self.acknowledged, self.found, self.failed
        )
    }
}

pub(super) async fn run(
    options: &Options,
    record: &Record,
    pgbench: &Pgbench,
    narrate: Narrator<'_>,
) -> Result<Sharding> {
    let (first, cell) = (&record.nodes[0], CELL.parse().expect("a letter is a name"));
    narrate("sharding pgbench's accounts and tellers");
    run_sql_on_writer(record, SHARD).await?;
    verdict::wait(&options.synapsectl, record, narrate).await?;
    let mut sandbox = Sandbox::open(&options.dir)?;
    sandbox
        .add_to(cell, NODE, &PgBin::All(first.pg_bin.clone()), narrate)
        .await?;
    let new = sandbox.record().node(NODE)?;
    pgbench.initialize(record, new, "tp").await?;
    let [accounts, gap, history] = sums(record, first).await?;
    narrate(&format!(
        "running pgbench through an endpoint, while cell {CELL} is added and gets half of the shards"
    ));
    let (port, has_moved) = (first.endpoint_ports()[0], Cell::new(false));
    let moves = async {
        sandbox.add_cell(cell).await?;
        verdict::rebalance(&options.synapsectl, record)
            .await
            .map(|()| has_moved.set(true))
    };
    let load = async {
        let (mut acknowledged, mut failed) = (0, 0);
        while !has_moved.get() {
            let round = pgbench
                .run_on(record, port, ROUND_SECONDS, watch::Sender::default())
                .await?;
            (acknowledged, failed) = (acknowledged + round.transactions, failed + round.failed);
            narrate(&format!("{:.0} tps", round.tps));
        }
        Ok((acknowledged, failed))
    };
    let ((acknowledged, failed), ()) = tokio::try_join!(load, moves)?;
    verdict::wait(&options.synapsectl, record, narrate).await?;
    let ([stayed, gap_in_main, history_now], [moved, gap_in_new, _]) =
        (sums(record, first).await?, sums(record, new).await?);
    Ok(Sharding {
        moved,
        accounts: stayed + moved,
        acknowledged,
        found: (history_now - history).try_into().unwrap_or(0),
        failed,
        whole: (stayed + moved, gap_in_main + gap_in_new) == (accounts, gap),
        dsn: record.endpoint_dsn(),
    })
}

async fn sums(record: &Record, node: &NodeRecord) -> Result<[i64; 3]> {
    let client = connect(node, &record.database).await?;
    let row = client.query_one(SUMS, &[]).await;
    row.and_then(|it| Ok([it.try_get(0)?, it.try_get(1)?, it.try_get(2)?]))
        .map_err(|error| statement_error(&node.name, error))
}
