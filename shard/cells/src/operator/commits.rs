//! What an operator asks about distributed transactions: their waits for locks, what they have left, and restore points.

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_identity::CellName;
use synapse_shard_twophase::{Decision, Id, Process, Wait};

use crate::error::Error;
use crate::messages::OfWriter;
use crate::points::{POINT_TIMEOUT, RestorePoint};
use crate::service::Moves;
use crate::status::OpenPart;
use crate::writers::{ASK_TIMEOUT, SCAN_TIMEOUT};

/// Who waits for whom on the writers.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Waits {
    /// At this moment.
    pub waits: Vec<LockWait>,
    /// The last deadlocks between cells, beginning with the latest. A new writer knows none.
    pub deadlocks: Vec<Deadlock>,
    /// The cells whose writers have not answered.
    pub silent: Vec<CellName>,
}

/// One process waits for another.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LockWait {
    /// The cell of both.
    pub cell: CellName,
    /// The process id of the one that waits.
    pub waiter: u32,
    /// Its transaction, if that has several cells. The name is the same in each.
    pub waiter_of: Option<String>,
    /// The process id of the other.
    pub blocker: u32,
    /// Its transaction, if that has several cells, and waits too.
    pub blocker_of: Option<String>,
}

/// A cycle that an endpoint has ended.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Deadlock {
    /// How long ago.
    pub seconds_ago: u64,
    /// The first process that waits was the victim.
    pub cycle: Vec<LockWait>,
}

fn shown(waits: Vec<Wait>) -> Vec<LockWait> {
    let name = |process: Process| process.of.map(|name| format!("{:08x}", name.number >> 32));
    let shown = |wait: Wait| LockWait {
        cell: wait.cell,
        waiter: wait.waiter.backend.pid,
        waiter_of: name(wait.waiter),
        blocker: wait.blocker.backend.pid,
        blocker_of: name(wait.blocker),
    };
    waits.into_iter().map(shown).collect()
}

impl Moves {
    /// The prepared branches that have not ended, in the cells whose writers answer.
    pub fn open_branches(&self) -> BoxFuture<'_, Vec<OpenPart>> {
        let of = |cell| {
            self.writers
                .ask::<Vec<OpenPart>>(cell, OfWriter::OpenBranches, ASK_TIMEOUT)
        };
        Box::pin(async move {
            let answers = join_all(self.writers.names().into_iter().map(of)).await;
            answers.into_iter().flatten().flatten().collect()
        })
    }

    /// Ends all branches of a commit in the place of their deciding cell. Returns them.
    ///
    /// # Errors
    /// When the deciding cell answers, because it then decides itself.
    pub fn settle(&self, id: Id, decision: Decision) -> BoxFuture<'_, Result<Vec<OpenPart>, Error>> {
        Box::pin(async move {
            let mut branches = self.open_branches().await;
            branches.retain(|branch| branch.id == id.0.to_string());
            for branch in &branches {
                if let Ok(deciding_cell) = branch.decider.parse()
                    && self.writers.status(deciding_cell).await.is_ok()
                {
                    return Err(Error::DecidesItself(deciding_cell));
                }
                let question = OfWriter::Settle(id, decision);
                self.writers
                    .ask_cell::<bool>(branch.cell, question, SCAN_TIMEOUT)
                    .await?;
            }
            Ok(branches)
        })
    }

    /// Makes a restore point of all cells, and returns when their archives have it.
    ///
    /// # Errors
    /// When a cell has no archive with a backup, or does not answer in time.
    pub fn point(&self, name: Option<String>) -> BoxFuture<'_, Result<RestorePoint, Error>> {
        Box::pin(async move {
            let point: Option<_> = self
                .writers
                .ask(CellName::MAIN, OfWriter::Point(name), POINT_TIMEOUT)
                .await?;
            point.ok_or(Error::NoArchive(CellName::MAIN))
        })
    }

    /// Asks the writers of all cells.
    pub fn waits(&self) -> BoxFuture<'_, Waits> {
        type Answer = (Vec<Wait>, Vec<(Duration, Vec<Wait>)>);
        let of = async |cell| {
            (
                cell,
                self.writers.ask::<Answer>(cell, OfWriter::Waits, ASK_TIMEOUT).await,
            )
        };
        Box::pin(async move {
            let mut all = Waits::default();
            for (cell, answer) in join_all(self.writers.names().into_iter().map(of)).await {
                all.silent.extend(answer.is_err().then_some(cell));
                let (waits, deadlocks) = answer.unwrap_or_default();
                all.waits.extend(shown(waits));
                all.deadlocks.extend(deadlocks.into_iter().map(|(ago, cycle)| Deadlock {
                    seconds_ago: ago.as_secs(),
                    cycle: shown(cycle),
                }));
            }
            all.deadlocks.sort_by_key(|deadlock| deadlock.seconds_ago);
            all
        })
    }
}
