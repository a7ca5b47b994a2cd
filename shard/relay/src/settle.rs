//! Reads a session's state back at the end of a transaction.
//!
//! The grammar says which settings a transaction may have changed. The server says what they are now. So savepoints, rollbacks and
//! `SET LOCAL` need no imitation.

use synapse_shard_classify::{Control, SessionEffect, Suspicion};

use crate::backend::{InternalQuery, Migration, Pin, Taint};
use crate::commit::Commit;
use crate::one_node::RoleWatch;
use crate::requests::{Sent, Stalled};
use crate::settings::{ROLES, WITHOUT_WAITING, as_hex, as_hex_if_set, from_hex};
use crate::state::{Exchange, Outcome, Phase, QuorumWait, Status};
use crate::wire::{Field, FromServer, Response};
use crate::{Binding, Pooling, Problem, Settings, Step};

/// Whether the connection holds something for its client.
const HOLDS: &str = "EXISTS (SELECT FROM pg_catalog.pg_listening_channels()) \
    OR EXISTS (SELECT FROM pg_catalog.pg_cursors WHERE is_holdable) \
    OR EXISTS (SELECT FROM pg_catalog.pg_prepared_statements WHERE from_sql) \
    OR EXISTS (SELECT FROM pg_catalog.pg_depend WHERE refclassid = 2615 AND refobjid = pg_catalog.pg_my_temp_schema()) \
    OR EXISTS (SELECT FROM pg_catalog.pg_locks WHERE locktype = 'advisory' AND pid = pg_catalog.pg_backend_pid())";
/// A commit that writes WAL, and waits. A quorum that has it has all before it.
const CONFIRM: &str = "SELECT pg_catalog.pg_logical_emit_message(true, 'synapse-quorum', ''), pg_catalog.set_config('synchronous_commit', \
    CASE pg_catalog.current_setting('synchronous_commit') WHEN 'remote_apply' THEN 'remote_apply' ELSE 'remote_write' END, true)";
/// How the command tags of schema changes begin.
const DDL: [&[u8]; 3] = [b"CREATE", b"ALTER", b"DROP"];
/// These cannot be set for a session.
pub(crate) const NOT_KEPT: [&str; 5] = [
    "is_superuser",
    "in_hot_standby",
    "transaction_isolation",
    "transaction_read_only",
    "transaction_deferrable",
];

/// The last thing that a transaction has done to a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Set,
    Reset,
    /// Only the server has told of it. Hidden code may have set it, or the server has read its configuration again.
    Reported,
}

impl Binding<'_> {
    /// Notes what a statement that is being sent may leave.
    pub(crate) fn leaves(&mut self, session_effects: &[SessionEffect]) {
        for session_effect in session_effects {
            match session_effect {
                SessionEffect::Taint => self.backend.taint = self.backend.taint.max(Taint::State),
                SessionEffect::TaintsPlans => self.backend.taint = Taint::Plans,
                SessionEffect::Inspect(suspicion, settings) => self.suspect(*suspicion, settings),
                SessionEffect::Reinterprets => self.relay.transaction.reinterprets = true,
                SessionEffect::BindsTypes => self.binds_types(),
                SessionEffect::NewCode => self.inspection().may_have_new_code = true,
                SessionEffect::CallsNew(name) => drop(self.inspection().called.insert(name.clone())),
                SessionEffect::DefinesCode => self.relay.has_defined_code = true,
                SessionEffect::Draws => self.draws(),
                SessionEffect::Pins => self.relay.transaction.pin_in_doubt = true,
                SessionEffect::Unpins => self.relay.transaction.pin_in_doubt |= self.backend.pin == Pin::Held,
                SessionEffect::PinsForGood | SessionEffect::SetByParameter(_) => self.backend.pin = Pin::Lasting,
                SessionEffect::Set(name) if name == "seed" => self.backend.pin = Pin::Lasting,
                SessionEffect::LooksUpTypes => self.relay.numbers.are_known = true,
                SessionEffect::MovesSequence => self.relay.transaction.moves_sequences = true,
                SessionEffect::Locks => self.backend.migration = self.backend.migration.max(Migration::Locked),
                SessionEffect::Unlocks => self.backend.migration = Migration::None,
                SessionEffect::TypeByParameter(_)
                | SessionEffect::ResetsMidway(_)
                | SessionEffect::ResetsIfNull(..)
                | SessionEffect::MayReset(_)
                | SessionEffect::ReadsSetting(_)
                | SessionEffect::LastValue
                | SessionEffect::Maintenance
                | SessionEffect::Begins
                | SessionEffect::ChangesRoles
                | SessionEffect::WritesLargeObject
                | SessionEffect::SharesSnapshot => {}
                SessionEffect::Set(_)
                | SessionEffect::Reset(_)
                | SessionEffect::ResetAll
                | SessionEffect::Deallocate(_)
                | SessionEffect::DeallocateAll
                | SessionEffect::Unparsed => {
                    self.backend.is_vouched &= *session_effect != SessionEffect::ResetAll;
                    self.relay.exchange.session_effects.push(session_effect.clone());
                }
            }
        }
    }

    /// Notes a command tag.
    pub(crate) fn completed(&mut self, tag: &[u8]) {
        let Binding { relay, backend } = self;
        let control = relay.span().and_then(|span| span.completed(tag, backend.cell));
        if matches!(control, Some(Control::RollbackTo(_))) && relay.exchange.block == Status::Failed {
            relay.exchange.block = Status::InBlock;
        }
        let session_effects = &mut relay.exchange.session_effects;
        match tag {
            b"COMMIT" | b"SAVEPOINT" | b"PREPARE TRANSACTION" => relay.exchange.outcome = Outcome::PartKept,
            b"LISTEN" if backend.is_reader() => {
                let problem = Problem::new("01000", "notifications of the writer do not reach the reader port");
                relay.output.push(
                    FromServer::Notice,
                    &problem.hint("Listen on the writer port.").body("WARNING"),
                );
            }
            b"ROLLBACK" => relay.transaction.undone = true,
            b"SET" | b"RESET" | b"LOAD" if session_effects.contains(&SessionEffect::Unparsed) => {
                backend.pin = Pin::Lasting
            }
            b"DEALLOCATE ALL" | b"DISCARD ALL" => {
                relay.names.clear();
                backend.prepared.clear();
            }
            b"DEALLOCATE" => {
                if let Some(SessionEffect::Deallocate(name)) = session_effects
                    .extract_if(.., |session_effect| {
                        matches!(session_effect, SessionEffect::Deallocate(_))
                    })
                    .next()
                {
                    relay.names.set(name.as_bytes(), None);
                    backend.prepared.remove(name.as_bytes());
                }
            }
            _ if backend.migration == Migration::Locked && DDL.iter().any(|verb| tag.starts_with(verb)) => {
                backend.migration = Migration::Running;
            }
            _ => {}
        }
    }

    /// The server has ended the client's exchange.
    pub(crate) fn ready(&mut self, status: &[u8]) {
        let status = match status {
            b"I" => Status::Idle,
            b"T" => Status::InBlock,
            _ => Status::Failed,
        };
        match (self.relay.exchange.quorum == QuorumWait::Missed, status) {
            (false, Status::InBlock) if self.relay.map.is_some() && self.broadcasts_before_ready() => return,
            (false, _) if self.relay.exchange.is_implicit => return self.end_span(status == Status::InBlock),
            (false, _) => {}
            (true, Status::Idle) => self.backend.internal_query(InternalQuery::Confirm, CONFIRM),
            (true, Status::InBlock | Status::Failed) => return self.release(),
        }
        if status == Status::InBlock {
            self.restore_defaults();
        }
        self.end_maintenance();
        self.note_changes();
        let Binding { relay, backend } = self;
        let committed = relay.transaction.commit.may_have_happened();
        relay.exchanges += 1;
        if let Some(tag) = relay.exchange.owed.take() {
            relay.output.push(FromServer::CommandComplete, &tag);
        }
        if status == Status::Idle {
            let is_first = relay.transaction.repeats == 0 && !relay.output.has_shown();
            if relay.output.is_repeating() {
                relay.output.diverged = true;
            } else if relay.exchange.again
                && !backend.is_busy()
                && is_first
                && !committed
                && !relay.transaction.pin_in_doubt
            {
                relay.rewind();
                relay.step = Some(Step::Idle);
            } else {
                self.settle();
            }
        } else if relay.pooling == Pooling::Statement {
            relay.end(
                &Problem::new("0A000", "transaction blocks are not allowed in statement pooling")
                    .hint("Connect with options='-c synapse.pool=transaction'."),
            );
            relay.step = Some(Step::End);
        } else {
            // As after COMMIT AND CHAIN: the record begins with what must not happen twice.
            if committed {
                relay
                    .output
                    .give_up("It began in one exchange with the commit of another.");
            }
            (relay.transaction.commit, relay.transaction.wrote) = (
                Commit::NotSent,
                relay.transaction.wrote || relay.exchange.outcome.has_failed(),
            );
            relay.tell(&backend.reported);
            relay.output.push(FromServer::ReadyForQuery, &[status as u8]);
            (relay.status, relay.exchange) = (status, Exchange::default());
            relay.release_memory();
        }
    }

    /// `VACUUM FULL` commits with `pg_class` locked. If it waited for a quorum, capture would wait for the lock, for ever.
    pub(crate) fn begin_maintenance(&mut self) -> Sent {
        let exchange = &self.relay.exchange;
        if exchange.quorum == QuorumWait::Off || exchange.block != Status::Idle || exchange.last.is_some() {
            return Ok(());
        }
        self.drain()?;
        self.relay.exchange.quorum = QuorumWait::Off;
        self.backend
            .internal_query(InternalQuery::Restore, "SET synchronous_commit = local");
        Err(Stalled)
    }

    pub(crate) fn end_maintenance(&mut self) {
        if self.relay.exchange.quorum == QuorumWait::Off {
            self.relay.exchange.quorum = QuorumWait::Usual;
            let own = Settings::from_iter(
                self.relay
                    .settings
                    .iter()
                    .filter(|(name, _)| *name == "synchronous_commit"),
            );
            self.backend.internal_query(
                InternalQuery::Restore,
                &format!("RESET synchronous_commit; {}", own.calls()),
            );
        }
    }

    fn note_changes(&mut self) {
        for session_effect in std::mem::take(&mut self.relay.exchange.session_effects) {
            let Binding { relay, backend } = self;
            let changes = &mut relay.transaction.changes;
            match session_effect {
                // The error may be that this role must not set it. Then it must not be set at the next turn either.
                SessionEffect::Set(name) if relay.exchange.outcome.has_failed() => {
                    if relay.exchange.outcome == Outcome::PartUndone {
                        self.suspect(Suspicion::Sets, &[name].into());
                    }
                }
                SessionEffect::Set(name) => drop(changes.insert(name, Change::Set)),
                SessionEffect::Reset(name)
                    if !relay.exchange.outcome.has_failed() || backend.settings.get(&name).is_some() =>
                {
                    changes.insert(name, Change::Reset);
                }
                SessionEffect::ResetAll => {
                    let set = backend.settings.iter().map(|(name, _)| name.to_owned());
                    let names: Vec<String> = set
                        .chain(changes.keys().cloned())
                        .filter(|name| !ROLES.contains(&name.as_str()))
                        .collect();
                    changes.extend(names.into_iter().map(|name| (name, Change::Reset)));
                }
                SessionEffect::Reset(_)
                | SessionEffect::SetByParameter(_)
                | SessionEffect::Pins
                | SessionEffect::Unpins
                | SessionEffect::MovesSequence
                | SessionEffect::Locks
                | SessionEffect::Unlocks
                | SessionEffect::ChangesRoles
                | SessionEffect::WritesLargeObject
                | SessionEffect::SharesSnapshot
                | SessionEffect::Deallocate(_)
                | SessionEffect::DeallocateAll
                | SessionEffect::LooksUpTypes
                | SessionEffect::TypeByParameter(_)
                | SessionEffect::LastValue
                | SessionEffect::Maintenance
                | SessionEffect::Taint
                | SessionEffect::TaintsPlans
                | SessionEffect::ResetsMidway(_)
                | SessionEffect::ResetsIfNull(..)
                | SessionEffect::MayReset(_)
                | SessionEffect::ReadsSetting(_)
                | SessionEffect::Reinterprets
                | SessionEffect::BindsTypes
                | SessionEffect::Inspect(..)
                | SessionEffect::NewCode
                | SessionEffect::CallsNew(_)
                | SessionEffect::DefinesCode
                | SessionEffect::Draws
                | SessionEffect::Begins
                | SessionEffect::PinsForGood
                | SessionEffect::Unparsed => {}
            }
        }
    }

    fn settle(&mut self) {
        self.tell_after_commit();
        let Binding { relay, backend } = self;
        relay.exchange.phase = Phase::Settling;
        let transaction = &mut relay.transaction;
        if backend.reported != backend.baseline {
            for (name, _) in backend.reported.beyond(&backend.baseline) {
                transaction
                    .changes
                    .entry(name.to_lowercase())
                    .or_insert(Change::Reported);
            }
        }
        self.inspect();
    }

    /// Reads what the statements themselves may have left.
    pub(crate) fn read_back(&mut self) {
        let transaction = &self.relay.transaction;
        if transaction.pin_in_doubt || !transaction.changes.is_empty() {
            self.ask_for_state(transaction.pin_in_doubt);
        }
        self.finish_if_settled();
    }

    pub(crate) fn ask_for_state(&mut self, may_hold: bool) {
        let (transaction, backend) = (&mut self.relay.transaction, &mut self.backend);
        transaction.changes.retain(|name, _| !NOT_KEPT.contains(&name.as_str()));
        if let Some(&change) = transaction.changes.get(ROLES[0]) {
            transaction.changes.entry(ROLES[1].to_owned()).or_insert(change);
        }
        let holds = if may_hold || transaction.pin_in_doubt {
            HOLDS
        } else {
            "NULL"
        };
        let values: String = transaction
            .changes
            .iter()
            .map(|(name, change)| match change {
                Change::Set | Change::Reset => format!(", {}", as_hex(name)),
                Change::Reported => format!(", {}", as_hex_if_set(name)),
            })
            .collect();
        backend.internal_query(
            InternalQuery::ReadBack,
            &format!("{WITHOUT_WAITING}SELECT {holds}{values}"),
        );
    }

    pub(crate) fn internal_answer(&mut self, internal_query: InternalQuery, message: Response<'_>) {
        match (message.tag, internal_query) {
            (FromServer::DataRow, InternalQuery::ReadBack) => self.take_state(message),
            (FromServer::DataRow, InternalQuery::NewCode) => self.take_new_source(message),
            (FromServer::DataRow, InternalQuery::Inspect) => self.take_setting(message),
            (FromServer::Error, InternalQuery::ReadBack | InternalQuery::NewCode | InternalQuery::Inspect) => {
                self.not_read(internal_query, message)
            }
            (FromServer::Error, InternalQuery::Apply | InternalQuery::Restore) => {
                self.not_applied(internal_query, message)
            }
            (FromServer::Error, InternalQuery::Confirm) => self.release(),
            (FromServer::Notice, InternalQuery::Confirm) if message.field(Field::Routine) == b"SyncRepWaitForLSN" => {
                self.release()
            }
            (FromServer::Error, InternalQuery::WatchRoles) => {
                self.relay.transaction.roles = RoleWatch::Failed(Box::new(Problem::of(message)))
            }
            (FromServer::Error, InternalQuery::Tell) => self.not_told(message),
            (FromServer::Notice, InternalQuery::Tell) if message.field(Field::Routine) == b"SyncRepWaitForLSN" => {
                self.relay.step = Some(Step::Lost(None))
            }
            (FromServer::Notice, InternalQuery::Tell | InternalQuery::Warn) => {
                self.relay.output.push(message.tag, message.body)
            }
            (
                FromServer::ReadyForQuery,
                InternalQuery::Restore
                | InternalQuery::Confirm
                | InternalQuery::WatchRoles
                | InternalQuery::Tell
                | InternalQuery::Warn,
            ) => {
                self.backend.expected.pop_front();
                self.finish_if_settled();
            }
            (FromServer::ReadyForQuery, InternalQuery::Leave) => self.has_left(message.body),
            (FromServer::ReadyForQuery, _) => self.after_internal_query(internal_query),
            _ => {}
        }
    }

    fn after_internal_query(&mut self, internal_query: InternalQuery) {
        let Binding { relay, backend } = self;
        backend.expected.pop_front();
        backend.baseline = backend.reported.clone();
        match internal_query {
            InternalQuery::Apply => backend.settings = relay.settings.clone(),
            // `RESET` goes back to what the client asked for when it connected. The server does not know that.
            InternalQuery::ReadBack if backend.settings != relay.settings => backend.internal_query(
                InternalQuery::Apply,
                &Settings::from_iter(relay.settings.beyond(&backend.settings)).calls(),
            ),
            InternalQuery::NewCode => return self.inspect(),
            InternalQuery::Inspect
            | InternalQuery::ReadBack
            | InternalQuery::Restore
            | InternalQuery::Confirm
            | InternalQuery::WatchRoles
            | InternalQuery::Tell
            | InternalQuery::Warn
            | InternalQuery::Abort
            | InternalQuery::Leave => {}
        }
        self.finish_if_settled();
    }

    fn take_state(&mut self, row: Response<'_>) {
        let Binding { relay, backend } = self;
        let mut values = row.values();
        if let Some(holds) = values.next().flatten().filter(|_| backend.pin != Pin::Lasting) {
            backend.pin = if holds == "t" { Pin::Held } else { Pin::Free };
        }
        backend.inspection.take_if(|_| backend.pin == Pin::Free);
        for ((name, change), value) in relay.transaction.changes.iter().zip(values) {
            match value.and_then(from_hex) {
                Some(value) if *change != Change::Reset || relay.transaction.undone => {
                    backend.settings.set(name, &value)
                }
                Some(_) | None => drop(backend.settings.take(name)),
            }
        }
        relay.settings = relay.startup.clone();
        backend
            .settings
            .iter()
            .for_each(|(name, value)| relay.settings.set(name, value));
        relay.setters.note(&relay.settings, &relay.startup);
    }

    pub(crate) fn finish_if_settled(&mut self) {
        if self.relay.exchange.phase == Phase::Settling && !self.backend.is_busy() {
            self.backend.is_vouched &= self.backend.is_pinned() && !self.relay.transaction.undone;
            self.relay.tell(&self.backend.reported);
            self.relay.finish(Status::Idle);
            self.relay.step = Some(Step::Idle);
        }
    }
}
