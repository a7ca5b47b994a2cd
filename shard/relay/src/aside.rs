//! Queries of the endpoint on a connection that the relay does not use at the moment.

use crate::backend::{Answer, Expected};
use crate::wire::{Field, FromClient, FromServer, Response, put, text};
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
        partial.extend_from_slice(bytes);
        let mut used = 0;
        for message in Response::all(&partial) {
            used += message.size();
            match (message.tag, message.field(Field::Routine)) {
                (FromServer::DataRow, _) => aside
                    .rows
                    .push(message.values().map(|it| it.map(String::from)).collect()),
                (FromServer::ParameterStatus, _) => {
                    let (name, value) = text(message.body);
                    self.reported.set(&String::from_utf8_lossy(name), text(value).0);
                }
                (FromServer::Error, _) if message.field(Field::Severity) == b"ERROR" => {
                    aside.error.get_or_insert_with(|| Problem::whole(message));
                }
                (FromServer::Error, _) | (FromServer::Notice, b"quickdie" | b"SyncRepWaitForLSN") => {
                    aside.is_lost = true
                }
                (FromServer::Notice | FromServer::Notification, _) => {
                    put(&mut aside.for_client, message.tag, &[message.body])
                }
                (FromServer::CopyIn, _) => aside.is_copying = true,
                (FromServer::CommandComplete, _) => aside.count = message.count(),
                (FromServer::ReadyForQuery, _) => drop(self.expected.pop_front()),
                _ => {}
            }
        }
        partial.drain(..used);
        self.partial = partial;
    }

    /// The connection is closed, and will give no answer.
    pub fn abandon(&mut self) {
        (self.expected, self.partial) = Default::default();
    }
}

impl Relay {
    /// Gives the client a warning.
    pub fn warn(&mut self, problem: &Problem) {
        self.output.push(FromServer::Notice, &problem.body("WARNING"));
    }

    /// Gives the client [`Aside::for_client`].
    pub fn pass_on(&mut self, messages: &[u8]) {
        Response::all(messages).for_each(|it| self.output.push(it.tag, it.body));
    }
}
