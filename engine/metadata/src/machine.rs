//! The state machine, as openraft drives it. The state is in memory. From time to time it is stored, and takes the place
//! of the entries that have led to it.

use std::io::{self, Cursor};
use std::sync::{Arc, Mutex};

use openraft::storage::RaftStateMachine;
use openraft::{
    EmptyNode, Entry, EntryPayload, LogId, OptionalSend, RaftSnapshotBuilder, Snapshot, SnapshotMeta, StorageError,
    StorageIOError, StoredMembership,
};
use serde::{Deserialize, Serialize};
use synapse_engine_cluster::{Reply, State};
use tokio::sync::watch;

use crate::disk::{Disk, Item, Stored};
use crate::log;
use crate::types::{Types, Voter};

type Result<T> = std::result::Result<T, StorageError<Voter>>;

/// The state, and the entry up to which it has been led.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Applied {
    last: Option<LogId<Voter>>,
    voters: StoredMembership<Voter, EmptyNode>,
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
    pub(crate) async fn remember(&self) -> Result<()> {
        self.store(self.applied()).await
    }

    /// The stored state never goes back: the entries that have led to it may be purged already.
    async fn store(&self, applied: Applied) -> Result<()> {
        let mut stored = self.stored.lock().await;
        if stored.as_ref().is_some_and(|stored| stored.last > applied.last) {
            return Ok(());
        }
        let written = self.disk.persist(vec![log::set(Item::Snapshot, &applied)]).await;
        written.map_err(|error| StorageIOError::write_snapshot(None, &error))?;
        *stored = Some(applied);
        Ok(())
    }
}

const UNPOISONED: &str = "no code panics while it holds a lock of the metadata";

impl Applied {
    fn snapshot(&self) -> Snapshot<Types> {
        let bytes = serde_json::to_vec(self).expect("names and numbers always encode");
        Snapshot {
            meta: SnapshotMeta {
                last_log_id: self.last,
                last_membership: self.voters.clone(),
                snapshot_id: self.last.map_or_else(|| "empty".to_owned(), |last| last.to_string()),
            },
            snapshot: Box::new(Cursor::new(bytes)),
        }
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    async fn build_snapshot(&mut self) -> Result<Snapshot<Types>> {
        let applied = self.applied();
        self.store(applied.clone()).await?;
        Ok(applied.snapshot())
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId<Voter>>, StoredMembership<Voter, EmptyNode>)> {
        let applied = self.applied();
        Ok((applied.last, applied.voters))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Vec<Reply>>>
    where
        I: IntoIterator<Item = Entry<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut applied = self.applied();
        let mut replies = Vec::new();
        for entry in entries {
            applied.last = Some(entry.log_id);
            replies.push(match entry.payload {
                EntryPayload::Blank => Vec::new(),
                EntryPayload::Normal(commands) => {
                    let state = Arc::make_mut(&mut applied.state);
                    commands.iter().map(|command| state.apply(command)).collect()
                }
                EntryPayload::Membership(voters) => {
                    applied.voters = StoredMembership::new(Some(entry.log_id), voters);
                    Vec::new()
                }
            });
        }
        self.publish(applied);
        Ok(replies)
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<Voter, EmptyNode>,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<()> {
        let read = serde_json::from_slice::<Applied>(snapshot.get_ref());
        let applied = read.map_err(|error| StorageIOError::read_snapshot(Some(meta.signature()), &error))?;
        self.store(applied.clone()).await?;
        self.publish(applied);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Types>>> {
        let stored = self.stored.lock().await;
        Ok(stored.as_ref().map(Applied::snapshot))
    }
}
