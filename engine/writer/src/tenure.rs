//! Lets the daemon commit as a client of the writer does: through the gate, provisionally, and with a quorum.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_failover::Server;
use synapse_engine_local::error::Error;
use synapse_shard_gate::Gate;
use tokio::time::Instant;
use tokio_postgres::Client;

use crate::Writer;

/// How often a commit looks whether a lapsed lease has been renewed.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const MARK: &str =
    "SELECT synapse.provisional(false) WHERE set_config('synchronous_commit', 'remote_write', true) IS NOT NULL";

/// This node as the writer, until its gate shuts.
#[derive(Clone, Debug)]
pub struct Tenure {
    writer: Arc<Writer>,
    gate: Arc<Gate>,
}

impl Writer {
    /// Waits until this node writes.
    pub async fn tenure(self: &Arc<Self>) -> Tenure {
        let mut changed = self.changed.subscribe();
        loop {
            if let Some(gate) = self.write_gate().filter(|gate| gate.state().is_some()) {
                let writer = Arc::clone(self);
                return Tenure { writer, gate };
            }
            changed.changed().await.expect("the writer has the sender");
        }
    }

    /// Waits until a quorum has all that this node has committed.
    ///
    /// # Errors
    /// When the server cannot be read.
    pub async fn until_quorum_has_all(&self) -> Result<(), Error> {
        let (last, mut held) = (self.committed().await?.get(self.shared.me), self.held.subscribe());
        let reached = held.wait_for(|held| *held >= last).await.map(drop);
        reached.map_err(|_| Error::Stopping)
    }
}

impl Tenure {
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

    /// Lets endpoints begin transactions: the parts that it has inherited have ended.
    pub fn open(&self) {
        self.writer.state().parts.settled = self.gate.state().map(|it| it.id);
        self.writer.announce();
    }

    /// Ends this term. The next one, of whichever node, begins from what stands.
    pub fn end(&self, why: &str) {
        tracing::warn!(why, "this node ends its term as the writer");
        self.gate.shut();
    }

    /// Has the writer move soon, if another node is fit for it.
    pub fn give_way(&self, why: String) {
        self.writer.state().gave_way = Some((Instant::now(), why));
    }

    /// Waits until [`Tenure::open`] was called.
    pub async fn until_open(&self) {
        let (writer, mut changed) = (&self.writer, self.writer.changed.subscribe());
        while self
            .gate
            .state()
            .is_none_or(|it| writer.state().parts.are_unsettled(it))
        {
            changed.changed().await.expect("the writer has the sender");
        }
    }

    /// Fails unless a failover keeps every commit that was acknowledged, and makes the others void.
    ///
    /// # Errors
    /// With what the configuration lacks.
    pub fn require_quorum_commit(&self) -> Result<(), Error> {
        let shared = &self.writer.shared;
        if shared.state().term.is_some_and(|term| term.marks) && self.writer.is_synchronous() {
            return Ok(());
        }
        Err(Error::TryAgain(format!(
            "commits on {} do not wait for a quorum; hint: [endpoint] needs writes = \"one\" and a quorum, and no quorum-degrade-after",
            shared.me.node
        )))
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
        let writer = &self.writer;
        // A handover waits for it as for a connection.
        let _admitted = Arc::clone(&self.gate).admit_commit().ok_or_else(|| self.over())?;
        if !session.query_typed_one(MARK, &[]).await?.try_get::<_, bool>(0)? {
            return Err(self.over());
        }
        while !self.gate.is_held() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        session.batch_execute("COMMIT").await?;
        // The server's own wait proves nothing: a cancel ends it with a mere warning.
        writer.until_quorum_has_all().await
    }

    fn over(&self) -> Error {
        Error::TryAgain(format!("{} is no longer the writer", self.writer.shared.me.node))
    }
}
