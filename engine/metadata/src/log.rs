//! The log, as openraft reads and writes it. All entries are in memory: there are never many, because the state takes the
//! place of the older ones.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex, MutexGuard};

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::disk::{Change, Disk, Item, Stored};
use crate::types::{Entry, LogId, Types, Vote};

/// The log of this node. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Log {
    disk: Arc<Disk>,
    memory: Arc<Mutex<Memory>>,
}

#[derive(Debug, Default)]
struct Memory {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    entries: BTreeMap<u64, Entry>,
}

impl Log {
    /// The log that was stored.
    pub(crate) fn new(disk: Arc<Disk>, stored: &Stored) -> io::Result<Self> {
        let mut memory = Memory {
            vote: read(stored, Item::Vote)?,
            committed: read(stored, Item::Committed)?.flatten(),
            purged: read(stored, Item::Purged)?,
            entries: BTreeMap::new(),
        };
        for (item, bytes) in stored.range(Item::Entry(0)..) {
            if let Item::Entry(number) = item {
                memory.entries.insert(*number, serde_json::from_slice(bytes)?);
            }
        }
        let memory = Arc::new(Mutex::new(memory));
        Ok(Log { disk, memory })
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().expect("no code panics while it holds this lock")
    }
}

/// What is stored as an item.
pub(crate) fn read<T: DeserializeOwned>(stored: &Stored, item: Item) -> io::Result<Option<T>> {
    let bytes = stored.get(&item);
    Ok(bytes.map(|bytes| serde_json::from_slice(bytes)).transpose()?)
}

/// The change that stores a value.
pub(crate) fn set<T: Serialize>(item: Item, value: &T) -> Change {
    Change::Set(
        item,
        serde_json::to_vec(value).expect("names and numbers always encode"),
    )
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        Ok(self
            .memory()
            .entries
            .range(range)
            .map(|(_, entry)| entry.clone())
            .collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.memory().vote)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let memory = self.memory();
        let last = memory.entries.last_key_value().map(|(_, entry)| entry.log_id);
        Ok(LogState {
            last_purged_log_id: memory.purged,
            last_log_id: last.or(memory.purged),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.disk.persist(vec![set(Item::Vote, vote)]).await?;
        self.memory().vote = Some(*vote);
        Ok(())
    }

    /// Nobody waits for this: if it is lost, the node learns from the leader again what is agreed.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.memory().committed = committed;
        self.disk.write(vec![set(Item::Committed, &committed)], None).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.memory().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut changes = Vec::new();
        {
            let mut memory = self.memory();
            for entry in entries {
                let number = entry.log_id.index;
                changes.push(set(Item::Entry(number), &entry));
                memory.entries.insert(number, entry);
            }
        }
        let done = Box::new(move |written| callback.io_completed(written));
        self.disk.write(changes, Some(done)).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |last| last.index + 1);
        self.memory().entries.split_off(&from);
        self.disk.persist(vec![Change::Truncate(from)]).await
    }

    async fn purge(&mut self, up_to: LogId) -> io::Result<()> {
        {
            let mut memory = self.memory();
            memory.purged = Some(up_to);
            memory.entries = memory.entries.split_off(&(up_to.index + 1));
        }
        let changes = vec![set(Item::Purged, &up_to), Change::Purge(up_to.index)];
        self.disk.persist(changes).await
    }
}
