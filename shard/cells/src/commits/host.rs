//! The statements behind the rules of distributed transactions.

use std::collections::BTreeSet;
use std::time::Duration;

use synapse_engine_context::parts;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_identity::CellName;
use synapse_shard_twophase::{CommitKind, Host, Id, PreparedBranch, Question, Reply, Stored};
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use crate::commits::{Branches, member};
use crate::error::Error;
use crate::messages::OfWriter;
use crate::node::Parameters;
use crate::status::OpenPart;

/// How long the other cell may take for a commit.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// A database that version 0.1.0 has set up lacks the tables.
const IS_INSTALLED: &str = "SELECT WHERE to_regclass('synapse.parts') IS NOT NULL";
const STORED: &str = "SELECT id, decider, is_final, min(piece) < 0 FROM synapse.parts GROUP BY 1, 2, 3";
const SWEEP: &str = "WITH ended AS (DELETE FROM synapse.commits WHERE NOT decides RETURNING id, cell), \
    gone AS (DELETE FROM synapse.parts WHERE id IN (SELECT id FROM ended)), ";
const FORGET: &str =
    "WITH ended AS (DELETE FROM synapse.commits WHERE decides AND cell = $1 AND id = ANY ($2) RETURNING id, cell), ";
/// The end of both. The cell's digests stay as they were.
const KEEP_DIGESTS: &str = "older AS (DELETE FROM synapse.past_commits WHERE cell IN (SELECT cell FROM ended) RETURNING digest, cell), \
    kept AS (INSERT INTO synapse.past_commits (digest, cell) SELECT bit_xor(id), cell FROM (TABLE ended UNION ALL TABLE older) AS noted \
              WHERE cell <> '' GROUP BY cell) SELECT id FROM ended";
const EVEN: &str = "INSERT INTO synapse.past_commits (cell, digest) VALUES ($1, $2) RETURNING digest";
/// Peers are asked only for a commit that changes a row. The next sweep deletes it.
const CONFIRM: &str = "INSERT INTO synapse.commits VALUES ($1, '', false) RETURNING id";
const OPEN_BRANCHES: &str = "SELECT id, decider, state, extract(epoch FROM now() - prepared)::float8 FROM synapse.distributed_transactions ORDER BY prepared";

pub(super) fn numbers(ids: &[Id]) -> Vec<i64> {
    ids.iter().map(|id| id.0).collect()
}

pub(super) fn ids(rows: &[Row]) -> Result<BTreeSet<Id>, Error> {
    rows.iter().map(|row| Ok(Id(row.try_get(0)?))).collect()
}

/// Any role can write rows of its own into `synapse.commits`, so a name may be none.
fn with_cells(rows: &[Row]) -> impl Iterator<Item = (CellName, Id)> {
    rows.iter()
        .filter_map(|row| Some((row.get::<_, &str>(1).parse().ok()?, Id(row.get(0)))))
}

impl Branches {
    /// The statement returns a row if it has written.
    async fn write(&self, sql: &str, parameters: &Parameters<'_>) -> Result<Vec<Row>, Error> {
        let written = async {
            let session = self.node.session().await?;
            // A wait for a lock is not taken for a hung process.
            session.batch_execute("BEGIN; SET LOCAL lock_timeout = '4s'").await?;
            let rows = session.query_typed(sql, parameters).await?;
            match rows.is_empty() {
                true => session.batch_execute("ROLLBACK").await?,
                false => self.tenure.commit(&session).await?,
            }
            self.node.keep(session);
            Ok(rows)
        };
        self.node.briefly(written).await
    }

    pub(super) async fn is_installed(&self) -> Result<bool, Error> {
        Ok(!self.node.read(IS_INSTALLED, &[]).await?.is_empty())
    }

    pub(crate) async fn digests(&self) -> Result<Vec<(CellName, Id)>, Error> {
        Ok(with_cells(&self.node.read("SELECT digest, cell FROM synapse.digests", &[]).await?).collect())
    }

    /// Changes this cell's digest for another one by these bits.
    pub(crate) async fn even(&self, other: CellName, Id(difference): Id) -> Result<(), Error> {
        let other = other.as_str();
        self.write(EVEN, &[(&other, Type::TEXT), (&difference, Type::INT8)])
            .await
            .map(drop)
    }

    pub(crate) async fn open_branches(&self) -> Result<Vec<OpenPart>, Error> {
        let branch = |row: &Row| {
            Ok(OpenPart {
                id: row.try_get::<_, i64>(0)?.to_string(),
                cell: self.node.shared.cell(),
                decider: row.try_get(1)?,
                state: row.try_get(2)?,
                seconds: row.try_get(3)?,
            })
        };
        self.node.read(OPEN_BRANCHES, &[]).await?.iter().map(branch).collect()
    }
}

impl Host for Branches {
    type Error = Error;

    fn cell(&self) -> CellName {
        self.node.shared.cell()
    }

    async fn stored(&self) -> Result<BTreeSet<PreparedBranch>, Error> {
        let rows = self.node.read(STORED, &[]).await?;
        let branch = |row: &Row| {
            Some(PreparedBranch {
                id: Id(row.get(0)),
                deciding_cell: row.get::<_, &str>(1).parse().ok()?,
                kind: match (row.get(2), row.get(3)) {
                    (false, _) => CommitKind::Rows,
                    (true, true) => CommitKind::Carried,
                    (true, false) => CommitKind::Final,
                },
            })
        };
        Ok(rows.iter().filter_map(branch).collect())
    }

    async fn prepared(&self) -> Result<BTreeSet<PreparedBranch>, Error> {
        let prepared = async {
            let session = self.node.session().await?;
            let prepared = parts::prepared(&session).await?;
            self.node.keep(session);
            Ok(prepared)
        };
        self.node.briefly(prepared).await
    }

    async fn sweep(&self) -> Result<BTreeSet<Id>, Error> {
        ids(&self.write(&[SWEEP, KEEP_DIGESTS].concat(), &[]).await?)
    }

    async fn end(&self, branch: PreparedBranch, commits: bool) -> Result<(), Error> {
        tracing::info!(part = %branch, commits, "the writer ends a prepared part that its endpoint has left");
        match (branch.kind, commits) {
            (CommitKind::Carried, true) => self.commit_carried(branch).await.map(drop),
            (CommitKind::Carried, false) => self.roll_back_carried(branch).await,
            (CommitKind::Rows | CommitKind::Final, _) => Ok(parts::end(&self.node.shared, branch, commits).await?),
        }
    }

    async fn take(&self, branch: PreparedBranch, commits: bool) -> Result<(), Error> {
        if !commits {
            self.store.carriers.forget(branch.id).await;
            let discard = "DELETE FROM synapse.parts WHERE id = $1 RETURNING id";
            return self.write(discard, &[(&branch.id.0, Type::INT8)]).await.map(drop);
        }
        let written = self.redo(branch).await;
        self.note_written(branch, written.is_ok());
        written.map_err(|error| Error::NotWritten(branch, Box::new(error)))?;
        tracing::info!(part = %branch, "the writer has committed a part from its stored rows");
        Ok(())
    }

    async fn open(&self, all: &[Id]) -> Result<BTreeSet<Id>, Error> {
        member::open_on_server(&self.node, all).await
    }

    async fn open_anywhere(&self, all: &[Id]) -> Result<BTreeSet<Id>, Error> {
        member::open_anywhere(&self.node, all).await
    }

    async fn require_no_late_commit(&self) -> Result<(), Error> {
        let agreed = self.node.membership.latest().await?;
        let late = self.node.shared.late_turns(&agreed).await?;
        late.first().map_or(Ok(()), |record| {
            Err(Error::OnlyNodeKnows(record.holder.node, Box::new(Error::OutcomeLate)))
        })
    }

    async fn decisions(&self) -> Result<BTreeSet<(CellName, Id)>, Error> {
        let rows = self
            .node
            .read("SELECT id, cell FROM synapse.commits WHERE decides", &[])
            .await?;
        self.seen.lock().expect(UNPOISONED).has_decisions = !rows.is_empty();
        Ok(with_cells(&rows).collect())
    }

    async fn forget(&self, cell: CellName, ids: &[Id]) -> Result<(), Error> {
        let (cell, ids) = (cell.as_str(), numbers(ids));
        let sql = [FORGET, KEEP_DIGESTS].concat();
        let forgotten = self.write(&sql, &[(&cell, Type::TEXT), (&ids, Type::INT8_ARRAY)]).await;
        forgotten.map(drop)
    }

    async fn confirm(&self) -> Result<(), Error> {
        let id: i64 = rand::random();
        self.write(CONFIRM, &[(&id, Type::INT8)]).await.map(drop)
    }

    async fn ask(&self, cell: CellName, question: Question) -> Result<Reply, Error> {
        if let Question::Branches(ids) = &question
            && self.node.has_ended(cell)
        {
            let branches = ids.iter().map(|id| (*id, Stored::No)).collect();
            return Ok(Reply {
                branches,
                ..Reply::default()
            });
        }
        let reply = self.node.ask_writer(cell, OfWriter::Commits(question), ANSWER_MAX);
        reply.await.map_err(|error| Error::CellSilent(cell, Box::new(error)))
    }
}
