//! What each cell's writer does for a restore point: it holds its decisions and its placement still.

use std::sync::Mutex;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_identity::CellName;
use synapse_shard_twophase::{Host, Id};
use synapse_wal_retry::{Schedule, poll};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::hold_limit;
use crate::commits::Branches;
use crate::error::Error;
use crate::messages::Response;
use crate::placement;

const POLL_INTERVAL: Duration = Duration::from_millis(2);
const UNFINISHED: &str = "SELECT FROM synapse.distributed_transactions WHERE id = ANY ($1) LIMIT 1";

/// What the writer of each cell does. Each names the type of its answer.
#[derive(Serialize, Deserialize)]
pub(crate) enum WriterStep {
    /// `(VersionVector, Vec<Origin>)`: its position and its members, once the branches of these commits have ended. With a
    /// time, only the writer answers that holds for it.
    Position(Option<i64>, Vec<Id>),
    /// `(Placement, Vec<Id>)`: its placement and its decisions, which stay as they are for the point of this time.
    Hold(i64),
    /// `()`, if they have stayed so, and no failover can take them back.
    Release(i64),
    /// `Vec<(CellName, Id)>`: its digests for the other cells.
    Digests,
    /// `()`, once its digest for that cell differs by these bits.
    Even(CellName, Id),
}

/// The hold of one writer.
#[derive(Debug, Default)]
pub(crate) struct Hold {
    /// The time of the point, and the session whose transaction holds for it.
    held: Mutex<Option<(i64, Client)>>,
}

impl Hold {
    pub(crate) async fn step(&self, branches: &Branches, step: WriterStep) -> Result<Response, Error> {
        let (node, limit) = (&branches.node, hold_limit(&branches.node));
        match step {
            WriterStep::Position(time, decided) => {
                let held = self.held.lock().expect(UNPOISONED).as_ref().map(|(held, _)| *held);
                if time.is_some() && time != held {
                    return Err(Error::WriterChanged);
                }
                let (session, ids) = (node.session().await?, Vec::from_iter(decided.iter().map(|id| id.0)));
                let have_ended = || async {
                    let left = session.query_typed(UNFINISHED, &[(&ids, Type::INT8_ARRAY)]).await;
                    left.map(|left| left.is_empty())
                };
                let schedule = Schedule::every(POLL_INTERVAL).within(limit);
                if !poll("prepared branches to commit", schedule, have_ended).await? {
                    return Err(Error::BranchUncommitted);
                }
                node.keep(session);
                let position = node.writer.positions.committed().await?;
                let members = Vec::from_iter(node.shared.members().origins());
                Ok(Response::of(&(position, members)))
            }
            WriterStep::Hold(time) => {
                drop(self.held.lock().expect(UNPOISONED).take());
                let session = node.session().await?;
                let hold = format!("BEGIN; SELECT synapse.hold_for_point({})", limit.as_millis());
                session.batch_execute(&hold).await?;
                *self.held.lock().expect(UNPOISONED) = Some((time, session));
                let decided = Vec::from_iter(branches.decisions().await?.into_iter().map(|(_, id)| id));
                Ok(Response::of(&(placement::read(node).await?, decided)))
            }
            WriterStep::Digests => branches.digests().await.map(|digests| Response::of(&digests)),
            WriterStep::Even(other, difference) => branches.even(other, difference).await.map(|()| Response::of(&())),
            WriterStep::Release(time) => {
                let held = self.held.lock().expect(UNPOISONED).take_if(|(held, _)| *held == time);
                let (_, session) = held.ok_or(Error::WriterChanged)?;
                let late = |_| Error::HeldTooLong(limit);
                session.batch_execute("COMMIT").await.map_err(late)?;
                node.keep(session);
                branches.confirm().await.map(|()| Response::of(&()))
            }
        }
    }
}
