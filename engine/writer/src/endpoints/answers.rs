//! Answers the requests of endpoints.

use std::sync::Arc;
use std::time::Duration;

use synapse_engine_context::config::endpoint::Writes;
use synapse_engine_context::sql;
use synapse_shard_control::{Answer, NodeRequest, Signal};
use tokio::sync::broadcast;

use crate::branches::Branches;
use crate::catalog::CatalogReader;
use crate::cells::CellView;
use crate::error::Error;
use crate::gates::Gates;
use crate::local::Local;
use crate::outcome::Outcomes;
use crate::positions::Positions;
use crate::roles::Roles;
use crate::waits::LockWaits;

/// How long a read waits for this node to catch up, before it goes to the writer.
const CATCH_UP_MAX: Duration = Duration::from_millis(50);

/// Hands each request to the part that knows the answer.
#[derive(Debug)]
pub(crate) struct Answers {
    pub(crate) local: Arc<Local>,
    pub(crate) gates: Arc<Gates>,
    pub(crate) positions: Arc<Positions>,
    pub(crate) cell: Arc<CellView>,
    pub(crate) roles: Arc<Roles>,
    pub(crate) catalog: CatalogReader,
    pub(crate) branches: Arc<Branches>,
    pub(crate) lock_waits: Arc<LockWaits>,
    pub(crate) outcomes: Arc<Outcomes>,
    pub(crate) signals: broadcast::Sender<Signal>,
}

impl Answers {
    /// `None` for a request that has no answer.
    pub(super) async fn answer(&self, question: NodeRequest) -> Result<Option<Answer>, Error> {
        Ok(Some(match question {
            NodeRequest::Ping
            | NodeRequest::Subscribe
            | NodeRequest::Heard(_)
            | NodeRequest::Routes
            | NodeRequest::KeepsLog(..)
            | NodeRequest::Entries(..) => {
                return Ok(None);
            }
            NodeRequest::Placement => {
                self.cell.look_at_placement(&*self.local.session().await?).await?;
                Answer::Whether(true)
            }
            NodeRequest::Signal(signal) => {
                self.signals
                    .send(signal)
                    .expect("the connection that has brought it listens");
                return Ok(None);
            }
            NodeRequest::Role(name) => Answer::Role(self.roles.role(&name).await?),
            NodeRequest::Catalog => Answer::Catalog(Box::new(self.catalog.catalog().await?)),
            NodeRequest::Types => Answer::Types(self.catalog.types().await?),
            NodeRequest::Position => {
                let position = self.positions.committed().await?;
                if self.local.config.writes == Writes::One && self.gates.memory.lock().has_lapsed() {
                    return Err(Error::LeaseLapsed);
                }
                Answer::Position(position)
            }
            NodeRequest::Applied(wanted) => {
                self.local.shared.applier_awaited.send_replace(());
                Answer::Whether(self.positions.has_applied(&wanted, CATCH_UP_MAX).await)
            }
            NodeRequest::Lives(server_run) => {
                Answer::Whether(server_run == sql::server_run(&sql::connect(&self.local.shared, "probe").await?).await?)
            }
            NodeRequest::Part(request) => self.branches.answer(request).await?,
            NodeRequest::Waits(named) => Answer::Waits(self.lock_waits.read(named).await?),
            NodeRequest::Deadlock(cycle) => {
                self.lock_waits.note_deadlock(cycle);
                return Ok(None);
            }
            NodeRequest::Load(counts) => {
                self.cell.note_load(&counts);
                return Ok(None);
            }
            NodeRequest::Outcome(doubt) => Answer::Outcome(self.outcomes.outcome(doubt).await?),
        }))
    }
}
