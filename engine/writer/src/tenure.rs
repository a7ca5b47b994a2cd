//! Lets the daemon commit as a client of the writer does: through the gate, provisionally, and with a quorum.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_identity::{Origin, VersionVector};
use synapse_shard_control::Gate;
use synapse_wal_retry::poll;
use synapse_wal_types::{Lsn, Xid};
use tokio::time::Instant;
use tokio_postgres::Client;

use crate::error::Error;
use crate::host::FailoverHost;

/// How often a commit looks whether a lapsed lease has been renewed.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const MARK: &str = "SELECT synapse.provisional(false), pg_current_xact_id_if_assigned()::xid::text::oid \
    WHERE set_config('synchronous_commit', 'remote_write', true) IS NOT NULL";

/// This node as the writer, until its gate shuts.
#[derive(Clone, Debug)]
pub struct Tenure {
    host: Arc<FailoverHost>,
    gate: Arc<Gate>,
}

impl Tenure {
    /// Waits until this node writes.
    pub(crate) async fn next(host: &Arc<FailoverHost>) -> Self {
        let mut changed = host.local.gates.changed.subscribe();
        loop {
            if let Some(gate) = host.local.gates.writer().filter(|gate| gate.state().is_some()) {
                let host = Arc::clone(host);
                return Tenure { host, gate };
            }
            changed.changed().await.expect("the gates have the sender");
        }
    }

    /// Runs `work`, unless the gate shuts first.
    ///
    /// # Errors
    /// When it has shut.
    pub async fn during<T>(&self, work: impl Future<Output = T>) -> Result<T, Error> {
        tokio::select! {
            biased;
            () = self.gate.until_shut() => Err(self.over()),
            done = work => Ok(done),
        }
    }

    /// Lets endpoints begin transactions: the branches that it has inherited have ended.
    pub fn open(&self) {
        self.host.branches.note_settled(&self.gate);
        self.host.local.gates.announce();
    }

    /// Ends this term. The next one, of whichever node, begins from what stands.
    pub fn end(&self, why: &str) {
        tracing::warn!(why, "this node ends its term as the writer");
        self.gate.shut();
    }

    /// Has the writer move soon, if another node is fit for it.
    pub fn give_way(&self, why: String) {
        self.host.health.impairments().gave_way = Some((Instant::now(), why));
    }

    /// Waits until [`Tenure::open`] was called.
    pub async fn until_open(&self) {
        let (branches, mut changed) = (&self.host.branches, self.host.local.gates.changed.subscribe());
        while self.gate.state().is_none_or(|gate| branches.are_unsettled(gate)) {
            changed.changed().await.expect("the gates have the sender");
        }
    }

    /// Fails unless a failover keeps every commit that was acknowledged, and makes the others void.
    ///
    /// # Errors
    /// With what the configuration lacks.
    pub fn require_quorum_commit(&self) -> Result<(), Error> {
        let shared = &self.host.local.shared;
        if shared.state().term.is_some_and(|term| term.marks) && self.host.local.is_synchronous() {
            return Ok(());
        }
        Err(Error::NoQuorumCommit(shared.me.node))
    }

    /// How far the commits of the members stand, with all that a quorum has acknowledged.
    ///
    /// # Errors
    /// When the lease has lapsed, so that a successor may have more.
    pub fn standing(&self) -> Result<VersionVector, Error> {
        let (positions, me) = (&self.host.positions, self.host.local.shared.me);
        let held = *positions.held.borrow();
        let applied = positions.known_applied().ok_or(Error::CaptureRestarts)?;
        let standing = |(origin, lsn): (Origin, Lsn)| (origin, if origin == me { lsn.min(held) } else { lsn });
        let standing = positions.without_past(applied.iter().map(standing));
        self.gate.is_held().then_some(standing).ok_or_else(|| self.over())
    }

    /// Commits the session's transaction, which has written. Returns when no failover can make it void.
    ///
    /// # Errors
    /// The transaction may then have committed, or may still be open.
    pub fn commit<'a>(&'a self, session: &'a Client) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.require_quorum_commit()?;
            self.during(self.commit_with_quorum(session)).await??;
            // A peer's answer shuts the gate before it counts.
            self.gate.state().map(drop).ok_or_else(|| self.over())
        })
    }

    async fn commit_with_quorum(&self, session: &Client) -> Result<(), Error> {
        // A handover waits for it as for a connection.
        let _admitted = Arc::clone(&self.gate).admit_commit().ok_or_else(|| self.over())?;
        let marked = session.query_typed_one(MARK, &[]).await?;
        if !marked.try_get::<_, bool>(0)? {
            return Err(self.over());
        }
        poll("the writer lease", POLL_INTERVAL, || async { self.gate.is_held() }).await;
        session.batch_execute("COMMIT").await?;
        // The server's own wait proves nothing: a cancel ends it with a mere warning.
        match self.host.local.shared.stream.position_of(Xid(marked.try_get(1)?)) {
            Some(end) => self.host.positions.until_quorum_has(end).await,
            None => self.host.positions.until_quorum_has_all().await,
        }
    }

    fn over(&self) -> Error {
        Error::TermOver(self.host.local.shared.me.node)
    }
}
