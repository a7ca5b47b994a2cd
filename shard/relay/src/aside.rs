//! Queries of the endpoint on a connection that the relay does not use at the moment.

use std::sync::{Arc, Mutex};

use synapse_shard_buffers::Share;

use crate::backend::{Answer, Expected};
use crate::memory::out_of_memory;
use crate::wire::{Field, FromClient, FromServer, Response, header, put, text};
use crate::{Backend, Problem, Relay};

/// The values of a row, in text.
pub type Row = Vec<Option<String>>;

/// What a server has answered so far.
#[derive(Debug, Default)]
pub struct Aside {
    /// Those of all statements.
    pub rows: Vec<Row>,
    /// The first one.
    pub error: Option<Problem>,
    /// Whether the server has begun to read the data of a `COPY`.
    pub is_copying: bool,
    /// The number in the last command tag.
    pub count: u64,
    /// Notices and notifications, which [`Relay::pass_on`] takes.
    pub for_client: Vec<u8>,
    /// Whether the connection is of no more use. A commit on it is in doubt.
    pub is_lost: bool,
    /// Whether a commit has stopped waiting for its quorum.
    pub has_missed_quorum: bool,
    /// What becomes of rows.
    pub keep: Keep,
    /// With [`Keep::Messages`]: descriptions, rows, and what ends these.
    pub messages: Vec<u8>,
    /// Whether an error's position is one in the client's text.
    pub has_clients_text: bool,
    /// Whether the row that has begun to come has its room.
    has_room: bool,
}

/// What becomes of the rows that a server sends.
#[derive(Clone, Debug, Default)]
pub enum Keep {
    /// They are few, and become [`Aside::rows`].
    #[default]
    Values,
    /// They stay as they are. If they do not fit, the answer is an error.
    Messages(Arc<Room>),
    /// They are dropped.
    Nothing,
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

    fn take(&self, bytes: usize) -> Result<(), Problem> {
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

impl Aside {
    /// One that does this with rows.
    #[must_use]
    pub fn keeping(keep: Keep) -> Self {
        Aside {
            keep,
            ..Aside::default()
        }
    }

    /// Whether a row of this size is wanted, and fits.
    fn admits(&mut self, size: usize) -> bool {
        match &self.keep {
            Keep::Values => return true,
            Keep::Messages(room) if !self.has_room && self.error.is_none() => {
                self.error = room.take(size).err();
                self.has_room = self.error.is_none();
            }
            Keep::Messages(_) | Keep::Nothing => {}
        }
        self.has_room
    }

    fn take(&mut self, message: Response<'_>) {
        let is_row = matches!(message.tag, FromServer::DataRow | FromServer::CopyData);
        let is_kept = !is_row || self.admits(message.size());
        self.has_room = false;
        match self.keep {
            Keep::Values if message.tag == FromServer::DataRow => {
                self.rows
                    .push(message.values().map(|it| it.map(String::from)).collect());
            }
            Keep::Messages(_) if is_kept => put(&mut self.messages, message.tag, &[message.body]),
            Keep::Values | Keep::Messages(_) | Keep::Nothing => {}
        }
    }
}

impl Backend {
    /// Sends a query. An empty one only ends the exchange that the client has begun.
    pub fn ask(&mut self, sql: &str) {
        match sql.is_empty() {
            true => put(&mut self.outgoing, FromClient::Sync, &[]),
            false => put(&mut self.outgoing, FromClient::Query, &[sql.as_bytes(), b"\0"]),
        }
        self.expected.push_back(Expected {
            answer: Answer::Ready,
            mark: usize::MAX,
        });
        (self.has_unnamed, self.flushed) = (false, false);
    }

    /// Sends messages of a `COPY`.
    pub fn copy(&mut self, messages: &[u8]) {
        synapse_shard_buffers::append(&mut self.outgoing, messages);
    }

    /// Fails its `COPY`. A server that has done so itself ignores this.
    pub fn fail_copy(&mut self) {
        put(
            &mut self.outgoing,
            FromClient::CopyFail,
            &[b"another cell has failed\0"],
        );
    }

    /// Whether the server may be in the middle of an exchange. Its statement timeout then runs on.
    #[must_use]
    pub fn awaits_sync(&self) -> bool {
        self.flushed
    }

    /// Takes bytes of the server, until it is no longer busy.
    pub fn hear_aside(&mut self, aside: &mut Aside, bytes: &[u8]) {
        let mut partial = std::mem::take(&mut self.partial);
        let dropped = self.passing.min(bytes.len());
        self.passing -= dropped;
        partial.extend_from_slice(&bytes[dropped..]);
        let mut used = 0;
        for message in Response::all(&partial) {
            used += message.size();
            match (message.tag, message.field(Field::Routine)) {
                (FromServer::ParameterStatus, _) => {
                    let (name, value) = text(message.body);
                    self.reported.set(&String::from_utf8_lossy(name), text(value).0);
                }
                (FromServer::Error, _) if message.field(Field::Severity) == b"ERROR" => {
                    let position = String::from_utf8_lossy(message.field(Field::Position));
                    let position = if aside.has_clients_text { &*position } else { "" };
                    aside
                        .error
                        .get_or_insert_with(|| Problem::whole(message).with(Field::Position, position));
                }
                (FromServer::Error, _) | (FromServer::Notice, b"quickdie") => aside.is_lost = true,
                (FromServer::Notice, b"SyncRepWaitForLSN") => aside.has_missed_quorum = true,
                (FromServer::Notice | FromServer::Notification, _) => {
                    put(&mut aside.for_client, message.tag, &[message.body])
                }
                (FromServer::CopyIn, _) => aside.is_copying = true,
                (FromServer::CommandComplete, _) => {
                    aside.count = message.count();
                    aside.take(message);
                }
                (FromServer::ReadyForQuery, _) => drop(self.expected.pop_front()),
                _ => aside.take(message),
            }
        }
        partial.drain(..used);
        if let Some((FromServer::DataRow | FromServer::CopyData, size)) = header(&partial)
            && !aside.admits(size)
        {
            self.passing = size.saturating_sub(std::mem::take(&mut partial).len());
        } else if partial.is_empty() {
            partial = Vec::new();
        }
        self.partial = partial;
    }

    /// The connection is closed, and will give no answer.
    pub fn abandon(&mut self) {
        (self.expected, self.partial, self.passing) = Default::default();
    }
}

impl Relay {
    /// A room for at most so many bytes of rows.
    #[must_use]
    pub fn room(&self, limit: usize) -> Arc<Room> {
        let taken = Mutex::new((self.memory.another(), 0));
        Arc::new(Room { taken, limit })
    }

    /// Gives the client a warning.
    pub fn warn(&mut self, problem: &Problem) {
        self.output.push(FromServer::Notice, &problem.body("WARNING"));
    }

    /// Gives the client [`Aside::for_client`].
    pub fn pass_on(&mut self, messages: &[u8]) {
        Response::all(messages).for_each(|it| self.output.push(it.tag, it.body));
    }
}
