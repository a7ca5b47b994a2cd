//! The writer's side of distributed transactions: the law **settle before opening**.

use std::sync::{Arc, Mutex, Weak};

use futures_util::future::BoxFuture;
use synapse_engine_context::shared::UNPOISONED;
use synapse_shard_control::{Answer, Gate, GateState, WriterRequest};

use crate::error::Error;

/// Stores and settles the prepared branches of this node's cell.
pub trait BranchKeeper: Send + Sync {
    /// Answers an endpoint.
    fn answer(
        self: Arc<Self>,
        request: WriterRequest,
    ) -> BoxFuture<'static, Result<Answer, Box<dyn std::error::Error + Send + Sync>>>;
}

/// Passes the requests of endpoints on to the keeper, and knows whether that has settled what this term has inherited.
#[derive(Debug, Default)]
pub struct Branches {
    keeper: Mutex<Option<Weak<dyn BranchKeeper>>>,
    /// The gate whose term has ended the branches that it has inherited.
    settled: Mutex<Option<u64>>,
}

impl Branches {
    /// Registers what answers about branches.
    pub fn kept_by(&self, keeper: Weak<dyn BranchKeeper>) {
        *self.keeper.lock().expect(UNPOISONED) = Some(keeper);
    }

    pub(crate) async fn answer(&self, request: WriterRequest) -> Result<Answer, Error> {
        let keeper = self.keeper.lock().expect(UNPOISONED).as_ref().and_then(Weak::upgrade);
        keeper
            .ok_or(Error::Stopping)?
            .answer(request)
            .await
            .map_err(Error::Keeper)
    }

    pub(crate) fn note_settled(&self, gate: &Gate) {
        *self.settled.lock().expect(UNPOISONED) = gate.state().map(|state| state.id);
    }

    /// Whether a client behind this gate could miss a branch that has committed.
    pub(crate) fn are_unsettled(&self, gate: GateState) -> bool {
        *self.settled.lock().expect(UNPOISONED) != Some(gate.id)
    }
}
