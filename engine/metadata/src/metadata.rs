//! The metadata log of a running node.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{ClientWriteError, ForwardReason, LinearizableReadError, RaftError};
use openraft::raft::VoteRequest;
use openraft::rt::WatchReceiver;
use openraft::storage::RaftLogStorage;
use openraft::{Config, EmptyNode, RaftMetrics, ReadPolicy, SnapshotPolicy};
use synapse_engine_cluster::{Command, Founding, Reply, State};
use synapse_engine_identity::{NodeId, Origin};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout, timeout_at};

use crate::disk::Disk;
use crate::error::Error;
use crate::log::Log;
use crate::machine::Machine;
use crate::peers::{Answer, Carrier, Letter, Message, Peers, encode};
use crate::timing::Timing;
use crate::types::{Commands, Raft, Snapshot, Types, Voter};
use crate::voters;

/// Proposals that wait for their turn.
const PROPOSALS_MAX: usize = 64;
/// Commands that share an entry.
const COMMANDS_MAX: usize = 32;
/// The state is stored after so many entries, and as many are kept for nodes that are behind.
const ENTRIES: u64 = 500;
/// The pause before a proposal is tried again, if nothing is heard of a new leader before.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Why a leader cannot go on.
const NO_QUORUM: &str = "too few voters have answered it";

/// The metadata log of a running node.
#[derive(derive_more::Debug)]
#[debug("Metadata {{ me: {me}, .. }}")]
pub struct Metadata {
    me: Voter,
    timing: Timing,
    raft: Raft,
    disk: Arc<Disk>,
    log: Log,
    machine: Machine,
    peers: Peers,
    proposals: mpsc::Sender<Proposal>,
    away: watch::Sender<BTreeSet<NodeId>>,
}

/// How far the log of one node has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// How often a leader was chosen, or tried to be.
    pub term: u64,
    /// The last entry.
    pub last: Option<u64>,
    /// The last entry that took effect.
    pub applied: Option<u64>,
    /// The nodes of which a majority has to agree.
    pub voters: Vec<Origin>,
}

/// Commands that wait to be proposed by this node, and who waits for the answer.
type Proposal = (Vec<Command>, oneshot::Sender<Answer>);

fn config(timing: Timing) -> Config {
    Config {
        cluster_name: "synapse".to_owned(),
        install_snapshot_timeout: 10_000,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(ENTRIES),
        max_in_snapshot_log_to_keep: ENTRIES,
        replication_lag_threshold: ENTRIES,
        // A leader that is restarted would begin an election at once, and unseat the one that has followed it.
        enable_leader_restore: Some(false),
        ..timing.config()
    }
}

impl Metadata {
    /// Opens the log in `dir`, and takes part in the cluster's agreement as `me`. A node that has a new incarnation needs
    /// a new directory.
    ///
    /// # Errors
    /// [`Error::Open`], or [`Error::Stopped`] if what was stored cannot be used.
    pub async fn open(dir: &Path, me: Origin, timing: Timing, carrier: Arc<dyn Carrier>) -> Result<Arc<Self>, Error> {
        let unusable = |source| Error::Open {
            path: dir.to_owned(),
            source,
        };
        let (disk, stored) = Disk::open(dir).await.map_err(unusable)?;
        let disk = Arc::new(disk);
        let log = Log::new(Arc::clone(&disk), &stored).map_err(unusable)?;
        let machine = Machine::new(Arc::clone(&disk), &stored).map_err(unusable)?;
        let (me, peers) = (Voter(me), Peers(carrier));
        let config = Arc::new(config(timing).validate().expect("these settings fit together"));
        let raft = Raft::new(me, config, peers.clone(), log.clone(), machine.clone())
            .await
            .map_err(stopped)?;
        let (proposals, coming) = mpsc::channel(PROPOSALS_MAX);
        tokio::spawn(propose_together(raft.clone(), coming));
        let (state, away) = (machine.watch(), watch::Sender::default());
        tokio::spawn(follow_members(raft.clone(), state, away.subscribe()));
        tokio::spawn(timing.keep_pace(raft.clone()));
        Ok(Arc::new(Metadata {
            me,
            timing,
            raft,
            disk,
            log,
            machine,
            peers,
            proposals,
            away,
        }))
    }

    /// Begins the log of a cluster that has none. One node does so; the others take the log from it. It may be repeated
    /// until it has succeeded.
    ///
    /// # Errors
    /// As for [`Metadata::propose`].
    pub async fn found(&self, founding: Founding, patience: Duration) -> Result<Reply, Error> {
        let voter = |(origin, ..): &(Origin, u16, _)| (Voter(*origin), EmptyNode::new());
        let voters: std::collections::BTreeMap<Voter, EmptyNode> = founding.members.iter().map(voter).collect();
        match self.raft.initialize(voters).await {
            // It was begun before. Whether it was also founded is seen from the reply.
            Ok(()) | Err(RaftError::APIError(_)) => {}
            Err(RaftError::Fatal(error)) => return Err(stopped(error)),
        }
        let mut replies = self.propose(vec![Command::Found(founding)], patience).await?;
        Ok(replies.remove(0))
    }

    /// What this node knows to be agreed. Others may have agreed on more.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Arc<State>> {
        self.machine.watch()
    }

    /// Makes what [`watch`](Self::watch) shows durable on this node: it knows no less after a crash.
    ///
    /// # Errors
    /// [`Error::Stopped`] if it cannot be written.
    pub async fn remember(&self) -> Result<(), Error> {
        self.machine.remember().await.map_err(stopped)
    }

    /// Whether the log has entries. The cluster may not be founded yet.
    #[must_use]
    pub fn is_begun(&self) -> bool {
        self.raft.metrics().borrow_watched().last_log_index.is_some()
    }

    /// Proposes commands, and returns what became of each once they are agreed. The leader may be another node. If an
    /// attempt fails, it is repeated: commands that are applied twice have no effect the second time, but their reply is
    /// [`Reply::Unchanged`] or a refusal then.
    ///
    /// # Errors
    /// [`Error::NoMajority`] if they are not agreed in time. They may still be agreed later.
    pub async fn propose(&self, commands: Vec<Command>, patience: Duration) -> Result<Vec<Reply>, Error> {
        let answer = self.ask_leader(Message::Propose(commands), patience).await?;
        if let Answer::Proposed(replies) = answer {
            Ok(replies)
        } else {
            Err(stopped(format!("unexpected answer to a proposal: {answer:?}")))
        }
    }

    /// Why the log has stopped, if it has. Raft does so when its disk fails.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.raft
            .metrics()
            .borrow_watched()
            .running_state
            .as_ref()
            .err()
            .map(ToString::to_string)
    }

    /// What is agreed now: all that was agreed before the call is in it.
    ///
    /// # Errors
    /// [`Error::NoMajority`] if no majority can be asked in time.
    pub async fn read(&self, patience: Duration) -> Result<Arc<State>, Error> {
        let answer = self.ask_leader(Message::Read, patience).await?;
        let Answer::ReadUpTo(up_to) = answer else {
            return Err(stopped(format!("unexpected answer to a read: {answer:?}")));
        };
        let applied = self
            .raft
            .wait(Some(patience))
            .applied_index_at_least(up_to, "read")
            .await;
        applied.map_err(|error| Error::NoMajority {
            waited: patience,
            why: error.to_string(),
        })?;
        Ok(Arc::clone(&self.watch().borrow()))
    }

    /// Asks the leader until it answers. A node that is not the leader any more says so, and the next one is asked.
    async fn ask_leader(&self, message: Message, patience: Duration) -> Result<Answer, Error> {
        let patience = self.timing.patience(patience);
        let deadline = Instant::now() + patience;
        let mut metrics = self.raft.metrics();
        let mut why = "no leader is known".to_owned();
        loop {
            let leader = metrics.borrow_and_update().current_leader;
            if let Some(leader) = leader {
                let asked = async {
                    if leader == self.me {
                        Ok(self.perform(message.clone()).await)
                    } else {
                        // A leader that is frozen never answers.
                        let mut metrics = self.raft.metrics();
                        let is_replaced =
                            |now: &RaftMetrics<Types>| now.current_leader.is_some_and(|now| now != leader);
                        tokio::select! {
                            answer = self.peers.ask(leader, message.clone()) => answer,
                            _ = metrics.wait_until(is_replaced) => Ok(Answer::NotLeader),
                        }
                    }
                };
                why = match timeout_at(deadline, asked).await {
                    Ok(Ok(answer @ (Answer::NotLeader | Answer::Failed(_)))) => refusal(leader, answer),
                    Ok(Ok(answer)) => return Ok(answer),
                    Ok(Err(error)) => error.to_string(),
                    Err(_) if leader == self.me => format!("{leader}: {NO_QUORUM}"),
                    Err(_) => format!("{leader} has not answered"),
                };
            }
            if let Err(error) = &metrics.borrow_watched().running_state {
                return Err(stopped(error));
            }
            if self.disk.is_stuck() {
                return Err(Error::Stopped("its disk does not answer".to_owned()));
            }
            if Instant::now() >= deadline {
                return Err(Error::NoMajority { waited: patience, why });
            }
            // If there is no other leader, the pause ends by itself.
            let _ = timeout(RETRY_DELAY, metrics.wait_until(|now| now.current_leader != leader)).await;
        }
    }

    async fn propose_here(&self, commands: Vec<Command>) -> Answer {
        let (sender, answer) = oneshot::channel();
        // A proposal that is not taken is dropped, and so is its sender.
        drop(self.proposals.send((commands, sender)).await);
        let closed = |_| Answer::Failed(stopped("it takes no more proposals").to_string());
        answer.await.unwrap_or_else(closed)
    }

    async fn read_here(&self) -> Answer {
        match self.raft.get_read_log_id(ReadPolicy::ReadIndex).await {
            Ok((up_to, _)) => Answer::ReadUpTo(Some(up_to.log_id().index)),
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Answer::Failed(NO_QUORUM.to_owned()),
            Err(RaftError::APIError(_)) => Answer::NotLeader,
            Err(RaftError::Fatal(error)) => Answer::Failed(error.to_string()),
        }
    }

    /// Which of these nodes has the log that goes furthest. All of them must answer.
    ///
    /// # Errors
    /// [`Error::NoMajority`] if one of them does not.
    pub async fn furthest(&self, of: &BTreeSet<Origin>, patience: Duration) -> Result<Origin, Error> {
        let mut ends = Vec::new();
        for node in of.iter().copied().map(Voter) {
            let asked = async {
                if node == self.me {
                    Ok(self.perform(Message::End).await)
                } else {
                    self.peers.ask(node, Message::End).await
                }
            };
            let why = match timeout(patience, asked).await {
                Ok(Ok(Answer::End(end))) => {
                    ends.push((end, node));
                    continue;
                }
                Ok(Ok(answer)) => refusal(node, answer),
                Ok(Err(error)) => format!("{node}: {error}"),
                Err(_) => format!("{node} has not answered"),
            };
            return Err(Error::NoMajority { waited: patience, why });
        }
        ends.sort();
        let (_, furthest) = ends.pop().unwrap_or((None, self.me));
        Ok(furthest.0)
    }

    /// Answers another node's message, which its [`Carrier`] has brought.
    pub async fn answer(&self, message: &[u8]) -> Vec<u8> {
        let answer = match postcard::from_bytes::<Letter>(message) {
            Ok(letter) if letter.to == self.me => self.perform(letter.message).await,
            Ok(letter) => Answer::Failed(format!("it is {} now, and the message was for {}", self.me, letter.to)),
            Err(error) => Answer::Failed(format!("it cannot read the message: {error:?}")),
        };
        encode(&answer)
    }

    async fn perform(&self, message: Message) -> Answer {
        let answer = match message {
            Message::Append(request) => self
                .raft
                .append_entries(request)
                .await
                .map(|result| Answer::Appended(result.into())),
            Message::Vote { vote, last } => self.raft.vote(VoteRequest::new(vote, last)).await.map(Answer::Voted),
            Message::State {
                vote,
                meta,
                state: snapshot,
            } => {
                let taken = self.raft.install_full_snapshot(vote, Snapshot { meta, snapshot });
                taken.await.map(Answer::Taken).map_err(RaftError::Fatal)
            }
            Message::Propose(commands) => return self.propose_here(commands).await,
            Message::Read => return self.read_here().await,
            Message::End => {
                let end = self.log.clone().get_log_state().await.map(|log| log.last_log_id);
                return end.map_or_else(|error| Answer::Failed(error.to_string()), Answer::End);
            }
        };
        answer.unwrap_or_else(|error| Answer::Failed(error.to_string()))
    }

    /// Whether this node may begin elections. One that sees less than a majority would only disturb the others when it
    /// comes back.
    pub fn may_elect(&self, may: bool) {
        self.raft.runtime_config().elect(may);
    }

    /// These members have not answered for a while. Members that do not vote yet take their votes.
    pub fn note_away(&self, nodes: BTreeSet<NodeId>) {
        if *self.away.borrow() != nodes {
            self.away.send_replace(nodes);
        }
    }

    /// The leader, if this node knows one.
    #[must_use]
    pub fn leader(&self) -> Option<Origin> {
        self.raft
            .metrics()
            .borrow_watched()
            .current_leader
            .map(|leader| leader.0)
    }

    /// How far this node has come.
    #[must_use]
    pub fn progress(&self) -> Progress {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        Progress {
            term: metrics.current_term,
            last: metrics.last_log_index,
            applied: metrics.last_applied.map(|applied| applied.index),
            voters: metrics.membership_config.voter_ids().map(|voter| voter.0).collect(),
        }
    }

    /// Stops taking part. What was agreed stays on the disk.
    pub async fn close(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::error!(%error, "the metadata log did not stop in order");
        }
        self.disk.close().await;
    }
}

fn stopped(error: impl fmt::Display) -> Error {
    Error::Stopped(error.to_string())
}

/// Why an answer is not the expected one.
fn refusal(leader: Voter, answer: Answer) -> String {
    if let Answer::Failed(why) = answer {
        format!("{leader}: {why}")
    } else {
        format!("{leader} is not the leader any more")
    }
}

/// Proposes what comes in, as the leader. Proposals that wait share an entry.
async fn propose_together(raft: Raft, mut coming: mpsc::Receiver<Proposal>) {
    while let Some(first) = coming.recv().await {
        let mut count = first.0.len();
        let mut proposals = vec![first];
        while count < COMMANDS_MAX
            && let Ok(next) = coming.try_recv()
        {
            count += next.0.len();
            proposals.push(next);
        }
        let commands = proposals.iter().flat_map(|(commands, _)| commands.clone()).collect();
        let written = raft.client_write(Commands(commands)).await;
        let mut replies = written.map(|written| written.data.into_iter());
        for (commands, sender) in proposals {
            let answer = match &mut replies {
                Ok(replies) => Answer::Proposed(replies.take(commands.len()).collect()),
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))
                    if forward.reason == ForwardReason::LeaseExpired =>
                {
                    Answer::Failed(NO_QUORUM.to_owned())
                }
                // An entry that was discarded here may be agreed all the same. Its commands may be repeated.
                Err(RaftError::APIError(_)) => Answer::NotLeader,
                Err(RaftError::Fatal(error)) => Answer::Failed(stopped(error).to_string()),
            };
            // Whoever has proposed may have given up.
            let _ = sender.send(answer);
        }
    }
}

/// Makes the Raft group follow the members, while this node leads.
async fn follow_members(
    raft: Raft,
    mut state: watch::Receiver<Arc<State>>,
    mut away: watch::Receiver<BTreeSet<NodeId>>,
) {
    let mut metrics = raft.metrics();
    loop {
        let known = Arc::clone(&state.borrow_and_update());
        let seen = metrics.borrow_and_update().clone();
        if seen.running_state.is_err() {
            return;
        }
        let change = voters::next_change(&known, &seen, &away.borrow_and_update());
        let change = change.filter(|_| seen.current_leader == Some(seen.id));
        if let Some(change) = change {
            tracing::info!(?change, "changing who agrees on the metadata");
            if let Err(error) = raft.change_membership(change, false).await {
                tracing::debug!(%error, "cannot change yet who agrees on the metadata; retrying");
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
        }
        let changed = tokio::select! {
            changed = state.changed() => changed.is_ok(),
            changed = metrics.changed() => changed.is_ok(),
            changed = away.changed() => changed.is_ok(),
        };
        if !changed {
            return;
        }
    }
}

#[cfg(test)]
mod tests;
