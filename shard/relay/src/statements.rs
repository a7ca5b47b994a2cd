//! Prepared statements: the client's names on one side, ours on the other.

use std::sync::Arc;

use synapse_shard_classify::{Cache, SessionEffect, Statement, Suspicion, Verdict};

use crate::backend::{Answer, Prepared, Taint};
use crate::handover::LastValues;
use crate::keys::has_key_of_other_use;
use crate::memory::out_of_memory;
use crate::names::{Description, Named, Shape};
use crate::requests::{Sent, Stalled};
use crate::wire::{Field, FromClient};
use crate::{Binding, Pooling, Problem};

/// A shared server connection keeps about this many statements. Each takes tens of kilobytes there.
const PREPARED_MAX: usize = 256;
/// How many statements one client may have.
const NAMED_MAX: usize = 100_000;
/// An empty statement. Its shape equals that of no other, so it is never run.
const STAND_IN: &[u8] = b"/* synapse */\0\0\0";
/// No statement has this name.
const NOTHING: &[u8] = b"synapse_none";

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

impl Binding<'_> {
    /// The settings are part of a shared name: `'2020-01-01'::timestamptz` gets its value when it is prepared.
    fn server_name<'a>(&self, name: &'a [u8], statement: &Statement, own: u128) -> ServerName<'a> {
        if name.is_empty() || self.relay.pooling == Pooling::Session {
            return ServerName::Clients(name);
        }
        // So is what the numbers of its parameters' types mean.
        let numbers = self.relay.translator().map_or(0, |it| it.renumbering.digest());
        let digest = (statement.id ^ own ^ u128::from(self.relay.meaning() ^ numbers)).to_le_bytes();
        let mut shared = *b"synapse_000000000000000000000000";
        for (pair, byte) in shared[8..].as_chunks_mut().0.iter_mut().zip(digest) {
            *pair = [byte >> 4, byte & 15].map(|digit| b"0123456789abcdef"[usize::from(digit)]);
        }
        ServerName::Shared(shared)
    }

    /// A `Parse` always reaches the server, so that it fails and is described as on a direct connection.
    pub(crate) fn parse(&mut self, name: &[u8], definition: &[u8], cache: &mut Cache) {
        if !name.is_empty() && self.relay.names.get(name).is_some() {
            self.occupy(name);
            return self.send(
                FromClient::Parse,
                &[name, b"\0", &self.relay.for_node(definition)],
                Answer::Passed,
            );
        }
        if !name.is_empty() && self.relay.names.count() >= NAMED_MAX {
            return self.refuse(
                Problem::new("54000", format!("this session has {NAMED_MAX} prepared statements"))
                    .hint("Close those that are no longer used."),
            );
        }
        // The last unnamed statement goes even if this one fails.
        self.relay.names.set(name, None);
        let statement = cache.statement(definition, self.relay.lexing);
        if !name.is_empty()
            && let Err(exhausted) = self.relay.reserve_for(&statement)
        {
            return self.refuse(out_of_memory(exhausted));
        }
        let own =
            u128::from(statement.reads_clock) * (u128::from(self.relay.id) << 48 | self.relay.names.mark() as u128);
        let shape = self.prepare(
            self.server_name(name, &statement, own).bytes(),
            definition,
            Answer::Passed,
        );
        self.relay.names.set(
            name,
            Some(Named {
                statement,
                shape,
                described: false,
                own,
            }),
        );
    }

    fn prepare(&mut self, name: &[u8], definition: &[u8], answer: Answer) -> Shape {
        self.lock_before_parse();
        let definition = &*self.relay.for_node(definition);
        if name.is_empty() {
            self.backend.has_unnamed = true;
            self.send(FromClient::Parse, &[b"\0", definition], answer);
            return NO_SHAPE.with(Arc::clone);
        }
        let shape = Shape::default();
        self.send(FromClient::Close, &[b"S", name, b"\0"], Answer::Hidden);
        self.send(FromClient::Parse, &[name, b"\0", definition], answer);
        self.ask_for_shape(name, &shape, u64::from(definition == STAND_IN) << 1);
        self.backend.uses += 1;
        self.backend.prepared.insert(
            name.into(),
            Prepared {
                shape: Some(Arc::clone(&shape)),
                used: self.backend.uses,
            },
        );
        shape
    }

    pub(crate) fn ask_for_shape(&mut self, name: &[u8], shape: &Shape, digest: u64) {
        let so_far = Box::new(Description {
            digest,
            ..Description::default()
        });
        self.send(
            FromClient::Describe,
            &[b"S", name, b"\0"],
            Answer::Shape(Arc::clone(shape), so_far),
        );
    }

    /// Makes sure that the server has a statement in the shape that the client knows. `describes`: the client asks for the columns next.
    pub(crate) fn ensure<'a>(
        &mut self,
        name: &'a [u8],
        describes: bool,
        cache: &mut Cache,
    ) -> Result<(ServerName<'a>, Option<Arc<Verdict>>), Stalled> {
        let Some(named) = self.relay.names.get(name) else {
            if name.is_empty() {
                self.refuse(Problem::new("26000", "unnamed prepared statement does not exist"));
            }
            // `PREPARE` may have made it. If not, the server says so.
            return Ok((ServerName::Clients(name), None));
        };
        cache.refresh(&mut named.statement, self.relay.lexing);
        if name.is_empty() && self.backend.has_unnamed {
            return Ok((ServerName::Clients(name), Some(Arc::clone(&named.statement.verdict))));
        }
        let named = named.clone();
        let on_server = self.server_name(name, &named.statement, named.own);
        if name.is_empty() {
            let typed = named.typed();
            let definition = typed.as_deref().unwrap_or(&named.statement.definition);
            self.prepare(b"", definition, Answer::Hidden);
        } else if let Some(typed) = self.ensure_shape(name, on_server.bytes(), &named, describes)? {
            let statement = cache.statement(&typed, self.relay.lexing);
            self.relay.names.set(name, Some(Named { statement, ..named }));
            return self.ensure(name, describes, cache);
        }
        Ok((on_server, Some(Arc::clone(&named.statement.verdict))))
    }

    /// Returns another definition to try, if the server infers other types for the parameters now.
    fn ensure_shape(
        &mut self,
        name: &[u8],
        on_server: &[u8],
        named: &Named,
        describes: bool,
    ) -> Result<Option<Vec<u8>>, Stalled> {
        self.backend.uses += 1;
        let prepared = self.backend.prepared.get_mut(on_server);
        let shape = prepared.and_then(|prepared| {
            prepared.used = self.backend.uses;
            prepared.shape.as_ref()
        });
        let is_same =
            |shape: &Shape| Arc::ptr_eq(shape, &named.shape) || shape.get().is_some() && *shape == named.shape;
        if shape.is_some_and(is_same) {
            self.relay.exchange.fresh = None;
            return Ok(None);
        }
        // While the message has waited, the statement may have got another name or another connection.
        let asked = self.relay.exchange.fresh.as_ref();
        if !shape.zip(asked).is_some_and(|(shape, asked)| Arc::ptr_eq(shape, asked)) {
            self.relay.exchange.fresh = Some(self.prepare(on_server, &named.statement.definition, Answer::Hidden));
        }
        self.drain()?;
        let shape = self.relay.exchange.fresh.take().unwrap_or_default();
        let both = named.shape.get().zip(shape.get());
        let takes_the_same = both.is_none_or(|(known, now)| known.parameters == now.parameters);
        if !takes_the_same && let Some(typed) = named.typed() {
            return Ok(Some(typed));
        }
        if named.shape.get().is_none() || takes_the_same && describes && !named.described {
            self.relay.names.set(name, Some(Named { shape, ..named.clone() }));
        } else {
            // The client would go by the old types. Drivers know this error by its routine, and prepare again.
            let what = if takes_the_same { "result" } else { "parameter" };
            let problem = Problem::new("0A000", format!("cached plan must not change {what} type"));
            self.refuse(problem.with(Field::Routine, "RevalidateCachedQuery"));
        }
        Ok(None)
    }

    pub(crate) fn describe(&mut self, name: &[u8], cache: &mut Cache) -> Sent {
        self.relay
            .names
            .get(name)
            .into_iter()
            .for_each(|named| named.described = false);
        let ensured = self.ensure(name, true, cache);
        self.relay
            .names
            .get(name)
            .into_iter()
            .for_each(|named| named.described = true);
        self.send(FromClient::Describe, &[b"S", ensured?.0.bytes(), b"\0"], Answer::Passed);
        // The client may bind in a later turn, by the types that it is told now.
        let unnamed = self.relay.names.get(name).filter(|_| name.is_empty());
        if let Some(unnamed) = unnamed.filter(|it| it.shape.get().is_none()) {
            let shape = Shape::default();
            unnamed.shape = Arc::clone(&shape);
            self.ask_for_shape(name, &shape, 0);
        }
        Ok(())
    }

    /// Holds a `Bind` back until the server has said which types the parameters have, if only it knows that of a shard key.
    pub(crate) fn know_key_types(&mut self, name: &[u8]) -> Sent {
        let is_in_doubt = |it: &&mut Named| it.shape.get().is_none() && has_key_of_other_use(&it.statement);
        let Some(named) = self.relay.names.get(name).filter(is_in_doubt) else {
            return Ok(());
        };
        // Each other shape has been asked for.
        if NO_SHAPE.with(|none| Arc::ptr_eq(none, &named.shape)) {
            let shape = Shape::default();
            named.shape = Arc::clone(&shape);
            self.ask_for_shape(name, &shape, 0);
        }
        self.drain()
    }

    /// A shared statement stays: the server closes the client's name, which it does not know, and gives the same answer.
    pub(crate) fn close(&mut self, name: &[u8]) {
        self.send(FromClient::Close, &[b"S", name, b"\0"], Answer::Passed);
        self.backend.prepared.remove(name);
        self.relay.names.set(name, None);
    }

    /// Sends what a statement needs before it runs.
    pub(crate) fn provide_for(&mut self, verdict: &Verdict) -> Sent {
        if verdict.session_effects.contains(&SessionEffect::Maintenance) {
            return self.begin_maintenance();
        }
        for session_effect in &verdict.session_effects {
            if *session_effect == SessionEffect::WritesLargeObject {
                self.refuse_large_object()?;
            } else if *session_effect == SessionEffect::ChangesRoles {
                self.watch_roles()?;
            } else if *session_effect == SessionEffect::SharesSnapshot {
                self.read_on_writer()?;
            } else if let SessionEffect::ResetsMidway(setting) = session_effect {
                self.resets_midway(setting.as_deref())?;
            } else if let SessionEffect::MayReset(setting) = session_effect {
                self.may_reset(setting.as_deref())?;
            } else if let SessionEffect::ReadsSetting(setting) = session_effect {
                self.reads_setting(setting, verdict.effect)?;
            }
            if let SessionEffect::Deallocate(name) = session_effect
                && self.relay.names.get(name.as_bytes()).is_some()
            {
                self.occupy(name.as_bytes());
            }
            // The server plans at `Bind`, also if no `Execute` follows.
            if *session_effect == SessionEffect::TaintsPlans {
                self.backend.taint = Taint::Plans;
            }
            if *session_effect == SessionEffect::LastValue {
                self.reads_last_values()?;
            }
            let is_unseen = matches!(
                session_effect,
                SessionEffect::NewCode | SessionEffect::Inspect(Suspicion::Opaque, _)
            );
            if is_unseen {
                self.may_read_last_values(verdict.effect)?;
            }
            // A new session has no cached numbers on a server either.
            let is_first_draw = *session_effect == SessionEffect::Draws && self.relay.draws == 0;
            if is_first_draw
                || matches!(session_effect, SessionEffect::LastValue | SessionEffect::Draws)
                    && self.relay.last_values == LastValues::Own
            {
                self.own_sequences(verdict.effect)?;
            }
        }
        self.vouch_for(verdict)
    }

    /// Has the server know a name of the client, so that it can be deallocated, or be found taken.
    fn occupy(&mut self, name: &[u8]) {
        let is_coming = |shape| {
            self.backend
                .expected
                .iter()
                .any(|it| matches!(&it.answer, Answer::Shape(coming, _) if Arc::ptr_eq(coming, shape)))
        };
        let shape = self
            .backend
            .prepared
            .get(name)
            .and_then(|prepared| prepared.shape.as_ref());
        if !shape.is_some_and(|shape| shape.get().is_some() || is_coming(shape)) {
            self.prepare(name, STAND_IN, Answer::Hidden);
            self.backend.stand_ins.push(name.into());
        }
    }

    /// Closes stand-ins, and if need be the quarter that was used least. It goes first in an exchange, where no error can make the server skip it.
    pub(crate) fn evict(&mut self) {
        while let Some(name) = self.backend.stand_ins.pop() {
            self.backend.prepared.remove(&name);
            self.send(FromClient::Close, &[b"S", &name, b"\0"], Answer::Hidden);
        }
        if self.backend.prepared.len() <= PREPARED_MAX || self.relay.pooling == Pooling::Session {
            return;
        }
        let mut all: Vec<_> = self.backend.prepared.drain().collect();
        all.sort_by_key(|(_, prepared)| std::cmp::Reverse(prepared.used));
        for (name, _) in all.split_off(PREPARED_MAX * 3 / 4) {
            self.send(FromClient::Close, &[b"S", &name, b"\0"], Answer::Hidden);
        }
        self.backend.prepared.extend(all);
    }

    /// Has the server fail at this point, so that the transaction and the rest of the exchange end as after any error.
    pub(crate) fn refuse(&mut self, problem: Problem) {
        self.send(
            FromClient::Describe,
            &[b"S", NOTHING, b"\0"],
            Answer::Refusal(Box::new(problem)),
        );
    }
}
