//! What a session takes of the memory that all clients share.

use std::sync::{Arc, Mutex};

use synapse_shard_buffers::{Exhausted, Share};
use synapse_shard_classify::Statement;

use crate::{Problem, Relay};

/// Each client has this much outside of the budget. So usual statements cost no accounting, and run when it is exhausted.
const OWN_BYTES: usize = 16 << 10;
/// What a client's name for a statement takes, with the statement's description.
const NAME_BYTES: usize = 128;

impl Relay {
    /// What it needs beyond its own memory: for its names and settings, and for so many bytes of messages.
    fn needed(&self, input: usize) -> (usize, usize) {
        let kept = self.names.count() * NAME_BYTES + self.settings.bytes;
        let messages = input.max(self.names.unnamed_bytes()) + kept.min(OWN_BYTES);
        (kept.saturating_sub(OWN_BYTES), messages.saturating_sub(OWN_BYTES))
    }

    /// Makes room for the message at the cursor, of which only the header may have come.
    pub(crate) fn reserve(&mut self, size: usize) -> Result<(), Exhausted> {
        let (kept, messages) = self.needed(self.cursor + size);
        self.lasting_memory.grow_to(kept)?;
        self.memory.grow_to(messages)
    }

    /// An exchange is over, and the server has taken its messages.
    pub(crate) fn release_memory(&mut self) {
        let (kept, messages) = self.needed(self.input.len());
        self.lasting_memory.shrink_to(kept);
        self.memory.shrink_to(messages);
    }

    /// A room for at most so many bytes of rows.
    #[must_use]
    pub fn room(&self, limit: usize) -> Arc<Room> {
        let taken = Mutex::new((self.memory.another(), 0));
        Arc::new(Room { taken, limit })
    }

    /// A statement counts once, however many clients have prepared it.
    pub(crate) fn reserve_for(&self, statement: &Statement) -> Result<(), Exhausted> {
        if statement.memory.get().is_none() {
            let mut share = self.memory.lasting();
            share.grow_to(statement.definition.len() + NAME_BYTES)?;
            statement.memory.get_or_init(|| Arc::new(share));
        }
        Ok(())
    }
}

/// The memory for the rows of one statement. It is a share of what all clients have.
#[derive(Debug)]
pub struct Room {
    /// With how many bytes of rows it has.
    taken: Mutex<(Share, usize)>,
    limit: usize,
}

impl Room {
    /// On its way from one server to another a value is in so many buffers at once.
    const COPIES: usize = 3;
    /// The SQLSTATE of rows beyond its limit.
    pub const FULL: &str = "54000";

    /// Its rows have gone.
    pub fn clear(&self) {
        let (share, taken) = &mut *self.lock();
        *taken = 0;
        share.shrink_to(0);
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, (Share, usize)> {
        self.taken.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    pub(crate) fn take(&self, bytes: usize) -> Result<(), Problem> {
        let (share, taken) = &mut *self.lock();
        *taken += bytes;
        if *taken > self.limit {
            let what = format!("the statement would gather more than {} kB of rows", self.limit / 1024);
            let hint = "Filter these rows, join on shard keys, or raise [endpoint] gather-limit. EXPLAIN says why they travel.";
            return Err(Problem::new(Room::FULL, what).hint(hint));
        }
        share.grow_to(Room::COPIES * *taken).map_err(out_of_memory)
    }
}

pub(crate) fn out_of_memory(Exhausted { wanted, free }: Exhausted) -> Problem {
    Problem::new(
        "53200",
        "the endpoint is out of memory for its clients' messages, rows and prepared statements",
    )
    .detail(&format!(
        "This session needs {} kB, and {} kB are free.",
        wanted.div_ceil(1024),
        free / 1024
    ))
    .hint("Try again, send large data with COPY, or raise [endpoint] client-memory. Prepared statements and settings have half of it.")
}
