//! A server connection passes from one client to the next.

use synapse_shard_classify::{Cache, Effect};

use crate::backend::{Answer, InternalQuery, Migration, Pin, Taint};
use crate::requests::{Sent, Stalled};
use crate::settings::WITHOUT_WAITING;
use crate::state::{Phase, SimpleQuery, Status};
use crate::wire::{Field, Response};
use crate::{Binding, Problem, Settings, Step};

const RESET: &str = "RESET ALL; RESET SESSION AUTHORIZATION; RESET ROLE; ";
/// With [`RESET`] this is `DISCARD ALL`, but for prepared statements, plans and sequences.
const CLEAN: &str = "CLOSE ALL; UNLISTEN *; SELECT pg_catalog.pg_advisory_unlock_all(); DISCARD TEMP; ";
/// The server's log shows the text in the error.
const ABORT: &str = "BEGIN; SELECT 'stands in for a transaction that the endpoint has failed'::pg_catalog.int4";

/// The last draw on a connection whose values belong to several clients.
pub(crate) const NO_CLIENT: (u64, u64) = (0, 0);

/// What a client's `currval` and `lastval` need.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LastValues {
    /// It has not asked for them.
    #[default]
    Unread,
    /// The same, and another client's values may have replaced its earlier ones.
    Mixed,
    /// They were mixed, and have been discarded together with what its transaction had drawn.
    Discarded,
    /// It draws only on a connection without other clients' values.
    Own,
}

impl Binding<'_> {
    /// Begins the turn: the connection gets the client's state.
    pub fn begin(&mut self) {
        match self.hand_over() {
            None => return self.relay.step = Some(Step::Unfit),
            Some(sql) if sql.is_empty() => {}
            Some(sql) => self.backend.internal_query(InternalQuery::Apply, &sql),
        }
        if self.relay.status == Status::Failed {
            self.backend.internal_query(InternalQuery::Abort, ABORT);
        }
        self.finish_if_settled();
    }

    /// What cleans the connection, and gives it the client's settings. `None` if nothing can.
    pub(crate) fn hand_over(&mut self) -> Option<String> {
        let Binding { relay, backend } = self;
        if backend
            .types_for
            .is_some_and(|it| it != relay.meaning() && backend.last_client != relay.id)
        {
            return None;
        }
        if self.take_over() {
            return Some(String::new());
        }
        let [clean, plans] = match std::mem::take(&mut self.backend.taint) {
            Taint::None => ["", ""],
            Taint::State => [CLEAN, ""],
            Taint::Plans => [CLEAN, "DISCARD PLANS; "],
        };
        let calls = self.relay.setters.calls(&self.relay.settings);
        Some([WITHOUT_WAITING, RESET, clean, plans, &calls].concat())
    }

    /// Begins a client's first turn on a connection that was opened with its parameters. What the `login` event triggers have
    /// left there becomes the client's state.
    pub fn begin_after_login(&mut self, cache: &Cache) {
        self.take_over();
        self.leaves(&cache.of_login());
        self.inspect();
    }

    /// Returns whether the connection needs no preparation.
    fn take_over(&mut self) -> bool {
        assert!(!self.backend.is_busy() && !self.backend.is_pinned(), "clean release");
        let Binding { relay, backend } = self;
        let fits = relay.fits(backend);
        (relay.step, backend.has_unnamed, backend.inspection) = (None, false, None);
        if backend.baseline != backend.reported {
            backend.baseline = backend.reported.clone();
        }
        backend.is_vouched = false;
        (backend.was_used, backend.has_run_opaque_code) = (backend.last_client != 0, false);
        (backend.last_client, backend.migration) = (relay.id, Migration::None);
        fits
    }

    /// The client has left. Returns whether the connection can serve another one; if so, after the next [`Step::Idle`].
    pub fn leave(&mut self) -> bool {
        let Binding { relay, backend } = self;
        if !relay.is_idle() || backend.is_busy() || backend.pin == Pin::Lasting {
            return false;
        }
        (relay.settings, relay.exchange.phase) = (Settings::default(), Phase::Settling);
        (backend.pin, backend.taint) = (Pin::Free, Taint::None);
        backend.prepared.clear();
        backend.internal_query(InternalQuery::Apply, "DISCARD ALL");
        true
    }

    /// The connection has not taken the client's settings. A new one may: `temp_buffers` is fixed by the first temporary table.
    pub(crate) fn not_applied(&mut self, internal_query: InternalQuery, error: Response<'_>) {
        let has_other_way = error.field(Field::Code) == b"42501" && self.relay.setters.begin_to_use();
        if internal_query == InternalQuery::Apply && !self.is_bound() && (has_other_way || self.backend.was_used) {
            self.relay.step = Some(Step::Unfit);
        } else {
            let hint = "The endpoint could not give this session's settings to a server connection.";
            self.relay.end(&Problem::of(error).hint(hint));
            self.relay.step = Some(Step::End);
        }
    }

    /// After two meanings the connection suits no other client.
    pub(crate) fn binds_types(&mut self) {
        let (now, before) = (self.relay.meaning(), self.backend.types_for);
        self.backend.types_for = Some(if before.is_none_or(|it| it == now) {
            now
        } else {
            !self.relay.id
        });
    }

    pub(crate) fn draws(&mut self) {
        let Binding { relay, backend } = self;
        let is_mixed = backend.last_draw.is_some_and(|last| last != (relay.id, relay.draws));
        relay.draws += 1;
        relay.note_draw(backend.cell);
        backend.last_draw = Some(match relay.last_values {
            LastValues::Own if is_mixed => NO_CLIENT,
            LastValues::Own | LastValues::Mixed | LastValues::Discarded | LastValues::Unread => (relay.id, relay.draws),
        });
        if is_mixed && relay.last_values != LastValues::Own {
            relay.last_values = LastValues::Mixed;
        }
    }

    /// A transaction that has written may ask for a value that it has just drawn. It draws again, among its own values.
    pub(crate) fn reads_last_values(&mut self) -> Sent {
        if matches!(self.relay.last_values, LastValues::Mixed | LastValues::Discarded) {
            let starts_over = self.relay.transaction.wrote && self.can_start_over();
            if starts_over {
                self.drain()?;
            }
            (self.backend.last_draw, self.relay.last_values) = (Some(NO_CLIENT), LastValues::Own);
            if starts_over {
                return self.start_over();
            }
        }
        self.relay.last_values = LastValues::Own;
        Ok(())
    }

    /// Code that no catalogue shows finds no other client's values. Later draws keep their cached numbers.
    pub(crate) fn may_read_last_values(&mut self, effect: Effect) -> Sent {
        if self.relay.last_values == LastValues::Mixed {
            self.backend.last_draw = Some(NO_CLIENT);
            self.relay.last_values = if self.relay.transaction.wrote {
                LastValues::Discarded
            } else {
                LastValues::Unread
            };
        }
        self.own_sequences(effect)
    }

    /// Whether nothing of ours may go before the next statement in its transaction. It may commit by itself, or it is a simple
    /// query, after which PostgreSQL 18 would leave that transaction open.
    pub(crate) fn must_come_first(&self, effect: Effect) -> bool {
        let exchange = &self.relay.exchange;
        let stays_simple = exchange.query == SimpleQuery::Begun && effect != Effect::Write;
        (effect >= Effect::Utility || stays_simple) && exchange.block == Status::Idle && exchange.last.is_none()
    }

    /// Makes sure that `currval` and `lastval` have only this client's latest values. An error is better than another number.
    pub(crate) fn own_sequences(&mut self, effect: Effect) -> Sent {
        let (own, exchange) = ((self.relay.id, self.relay.draws), &self.relay.exchange);
        if self.backend.last_draw.is_none_or(|last| last == own) || exchange.block == Status::Failed {
            return Ok(());
        }
        if self.must_come_first(effect) {
            self.drain()?;
            self.backend.internal_query(InternalQuery::Restore, "DISCARD SEQUENCES");
            self.backend.last_draw = None;
            return Err(Stalled);
        }
        self.insert("DISCARD SEQUENCES", Answer::Discarded);
        self.backend.last_draw = None;
        Ok(())
    }
}
