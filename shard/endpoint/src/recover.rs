//! Cancel requests, lost connections, and commits in doubt.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use synapse_engine_identity::{CellName, TxnId};
use synapse_shard_control::{Answer, Doubt, NodeRequest, Outcome};
use synapse_shard_relay::{CommitId, Loss, Problem};
use synapse_wal_retry::poll;
use synapse_wal_types::Lsn;
use tokio::io::empty;
use tokio::time::{Instant, sleep, timeout};

use crate::cells::Cells;
use crate::clients::{Activity, CANCEL_MAX};
use crate::node_pools::NodePools;
use crate::session::{Checkout, Over, Session};
use crate::{Endpoint, lock};

/// The pause between two questions about a commit.
const OUTCOME_POLL_INTERVAL: Duration = Duration::from_millis(100);
const LOOK_UP: &str = "Look whether its changes are there before you run it again. They can still arrive when all nodes are together again.";

enum Resolved {
    Aborted,
    Committed,
    /// The next writer had begun without it.
    CommittedLate,
}

impl Checkout {
    /// Returns whether the server has got the request.
    pub(crate) async fn send_cancel_request(&mut self) -> bool {
        let (request, node_pools) = (self.server.cancel_request(), &self.node_pools);
        let cancelled = node_pools.contact.cancel(&request);
        let cancelled = timeout(CANCEL_MAX, node_pools.gone.run_until_cancelled(cancelled));
        matches!(cancelled.await, Ok(Some(Ok(_))))
    }
}

impl Session {
    pub(crate) async fn cancel(&mut self, checkout: &mut Checkout) {
        if self.binding(checkout).may_become_void() {
            // The server would show its rows to everybody, without a quorum. So it waits on, and the commit is in doubt.
            if !self.binding(checkout).is_bound() {
                checkout.server.socket = Box::new(empty());
                self.relay.forbid_repeat();
            }
        } else if self.binding(checkout).is_running() {
            self.relay.cancels();
            if !checkout.send_cancel_request().await {
                // It may still arrive, so nobody else must get this connection.
                checkout.server.socket = Box::new(empty());
                self.relay.forbid_repeat();
            }
        }
        self.client.cancel_done();
    }

    pub(crate) async fn recover(
        &mut self,
        mut checkout: Checkout,
        last_words: Option<Box<Problem>>,
    ) -> Result<(), Over> {
        let (loss, node_pools, endpoint) = (
            self.binding(&mut checkout).lose(),
            Arc::clone(&checkout.node_pools),
            Arc::clone(&self.endpoint),
        );
        drop(checkout);
        self.is(Activity::Waiting(None), Instant::now());
        if loss == Loss::Torn {
            return Err(Over);
        }
        let lives = !(node_pools.is_closing() && self.relay.is_idle()) && endpoint.lives(&node_pools).await;
        if let Some(problem) = last_words
            .filter(|_| lives && !matches!(loss, Loss::InDoubt(_) | Loss::InDoubtWithState(_) | Loss::Committed))
        {
            // `pg_terminate_backend` or a timeout: it was meant for this session.
            return Err(self.end(&problem));
        }
        match loss {
            Loss::Nothing | Loss::Torn => {}
            Loss::RolledBack => self.repeat(),
            Loss::Committed => self.relay.committed(None),
            Loss::InDoubt(commit_id) | Loss::InDoubtWithState(commit_id) => {
                if !self.answer_in_doubt(&node_pools, commit_id).await {
                    self.repeat();
                } else if loss == Loss::InDoubtWithState(commit_id) {
                    return Err(self.state_is_lost(
                        &node_pools,
                        "The last transaction has changed the session's state, which was not read back in time.",
                    ));
                }
            }
            Loss::Unknown => {
                let why = "A statement of this kind commits by itself, so the endpoint has no id to ask for.";
                self.unknown(endpoint.unknown(&node_pools, why));
            }
            Loss::State => {
                return Err(self.state_is_lost(
                    &node_pools,
                    "The session had state that cannot move, such as LISTEN, an advisory lock or a temporary table.",
                ));
            }
        }
        Ok(())
    }

    fn state_is_lost(&mut self, node_pools: &NodePools, detail: &str) -> Over {
        let why = format!(
            "terminating connection because its server connection to {} is gone",
            node_pools.origin.node
        );
        self.end(&Problem::new("08006", why).detail(detail).hint("Connect again."))
    }

    fn repeat(&mut self) {
        let metrics = &self.endpoint.metrics;
        if self.relay.repeat() {
            &metrics.repeated
        } else {
            &metrics.rolled_back
        }
        .add(1);
    }

    fn unknown(&mut self, problem: Problem) {
        tracing::warn!(client = %self.client.who.address, "a client is told that its transaction may have committed");
        self.relay.fail(problem);
    }

    /// Returns whether the client has its answer. It has none if the commit has failed, or is void.
    async fn answer_in_doubt(&mut self, node_pools: &NodePools, commit_id: CommitId) -> bool {
        match Arc::clone(&self.endpoint).ask_outcome(node_pools, commit_id).await {
            Ok(None) => return false,
            Ok(Some(warning)) => self.relay.committed(warning.as_ref()),
            Err(problem) => self.unknown(problem),
        }
        true
    }
}

impl Endpoint {
    fn unknown(&self, node_pools: &NodePools, detail: &str) -> Problem {
        let node = node_pools.origin.node;
        tracing::warn!(%node, detail, "the outcome of a transaction is unknown");
        self.metrics.unknown.add(1);
        let what = format!("{node} has failed or lost its quorum, and the transaction may have committed");
        Problem::new("08007", what).detail(detail).hint(LOOK_UP)
    }

    /// What has become of a commit whose answer was lost. `None` if it has failed, or is void. One that stands may have a warning.
    pub(crate) async fn ask_outcome(
        &self,
        node_pools: &NodePools,
        CommitId { xid, lsn, provisional }: CommitId,
    ) -> Result<Option<Option<Problem>>, Problem> {
        let doubt = Doubt {
            origin: node_pools.origin,
            server_run: node_pools.gate.server_run,
            xid,
            after: Lsn(lsn),
            term: provisional.then_some(node_pools.epoch),
        };
        let (patience, node) = (self.config().wait_timeout, node_pools.origin.node);
        match timeout(patience, self.resolve(doubt, node_pools)).await.ok().flatten() {
            Some(Resolved::Aborted) => Ok(None),
            Some(Resolved::Committed) => {
                self.metrics.committed.add(1);
                Ok(Some(None))
            }
            Some(Resolved::CommittedLate) => {
                self.metrics.late.add(1);
                let warning = Problem::new("01000", format!("the transaction has committed on {node}, and may have reached the new writer late"));
                Ok(Some(Some(warning.hint("If the new writer had changed the same rows, synapse.conflict_log shows what stands."))))
            }
            None => Err(self.unknown(node_pools, &format!("Its id there is {xid}. Within {patience:?} it was neither seen to fail, nor to reach the writer and a quorum."))),
        }
    }

    /// Whether only one connection has failed. If not, this waits a moment for the node to say so: the pool's others are dead too.
    async fn lives(&self, node_pools: &NodePools) -> bool {
        let asked = async {
            let question = NodeRequest::Lives(node_pools.gate.server_run);
            let lives = matches!(node_pools.contact.ask(question).await, Ok(Answer::Whether(true)));
            if !lives {
                sleep(5 * OUTCOME_POLL_INTERVAL).await;
            }
            lives
        };
        node_pools.gone.run_until_cancelled(asked).await == Some(true)
    }

    async fn resolve(&self, doubt: Doubt, &NodePools { cell, epoch, .. }: &NodePools) -> Option<Resolved> {
        let Some(lsn) = self.outcome(cell, doubt).await else {
            return Some(Resolved::Aborted);
        };
        let txn = TxnId {
            origin: doubt.origin,
            lsn,
        };
        // The client is told only what a commit would have waited for, and what its next statement will see.
        let is_safe = |cells: &mut Cells| {
            let directory = cells.of(cell);
            let writing = directory.writing()?;
            let writer = &writing.report;
            let holders = directory
                .nodes
                .values()
                .filter(|known| known.report.origin != txn.origin && known.report.durable.covers(txn));
            let is_held = !writer.synchronous || 1 + holders.count() >= writer.quorum;
            // A writer in between may have lacked it.
            let in_time = doubt.term.is_some()
                || writer.epoch <= epoch + 1 && (writer.origin == txn.origin || writer.inherited.covers(txn));
            let resolved = if in_time {
                Resolved::Committed
            } else {
                Resolved::CommittedLate
            };
            let is_its_server =
                writer.origin == txn.origin && writer.general.is_some_and(|gate| gate.server_run == doubt.server_run);
            (is_held && writer.applied.covers(txn))
                .then(|| (resolved, is_its_server.then(|| Arc::clone(&writing.contact))))
        };
        poll("a commit to show on the writer", OUTCOME_POLL_INTERVAL, || async {
            let (resolved, origin) = self.watch(is_safe).await;
            let Some(origin) = origin else { return Some(resolved) };
            // Its process may still wait for the quorum there. Peers have it then, and the writer does not show it yet.
            let answer = origin.ask(NodeRequest::Outcome(doubt)).await;
            matches!(answer, Ok(Answer::Outcome(Outcome::Committed(_)))).then_some(resolved)
        })
        .await
    }

    /// Asks every node again and again. One that is frozen holds up no other.
    async fn outcome(&self, cell: CellName, doubt: Doubt) -> Option<Lsn> {
        let (mut open, mut asked) = (FuturesUnordered::new(), Vec::new());
        let mut ticks = tokio::time::interval(OUTCOME_POLL_INTERVAL);
        loop {
            tokio::select! {
                _ = ticks.tick() => for contact in lock(&self.cells).of(cell).nodes.values().map(|known| Arc::clone(&known.contact)) {
                    if !asked.contains(&contact.number) {
                        asked.push(contact.number);
                        open.push(async move { (contact.number, contact.ask(NodeRequest::Outcome(doubt)).await) });
                    }
                },
                Some((number, answer)) = open.next() => match answer {
                    Ok(Answer::Outcome(Outcome::Committed(lsn))) => return Some(lsn),
                    Ok(Answer::Outcome(Outcome::Aborted)) => return None,
                    Ok(_) | Err(_) => asked.retain(|other| *other != number),
                },
            }
        }
    }
}
