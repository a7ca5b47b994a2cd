//! What a read does when the snapshots of its cells do not fit together. It only makes it likely that the next try succeeds.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use synapse_engine_identity::CellName;
use synapse_shard_gate::{NodeRequest, PartRequest};
use synapse_shard_map::Discord;
use synapse_shard_relay::{Problem, too_late_for_cell};
use tokio::time::{Instant, sleep, timeout};

use super::Branches;
use crate::contact::Contact;
use crate::span::ask::{Failure, interrupted};
use crate::{Endpoint, lock};

/// A part commits about a millisecond after its decider, and a switch of shards takes a hundred.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(10)];
/// A pause that has not helped in this time meets a part that is stuck. Commits then go on for as long.
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// How long a writer may take to grant a pause.
const PAUSE_PATIENCE: Duration = Duration::from_millis(1_500);
/// Digests that differ for so long may do so for good.
const EVEN_EVERY: Duration = Duration::from_secs(2);

/// How a session's snapshots have failed to agree so far. It outlasts a repeat.
pub(crate) struct Discords {
    since: Instant,
    evened: Instant,
    pause: Option<Pause>,
}

/// Some writers decide no commit until it is dropped.
struct Pause {
    read: u64,
    /// Whether the commits of one cell wait too.
    holds_all: bool,
    since: Instant,
    writers: Vec<Arc<Contact>>,
}

impl Drop for Pause {
    fn drop(&mut self) {
        for writer in &self.writers {
            writer.tell(NodeRequest::Part(PartRequest::Resume(self.read)));
        }
    }
}

impl Branches<'_> {
    /// The home's snapshot cannot change. So the transaction begins again, if it can.
    pub(super) async fn repeat_for(&mut self, discord: Discord) -> Failure {
        self.session.relay.expect_reads();
        if !self.session.binding(self.active).can_give_way() {
            let why = match discord {
                Discord::Shards | Discord::Unasked(_) => "Shards have moved since it took its snapshot.",
                Discord::Commits(..) => "A transaction in several cells has committed since it took its snapshot.",
                Discord::Order(_) => "Its snapshot lacks a commit, and that of the further cell may have a later one.",
            };
            return Failure::Refused(too_late_for_cell(why));
        }
        if let Err(failure) = self.wait_for(discord).await {
            return failure;
        }
        self.session.give_way(self.span, self.active).await;
        Failure::GivenWay
    }

    pub(super) async fn wait_for(&mut self, discord: Discord) -> Result<(), Failure> {
        let (endpoint, now, cells) = (Arc::clone(&self.session.endpoint), Instant::now(), self.believe_map());
        endpoint.metrics.snapshots_repeated.add(1);
        if let Some(problem) = interrupted(&self.session.client) {
            self.session.client.cancel_done();
            return Err(Failure::Refused(problem));
        }
        let new = || {
            Box::new(Discords {
                since: now,
                evened: now,
                pause: None,
            })
        };
        let discords = self.session.discords.get_or_insert_with(new);
        if now - discords.since > endpoint.config().wait_timeout {
            self.session.discords = None;
            return Err(Failure::Refused(timed_out(discord, endpoint.config().wait_timeout)));
        }
        let holds_all = matches!(discord, Discord::Order(_));
        match (discord, discords.pause.take().filter(|it| it.holds_all >= holds_all)) {
            (Discord::Shards | Discord::Unasked(_), _) => sleep(RETRY_DELAYS[1]).await,
            (Discord::Commits(..) | Discord::Order(_), Some(pause)) if now - pause.since < PAUSE_MAX => {
                discords.pause = Some(pause);
                sleep(RETRY_DELAYS[0]).await;
            }
            (Discord::Commits(..) | Discord::Order(_), Some(pause)) => {
                drop(pause);
                sleep(PAUSE_MAX).await;
                if !holds_all && now - discords.evened > EVEN_EVERY {
                    ask_writer(&endpoint, CellName::MAIN, PartRequest::Even).await;
                    discords.evened = Instant::now();
                }
            }
            (Discord::Commits(..) | Discord::Order(_), None) => {
                discords.pause = Some(pause(&endpoint, cells.into_keys(), holds_all).await);
            }
        }
        Ok(())
    }
}

/// In the order of the cells, so that no two reads wait for each other.
async fn pause(endpoint: &Endpoint, cells: impl Iterator<Item = CellName>, holds_all: bool) -> Pause {
    let mut pause = Pause {
        read: rand::random(),
        holds_all,
        since: Instant::now(),
        writers: Vec::new(),
    };
    for cell in cells {
        let writer = lock(&endpoint.cells).of(cell).writer.clone();
        let request = match holds_all && writer.is_some_and(|it| it.proves_order.load(Relaxed)) {
            true => PartRequest::PauseAll(pause.read),
            false => PartRequest::Pause(pause.read),
        };
        pause.writers.extend(ask_writer(endpoint, cell, request).await);
    }
    pause.since = Instant::now();
    pause
}

/// Nothing depends on the answer. Returns the writer that was asked.
async fn ask_writer(endpoint: &Endpoint, cell: CellName, request: PartRequest) -> Option<Arc<Contact>> {
    let writer = Arc::clone(&lock(&endpoint.cells).of(cell).writer.as_ref()?.contact);
    let answer = timeout(PAUSE_PATIENCE, writer.ask(NodeRequest::Part(request))).await;
    tracing::trace!(%cell, ?answer, "a read of several cells has asked a writer for help");
    Some(writer)
}

fn timed_out(discord: Discord, limit: Duration) -> Problem {
    let (why, hint) = match discord {
        Discord::Shards | Discord::Unasked(_) => (
            "Some shards are between two cells.".to_owned(),
            "Run it again. `synapsectl status` shows the move.",
        ),
        Discord::Commits(one, other) => (
            format!("The cells {one} and {other} do not show the same commits."),
            "Run it again. `synapsectl cell settle` shows the transactions that have not ended.",
        ),
        Discord::Order(cell) => (
            format!("Commits in cell {cell} have not stopped for a moment."),
            "Run it again. Clients of a server's own port cannot be held back, so connect them through an endpoint.",
        ),
    };
    Problem::new("40001", format!("the cells have not shown one state within {limit:?}"))
        .detail(&why)
        .hint(hint)
}
