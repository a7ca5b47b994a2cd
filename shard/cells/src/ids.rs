//! Each node has its sequences pass the ids of other cells, by the rules of [`IdWatch`]. `ids.sql` is the servers' side.

use std::collections::{BTreeSet, HashMap};
use std::sync::Mutex;
use std::time::Duration;

use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_identity::CellName;
use synapse_shard_map::{IdWatch, Sequences, Written};
use tokio::time::sleep;
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::messages::OfWriter;
use crate::node::Node;
use crate::writers::{ASK_TIMEOUT, SCAN_TIMEOUT, Writers};

const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Fewer failures in a row come with each failover and each migration.
const FAILURES_MAX: u32 = 100;
/// One transaction locks the tables of so many sequences.
const SEQUENCES_MAX: usize = 50;
/// The range that is noted for a sequence changes when it is set back, and as it counts on.
const COUNTS: &str = "SELECT relation::oid, pg_stat_get_tuples_inserted(relation) FROM synapse.kinds WHERE kind = 'sharded' \
    UNION ALL SELECT sequence::oid, low FROM synapse.reserved";

/// A random number for a writer's [`Inserts`], and how often it had read them.
pub(crate) type Mark = (u64, u64);

/// For each sharded table and each sequence: its number in [`COUNTS`], and at which reading that has last changed.
type Counts = HashMap<u32, (i64, u64)>;

/// What one term of a writer has read of its server's statistics.
#[derive(Debug)]
pub(crate) struct Inserts(Mutex<(Mark, Counts)>);

impl Default for Inserts {
    fn default() -> Self {
        Inserts(Mutex::new(((rand::random(), 0), HashMap::new())))
    }
}

impl Inserts {
    pub(crate) async fn written(&self, node: &Node, since: Option<Mark>) -> Result<(Mark, Vec<String>), Error> {
        let session = node.session().await?;
        let counts = session.query_typed(COUNTS, &[]).await?;
        let counts = counts.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?)));
        let (mark, tables) = self.changed(counts.collect::<Result<_, Error>>()?, since);
        let names = match tables.is_empty() {
            true => Vec::new(),
            false => {
                let sql = "SELECT ARRAY(SELECT DISTINCT synapse.sequences_of($1))";
                let row = session.query_typed_one(sql, &[(&tables, Type::OID_ARRAY)]).await?;
                row.try_get(0)?
            }
        };
        node.keep(session);
        Ok((mark, names))
    }

    /// Takes a reading. Returns its mark, and what has changed after the other one.
    fn changed(&self, counts: Vec<(u32, i64)>, since: Option<Mark>) -> (Mark, Vec<u32>) {
        let (mark, tables) = &mut *self.0.lock().expect(UNPOISONED);
        mark.1 += 1;
        let entry = |(table, count)| {
            let same = tables.get(&table).copied().filter(|(before, _)| *before == count);
            (table, same.unwrap_or((count, mark.1)))
        };
        *tables = counts.into_iter().map(entry).collect();
        let since = since.filter(|since| since.0 == mark.0).map_or(0, |since| since.1);
        let changed = tables.iter().filter(|(_, (_, at))| *at > since);
        (*mark, changed.map(|(table, _)| *table).collect())
    }
}

pub(crate) async fn ids_met(node: &Node, ahead: &str) -> Result<Vec<(String, String)>, Error> {
    let sql = "SELECT * FROM synapse.ids_met($1::jsonb)";
    let rows = node.rows(sql, &[(&ahead, Type::TEXT)]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

pub(crate) async fn watch(writers: &Writers) {
    let (mut watch, mut failures) = (IdWatch::default(), 0_u32);
    loop {
        sleep(POLL_INTERVAL).await;
        let agreed = writers.node.membership.state().unwrap_or_default();
        let cells = agreed.cells().filter(|(_, members)| members.count() > 0);
        let cells = BTreeSet::from_iter(cells.map(|(cell, _)| cell));
        if cells.len() < 2 {
            continue;
        }
        let swept = writers.node.rows("SELECT synapse.sweep_claims()", &[]).await.err();
        let error = watch
            .look(writers, writers.node.shared.cell(), &cells)
            .await
            .err()
            .or(swept);
        failures = error.as_ref().map_or(0, |_| failures.saturating_add(1));
        if let Some(error) = error.filter(|_| failures == FAILURES_MAX) {
            tracing::warn!(%error, "sequences cannot be compared with the ids in other cells; retrying");
        }
    }
}

impl Sequences for Writers {
    type Error = Error;
    type Name = String;
    type Mark = Mark;

    async fn written(&self, cell: CellName, since: Option<Mark>) -> Result<Written<Self>, Error> {
        self.ask_cell(cell, OfWriter::Written(since), SCAN_TIMEOUT).await
    }

    async fn pass(&self, cell: CellName, names: &BTreeSet<String>) -> Result<(), Error> {
        let (session, mut outcome) = (self.node.session().await?, Ok(()));
        for names in Vec::from_iter(names).chunks(SEQUENCES_MAX) {
            let sql = "SELECT synapse.ids_ahead($1)::text";
            let ahead = session.query_typed_one(sql, &[(&names, Type::TEXT_ARRAY)]).await?;
            let met = self.ask_cell::<Vec<(String, String)>>(cell, OfWriter::IdsMet(ahead.try_get(0)?), ASK_TIMEOUT);
            for (name, number) in met.await? {
                let sql = "SELECT synapse.pass_id($1, $2::numeric)";
                let parameters = [(&name as _, Type::TEXT), (&number as _, Type::TEXT)];
                // A sequence that a long transaction uses does not hold up the others.
                outcome = outcome.and(session.execute_typed(sql, &parameters).await.map(drop));
            }
        }
        self.node.keep(session);
        Ok(outcome?)
    }
}
