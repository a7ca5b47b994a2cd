//! The law **a cell that has gone back in time serves nothing**.
//!
//! A node that comes back from a disk snapshot is noticed by its peers. If all nodes of a cell do, only the other cells know
//! better. So each writer notes in the metadata log how far a majority of its cell has stored its stream. A node that starts
//! looks that *mark* up. If the stream is its own and ends earlier, it stops. If it is another's, it takes no clients until it
//! has received that much, which it does at once unless the whole cell has gone back.

use std::io::Write;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use synapse_engine_cluster::succession::{majority, reached_by};
use synapse_engine_context::idle::next_tick;
use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_context::state::Join;
use synapse_engine_identity::{CellName, NodeId, Origin};
use synapse_wal_retry::Failures;
use synapse_wal_types::Lsn;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::membership::Membership;
use crate::messages::{Question, Reply, decode, encode};

/// How long a start waits for a majority of the metadata log. No node becomes the writer without one.
const START_MAX: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The shortest time between two marks of a cell, and between two questions to a node. It also limits the wait for an answer.
const PACE: Duration = Duration::from_secs(1);
const WAY_OUT: &str = "hint: if another node of that cell still serves, resync from it. Otherwise start the cell's machines \
    from their latest disks, or stop its daemons, and bring it back from its archive: synapsectl cell restore CELL";

/// A majority of a cell has stored the stream of its writer up to here. It is stored as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Mark {
    writer: Origin,
    lsn: Lsn,
}

#[derive(Debug)]
pub(crate) struct Past {
    /// Where this node's own stream ended at its start.
    began: Lsn,
    is_checked: watch::Sender<bool>,
    found: Mutex<Found>,
}

#[derive(Debug, Default)]
struct Found {
    /// What this node lacked at its start. It may merely have been behind.
    awaited: Option<Mark>,
    /// What this node lacks, and the writer has lost too. It outlasts a restart, and the removal of that writer.
    lost: Option<Mark>,
    /// The other nodes that say so of themselves.
    others: Vec<(CellName, NodeId)>,
}

/// The answer to [`Question::Past`].
#[derive(Serialize, Deserialize)]
struct Told {
    /// That of the asker's cell.
    mark: Option<Mark>,
    cell: CellName,
    lost: Option<Mark>,
}

impl Past {
    pub(crate) fn new(shared: &Shared) -> Self {
        Past {
            began: end_of(shared, shared.me),
            is_checked: watch::Sender::new(false),
            found: Mutex::default(),
        }
    }

    fn found(&self) -> MutexGuard<'_, Found> {
        self.found.lock().expect(UNPOISONED)
    }
}

impl Membership {
    /// Waits until this node has looked for its cell's mark. Capture must not lengthen a stream that has gone back.
    pub async fn until_past_is_checked(&self) {
        let mut checked = self.past.is_checked.subscribe();
        let checked = checked.wait_for(|is_checked| *is_checked).await.map(drop);
        checked.expect("this has the sender");
    }

    /// Why this node must take no clients: it lacks what its cell had stored.
    #[must_use]
    pub fn lacks(&self) -> Option<String> {
        let (mark, is_lost) = self.lacking()?;
        Some(self.say_lacking(mark, is_lost))
    }

    /// The nodes of all cells that have gone back in time.
    #[must_use]
    pub fn problems_of_past(&self) -> Vec<String> {
        let is_coming = |mark: &Mark| {
            let peers = self.shared.peers();
            let mut beats = peers.values().filter_map(|it| it.link.as_ref().and(it.beat.as_ref()));
            beats.any(|(beat, _)| beat.available.get(mark.writer) >= mark.lsn)
        };
        // The loss of its own stream stops the node, and is reported as that.
        let own = self.lacking();
        let own = own.filter(|(mark, _)| mark.writer != self.shared.me && !is_coming(mark));
        let others =
            self.past.found().others.clone().into_iter().map(|(cell, node)| {
                format!("{node} of cell {cell} has gone back in time, and serves nothing; {WAY_OUT}")
            });
        let own = own.map(|(mark, is_lost)| self.say_lacking(mark, is_lost));
        own.into_iter().chain(others).collect()
    }

    /// What this node lacks, and whether its writer has lost it.
    fn lacking(&self) -> Option<(Mark, bool)> {
        let (shared, Found { awaited, lost, .. }) = (&self.shared, &*self.past.found());
        let is_lacking = |mark: &Mark| mark.writer == shared.me || end_of(shared, mark.writer) < mark.lsn;
        // An operator who removes the writer gives up what only that has.
        let counts = |mark: &Mark| {
            self.state()
                .is_none_or(|it| it.members(shared.cell()).contains(mark.writer))
        };
        let awaited = awaited.filter(|it| is_lacking(it) && counts(it));
        lost.filter(is_lacking)
            .map(|it| (it, true))
            .or(awaited.map(|it| (it, false)))
    }

    fn say_lacking(&self, Mark { writer, lsn }: Mark, is_lost: bool) -> String {
        let what = format!(
            "cell {} had stored the transactions of {} up to {lsn}, and this node lacks them",
            self.shared.cell(),
            writer.node
        );
        match is_lost {
            true => format!(
                "{what}: machines have gone back in time, as after a restore of disk snapshots, so it serves nothing; {WAY_OUT}"
            ),
            false => format!("{what}: it serves nothing until it has them; hint: start a peer that has them"),
        }
    }

    pub(crate) async fn watch_past(&self) {
        self.recall_loss();
        self.check_start().await;
        tokio::join!(self.keep_mark(), self.keep_asking());
    }

    /// Returns when a majority has confirmed the mark. This node makes none before, so each is of an earlier run.
    async fn check_start(&self) {
        loop {
            if !self.has_cells() {
                self.past.is_checked.send_replace(true);
            }
            let is_confirmed =
                matches!(timeout(START_MAX, self.catch_up()).await, Ok(Ok(()))) && self.state().is_some();
            if self.has_cells() {
                let mut marks = self.ask_pasts().await;
                marks.extend(self.mark_of(self.shared.cell()));
                marks.into_iter().for_each(|mark| self.require(mark));
            }
            self.past.is_checked.send_replace(true);
            if is_confirmed {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn require(&self, mark: Mark) {
        if mark.writer == self.shared.me {
            if mark.lsn > self.past.began {
                self.lose(mark);
            }
        } else if self.is_joined() && end_of(&self.shared, mark.writer) < mark.lsn {
            self.past.found().awaited = Some(mark);
        }
    }

    fn is_joined(&self) -> bool {
        matches!(self.shared.state().join, Join::Joined { .. })
    }

    async fn keep_asking(&self) {
        loop {
            sleep(PACE).await;
            if !self.has_cells() {
                continue;
            }
            // A cell with a majority of the voters takes the metadata log back with it. The other cells may still remember.
            let (me, marks) = (self.shared.me, self.ask_pasts().await);
            let is_lost = |mark: &Mark| mark.writer == me && mark.lsn > end_of(&self.shared, me);
            marks.into_iter().filter(is_lost).for_each(|mark| self.lose(mark));
            if self.lacking().is_none() {
                self.forget_loss();
            }
        }
    }

    /// Returns the marks of this cell that other nodes know.
    async fn ask_pasts(&self) -> Vec<Mark> {
        let (cell, mut marks, mut others) = (self.shared.cell(), Vec::new(), Vec::new());
        let ask = async |node| match self.ask(node, &Question::Past(cell), PACE).await {
            Ok(Reply::Log(told)) => Some((node, decode::<Told>(&told)?)),
            Ok(_) | Err(_) => None,
        };
        for (node, told) in join_all(self.post.linked().into_iter().map(ask))
            .await
            .into_iter()
            .flatten()
        {
            marks.extend(told.mark);
            let Some(lost) = told.lost else { continue };
            others.push((told.cell, node.node));
            if told.cell == cell && lost.writer == node && self.is_joined() && end_of(&self.shared, node) < lost.lsn {
                self.lose(lost);
            }
        }
        self.past.found().others = others;
        marks
    }

    pub(crate) fn answer_past(&self, cell: CellName) -> Reply {
        Reply::Log(encode(&Told {
            mark: self.mark_of(cell),
            cell: self.shared.cell(),
            lost: self.lacking().and_then(|(mark, is_lost)| is_lost.then_some(mark)),
        }))
    }

    fn mark_of(&self, cell: CellName) -> Option<Mark> {
        serde_json::from_str(self.state()?.setting(&name(cell))?).ok()
    }

    async fn keep_mark(&self) {
        let (writer, cell, mut before_term) = (self.shared.me, self.shared.cell(), self.past.began);
        let mut failures = Failures::to("note how far this cell has come").if_lasting();
        loop {
            next_tick(POLL_INTERVAL).await;
            if !self.has_cells() || self.lacking().is_some() {
                continue;
            }
            if self.writer_of(cell) != Some(writer) {
                before_term = end_of(&self.shared, writer);
                continue;
            }
            // What it wrote in an earlier term must not take the place of a later writer's mark.
            let noted = self
                .mark_of(cell)
                .map(|it| if it.writer == writer { it.lsn } else { before_term });
            let lsn = self.stored();
            if lsn > noted.unwrap_or_default().max(self.shared.state().start) {
                let mark = serde_json::to_string(&Mark { writer, lsn }).expect("names and numbers always encode");
                failures.note(self.put(&name(cell), Some(&mark)).await);
                sleep(PACE).await;
            }
        }
    }

    /// How far this node and a majority of its cell have its stream on their disks.
    fn stored(&self) -> Lsn {
        let (shared, members) = (&self.shared, self.shared.members());
        let own = shared.logs.durable.borrow().get(shared.me);
        let own = own.min(*shared.stream.confirmed.borrow());
        let peers = shared.peers();
        let of = |member: Origin| {
            let peer = peers.get(&member.node).filter(|it| it.linked == Some(member));
            let theirs = peer.and_then(|it| Some(it.beat.as_ref()?.0.durable.get(shared.me)));
            if member == shared.me {
                own
            } else {
                own.min(theirs.unwrap_or_default())
            }
        };
        reached_by(members.origins().map(of), majority(members.origins().count())).unwrap_or_default()
    }

    fn loss_file(&self) -> PathBuf {
        self.shared.config.node.data_dir.join("gone-back.json")
    }

    fn lose(&self, mark: Mark) {
        if self.past.found().lost.is_some() {
            return;
        }
        self.note_loss(mark);
        let text = serde_json::to_vec(&(self.shared.me, mark)).expect("names and numbers always encode");
        let written = std::fs::File::create(self.loss_file());
        if let Err(error) = written.and_then(|mut file| file.write_all(&text).and_then(|()| file.sync_all())) {
            tracing::error!(%error, "cannot note in the data directory that this node has gone back in time");
        }
    }

    fn note_loss(&self, mark: Mark) {
        let why = self.say_lacking(mark, true);
        tracing::error!("{why}");
        self.past.found().lost = Some(mark);
        if mark.writer == self.shared.me {
            self.shared.server.went_back.send_replace(Some(why));
        }
    }

    /// A file of an earlier incarnation does not count: the node was resynced since.
    fn recall_loss(&self) {
        let text = std::fs::read(self.loss_file()).unwrap_or_default();
        if let Ok((node, mark)) = serde_json::from_slice::<(Origin, Mark)>(&text)
            && node == self.shared.me
        {
            self.note_loss(mark);
        }
    }

    fn forget_loss(&self) {
        let mut found = self.past.found();
        found.awaited = None;
        if found.lost.take().is_some()
            && let Err(error) = std::fs::remove_file(self.loss_file())
        {
            tracing::warn!(%error, "cannot remove gone-back.json from the data directory");
        }
    }
}

/// The setting of the metadata log that has a cell's mark.
pub(crate) fn name(cell: CellName) -> String {
    format!("stored/{cell}")
}

fn end_of(shared: &Shared, origin: Origin) -> Lsn {
    shared.logs.journal.existing(origin).map_or(Lsn::ZERO, |log| log.end())
}
