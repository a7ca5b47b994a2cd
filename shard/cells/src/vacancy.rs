//! What a cell that has lost all its nodes has to fit into, when it comes back from its archive (decision 48).
//!
//! None of this changes while the cell is away: no shard comes or goes, no transaction commits with it, and changes of all
//! cells wait for it. So the restored server is made to fit before its daemon begins.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::{BoxFuture, try_join_all};
use serde::{Deserialize, Serialize};
use synapse_engine_identity::{CellName, NodeId};
use synapse_engine_membership::{NotChanged, Vacancies};
use synapse_engine_schema::Snapshot;
use synapse_shard_map::{ShardSet, Stage};
use synapse_shard_twophase::Host;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::adding::candidate::differences;
use crate::audit::Contents;
use crate::commits::Branches;
use crate::error::Error;
use crate::messages::OfWriter;
use crate::placement;
use crate::writers::{SCAN_TIMEOUT, Writers};

const OPEN: &str = "SELECT coalesce((SELECT digest FROM synapse.digests WHERE cell = $1), 0), \
    ARRAY(SELECT id FROM synapse.distributed_transactions WHERE decider = $1)";
const DRAWN: &str = "SELECT synapse.used_ids()::text";

/// What the other cells say of a lost one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Vacancy {
    /// The shards that none of them serves.
    pub shards: ShardSet,
    /// Each of them.
    pub others: BTreeMap<CellName, Neighbour>,
    /// The cell whose schema and reference tables follow.
    model: CellName,
    schema: Snapshot,
    references: BTreeMap<String, String>,
}

/// What one cell has to do with the lost one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Neighbour {
    /// The shards that it serves.
    pub serves: ShardSet,
    /// Its digest for the lost cell.
    pub digest: i64,
    /// Its prepared branches that wait for the lost cell's decision.
    pub open: Vec<i64>,
    /// How far it knows the sequences to be used, as JSON.
    pub drawn: String,
}

impl Neighbour {
    /// This cell's. It first ends a move that waits for the lost cell.
    pub(crate) async fn of(branches: &Branches, lost: CellName) -> Result<Neighbour, Error> {
        let (node, mut now) = (&*branches.node, placement::read(&branches.node).await?);
        if let Some(next) = now.without(lost) {
            let session = node.session().await?;
            session.batch_execute("BEGIN").await?;
            if !placement::replace(&session, now.version, &next).await? {
                return Err(Error::InTransit);
            }
            branches.tenure.commit(&session).await?;
            node.writer.cell.note_placement(next);
            tracing::warn!(%lost, shards = %(now.holds() - now.serves), "a move was undone, because its other cell is lost");
            now = next;
        }
        // The cells are read at different moments.
        if now.moving.is_some_and(|(_, stage)| stage != Stage::Discarding) {
            return Err(Error::InTransit);
        }
        let session = node.session().await?;
        let row = session.query_typed_one(OPEN, &[(&lost.as_str(), Type::TEXT)]).await?;
        let it = Neighbour {
            serves: now.serves,
            digest: row.try_get(0)?,
            open: row.try_get(1)?,
            drawn: session.query_typed_one(DRAWN, &[]).await?.try_get(0)?,
        };
        branches.confirm().await.map(|()| it)
    }
}

impl Vacancy {
    async fn of(writers: &Writers, lost: CellName) -> Result<Vacancy, Error> {
        let ask = async |cell| {
            let neighbour = writers.ask_cell(cell, OfWriter::Neighbour(lost), SCAN_TIMEOUT).await?;
            Ok::<(CellName, Neighbour), Error>((cell, neighbour))
        };
        let others = writers.names().into_iter().filter(|cell| *cell != lost);
        let others = BTreeMap::from_iter(try_join_all(others.map(ask)).await?);
        let model = others
            .iter()
            .max_by_key(|(cell, it)| (cell.is_main(), it.serves.count()));
        let model = *model.ok_or(Error::NoWriter)?.0;
        let (schema, references) = writers.ask_cell(model, OfWriter::Model, SCAN_TIMEOUT).await?;
        Ok(Vacancy {
            shards: others.values().fold(ShardSet::ALL, |left, it| left - it.serves),
            others,
            model,
            schema,
            references,
        })
    }

    /// How a restored server differs from the other cells in what they all have. It changes the settings of the session.
    ///
    /// # Errors
    /// When the server cannot be read.
    pub fn misfits<'a>(&'a self, session: &'a Client) -> BoxFuture<'a, Result<Vec<String>, Error>> {
        Box::pin(async move {
            let (model, ours) = (self.model, Contents::of(session, false).await?.digests);
            let me: NodeId = "restored".parse().expect("it is a name");
            let diff = self.schema.clone().compare(Snapshot::of(session, me, "").await?);
            let kinds = diff.differences.iter().filter(|it| it.part == "kind");
            let kinds = kinds.map(|it| format!("the kind of {} differs", it.object));
            let named = differences(me, &diff)
                .into_iter()
                .chain(kinds)
                .reduce(|all, it| format!("{all}; {it}"));
            let schema = named.map(|named| {
                format!(
                    "its schema is not that of cell {model}: {named}; hint: make the missing changes on this server"
                )
            });
            let differ = self
                .references
                .iter()
                .filter(|(table, digest)| ours.get(*table) != Some(digest));
            let references = differ.map(|(table, _)| {
                format!(
                    "the reference table {table} has other rows in cell {model}; hint: make the same changes on this server, after SET session_replication_role = replica"
                )
            });
            Ok(schema.into_iter().chain(references).collect())
        })
    }
}

/// The answer to [`OfWriter::Model`].
pub(crate) async fn model(branches: &Branches) -> Result<(Snapshot, BTreeMap<String, String>), Error> {
    let node = &*branches.node;
    let references = Contents::of(&node.session().await?, false).await?.digests;
    Ok((Snapshot::take(&node.shared, "").await?, references))
}

impl Vacancies for Writers {
    fn describe(self: Arc<Self>, cell: CellName) -> BoxFuture<'static, Result<String, NotChanged>> {
        Box::pin(async move {
            let vacancy = Vacancy::of(&self, cell).await;
            let vacancy = vacancy.map_err(|error| NotChanged::NotNow(error.to_string()))?;
            Ok(serde_json::to_string(&vacancy).expect("plain data"))
        })
    }
}
