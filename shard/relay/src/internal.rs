//! Queries of the endpoint on a connection that the relay does not use at the moment.

use std::sync::Arc;

use crate::backend::Answer;
use crate::bound::Bound;
use crate::memory::Room;
use crate::own::OWN;
use crate::wire::{Field, FromClient, FromServer, Response, header, put, text};
use crate::{Backend, Binding, Problem, kept, statements, types};

/// The values of a row, in text.
pub type Row = Vec<Option<String>>;

/// A query of the endpoint.
#[derive(Clone, Debug)]
pub enum InternalSql {
    /// Any number of statements, which the server parses and plans each time.
    Text(String),
    /// One statement that the connection keeps prepared, with the values of its parameters in ASCII. There may be only a few
    /// such texts, so none depends on a client's.
    Kept(String, Vec<String>),
}

impl InternalSql {
    /// A kept statement without parameters.
    #[must_use]
    pub fn kept(sql: &str) -> Self {
        InternalSql::Kept(sql.to_owned(), Vec::new())
    }
}

/// What a server has answered so far to the endpoint's own queries.
#[derive(Debug, Default)]
pub struct InternalExchange {
    /// The rows of all statements.
    pub rows: Vec<Row>,
    /// The first error.
    pub error: Option<Problem>,
    /// Whether the server has begun to read the data of a `COPY`.
    pub is_copying: bool,
    /// The number in the last command tag.
    pub count: u64,
    /// Notices and notifications, for the client.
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
    /// They are few, and become [`InternalExchange::rows`].
    #[default]
    Values,
    /// They stay as they are. If they do not fit, the answer is an error.
    Messages(Arc<Room>),
    /// They are dropped.
    Nothing,
}

impl InternalExchange {
    /// An exchange that does this with rows.
    #[must_use]
    pub fn keeping(keep: Keep) -> Self {
        InternalExchange {
            keep,
            ..InternalExchange::default()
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
                    .push(message.values().map(|value| value.map(String::from)).collect());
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
        self.expect(Answer::Ready);
        (self.has_unnamed, self.flushed) = (false, false);
    }

    /// Sends queries in one round trip, which it makes also for none. A `Text` runs also after an error, and so does all
    /// behind it.
    pub fn ask_all(&mut self, queries: &[InternalSql]) {
        let (mut lacks_sync, owed) = (false, self.expected.len());
        for query in queries {
            match query {
                InternalSql::Text(sql) if sql.is_empty() => {}
                InternalSql::Text(sql) => {
                    if std::mem::take(&mut lacks_sync) {
                        self.ask("");
                    }
                    self.ask(sql);
                }
                InternalSql::Kept(sql, values) => {
                    kept::put_internal(self, sql, values);
                    lacks_sync = true;
                }
            }
        }
        if lacks_sync || self.expected.len() == owed {
            self.ask("");
        }
    }

    /// Sends messages of a `COPY`.
    pub fn copy(&mut self, messages: &[u8]) {
        synapse_shard_buffers::append(&mut self.outgoing, messages);
    }

    /// Fails its `COPY`. A server that has done so itself ignores this.
    pub fn fail_copy(&mut self, why: &str) {
        put(&mut self.outgoing, FromClient::CopyFail, &[why.as_bytes(), b"\0"]);
    }

    /// Whether the server may be in the middle of an exchange. Its statement timeout then runs on.
    #[must_use]
    pub fn awaits_sync(&self) -> bool {
        self.flushed
    }

    /// Takes bytes of the server, until it is no longer busy.
    pub fn hear_internal(&mut self, exchange: &mut InternalExchange, bytes: &[u8]) {
        let mut partial = std::mem::take(&mut self.partial);
        let dropped = self.passing.min(bytes.len());
        self.passing -= dropped;
        partial.extend_from_slice(&bytes[dropped..]);
        let mut used = 0;
        for message in Response::all(&partial) {
            used += message.size();
            match (message.tag, message.field(Field::Routine)) {
                (FromServer::ParameterStatus, _) => self.reported.hear(message.body),
                (FromServer::Error, _) if message.field(Field::Severity) == b"ERROR" => {
                    // The server may have skipped a `Parse`.
                    self.kept.forget();
                    exchange.is_lost |= lacks_kept_statement(message);
                    let position = String::from_utf8_lossy(message.field(Field::Position));
                    let position = if exchange.has_clients_text { &*position } else { "" };
                    exchange
                        .error
                        .get_or_insert_with(|| Problem::whole(message).with(Field::Position, position));
                }
                (FromServer::Error, _) | (FromServer::Notice, b"quickdie") => exchange.is_lost = true,
                (FromServer::Notice, b"SyncRepWaitForLSN") => exchange.has_missed_quorum = true,
                (FromServer::Notice | FromServer::Notification, _) => {
                    put(&mut exchange.for_client, message.tag, &[message.body])
                }
                (FromServer::CopyIn, _) => exchange.is_copying = true,
                (FromServer::CommandComplete, _) => {
                    exchange.count = message.count();
                    exchange.take(message);
                }
                (FromServer::ReadyForQuery, _) => drop(self.expected.pop_front()),
                _ => exchange.take(message),
            }
        }
        partial.drain(..used);
        if let Some((FromServer::DataRow | FromServer::CopyData, size)) = header(&partial)
            && !exchange.admits(size)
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
        self.is_abandoned = true;
    }
}

/// Whether code has deallocated it unseen. The transaction is repeated on another connection.
fn lacks_kept_statement(error: Response<'_>) -> bool {
    error.field(Field::Code) == b"26000" && String::from_utf8_lossy(error.field(Field::Message)).contains(kept::PREFIX)
}

/// Puts a statement into a portal. A [`Backend::ask`] ends the exchange.
pub fn bind(binding: &mut Binding<'_>, portal: &[u8], statement: &Bound) {
    let kept = statement.id.map(|id| statements::keep(binding, id));
    let name = kept.as_ref().map_or(text(OWN).0, |(name, _)| name);
    if kept.is_none_or(|(_, is_new)| is_new) {
        parse(binding, name, statement);
    }
    let rest = types::known_arguments(binding, &statement.arguments());
    put(&mut binding.backend.outgoing, FromClient::Close, &[b"P", portal, b"\0"]);
    put(
        &mut binding.backend.outgoing,
        FromClient::Bind,
        &[portal, b"\0", name, b"\0", &rest],
    );
}

/// Asks for the parameters and columns of a statement.
pub fn describe(binding: &mut Binding<'_>, statement: &Bound) {
    parse(binding, text(OWN).0, statement);
    put(&mut binding.backend.outgoing, FromClient::Describe, &[b"S", OWN]);
}

/// Asks for the columns of a portal, and for its next rows or all.
pub fn execute(binding: &mut Binding<'_>, portal: &[u8], limit: Option<u64>) {
    let rows = limit.map_or(0, |rows| i32::try_from(rows).unwrap_or(0)).to_be_bytes();
    let outgoing = &mut binding.backend.outgoing;
    put(outgoing, FromClient::Describe, &[b"P", portal, b"\0"]);
    put(outgoing, FromClient::Execute, &[portal, b"\0", &rows]);
    if limit.is_none() {
        put(outgoing, FromClient::Close, &[b"P", portal, b"\0"]);
    }
}

/// Binds a statement, and asks for all its rows.
pub fn run(binding: &mut Binding<'_>, statement: &Bound) {
    let portal = text(OWN).0;
    bind(binding, portal, statement);
    execute(binding, portal, None);
}

fn parse(binding: &mut Binding<'_>, name: &[u8], statement: &Bound) {
    let definition = statement.arguments().definition();
    let (definition, backend) = (binding.relay.for_node(&definition), &mut *binding.backend);
    // A connection that only ever is a further branch makes its room here.
    let surplus = statement.id.map(|_| statements::surplus(backend)).unwrap_or_default();
    for closed in surplus.iter().map(|name| &**name).chain([name]) {
        put(&mut backend.outgoing, FromClient::Close, &[b"S", closed, b"\0"]);
    }
    put(&mut backend.outgoing, FromClient::Parse, &[name, b"\0", &definition]);
}
