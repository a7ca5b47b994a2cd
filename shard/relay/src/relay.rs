//! The state of a client's session.

use std::sync::Arc;

use synapse_shard_buffers::{Share, append, remove};
use synapse_shard_classify::{Cache, Effect, Lexing, LongText, Verdict};
use synapse_shard_map::{Map, Needs, Shard};
use synapse_shard_oids::may_differ;

use crate::backend::{Backend, Taint};
use crate::defaults::Defaults;
use crate::handover::LastValues;
use crate::inspect::UnnamedSettings;
use crate::loss::Interrupted;
use crate::memory::out_of_memory;
use crate::names::{Named, Names};
use crate::output::{HELD_BYTES_MAX, Output};
use crate::settings::Setters;
use crate::state::{Exchange, Flow, Phase, Status, Transaction};
use crate::tenants::Path;
use crate::types::Numbers;
use crate::wire::{FromClient, FromServer, HEADER, Request, header, numbers, text};
use crate::{Problem, Settings, Task};

/// The longest message of a client. It is held in memory as a whole.
const MESSAGE_BYTES_MAX: usize = 256 << 20;

/// For how long a client has a server connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pooling {
    /// Until it leaves.
    Session,
    /// For a transaction.
    #[default]
    Transaction,
    /// For a statement. Transaction blocks are refused.
    Statement,
}

/// A client's session.
#[derive(Debug, Default)]
pub struct Relay {
    pub(crate) id: u64,
    /// That of the client, for the audit log.
    pub address: Option<std::net::SocketAddr>,
    pub(crate) pooling: Pooling,
    /// The client's messages from the start of its transaction, unless the record was given up.
    pub(crate) input: Vec<u8>,
    /// The messages before this have gone to the server.
    pub(crate) cursor: usize,
    pub(crate) output: Output,
    pub(crate) names: Names,
    pub(crate) numbers: Numbers,
    /// What the client asked for when it connected.
    pub(crate) startup: Settings,
    /// That, and what it has set since.
    pub(crate) settings: Settings,
    pub(crate) defaults: Defaults,
    pub(crate) is_warned_of_reset: bool,
    pub(crate) unnamed: UnnamedSettings,
    pub(crate) setters: Setters,
    /// The `ParameterStatus` that it has been told.
    pub(crate) told: Settings,
    pub(crate) lexing: Lexing,
    pub(crate) status: Status,
    pub(crate) transaction: Transaction,
    pub(crate) exchange: Exchange,
    /// Where the client stands, while a repeat has not got that far.
    pub(crate) interrupted: Option<Box<Interrupted>>,
    /// The answer to the next exchange.
    pub(crate) failure: Option<Box<Problem>>,
    /// Whether a cancel request has passed over a `SET`, and is meant for the statement behind it.
    pub(crate) is_cancel_due: bool,
    pub(crate) step: Option<Step>,
    pub(crate) exchanges: u64,
    /// How many of its statements may have drawn from a sequence.
    pub(crate) draws: u64,
    pub(crate) last_values: LastValues,
    pub(crate) has_defined_code: bool,
    pub(crate) memory: Share,
    pub(crate) lasting_memory: Share,
    /// `None` unless it routes its transactions to several cells.
    pub(crate) map: Option<Arc<Map>>,
    /// What the last transaction has needed that may have drawn from a sequence.
    pub(crate) drawn_with: Option<Box<Needs>>,
    /// That of the last transaction, until the endpoint has counted it.
    pub(crate) used_shard: Option<Shard>,
    pub(crate) routed: u64,
    /// So many further transaction blocks take their snapshots in all cells with their first query.
    pub(crate) reads_expected: u16,
    pub(crate) path: Path,
}

/// What a session without a server connection needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// More bytes of the client.
    Input,
    /// The verdict on its [`Relay::long_text`].
    Parse,
    /// A server connection.
    Server,
    /// Nothing: it is over when its output is sent.
    End,
}

/// What has become of a turn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The transaction is over. The connection may go back unless it is pinned.
    Idle,
    /// The session is over when its output is sent.
    End,
    /// The connection is of no more use, perhaps with the server's last words. [`Binding::lose`] says what follows.
    Lost(Option<Box<Problem>>),
    /// The connection has to be closed. The client has its error, and goes on.
    Abandoned,
    /// The connection has to be closed. The client goes on with one that nobody has used.
    Unfit,
    /// The turn goes on when the cache has the verdict on [`Relay::long_text`].
    Parse,
    /// The turn goes on when the cache has a catalogue that is not outdated.
    Catalog,
    /// The transaction goes on in [`Relay::cell`]. The connection may go back unless it is pinned.
    Elsewhere,
    /// The turn goes on when the endpoint has done this with the transaction's connections.
    Span(Task),
}

/// A session while it has a server connection.
#[derive(Debug)]
pub struct Binding<'a> {
    /// The client's side.
    pub relay: &'a mut Relay,
    /// The server's side.
    pub backend: &'a mut Backend,
}

impl Relay {
    /// The session of a client that has signed in. `id` is above 0, and no other client has it. Its first turn greets the client.
    #[must_use]
    pub fn new(id: u64, pooling: Pooling, startup: Settings, memory: Share) -> Self {
        let exchange = Exchange {
            phase: Phase::Settling,
            ..Exchange::default()
        };
        Relay {
            id,
            pooling,
            settings: startup.clone(),
            startup,
            exchange,
            lasting_memory: memory.lasting(),
            memory,
            ..Relay::default()
        }
    }

    /// Greets the client without a server, as an earlier one with the same settings was greeted.
    pub fn greet(&mut self, reported: &Settings) {
        self.tell(reported);
        self.finish(Status::Idle);
    }

    /// Takes bytes of the client.
    pub fn receive(&mut self, bytes: &[u8]) {
        append(&mut self.input, bytes);
    }

    /// Whether it cannot go on without more bytes of the client.
    #[must_use]
    pub fn wants_input(&self) -> bool {
        self.takes_messages() && Request::first(&self.input[self.cursor..]).is_none()
    }

    /// Whether it has nothing of the client to work on.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        self.input.is_empty() && self.exchange.phase == Phase::None
    }

    /// Whether the exchange under way takes more messages of the client.
    #[must_use]
    pub fn takes_messages(&self) -> bool {
        self.exchange.flow == Flow::Copying || !matches!(self.exchange.phase, Phase::Closed | Phase::Settling)
    }

    /// What is to be sent to the client.
    #[must_use]
    pub fn output(&self) -> &[u8] {
        self.output.ready()
    }

    /// So many bytes of it have been sent.
    pub fn sent(&mut self, count: usize) {
        self.output.sent(count);
    }

    /// Whether the client takes its answers fast enough for more to be made.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.output().len() < HELD_BYTES_MAX
    }

    /// Whether the session is between two transactions.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.status == Status::Idle && self.exchange.phase == Phase::None && !self.output.is_repeating()
    }

    /// How many exchanges have ended since the last call.
    pub fn take_exchanges(&mut self) -> u64 {
        std::mem::take(&mut self.exchanges)
    }

    /// Whether it has changed functions, triggers or the like since the last call.
    pub fn take_defined_code(&mut self) -> bool {
        std::mem::take(&mut self.has_defined_code)
    }

    /// How many bytes the client's next message lacks, once its header has come.
    #[must_use]
    pub fn missing_bytes(&self) -> usize {
        let begun = &self.input[self.cursor..];
        header::<FromClient>(begun).map_or(0, |(_, size)| size.saturating_sub(begun.len()))
    }

    /// The next message's text, if parsing it would hold up other clients.
    pub fn long_text(&self, cache: &mut Cache) -> Option<LongText> {
        let message = Request::first(&self.input[self.cursor..]).filter(|it| it.size() > LongText::BYTES_MIN)?;
        match message.tag {
            FromClient::Query => cache.long_text(text(message.body).0, self.lexing),
            FromClient::Parse => cache.long_text(text(text(message.body).1).0, self.lexing),
            _ => None,
        }
    }

    /// Whether this connection needs no preparation for this client.
    #[must_use]
    pub fn fits(&self, backend: &Backend) -> bool {
        backend.settings == self.settings && (backend.taint == Taint::None || backend.last_client == self.id)
    }

    /// A digest of all by which its next statement is read. A setting of the open transaction has no known value.
    pub(crate) fn meaning(&self) -> u64 {
        self.settings.meaning ^ if self.transaction.reinterprets { self.id } else { 0 }
    }

    /// Does what needs no server.
    pub fn need(&mut self, cache: &mut Cache) -> Need {
        if self.exchange.phase == Phase::Settling {
            return Need::Server;
        }
        loop {
            if !self.check_input() {
                return Need::End;
            }
            let Some(message) = Request::first(&self.input[self.cursor..]) else {
                self.forget_cancel();
                return Need::Input;
            };
            let (tag, size) = (message.tag, message.size());
            match tag {
                FromClient::Terminate => return Need::End,
                FromClient::Flush | FromClient::CopyData | FromClient::CopyDone | FromClient::CopyFail => {
                    drop(self.input.drain(self.cursor..self.cursor + size))
                }
                _ if size > LongText::BYTES_MIN && self.long_text(cache).is_some() => return Need::Parse,
                _ if self.failure.is_some() || self.exchange.phase == Phase::Skipping => self.refuse_next(cache),
                FromClient::Parse if self.prepares_begin(cache) => {}
                FromClient::Query if self.defers_begin(cache) => {}
                _ if self.is_cancel_due && self.cancel_waiting(cache) => {}
                _ => {
                    self.choose_cell(cache);
                    return Need::Server;
                }
            }
        }
    }

    /// Ends the session if the next message is none that a server would take, or if there is no memory for it.
    pub(crate) fn check_input(&mut self) -> bool {
        let Some((tag, size)) = header(&self.input[self.cursor..]) else {
            return true;
        };
        let is_known = !matches!(tag, FromClient::Password | FromClient::Other(_));
        let refusal = match size {
            HEADER..=MESSAGE_BYTES_MAX if is_known => self.reserve(size).err().map(out_of_memory),
            HEADER.. if is_known => {
                let what = format!("a message of {size} bytes is above the endpoint's limit of 256 MB");
                Some(Problem::new("54000", what).hint("Use COPY, or connect to a server directly."))
            }
            _ => Some(Problem::new(
                "08P01",
                format!("invalid frontend message of type {}", u8::from(tag)),
            )),
        };
        refusal.map(|problem| self.end(&problem)).is_none()
    }

    /// Answers a lone `Parse` of `BEGIN`. pgbench waits for that in a thread whose other clients may hold the whole pool.
    fn prepares_begin(&mut self, cache: &mut Cache) -> bool {
        let next = |at| Request::all(&self.input[self.cursor..]).nth(at);
        let (
            Some(parse),
            Some(
                sync @ Request {
                    tag: FromClient::Sync, ..
                },
            ),
        ) = (next(0), next(1))
        else {
            return false;
        };
        let (name, definition) = text(parse.body);
        let statement = cache.statement(definition, self.lexing);
        if statement.verdict.effect != Effect::Begin || !self.is_idle() || self.names.count() > 0 {
            return false;
        }
        self.names.set(name, Some(Named::new(statement)));
        self.cursor += parse.size() + sync.size();
        self.output.push(FromServer::ParseComplete, &[]);
        self.finish(Status::Idle);
        true
    }

    /// Whether the next exchange is a whole transaction that any node can answer. If so, its turn should be on a node that reads.
    pub fn split(&mut self, cache: &mut Cache) -> bool {
        let (mut parsed, mut executes, mut whole) = (Vec::new(), false, false);
        for message in Request::all(&self.input[self.cursor..]) {
            let (first, rest) = text(message.body);
            let reads = match message.tag {
                FromClient::Bind if parsed.contains(&text(rest).0) => true,
                // No description will show the types. The client has those of the node that it has prepared on.
                FromClient::Bind
                    if !self
                        .names
                        .get(text(rest).0)
                        .is_some_and(|named| named.has_common_types()) =>
                {
                    false
                }
                FromClient::Parse if numbers(text(rest).1).any(may_differ) => false,
                FromClient::Query | FromClient::Parse | FromClient::Bind => {
                    verdict(message, &mut self.names, cache, self.lexing).is_some_and(|it| it.effect == Effect::Read)
                }
                tag => matches!(
                    tag,
                    FromClient::Describe | FromClient::Execute | FromClient::Close | FromClient::Sync
                ),
            };
            parsed.extend((message.tag == FromClient::Parse).then_some(first));
            executes |= matches!(message.tag, FromClient::Query | FromClient::Execute);
            whole = reads && matches!(message.tag, FromClient::Query | FromClient::Sync);
            if whole || !reads {
                break;
            }
        }
        self.transaction.split = whole && executes && self.is_idle() && self.transaction.repeats == 0;
        self.transaction.split
    }

    /// Whether the next turn of a reader has to be on the writer's node.
    #[must_use]
    pub fn reads_on_writer(&self) -> bool {
        self.transaction.reads_on_writer
    }

    /// Tells the client the settings that have changed.
    pub(crate) fn tell(&mut self, reported: &Settings) {
        if *reported == self.told || self.transaction.split || self.output.is_repeating() {
            return;
        }
        for (name, value) in reported.beyond(&self.told) {
            self.output.push(
                FromServer::ParameterStatus,
                &[name.as_bytes(), b"\0", value, b"\0"].concat(),
            );
        }
        (self.told, self.lexing) = (reported.clone(), reported.lexing());
    }

    /// Ends the exchange. Nothing before will be repeated.
    pub(crate) fn finish(&mut self, status: Status) {
        self.output.push(FromServer::ReadyForQuery, &[status as u8]);
        self.exchange = Exchange::default();
        self.begin_record(status);
    }

    pub(crate) fn begin_record(&mut self, status: Status) {
        self.output.finish();
        remove(&mut self.input, std::mem::take(&mut self.cursor));
        self.names.settle(usize::MAX);
        self.release_memory();
        (self.status, self.interrupted) = (status, None);
        self.path.settle();
        self.used_shard = self.transaction.routing.as_ref().and_then(|it| it.last_shard());
        self.transaction = Transaction {
            from: status,
            ..Transaction::default()
        };
    }
}

/// The verdict on the statement that a message names.
pub(crate) fn verdict(
    message: Request<'_>,
    names: &mut Names,
    cache: &mut Cache,
    lexing: Lexing,
) -> Option<Arc<Verdict>> {
    let (first, rest) = text(message.body);
    match message.tag {
        FromClient::Query => Some(cache.verdict(first, lexing)),
        FromClient::Parse => Some(Arc::clone(&cache.statement(rest, lexing).verdict)),
        FromClient::Bind => Some(Arc::clone(&names.get(text(rest).0)?.statement.verdict)),
        _ => None,
    }
}
