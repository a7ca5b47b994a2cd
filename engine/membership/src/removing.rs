//! Removes members by command, and drains them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_cluster::{Command, Refusal, Reply as Agreed, State};
use synapse_engine_context::error::AskError;
use synapse_engine_context::messages::{Answer, Request};
use synapse_engine_identity::{NodeId, Origin};
use synapse_engine_links::peer_rpc::ask_one;
use synapse_engine_metadata::Error;
use synapse_engine_replication::MemberChange;
use tokio::time::timeout;

use crate::membership::{LOG_TIMEOUT, Membership};
use crate::presence::Health;

/// How long a running node may take to send what its applications have committed.
const SEND_MAX: Duration = Duration::from_secs(20);

pub(crate) const NOT_AGREED: &str =
    "the members are not agreed yet: some nodes run an older version, or have never been linked";

/// Why the members, or their certificates, were not changed.
#[derive(Debug, thiserror::Error)]
pub enum NotChanged {
    /// No member has this name.
    #[error("{0} is no member of the cluster")]
    Unknown(NodeId),
    /// It is not possible in this state.
    #[error("{0}")]
    Refused(String),
    /// It may be possible later.
    #[error("{0}")]
    NotNow(String),
}

impl From<Error> for NotChanged {
    fn from(error: Error) -> Self {
        NotChanged::NotNow(error.to_string())
    }
}

impl From<Refusal> for NotChanged {
    fn from(refusal: Refusal) -> Self {
        NotChanged::Refused(refusal.to_string())
    }
}

/// A certificate, a key or a request that cannot be used is no better later.
impl From<synapse_engine_transport::Error> for NotChanged {
    fn from(error: synapse_engine_transport::Error) -> Self {
        NotChanged::Refused(error.to_string())
    }
}

pub(crate) fn stopping() -> NotChanged {
    NotChanged::NotNow("the daemon stops".to_owned())
}

impl Membership {
    /// Whether a member answers this node, or others.
    #[must_use]
    pub fn is_alive(&self, node: NodeId) -> bool {
        let health = self.presence().health();
        matches!(health.get(&node), Some(Health::Alive | Health::Suspect))
    }

    /// Removes members. Those that run refuse writes from now on, and this node has all of their transactions first. Those
    /// that do not answer are lost for good: the rest goes on without them, also if it is no majority.
    ///
    /// # Errors
    /// [`NotChanged`]. Then the nodes take writes again.
    pub fn remove(self: Arc<Self>, nodes: BTreeSet<NodeId>) -> BoxFuture<'static, Result<(), NotChanged>> {
        Box::pin(async move {
            let state = self.state().ok_or_else(|| NotChanged::Refused(NOT_AGREED.to_owned()))?;
            let me = self.shared.me.node;
            if nodes.contains(&me) {
                return Err(NotChanged::Refused(format!(
                    "{me} cannot remove itself; hint: ask another node"
                )));
            }
            if let Some(unknown) = nodes.iter().find(|node| state.cell_of(**node).is_none()) {
                return Err(NotChanged::Unknown(*unknown));
            }
            for running in self.post.linked().iter().filter(|it| nodes.contains(&it.node)) {
                self.require_own_cell(&state, running.node, ", or stop its daemon first")?;
            }
            let members: Vec<Origin> = state.origins().filter(|m| nodes.contains(&m.node)).collect();
            let linked = |node| self.shared.peers().get(&node).is_some_and(|peer| peer.link.is_some());
            let (running, lost): (Vec<Origin>, Vec<Origin>) = members.iter().partition(|member| linked(member.node));
            for (emptied, member) in running.iter().enumerate() {
                if let Err(error) = self.empty(*member).await {
                    self.allow_writes(&running[..=emptied]).await;
                    return Err(error);
                }
            }
            let lost = lost.iter().map(|member| member.node).collect();
            let commands = members.iter().map(|it| Command::Member(MemberChange::Remove(*it)));
            let removed = self.propose_removal(&state, commands.collect(), &lost).await;
            if removed.is_err() {
                self.allow_writes(&running).await;
            }
            removed
        })
    }

    /// Notes that a member takes no writes from now on, or that it takes them again. The member itself sees to it.
    ///
    /// # Errors
    /// [`NotChanged`].
    pub fn drain(self: Arc<Self>, node: NodeId, drained: bool) -> BoxFuture<'static, Result<(), NotChanged>> {
        Box::pin(async move {
            let open = self.open_log().zip(self.state());
            let (log, state) = open.ok_or_else(|| NotChanged::Refused(NOT_AGREED.to_owned()))?;
            self.require_own_cell(&state, node, "")?;
            let replies = log.propose(vec![Command::Drain { node, drained }], LOG_TIMEOUT).await?;
            match replies.into_iter().find_map(Agreed::refusal) {
                Some(_) => Err(NotChanged::Unknown(node)),
                None => Ok(()),
            }
        })
    }

    /// Only its own cell can take over a node's last transactions.
    fn require_own_cell(&self, state: &State, node: NodeId, or_else: &str) -> Result<(), NotChanged> {
        match state.cell_of(node).filter(|cell| *cell != self.shared.cell()) {
            Some(cell) => Err(NotChanged::Refused(format!(
                "{node} is in cell {cell}; hint: name a node of that cell with --via{or_else}"
            ))),
            None => Ok(()),
        }
    }

    pub(crate) async fn propose_removal(
        self: &Arc<Self>,
        state: &State,
        commands: Vec<Command>,
        lost: &BTreeSet<NodeId>,
    ) -> Result<(), NotChanged> {
        let undecided = |why: NotChanged| {
            NotChanged::NotNow(format!(
                "{why}; the removal can still take effect when a majority is back; hint: name all lost nodes in one command"
            ))
        };
        let log = self.open_log().ok_or_else(stopping)?;
        let mut replies = log.propose(commands.clone(), LOG_TIMEOUT).await;
        if matches!(replies, Err(Error::NoMajority { .. })) && !lost.is_empty() {
            let gone_on = self.go_on_without(&log, state, lost).await;
            gone_on.map_err(undecided)?;
            let log = self.open_log().ok_or_else(stopping)?;
            replies = log.propose(commands, LOG_TIMEOUT).await;
            // After a restart this node must refuse their messages at once.
            log.remember().await.map_err(|error| undecided(error.into()))?;
        }
        let replies = replies.map_err(|error| undecided(error.into()))?;
        let refusal = replies.into_iter().find_map(Agreed::refusal);
        refusal.map_or(Ok(()), |refusal| Err(refusal.into()))
    }

    /// Has a running node refuse writes, and waits until this node holds all that it has committed.
    async fn empty(&self, node: Origin) -> Result<(), NotChanged> {
        let emptied = timeout(SEND_MAX, async {
            ask_one(&self.shared, node.node, Request::Writes { allowed: false }).await?;
            let Answer::Position { origin, lsn } = ask_one(&self.shared, node.node, Request::Position).await? else {
                return Err(AskError::unexpected_answer(node.node));
            };
            let mut durable = self.shared.logs.durable.subscribe();
            // The sending half is in `shared`.
            let _ = durable.wait_for(|durable| durable.get(origin) >= lsn).await;
            Ok(())
        });
        let why = match emptied.await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!(
                "{} has not sent all of its transactions within {} s",
                node.node,
                SEND_MAX.as_secs()
            ),
        };
        Err(NotChanged::NotNow(format!(
            "{why}; hint: try again, or stop its daemon first: its transactions that no other node has received are \
             then lost"
        )))
    }

    async fn allow_writes(&self, nodes: &[Origin]) {
        for Origin { node, .. } in nodes {
            if let Err(error) = ask_one(&self.shared, *node, Request::Writes { allowed: true }).await {
                tracing::error!(%node, %error, "this node still refuses writes; hint: restart its daemon");
            }
        }
    }
}
