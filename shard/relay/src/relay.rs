//! The state of a client's session.

use synapse_shard_buffers::{Share, append, remove};
use synapse_shard_classify::{Cache, Lexing, LongText};
use synapse_shard_sql::{Redirects, TimedTables};

use crate::backend::Taint;
use crate::defaults::Defaults;
use crate::inspect::UnnamedSettings;
use crate::loss::Interrupted;
use crate::memory::out_of_memory;
use crate::names::Names;
use crate::output::{HELD_BYTES_MAX, Output};
use crate::sequences::LastValues;
use crate::settings::Setters;
use crate::state::{Ended, Exchange, Flow, Phase, Status, Transaction};
use crate::types::Numbers;
use crate::unset::Customs;
use crate::wire::{FromClient, FromServer, HEADER, Request, header, text};
use crate::{Backend, Problem, Settings};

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
    /// The client's address, for the audit log.
    pub address: Option<std::net::SocketAddr>,
    /// For how long it has a server connection.
    pub pooling: Pooling,
    /// The client's messages from the start of its transaction, unless the record was given up.
    pub(crate) input: Vec<u8>,
    /// The messages before this have gone to the server.
    pub(crate) cursor: usize,
    /// The messages that are to take the place of the one at the cursor.
    pub(crate) replacement: Option<Vec<u8>>,
    pub(crate) output: Output,
    /// The statements that the client has prepared.
    pub names: Names,
    pub(crate) numbers: Numbers,
    /// What the client asked for when it connected.
    pub(crate) startup: Settings,
    /// The startup settings, and what the client has set since.
    pub(crate) settings: Settings,
    pub(crate) defaults: Defaults,
    pub(crate) unnamed: UnnamedSettings,
    pub(crate) customs: Customs,
    pub(crate) setters: Setters,
    /// The `ParameterStatus` that it has been told.
    pub(crate) told: Settings,
    /// How its server reads texts.
    pub lexing: Lexing,
    pub(crate) status: Status,
    /// Where its transaction stands.
    pub transaction: Transaction,
    /// Where its exchange stands.
    pub exchange: Exchange,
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
    /// Whether its transactions go to several servers at a time, whose numbers for types differ.
    pub changes_servers: bool,
    /// Further calls for the query that precedes each commit, each with a comma before it.
    pub with_commit: &'static str,
    /// The calls of the client's next statement that go to the schema `synapse`.
    pub redirects: Redirects,
    /// What a server has said about its defaults. That takes the place of what its route has.
    pub timed: Option<TimedTables>,
    pub(crate) ended: Ended,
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
    /// The connection is of no more use, perhaps with the server's last words. [`Binding::lose`](crate::Binding::lose) says what follows.
    Lost(Option<Box<Problem>>),
    /// The connection has to be closed. The client has its error, and goes on.
    Abandoned,
    /// The connection has to be closed. The client goes on with one that nobody has used.
    Unfit,
    /// The turn goes on when the cache has the verdict on [`Relay::long_text`].
    Parse,
    /// The turn goes on when the cache has a catalogue that is not outdated.
    Catalog,
    /// The transaction is repeated on another server. The connection may go back unless it is pinned.
    Elsewhere,
    /// The turn goes on when the [`Driver`](crate::Driver) has done the work for which it has stopped the relay.
    Paused,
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
            customs: Customs::at_start(&startup),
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

    /// What has ended since the last call. A [`Driver`](crate::Driver) drops its own state for that.
    pub fn take_ended(&mut self) -> Ended {
        std::mem::take(&mut self.ended)
    }

    /// How many of the session's statements may have drawn from a sequence.
    #[must_use]
    pub fn draws(&self) -> u64 {
        self.draws
    }

    /// The messages of this transaction that have gone to the server, and those that have not.
    #[must_use]
    pub fn messages(&self) -> (&[u8], &[u8]) {
        self.input.split_at(self.cursor)
    }

    /// What the client has asked for when it connected, and has set since.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The value of a setting that servers report, as the client knows it.
    #[must_use]
    pub fn reported(&self, name: &str) -> Option<&[u8]> {
        self.told.get(name)
    }

    /// What the startup message of its server connections needs. It can grow at a [`Step::Unfit`].
    pub fn own_defaults(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.defaults.of_client(&self.startup)
    }

    /// Whether the client's own texts of this transaction may have done what cannot be prepared. The server knows the rest.
    #[must_use]
    pub fn may_notify(&self) -> bool {
        let is_word = |word: &[u8]| word.eq_ignore_ascii_case(b"notify") || word.eq_ignore_ascii_case(b"listen");
        self.output.unrecorded.is_some() || self.input.windows(6).any(is_word)
    }

    /// Gives the client a message.
    pub fn show(&mut self, tag: FromServer, body: &[u8]) {
        self.output.push(tag, body);
    }

    /// Lets the client see the messages of a long answer, once too many are held back.
    pub fn release_if_long(&mut self) {
        if self.output.held() >= HELD_BYTES_MAX {
            self.output.release();
        }
    }

    /// Gives the client a warning.
    pub fn warn(&mut self, problem: &Problem) {
        self.output.push(FromServer::Notice, &problem.body("WARNING"));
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
        let message =
            Request::first(&self.input[self.cursor..]).filter(|message| message.size() > LongText::BYTES_MIN)?;
        match message.tag {
            FromClient::Query => cache.long_text(text(message.body).0, self.lexing),
            FromClient::Parse => cache.long_text(text(text(message.body).1).0, self.lexing),
            _ => None,
        }
    }

    /// Whether this connection needs no preparation for this client.
    pub(crate) fn fits(&self, backend: &Backend) -> bool {
        backend.settings == self.settings && (backend.taint == Taint::None || backend.last_client == self.id)
    }

    /// A digest of all by which its next statement is read. A setting of the open transaction has no known value.
    #[must_use]
    pub fn meaning(&self) -> u64 {
        self.settings.meaning ^ if self.transaction.reinterprets { self.id } else { 0 }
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

    /// Tells the client the settings that have changed.
    pub(crate) fn tell(&mut self, reported: &Settings) {
        if *reported == self.told || self.transaction.is_on_replica || self.output.is_repeating() {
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
        self.end_exchange();
        self.begin_record(status);
    }

    pub(crate) fn end_exchange(&mut self) -> Exchange {
        self.ended = self.ended.max(Ended::Exchange);
        std::mem::take(&mut self.exchange)
    }

    pub(crate) fn begin_record(&mut self, status: Status) {
        self.output.finish();
        remove(&mut self.input, std::mem::take(&mut self.cursor));
        self.names.settle(usize::MAX);
        self.release_memory();
        (self.status, self.interrupted) = (status, None);
        self.ended = Ended::Transaction;
        self.transaction = Transaction {
            from: status,
            ..Transaction::default()
        };
    }
}
