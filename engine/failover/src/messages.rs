//! What nodes ask each other. The host gives these their form on the wire.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use synapse_engine_cluster::succession::Promise;
use synapse_engine_cluster::terms::OwnTerm;
use synapse_engine_identity::{NodeId, Origin, TxnId, VersionVector};
use synapse_engine_replication::Members;
use synapse_wal_types::Lsn;

use crate::sequences::Reservation;
use crate::{Error, Host, witness};

/// A request to a member.
#[derive(Clone, Debug)]
pub enum Request {
    /// Can it write, and does it miss the writer? [`Reply::Candidate`].
    Candidate,
    /// The asker holds the lease, and needs it for longer.
    Renew {
        /// The epoch of its lease.
        epoch: u64,
        /// For how long.
        valid: Duration,
    },
    /// The asker has shut its fence.
    Resign,
    /// The asker is the successor with this epoch. [`Reply::Sealed`].
    Seal(u64),
    /// How far is the asker's stream durable, once it is this far? [`Reply::Held`].
    Hold(Lsn),
    /// Make this transaction durable. The asker has it.
    Keep(TxnId),
    /// Apply these transactions. The asker has them.
    CatchUp(VersionVector),
    /// Store this, unless a later one is stored.
    Reserve(Arc<Reservation>),
}

/// A reply, with the latest epoch that its sender knew after making it.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The epoch.
    pub epoch: u64,
    /// The reply.
    pub reply: Reply,
}

/// What a member replies.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the requests name them")]
pub enum Reply {
    Candidate(Candidate),
    Sealed(Sealed),
    Held(Lsn),
    Done,
}

/// What a member says of itself.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// Whether it is the writer, and takes transactions.
    pub writes: bool,
    /// Why it should not become the writer.
    pub unfit: Option<String>,
    /// Whether it has heard nothing of the writer for too long.
    pub misses_writer: bool,
    /// The highest goes first.
    pub priority: u16,
}

/// What a member tells a successor.
#[derive(Clone, Debug)]
pub struct Sealed {
    /// What it holds and has granted.
    pub seal: Promise,
    /// Its last term, if it may have void commits to undo.
    pub own_term: Option<OwnTerm>,
    /// The latest that it has stored.
    pub reservation: Arc<Reservation>,
}

impl Reply {
    pub(crate) fn candidate(self) -> Option<Candidate> {
        if let Reply::Candidate(it) = self {
            Some(it)
        } else {
            None
        }
    }

    pub(crate) fn sealed(self) -> Option<Sealed> {
        if let Reply::Sealed(it) = self { Some(it) } else { None }
    }

    pub(crate) fn held(self) -> Option<Lsn> {
        if let Reply::Held(it) = self { Some(it) } else { None }
    }

    pub(crate) fn done(self) -> Option<()> {
        matches!(self, Reply::Done).then_some(())
    }
}

/// A request, how long its answer may take, and which reply it has.
pub(crate) struct Call<T>(
    pub(crate) Request,
    pub(crate) Duration,
    pub(crate) fn(Reply) -> Option<T>,
);

impl<T> Call<T> {
    /// Asks one member. A newer epoch in its answer has shut the fence by the time that this returns.
    pub(crate) async fn to(&self, host: &impl Host, to: Origin) -> Result<T, Error> {
        let Answer { epoch, reply } = host.send(to, &self.0, self.1).await?;
        witness::learn(host, epoch);
        self.2(reply).ok_or(Error::NoAnswer(to.node))
    }

    /// Asks all members, until the replies are enough.
    pub(crate) async fn to_all(
        &self,
        host: &impl Host,
        enough: impl Fn(&BTreeMap<NodeId, T>) -> bool,
    ) -> BTreeMap<NodeId, T> {
        gather(&host.members(), |to| self.to(host, to), enough).await
    }
}

/// Asks all members at once, until the answers are enough, or no more can come.
pub async fn gather<T, F: Future<Output = Result<T, Error>>>(
    members: &Members,
    ask: impl Fn(Origin) -> F,
    enough: impl Fn(&BTreeMap<NodeId, T>) -> bool,
) -> BTreeMap<NodeId, T> {
    let (mut asked, mut answers) = (FuturesUnordered::new(), BTreeMap::new());
    for to in members.origins() {
        let answer = ask(to);
        asked.push(async move { (to.node, answer.await) });
    }
    while !enough(&answers)
        && let Some((node, answer)) = asked.next().await
    {
        match answer {
            Ok(answer) => drop(answers.insert(node, answer)),
            Err(why) => tracing::debug!(%node, %why, "no answer about the writer"),
        }
    }
    answers
}
