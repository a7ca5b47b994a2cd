//! What a read does when the snapshots of its cells do not fit together. It only makes it likely that the next try succeeds.

use std::time::Duration;

use synapse_engine_identity::CellName;
use synapse_shard_map::Discord;
use synapse_shard_relay::Problem;
use synapse_shard_twophase::WriterRequest;

use crate::branches::Branches;
use crate::branches::ask::Failure;
use crate::multi_cell::snapshots;
use crate::port::{Cells, Counted, Host, Node, unless};
use crate::routing::too_late_for_cell;

/// A prepared branch commits about a millisecond after the deciding one, and a switch of shards takes a hundred.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(10)];
/// A pause that has not helped in this time meets a prepared branch that is stuck. Commits then go on for as long.
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// How long a writer may take to grant a pause.
const PAUSE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Digests that differ for so long may do so for good.
const EVEN_INTERVAL: Duration = Duration::from_secs(2);

/// How a session's snapshots have failed to agree so far. It outlasts a repeat.
pub(crate) struct SnapshotRetries<N: Node> {
    since: Duration,
    evened: Duration,
    pause: Option<Pause<N>>,
}

/// Some writers decide no commit until this is dropped.
struct Pause<N: Node> {
    read: u64,
    /// Whether the commits of one cell wait too.
    holds_all: bool,
    since: Duration,
    writers: Vec<N>,
}

impl<N: Node> Drop for Pause<N> {
    fn drop(&mut self) {
        for writer in &self.writers {
            writer.tell(WriterRequest::Resume(self.read));
        }
    }
}

/// The first branch's snapshot cannot change. So the transaction begins again, if it can.
pub(super) async fn repeat_for(branches: &mut Branches<'_, impl Cells>, discord: Discord) -> Failure {
    branches.state().expect_reads();
    if !branches.can_release() {
        let why = match discord {
            Discord::Shards | Discord::Unasked(_) => "Shards have moved since it took its snapshot.",
            Discord::Commits(..) => "A transaction in several cells has committed since it took its snapshot.",
            Discord::Order(_) => "Its snapshot lacks a commit, and that of the further cell may have a later one.",
        };
        return Failure::Refused(too_late_for_cell(why));
    }
    match wait_for(branches, discord).await {
        Ok(()) => branches.release_for_retry().await,
        Err(failure) => failure,
    }
}

pub(crate) async fn wait_for(branches: &mut Branches<'_, impl Cells>, discord: Discord) -> Result<(), Failure> {
    let (host, now, cells) = (branches.host, branches.host.now(), snapshots::believe_map(branches));
    host.count(Counted::SnapshotRetry);
    if let Some(problem) = host.interruption() {
        host.cancel_done();
        return Err(Failure::Refused(problem));
    }
    let new = || {
        Box::new(SnapshotRetries {
            since: now,
            evened: now,
            pause: None,
        })
    };
    let (retries, limit) = (
        branches.attempts.snapshot_retries.get_or_insert_with(new),
        host.limits().wait,
    );
    if now - retries.since > limit {
        branches.attempts.snapshot_retries = None;
        return Err(Failure::Refused(timed_out(discord, limit)));
    }
    let holds_all = matches!(discord, Discord::Order(_));
    match (
        discord,
        retries.pause.take().filter(|pause| pause.holds_all >= holds_all),
    ) {
        (Discord::Shards | Discord::Unasked(_), _) => host.sleep(RETRY_DELAYS[1]).await,
        (Discord::Commits(..) | Discord::Order(_), Some(pause)) if now - pause.since < PAUSE_MAX => {
            retries.pause = Some(pause);
            host.sleep(RETRY_DELAYS[0]).await;
        }
        (Discord::Commits(..) | Discord::Order(_), Some(pause)) => {
            drop(pause);
            host.sleep(PAUSE_MAX).await;
            if !holds_all && now - retries.evened > EVEN_INTERVAL {
                ask_writer(host, CellName::MAIN, WriterRequest::Even).await;
                retries.evened = host.now();
            }
        }
        (Discord::Commits(..) | Discord::Order(_), None) => {
            retries.pause = Some(pause(host, cells.into_keys(), holds_all).await)
        }
    }
    Ok(())
}

/// In the order of the cells, so that no two reads wait for each other.
async fn pause<H: Host>(host: &H, cells: impl Iterator<Item = CellName>, holds_all: bool) -> Pause<H::Node> {
    let read = u64::try_from(host.random() >> 64).expect("half of the bits are left");
    let mut pause = Pause {
        read,
        holds_all,
        since: host.now(),
        writers: Vec::new(),
    };
    for cell in cells {
        let request = match holds_all && host.writer(cell).is_some_and(|writer| writer.proves_order()) {
            true => WriterRequest::PauseAll(read),
            false => WriterRequest::Pause(read),
        };
        pause.writers.extend(ask_writer(host, cell, request).await);
    }
    pause.since = host.now();
    pause
}

/// Nothing depends on the answer. Returns the writer that was asked.
async fn ask_writer<H: Host>(host: &H, cell: CellName, request: WriterRequest) -> Option<H::Node> {
    let writer = host.writer(cell)?;
    let answer = unless(host.sleep(PAUSE_TIMEOUT), writer.ask(request)).await;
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
