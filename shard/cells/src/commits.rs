//! Gives the rules of distributed transactions (`shard/twophase`) this cell's server, for one term of its writer. Nothing is decided here.

mod carrier;
mod host;
mod member;
mod pause;
mod reader;
pub(crate) mod redo;
mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synapse_engine_context::idle::{Changes, next_tick};
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_writer::Tenure;
use synapse_shard_control::{Answer, WriterRequest};
use synapse_shard_twophase::{Decision, Id, PreparedBranch, Settler, forget};
use synapse_wal_retry::{Failures, poll};
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::node::Node;
use pause::{Held, Pauses};
use store::Store;

pub(crate) use carrier::offer_carriers;
pub(crate) use member::{admit_here, open_here};
pub(crate) use reader::PIECE_BYTES;

/// A branch that has lost its endpoint keeps its locks for up to twice this time.
const SETTLE_INTERVAL: Duration = Duration::from_millis(500);
/// Before the gate opens, clients wait for each attempt.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// How soon it is noticed that an administrator has installed the tables.
const INSTALL_INTERVAL: Duration = Duration::from_secs(5);
/// Failures for a shorter time are no problem: the other cell may fail over.
const REPORT_AFTER: Duration = Duration::from_secs(5);
/// A writer gives way when its sessions have hung so often in turn, or a branch could not be written for so long.
const HANGS_MAX: u32 = 3;
const UNWRITTEN_MAX: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(crate) struct Branches {
    pub(crate) node: Arc<Node>,
    pub(crate) tenure: Tenure,
    store: Store,
    pauses: Pauses,
    settler: tokio::sync::Mutex<Settler>,
    seen: Mutex<Seen>,
}

/// What the last attempt has left.
#[derive(Debug, Default)]
struct Seen {
    is_open: bool,
    has_decisions: bool,
    /// The branches that are left, and when each was first seen.
    left: BTreeMap<PreparedBranch, Instant>,
    /// Since when attempts fail, and why the last one has.
    failing: Option<(Instant, String)>,
    /// Since when a stored branch cannot be written here.
    unwritten: Option<Instant>,
}

impl Branches {
    pub(crate) fn new(node: Arc<Node>, tenure: Tenure) -> Self {
        Branches {
            store: Store::new(Arc::clone(&node), tenure.clone()),
            pauses: Pauses::default(),
            settler: tokio::sync::Mutex::default(),
            seen: Mutex::default(),
            node,
            tenure,
        }
    }

    pub(crate) async fn run(&self) {
        // An inherited branch may need a carrier.
        tokio::join!(self.open_and_settle(), self.store.run());
    }

    async fn open_and_settle(&self) {
        let have_ended = || async { self.attempt(self.inherit().await) };
        poll("the prepared branches of earlier terms", RETRY_DELAY, have_ended).await;
        self.seen.lock().expect(UNPOISONED).is_open = true;
        self.tenure.open();
        while !self.is_installed().await.unwrap_or(false) {
            sleep(INSTALL_INTERVAL).await;
        }
        let settling = async {
            let mut changes = Changes::default();
            loop {
                self.until_due(&mut changes).await;
                if !self.attempt(self.settle(None).await.map(|left| left.is_empty())) {
                    changes.expect();
                }
            }
        };
        let forgetting = async {
            let mut failures = Failures::to("delete the decisions on another cell's branches").if_lasting();
            let mut changes = Changes::default();
            loop {
                self.until_due(&mut changes).await;
                if failures.note(forget(self).await).is_none() || self.seen.lock().expect(UNPOISONED).has_decisions {
                    changes.expect();
                }
            }
        };
        tokio::join!(settling, forgetting, self.pauses.run(&self.node));
    }

    async fn until_due(&self, changes: &mut Changes) {
        sleep(SETTLE_INTERVAL).await;
        while !changes.are_possible(&self.node.shared) {
            next_tick(SETTLE_INTERVAL).await;
        }
    }

    /// Returns whether no branch of an earlier term is left.
    async fn inherit(&self) -> Result<bool, Error> {
        Ok(!self.is_installed().await? || self.settle(None).await?.is_empty())
    }

    async fn settle(&self, urgent: Option<Id>) -> Result<BTreeSet<PreparedBranch>, Error> {
        let mut settler = self.settler.lock().await;
        let left = settler.settle(self, urgent).await?;
        let seen = &mut self.seen.lock().expect(UNPOISONED).left;
        let since = |branch: &PreparedBranch| (*branch, seen.get(branch).copied().unwrap_or_else(Instant::now));
        *seen = left.iter().map(since).collect();
        Ok(left)
    }

    /// An attempt that fails does not say which branch is left.
    pub(crate) fn oldest_open(&self) -> Duration {
        let seen = self.seen.lock().expect(UNPOISONED);
        let since = seen.left.values().chain(seen.failing.as_ref().map(|(since, _)| since));
        since.min().map_or(Duration::ZERO, Instant::elapsed)
    }

    fn attempt(&self, outcome: Result<bool, Error>) -> bool {
        if self.node.hangs() >= HANGS_MAX {
            self.tenure.give_way("the processes of its server hang".to_owned());
        }
        let failing = &mut self.seen.lock().expect(UNPOISONED).failing;
        let since = failing.take().map_or_else(Instant::now, |(since, _)| since);
        outcome.unwrap_or_else(|error| {
            *failing = Some((since, error.to_string()));
            false
        })
    }

    /// Another member may be able to write what this one cannot.
    fn note_written(&self, branch: PreparedBranch, is_written: bool) {
        let unwritten = &mut self.seen.lock().expect(UNPOISONED).unwritten;
        *unwritten = (!is_written).then(|| unwritten.unwrap_or_else(Instant::now));
        if unwritten.is_some_and(|since| since.elapsed() > UNWRITTEN_MAX) {
            self.tenure.give_way(format!("it cannot write {branch}"));
        }
    }

    pub(crate) fn problem(&self) -> Option<String> {
        let seen = self.seen.lock().expect(UNPOISONED);
        let (_, why) = seen
            .failing
            .as_ref()
            .filter(|(since, _)| since.elapsed() > REPORT_AFTER)?;
        let effect = match seen.is_open {
            true => "its rows stay locked",
            false => "this cell takes no writes",
        };
        Some(format!(
            "a transaction in several cells cannot end, so {effect}: {why}; hint: `synapsectl cell settle` shows it"
        ))
    }

    pub(crate) async fn settle_by_hand(&self, id: Id, decision: Decision) -> Result<bool, Error> {
        let was_there = self.settler.lock().await.settle_by_hand(self, id, decision).await?;
        tracing::warn!(
            id = id.0,
            ?decision,
            was_there,
            "an operator has decided a transaction in several cells"
        );
        Ok(was_there)
    }

    pub(crate) async fn answer(&self, request: WriterRequest) -> Result<Answer, Error> {
        match request {
            WriterRequest::Ready => return Ok(self.store.ready().await),
            WriterRequest::ReadyToCarry(id) => return Ok(self.store.ready_to_carry(id).await),
            WriterRequest::Carry(branch) => {
                let is_carried = self.carry(branch).await?.ok_or(Error::StillReading)?;
                return Ok(Answer::Whether(is_carried));
            }
            WriterRequest::Stored(stream, id) => return self.store.has(stream, id).await,
            WriterRequest::Even => return Err(Error::NotMain),
            WriterRequest::Settle(id) => {
                let left = self.settle(Some(id)).await?;
                return Ok(Answer::Whether(left.iter().all(|branch| branch.id != id)));
            }
            WriterRequest::Admit(digest, pid) => admit_here(&self.node, &[digest], pid).await?,
            WriterRequest::AdmitStored(digests) => member::admit(&self.node, digests).await?,
            WriterRequest::Pause(read) => self.pauses.begin(read, Held::Decisions).await,
            WriterRequest::PauseAll(read) => self.pauses.begin(read, Held::All).await,
            WriterRequest::Resume(read) => self.pauses.end(read),
        }
        Ok(Answer::Whether(true))
    }
}
