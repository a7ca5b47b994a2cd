//! Prepared statements: the client's names on one side, ours on the other.

use std::borrow::Cow;
use std::sync::Arc;

use synapse_shard_classify::{Cache, Verdict};
use synapse_shard_sql::{Redirected, Redirects, TimedTables};

use crate::backend::{Answer, Prepared};
use crate::memory::out_of_memory;
use crate::names::{Description, Named, Shape, changed_type};
use crate::wire::{FromClient, text};
use crate::{Backend, Binding, Pooling, Problem, Relay, Sent, Stalled};

/// A shared server connection keeps about this many statements. Each takes tens of kilobytes there.
const PREPARED_MAX: usize = 256;
/// How many statements one client may have.
const NAMED_MAX: usize = 100_000;
/// An empty statement. Its shape equals that of no other, so it is never run.
const STAND_IN: &[u8] = b"/* synapse */\0\0\0";

thread_local! {
    /// The shape of every unnamed statement that the client has not asked about. It stays empty.
    static NO_SHAPE: Shape = Shape::default();
}

/// The name of a statement on the server.
pub(crate) enum ServerName<'a> {
    Clients(&'a [u8]),
    Shared([u8; 32]),
}

impl ServerName<'_> {
    pub(crate) fn bytes(&self) -> &[u8] {
        match self {
            ServerName::Clients(name) => name,
            ServerName::Shared(name) => name,
        }
    }
}

/// The settings are part of a shared name: `'2020-01-01'::timestamptz` gets its value when it is prepared. `redirects` is a
/// [`Redirects::number`].
fn server_name<'a>(binding: &Binding<'_>, name: &'a [u8], id: u128, redirects: u64) -> ServerName<'a> {
    if name.is_empty() || binding.relay.pooling == Pooling::Session && redirects == 0 {
        return ServerName::Clients(name);
    }
    ServerName::Shared(shared_name(binding, id ^ u128::from(redirects)))
}

/// The calls of a statement that go to the schema `synapse` on this connection, if any do.
fn redirects_of<'a>(relay: &'a Relay, verdict: &'a Verdict) -> Option<(Redirects, &'a TimedTables)> {
    let (route, said) = (verdict.route.as_ref()?, relay.timed.as_ref());
    let calls = relay.redirects.among(route.redirects);
    let calls = calls.with(Redirects::DEFAULTS, said.is_some_and(|timed| !timed.is_empty()));
    (calls != Redirects::NONE).then_some((calls, said.unwrap_or(&route.defaults.timed)))
}

/// The text with those calls.
pub(crate) fn redirected_text(relay: &Relay, sql: &[u8], verdict: &Verdict) -> Option<Redirected> {
    redirects_of(relay, verdict).map(|(calls, tables)| calls.apply(sql, tables))
}

fn redirected<'a>(relay: &Relay, definition: &'a [u8], verdict: &Verdict) -> Cow<'a, [u8]> {
    let (sql, types) = text(definition);
    let other = redirected_text(relay, sql, verdict).map(|it| [&it.sql, &b"\0"[..], types].concat());
    other.map_or(definition.into(), Cow::from)
}

fn shared_name(binding: &Binding<'_>, id: u128) -> [u8; 32] {
    // So is what the numbers of its parameters' types mean.
    let numbers = binding
        .relay
        .translator()
        .map_or(0, |translator| translator.renumbering.digest());
    let digest = (id ^ u128::from(binding.relay.meaning() ^ numbers)).to_le_bytes();
    let mut shared = *b"synapse_000000000000000000000000";
    for (pair, byte) in shared[8..].as_chunks_mut().0.iter_mut().zip(digest) {
        *pair = [byte >> 4, byte & 15].map(|digit| b"0123456789abcdef"[usize::from(digit)]);
    }
    shared
}

/// The name of a statement of the driver that the connection keeps, and whether the caller has to prepare it. If the server skips
/// that, [`Backend::outdate_statements`] has to follow.
pub(crate) fn keep(binding: &mut Binding<'_>, id: u128) -> ([u8; 32], bool) {
    let (name, backend) = (shared_name(binding, id), &mut *binding.backend);
    backend.uses += 1;
    let known = backend.prepared.get_mut(&name[..]);
    if let Some(prepared) = known.filter(|prepared| prepared.shape.is_some()) {
        prepared.used = backend.uses;
        return (name, false);
    }
    let (shape, used) = (Some(Shape::default()), backend.uses);
    backend.prepared.insert(name.into(), Prepared { shape, used });
    (name, true)
}

/// A `Parse` always reaches the server, so that it fails and is described as on a direct connection.
pub(crate) fn parse(binding: &mut Binding<'_>, name: &[u8], definition: &[u8], cache: &mut Cache) {
    if !name.is_empty() && binding.relay.names.get(name).is_some() {
        occupy(binding, name);
        return binding.send(
            FromClient::Parse,
            &[name, b"\0", &binding.relay.for_node(definition)],
            Answer::Passed,
        );
    }
    if !name.is_empty() && binding.relay.names.count() >= NAMED_MAX {
        return binding.refuse(
            Problem::new("54000", format!("this session has {NAMED_MAX} prepared statements"))
                .hint("Close those that are no longer used."),
        );
    }
    // The last unnamed statement goes even if this one fails.
    binding.relay.names.set(name, None);
    let statement = cache.statement(definition, binding.relay.lexing);
    if !name.is_empty()
        && let Err(exhausted) = binding.relay.reserve_for(&statement)
    {
        return binding.refuse(out_of_memory(exhausted));
    }
    let own =
        u128::from(statement.reads_clock) * (u128::from(binding.relay.id) << 48 | binding.relay.names.mark() as u128);
    let shape = prepare(
        binding,
        server_name(binding, name, statement.id ^ own, 0).bytes(),
        definition,
        Answer::Passed,
    );
    binding.relay.names.set(
        name,
        Some(Named {
            statement,
            shape,
            described: false,
            was_bound: false,
            own,
        }),
    );
}

fn prepare(binding: &mut Binding<'_>, name: &[u8], definition: &[u8], answer: Answer) -> Shape {
    if let Some(sql) = binding.relay.exchange.before_parse.take() {
        binding.run(sql);
    }
    let definition = &*binding.relay.for_node(definition);
    if name.is_empty() {
        (binding.backend.has_unnamed, binding.backend.unnamed_redirects) = (true, 0);
        binding.send(FromClient::Parse, &[b"\0", definition], answer);
        return NO_SHAPE.with(Arc::clone);
    }
    let shape = Shape::default();
    binding.backend.kept.forget_name(name);
    binding.send(FromClient::Close, &[b"S", name, b"\0"], Answer::Hidden);
    binding.send(FromClient::Parse, &[name, b"\0", definition], answer);
    ask_for_shape(binding, name, &shape, u64::from(definition == STAND_IN) << 1);
    binding.backend.uses += 1;
    binding.backend.prepared.insert(
        name.into(),
        Prepared {
            shape: Some(Arc::clone(&shape)),
            used: binding.backend.uses,
        },
    );
    shape
}

pub(crate) fn ask_for_shape(binding: &mut Binding<'_>, name: &[u8], shape: &Shape, digest: u64) {
    let so_far = Box::new(Description {
        digest,
        ..Description::default()
    });
    binding.send(
        FromClient::Describe,
        &[b"S", name, b"\0"],
        Answer::Shape(Arc::clone(shape), so_far),
    );
}

/// Makes sure that the server has a statement in the shape that the client knows. `describes`: the client asks for the columns next.
pub(crate) fn ensure<'a>(
    binding: &mut Binding<'_>,
    name: &'a [u8],
    describes: bool,
    cache: &mut Cache,
) -> Result<(ServerName<'a>, Option<Arc<Verdict>>), Stalled> {
    let Some(named) = binding.relay.names.get(name) else {
        if name.is_empty() {
            binding.refuse(Problem::new("26000", "unnamed prepared statement does not exist"));
        }
        // `PREPARE` may have made it. If not, the server says so.
        return Ok((ServerName::Clients(name), None));
    };
    cache.refresh(&mut named.statement, binding.relay.lexing);
    let verdict = Arc::clone(&named.statement.verdict);
    let redirects = redirects_of(binding.relay, &verdict).map_or(0, |(calls, tables)| calls.number(tables));
    let is_there = name.is_empty() && binding.backend.has_unnamed && binding.backend.unnamed_redirects == redirects;
    let Some(named) = binding.relay.names.peek(name).filter(|_| !is_there).cloned() else {
        return Ok((ServerName::Clients(name), Some(verdict)));
    };
    let on_server = server_name(binding, name, named.statement.id ^ named.own, redirects);
    if name.is_empty() {
        let typed = named.typed();
        let definition = typed.as_deref().unwrap_or(&named.statement.definition);
        let definition = redirected(binding.relay, definition, &verdict);
        prepare(binding, b"", &definition, Answer::Hidden);
        binding.backend.unnamed_redirects = redirects;
    } else if let Some(typed) = ensure_shape(binding, name, on_server.bytes(), &named, describes)? {
        let statement = cache.statement(&typed, binding.relay.lexing);
        binding.relay.names.set(name, Some(Named { statement, ..named }));
        return ensure(binding, name, describes, cache);
    }
    Ok((on_server, Some(verdict)))
}

/// Returns another definition to try, if the server infers other types for the parameters now.
fn ensure_shape(
    binding: &mut Binding<'_>,
    name: &[u8],
    on_server: &[u8],
    named: &Named,
    describes: bool,
) -> Result<Option<Vec<u8>>, Stalled> {
    binding.backend.uses += 1;
    let prepared = binding.backend.prepared.get_mut(on_server);
    let shape = prepared.and_then(|prepared| {
        prepared.used = binding.backend.uses;
        prepared.shape.as_ref()
    });
    let is_same = |shape: &Shape| Arc::ptr_eq(shape, &named.shape) || shape.get().is_some() && *shape == named.shape;
    if shape.is_some_and(is_same) {
        binding.relay.exchange.fresh = None;
        return Ok(None);
    }
    // While the message has waited, the statement may have got another name or another connection.
    let asked = binding.relay.exchange.fresh.as_ref();
    if !shape.zip(asked).is_some_and(|(shape, asked)| Arc::ptr_eq(shape, asked)) {
        let definition = redirected(binding.relay, &named.statement.definition, &named.statement.verdict);
        binding.relay.exchange.fresh = Some(prepare(binding, on_server, &definition, Answer::Hidden));
    }
    binding.drain()?;
    let shape = binding.relay.exchange.fresh.take().unwrap_or_default();
    let both = named.shape.get().zip(shape.get());
    let takes_the_same = both.is_none_or(|(known, now)| known.parameters == now.parameters);
    if !takes_the_same && let Some(typed) = named.typed() {
        return Ok(Some(typed));
    }
    if named.shape.get().is_none() || takes_the_same && describes && !named.described {
        binding.relay.names.set(name, Some(Named { shape, ..named.clone() }));
    } else {
        binding.refuse(changed_type(if takes_the_same { "result" } else { "parameter" }));
    }
    Ok(None)
}

pub(crate) fn describe(binding: &mut Binding<'_>, name: &[u8], cache: &mut Cache) -> Sent {
    if let Some(named) = binding.relay.names.get(name) {
        named.described = false;
    }
    let ensured = ensure(binding, name, true, cache);
    if let Some(named) = binding.relay.names.get(name) {
        named.described = true;
    }
    binding.send(FromClient::Describe, &[b"S", ensured?.0.bytes(), b"\0"], Answer::Passed);
    // The client may bind in a later turn, by the types that it is told now.
    let unnamed = binding.relay.names.get(name).filter(|_| name.is_empty());
    if let Some(unnamed) = unnamed.filter(|unnamed| unnamed.shape.get().is_none()) {
        let shape = Shape::default();
        unnamed.shape = Arc::clone(&shape);
        ask_for_shape(binding, name, &shape, 0);
    }
    Ok(())
}

/// Holds a `Bind` back until the server has said which types the statement's parameters have.
pub fn know_parameters(binding: &mut Binding<'_>, name: &[u8]) -> Sent {
    let Some(named) = binding
        .relay
        .names
        .get(name)
        .filter(|named| named.shape.get().is_none())
    else {
        return Ok(());
    };
    // Each other shape has been asked for.
    if NO_SHAPE.with(|none| Arc::ptr_eq(none, &named.shape)) {
        let shape = Shape::default();
        named.shape = Arc::clone(&shape);
        ask_for_shape(binding, name, &shape, 0);
    }
    binding.drain()
}

/// A shared statement stays: the server closes the client's name, which it does not know, and gives the same answer.
pub(crate) fn close(binding: &mut Binding<'_>, name: &[u8]) {
    binding.send(FromClient::Close, &[b"S", name, b"\0"], Answer::Passed);
    binding.backend.prepared.remove(name);
    binding.backend.kept.forget_name(name);
    binding.relay.names.set(name, None);
}

/// Has the server know a name of the client, so that it can be deallocated, or be found taken.
pub(crate) fn occupy(binding: &mut Binding<'_>, name: &[u8]) {
    let is_coming = |shape| {
        binding
            .backend
            .expected
            .iter()
            .any(|expected| matches!(&expected.answer, Answer::Shape(coming, _) if Arc::ptr_eq(coming, shape)))
    };
    let shape = binding
        .backend
        .prepared
        .get(name)
        .and_then(|prepared| prepared.shape.as_ref());
    if !shape.is_some_and(|shape| shape.get().is_some() || is_coming(shape)) {
        prepare(binding, name, STAND_IN, Answer::Hidden);
        binding.backend.stand_ins.push(name.into());
    }
}

/// Closes stand-ins, and if need be the quarter that was used least. It goes first in an exchange, where no error can make the server skip it.
pub(crate) fn evict(binding: &mut Binding<'_>) {
    while let Some(name) = binding.backend.stand_ins.pop() {
        binding.backend.prepared.remove(&name);
        binding.send(FromClient::Close, &[b"S", &name, b"\0"], Answer::Hidden);
    }
    if binding.relay.pooling != Pooling::Session {
        for name in surplus(binding.backend) {
            binding.send(FromClient::Close, &[b"S", &name, b"\0"], Answer::Hidden);
        }
    }
}

/// Forgets the quarter that was used least, if there are too many. The caller closes them.
pub(crate) fn surplus(backend: &mut Backend) -> Vec<Box<[u8]>> {
    if backend.prepared.len() <= PREPARED_MAX {
        return Vec::new();
    }
    let mut all: Vec<_> = backend.prepared.drain().collect();
    all.sort_by_key(|(_, prepared)| std::cmp::Reverse(prepared.used));
    let least_used = all.split_off(PREPARED_MAX * 3 / 4);
    backend.prepared.extend(all);
    least_used.into_iter().map(|(name, _)| name).collect()
}
