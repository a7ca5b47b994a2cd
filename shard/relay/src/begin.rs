//! A lone `BEGIN` gets its answer from the relay, and goes to the server together with the first statement.
//!
//! That saves a round trip, and only the first statement can say which server the transaction needs.

use synapse_shard_classify::{Cache, Effect};

use crate::backend::Answer;
use crate::names::Named;
use crate::state::Status;
use crate::wire::{FromClient, FromServer, Request, Response, text};
use crate::{Binding, Pooling, Problem, Relay, Sent, Step, kept};

/// A longer text goes to a server like any other. The session would have to hold it.
const BYTES_MAX: usize = 1024;
/// Nearly all drivers send this text, so connections keep it prepared.
const PLAIN: &str = "BEGIN";

/// The `BEGIN` of a transaction, which no server has seen when an attempt begins.
#[derive(Debug)]
pub(crate) enum Deferred {
    Plain,
    /// The client's text, with its options and comments.
    Text(Box<str>),
}

/// A whole exchange that runs one statement without parameters.
struct Lone<'a> {
    form: Form<'a>,
    /// Whether the client asks for the columns of its portal.
    describes: bool,
    bytes: usize,
}

#[derive(Clone, Copy)]
enum Form<'a> {
    /// With its text.
    Query(&'a [u8]),
    /// With the definition of the unnamed statement.
    Parse(&'a [u8]),
    /// With the name of a statement.
    Bind(&'a [u8]),
}

impl<'a> Lone<'a> {
    /// `None` for any other exchange, and for one that a server might refuse.
    fn read(input: &'a [u8]) -> Option<Self> {
        let (mut messages, mut bytes) = (Request::all(input).peekable(), 0);
        let mut take = |tag| {
            let message = messages.next_if(|message| message.tag == tag)?;
            bytes += message.size();
            Some(message.body)
        };
        if let Some(body) = take(FromClient::Query) {
            let (form, describes) = (Form::Query(body.strip_suffix(b"\0")?), false);
            return Some(Lone { form, describes, bytes });
        }
        let parse = take(FromClient::Parse);
        let (name, arguments) = text(take(FromClient::Bind)?.strip_prefix(b"\0")?);
        let describe = take(FromClient::Describe);
        let is_whole = matches!(arguments, [0, 0, 0, 0, 0, 0] | [0, 0, 0, 0, 0, 1, 0, 0 | 1])
            && describe.is_none_or(|portal| portal == b"P\0")
            && matches!(take(FromClient::Execute)?, [0, _, _, _, _])
            && take(FromClient::Sync)?.is_empty();
        let form = match parse {
            Some(body) => Form::Parse(body.strip_prefix(b"\0").filter(|_| name.is_empty())?),
            None => Form::Bind(name),
        };
        let describes = describe.is_some();
        is_whole.then_some(Lone { form, describes, bytes })
    }
}

/// The command tag and the statement, if a text is only a `BEGIN`.
fn begin_in(relay: &Relay, sql: &[u8], cache: &mut Cache) -> Option<(&'static [u8], Deferred)> {
    let sql = sql.trim_ascii();
    let sql = sql.strip_suffix(b";").unwrap_or(sql);
    if sql.eq_ignore_ascii_case(PLAIN.as_bytes()) {
        return Some((b"BEGIN\0", Deferred::Plain));
    }
    let begins_with = |word: &[u8]| sql.get(..5).is_some_and(|first| first.eq_ignore_ascii_case(word));
    let tag: &[u8] = match (begins_with(b"begin"), begins_with(b"start")) {
        (true, _) => b"BEGIN\0",
        (_, true) => b"START TRANSACTION\0",
        (false, false) => return None,
    };
    let is_lone = sql.len() <= BYTES_MAX && sql.is_ascii() && !sql.contains(&b';') && !sql.contains(&0);
    let is_begin = is_lone && cache.verdict(sql, relay.lexing).effect == Effect::Begin;
    is_begin.then(|| (tag, Deferred::Text(String::from_utf8_lossy(sql).into())))
}

/// Answers the next exchange if it is a lone `BEGIN`. The session has no connection.
pub(crate) fn defer(relay: &mut Relay, cache: &mut Cache) -> Option<()> {
    let is_new = relay.is_idle() && relay.cursor == 0 && relay.pooling != Pooling::Statement;
    let Lone { form, describes, bytes } = Lone::read(is_new.then_some(&relay.input)?)?;
    let sql = match form {
        Form::Query(sql) => sql,
        Form::Parse(definition) => definition.strip_suffix(&[0; 3])?,
        // In its first transaction pgbench waits for each `Parse`, in a thread whose other clients may hold the whole pool.
        // So it has to get its connection with that `BEGIN`.
        Form::Bind(name) => {
            let named = relay.names.peek(name).filter(|named| named.was_bound)?;
            named.statement.definition.strip_suffix(&[0; 3])?
        }
    };
    let (tag, deferred) = begin_in(relay, sql, cache)?;
    match form {
        Form::Query(_) => relay.names.drop_unnamed(),
        Form::Parse(definition) => {
            let named = Named::new(cache.statement(definition, relay.lexing));
            relay.names.set(b"", Some(named));
            relay.output.push(FromServer::ParseComplete, &[]);
            relay.output.push(FromServer::BindComplete, &[]);
        }
        Form::Bind(_) => relay.output.push(FromServer::BindComplete, &[]),
    }
    if describes {
        relay.output.push(FromServer::NoData, &[]);
    }
    relay.output.push(FromServer::CommandComplete, tag);
    (relay.cursor, relay.exchanges) = (bytes, relay.exchanges + 1);
    relay.finish(Status::InBlock);
    relay.transaction.begin = Some(deferred);
    Some(())
}

/// Opens the block on the connection of a new attempt. No `Sync` follows, so after an error the server skips the client's
/// messages. They would commit one by one otherwise.
pub(crate) fn send(binding: &mut Binding<'_>) {
    let (before, deferred) = (binding.backend.expected.len(), binding.relay.transaction.begin.take());
    match &deferred {
        None => return,
        Some(Deferred::Plain) => kept::run(binding, PLAIN, None, Answer::Hidden),
        Some(Deferred::Text(sql)) => binding.run(sql),
    }
    binding.relay.transaction.begin = deferred;
    for expected in binding.backend.expected.range_mut(before..) {
        expected.answer = Answer::Begin;
    }
}

/// Waits until the server owes no answer but those to that `BEGIN`.
pub(crate) fn drain_others(binding: &mut Binding<'_>) -> Sent {
    match binding.backend.expected.back().map(|expected| &expected.answer) {
        Some(Answer::Begin) => Ok(()),
        Some(_) | None => binding.drain(),
    }
}

/// A cancel request or a timeout has hit it. The client's statement gets the error, and its block has failed. The connection is
/// closed, because the server may have skipped a `Query`, and then waits for a `Sync`.
pub(crate) fn has_failed(binding: &mut Binding<'_>, error: Response<'_>) {
    binding.relay.fail(Problem::of(error));
    binding.stop(Step::Abandoned);
}
