//! The state machine, as openraft drives it. The state is in memory. From time to time it is stored, and takes the place
//! of the entries that have led to it.

use std::io;
use std::sync::{Arc, Mutex};

use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use serde::{Deserialize, Serialize};
use synapse_engine_cluster::State;
use tokio::sync::watch;

use crate::disk::{Disk, Item, Stored};
use crate::log;
use crate::types::{Commands, LogId, Snapshot, SnapshotMeta, StoredMembership, Types};

/// The state, and the entry up to which it has been led.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Applied {
    last: Option<LogId>,
    voters: StoredMembership,
    state: Arc<State>,
}

/// The state machine of this node. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Machine {
    disk: Arc<Disk>,
    applied: Arc<Mutex<Applied>>,
    /// Locked while a state is written, so that states reach the disk one at a time.
    stored: Arc<tokio::sync::Mutex<Option<Applied>>>,
    state: Arc<watch::Sender<Arc<State>>>,
}

impl Machine {
    /// The state that was stored.
    pub(crate) fn new(disk: Arc<Disk>, stored: &Stored) -> io::Result<Self> {
        let stored: Option<Applied> = log::read(stored, Item::Snapshot)?;
        let applied = stored.clone().unwrap_or_default();
        Ok(Machine {
            disk,
            state: Arc::new(watch::Sender::new(Arc::clone(&applied.state))),
            applied: Arc::new(Mutex::new(applied)),
            stored: Arc::new(tokio::sync::Mutex::new(stored)),
        })
    }

    /// The state that this node knows. It changes with each agreed command.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<State>> {
        self.state.subscribe()
    }

    fn applied(&self) -> Applied {
        self.applied.lock().expect(UNPOISONED).clone()
    }

    fn publish(&self, applied: Applied) {
        let state = Arc::clone(&applied.state);
        *self.applied.lock().expect(UNPOISONED) = applied;
        self.state.send_if_modified(|before| {
            let changed = *before != state;
            *before = state;
            changed
        });
    }

    /// Stores the state that this node knows.
    pub(crate) async fn remember(&self) -> io::Result<()> {
        self.store(self.applied()).await
    }

    /// The stored state never goes back: the entries that have led to it may be purged already.
    async fn store(&self, applied: Applied) -> io::Result<()> {
        let mut stored = self.stored.lock().await;
        if stored.as_ref().is_some_and(|stored| stored.last > applied.last) {
            return Ok(());
        }
        self.disk.persist(vec![log::set(Item::Snapshot, &applied)]).await?;
        *stored = Some(applied);
        Ok(())
    }
}

const UNPOISONED: &str = "no code panics while it holds a lock of the metadata";

impl Applied {
    fn snapshot(&self) -> Snapshot {
        Snapshot {
            meta: SnapshotMeta {
                last_log_id: self.last,
                last_membership: self.voters.clone(),
            },
            snapshot: serde_json::to_vec(self).expect("names and numbers always encode"),
        }
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let applied = self.applied();
        self.store(applied.clone()).await?;
        Ok(applied.snapshot())
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = self.applied();
        Ok((applied.last, applied.voters))
    }

    /// Replies are sent after the new state is published, so that a caller can read its own write.
    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut applied = self.applied();
        let mut waiting = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            applied.last = Some(entry.log_id);
            let replies = match entry.payload {
                EntryPayload::Blank => Vec::new(),
                EntryPayload::Normal(Commands(commands)) => {
                    let state = Arc::make_mut(&mut applied.state);
                    commands.iter().map(|command| state.apply(command)).collect()
                }
                EntryPayload::Membership(voters) => {
                    applied.voters = StoredMembership::new(Some(entry.log_id), voters);
                    Vec::new()
                }
            };
            waiting.extend(responder.map(|responder| (responder, replies)));
        }
        self.publish(applied);
        for (responder, replies) in waiting {
            responder.send(replies);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, _: &SnapshotMeta, snapshot: Vec<u8>) -> io::Result<()> {
        let applied: Applied = serde_json::from_slice(&snapshot)?;
        self.store(applied.clone()).await?;
        self.publish(applied);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let stored = self.stored.lock().await;
        Ok(stored.as_ref().map(Applied::snapshot))
    }
}
