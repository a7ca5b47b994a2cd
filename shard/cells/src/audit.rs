//! Whether the cells fit together: each shard has one cell, no row is in another, no unique key is in two, and the
//! reference tables are equal.

pub(crate) mod duplicates;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{BoxFuture, try_join_all};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_identity::{CellName, advisory};
use synapse_engine_writer::read_placement;
use synapse_shard_map::{Placement, ShardSet};
use tokio_postgres::Client;

use crate::adding::Roster;
use crate::error::Error;
use crate::messages::OfWriter;
use crate::node::Node;
use crate::writers::Writers;

/// How long reading all rows may take.
pub const AUDIT_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);
/// The lock that a change of all cells holds (broadcast.sql). A prepared branch has it too.
pub(crate) const BROADCAST_LOCK: &str = concat!("SELECT pg_advisory_xact_lock(", advisory!(lock broadcast), ")");
/// Each table with a query, whose answer is null if there is nothing to say.
const QUERIES: &str = "SELECT relation::text, kind = 'reference', CASE kind \
    WHEN 'reference' THEN format('SELECT concat(count(*), '' '', sum(hashtextextended(concat(t.*) COLLATE \"C\", 1))) FROM ONLY %s t', relation) \
    ELSE format('SELECT nullif(count(*), 0)::text FROM ONLY %s c WHERE get_bit(%L::bit(256), %s) = 0', relation, serves | moving, shard) END \
    FROM synapse.all_kinds, synapse.present_placement WHERE relkind = 'r' AND (kind = 'reference' OR shard IS NOT NULL AND $1) ORDER BY 1";

/// What a comparison of the cells has found.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Audit {
    /// Those whose writers were read.
    pub cells: Vec<CellName>,
    /// Empty if they fit together.
    pub findings: Vec<String>,
}

/// One snapshot of a cell's writer.
#[derive(Serialize, Deserialize)]
pub(crate) struct Contents {
    placement: Placement,
    pub(crate) digests: BTreeMap<String, String>,
    /// How many rows of other shards each table has.
    strays: BTreeMap<String, String>,
}

impl Contents {
    /// Without `is_first` it reads only the reference tables, and outside of `main` waits for their last change.
    pub(crate) async fn read(node: &Node, is_first: bool) -> Result<Contents, Error> {
        let session = node.session().await?;
        if !is_first && !node.shared.cell().is_main() {
            session.batch_execute(BROADCAST_LOCK).await?;
        }
        Self::of(&session, is_first).await
    }

    pub(crate) async fn of(session: &Client, is_first: bool) -> Result<Contents, Error> {
        session
            .batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
            .await?;
        let mut contents = Contents {
            placement: read_placement(session).await?,
            digests: BTreeMap::new(),
            strays: BTreeMap::new(),
        };
        for table in session.query(QUERIES, &[&is_first]).await? {
            let answer: Option<String> = session.query_typed_one(table.try_get(2)?, &[]).await?.try_get(0)?;
            let name = table.try_get(0)?;
            let all = match table.try_get(1)? {
                true => &mut contents.digests,
                false => &mut contents.strays,
            };
            all.extend(answer.map(|answer| (name, answer)));
        }
        session.batch_execute("COMMIT").await?;
        Ok(contents)
    }
}

/// Compares the cells, on the writer of `main`.
pub(crate) fn run<'a>(writers: &'a Writers, roster: &'a Roster) -> BoxFuture<'a, Result<Audit, Error>> {
    Box::pin(async move {
        let cells = roster.added(false).await?;
        let first = contents(writers, &cells, true).await?;
        let mut findings = differences(&first);
        if !findings.is_empty() {
            // It is rolled back when it is dropped.
            let holder = writers.node.session().await?;
            holder.batch_execute(&format!("BEGIN; {BROADCAST_LOCK}")).await?;
            findings = differences(&contents(writers, &cells, false).await?);
        }
        for Contents { placement, strays, .. } in &first {
            findings.extend(strays.iter().map(|(table, rows)| {
                format!(
                    "in cell {}, {table} has {rows} row(s) of shards that the cell does not serve; hint: save them, and delete them under SET session_replication_role = replica",
                    placement.cell
                )
            }));
        }
        findings.extend(duplicates::find(writers, &cells).await?);
        Ok(Audit {
            cells: cells.into_iter().collect(),
            findings,
        })
    })
}

async fn contents(writers: &Writers, cells: &BTreeSet<CellName>, is_first: bool) -> Result<Vec<Contents>, Error> {
    let of = |cell| writers.ask_cell(cell, OfWriter::Contents(is_first), AUDIT_TIMEOUT);
    try_join_all(cells.iter().copied().map(of)).await
}

/// The cells are read at different moments, so a shard that moves counts for none of them.
fn differences(all: &[Contents]) -> Vec<String> {
    let (mut moving, mut served, mut twice, mut findings) =
        (ShardSet::EMPTY, ShardSet::EMPTY, ShardSet::EMPTY, Vec::new());
    let main = all.iter().find(|contents| contents.placement.cell.is_main());
    for Contents { placement, digests, .. } in all {
        moving = placement.moving.map_or(moving, |(ongoing, _)| moving | ongoing.shards);
        (twice, served) = (twice | (served & placement.serves), served | placement.serves);
        let differs = |(table, digest): &(&String, &String)| digests.get(*table) != Some(digest);
        findings.extend(main.iter().flat_map(|main| &main.digests).filter(differs).map(|(table, _)| {
            format!(
                "in cell {}, the reference table {table} differs from that of main; hint: SELECT synapse.reference_table(…) through an endpoint sends it again",
                placement.cell
            )
        }));
    }
    for (shards, whose) in [
        (twice - moving, "several cells serve"),
        (ShardSet::ALL - served - moving, "no cell serves"),
    ] {
        let finding =
            || format!("{whose} the shards {shards}; hint: `synapsectl cell list --shards` shows each cell's");
        findings.extend((shards != ShardSet::EMPTY).then(finding));
    }
    findings
}
