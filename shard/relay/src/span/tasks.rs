//! The statements by which the endpoint carries out a [`Task`](super::Task), and what it tells the relay of them.

use std::collections::BTreeSet;
use std::time::Duration;

use synapse_engine_identity::CellName;
use synapse_shard_classify::Effect;
use synapse_shard_map::ShardSet;

use super::{Branch, Isolation, Span};
use crate::commit::{COMMIT_ID, Commit, WARNED};
use crate::settings::{from_hex, hex, literal};
use crate::settle::NOT_KEPT;
use crate::state::{Phase, Status};
use crate::wire::{FromClient, FromServer, Request};
use crate::{Binding, Pooling, Problem, Relay, Row, Settings};

/// The law **a lock outlasts what it guards**: a branch with a lock of the application takes part as one that has written. So the
/// commit fails if that lock is lost.
const HOLDS_LOCK: &str = "SELECT CASE WHEN pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL \
    OR pg_catalog.current_setting('transaction_read_only')::pg_catalog.bool THEN NULL WHEN EXISTS (SELECT FROM pg_catalog.pg_locks \
    WHERE pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid() AND pg_catalog.concat(locktype, ' ', classid, ' ', mode) \
    OPERATOR(pg_catalog.~) '^(advisory (?!14004562)|relation  (Share|ShareRowExclusive|Exclusive)Lock)') \
    THEN pg_catalog.pg_current_xact_id() END";

/// The first row of a home's answer.
const TRANSACTION: &str = "SELECT extract(epoch FROM pg_catalog.transaction_timestamp()), \
    pg_catalog.current_setting('transaction_isolation'), pg_catalog.current_setting('transaction_read_only'), \
    extract(epoch FROM pg_catalog.current_setting('statement_timeout')::pg_catalog.interval)";
const SET_BY_CODE: &str = " UNION SELECT pg_catalog.lower(name COLLATE \"C\") FROM pg_catalog.pg_settings \
    WHERE source OPERATOR(pg_catalog.=) 'session' AND context OPERATOR(pg_catalog.=) 'user' UNION SELECT 'role'";

/// How a transaction in several cells has ended.
#[derive(Debug)]
pub enum End {
    /// In all cells.
    Committed,
    /// As the client has asked, or after an error that it has got.
    RolledBack,
    /// Its commit has failed.
    Failed(Problem),
    /// It may have committed.
    Unknown(Problem),
}

impl Relay {
    /// What a branch has to undo.
    pub fn owed(&mut self, cell: CellName) -> String {
        let branch = self.routing().span.branches.get_mut(&cell);
        branch.map(|it| it.follower.take_owed()).unwrap_or_default().join("; ")
    }

    /// The query by which `main` spells the locks that this branch lacks. They count as taken from now on.
    pub fn take_reference_locks(&mut self, cell: CellName) -> Option<String> {
        let span = Some(&mut self.routing().span).filter(|it| it.lacks_reference_locks(cell))?;
        span.branches.entry(cell).or_default().has_reference_locks = true;
        let names = Vec::from_iter(span.locked_references.iter().map(|it| literal(it.as_bytes()))).join(", ");
        Some(format!("SELECT synapse.spell_locks(ARRAY[{names}]::pg_catalog.name[])"))
    }

    /// Whether a branch that is parked may have written.
    #[must_use]
    pub fn wrote_in(&self, cell: CellName) -> bool {
        let branch = self
            .transaction
            .routing
            .as_ref()
            .and_then(|it| it.span.branches.get(&cell));
        branch.is_some_and(|it| it.wrote)
    }

    /// Takes the answer to [`Binding::question`]. Returns false if the transaction should first try to do with one cell.
    pub fn hear_home(&mut self, rows: &[Row]) -> bool {
        let Some(([began, isolation, read_only, timeout], named)) =
            rows.split_first().map(|(first, rest)| (&first[..], rest))
        else {
            return false;
        };
        let mut settings = Settings::default();
        for row in named {
            let [name, value] =
                [0, 1].map(|at| row.get(at).and_then(|it| from_hex(it.as_deref()?)).unwrap_or_default());
            let name = String::from_utf8_lossy(&name);
            if !NOT_KEPT.contains(&&*name) {
                settings.set(&name, &value);
            }
        }
        if read_only.as_deref() == Some("on") {
            settings.set("transaction_read_only", b"on");
        }
        let routing = self.routing();
        // A rollback takes a value back. The other cells have to hear of that too.
        routing
            .span
            .names
            .extend(settings.iter().map(|(name, _)| name.to_owned()));
        settings.set("synapse.began", began.as_deref().unwrap_or_default().as_bytes());
        routing.span.settings = Some((routing.span.version, settings));
        let timeout = timeout
            .as_deref()
            .and_then(|it| Duration::try_from_secs_f64(it.parse().ok()?).ok());
        routing.span.statement_timeout = timeout.filter(|it| !it.is_zero());
        routing.isolation = match isolation.as_deref() {
            Some("read committed" | "read uncommitted") => Isolation::ReadCommitted,
            Some("repeatable read") => Isolation::RepeatableRead,
            Some(_) | None => Isolation::Serializable,
        };
        routing.isolation == Isolation::ReadCommitted
    }

    /// The `statement_timeout` of its transaction, once the home has been asked.
    #[must_use]
    pub fn statement_timeout(&self) -> Option<Duration> {
        self.transaction.routing.as_ref()?.span.statement_timeout
    }

    /// An expression for the role that its connections have between two transactions.
    #[must_use]
    pub fn session_role(&self) -> String {
        self.settings.get("role").map_or("NULL".to_owned(), literal)
    }

    /// Whether the session or its transaction has a value of its own for this setting.
    #[must_use]
    pub fn has_set(&self, name: &str) -> bool {
        let routing = self.transaction.routing.as_ref();
        self.settings.get(name).is_some() || routing.is_some_and(|it| it.span.names.contains(name))
    }
}

impl Binding<'_> {
    /// The relay leaves this branch.
    pub fn park(&mut self) {
        let (cell, is_bound, wrote) = (self.backend.cell, self.is_bound(), self.relay.transaction.wrote);
        // The session may have taken one in an earlier transaction.
        let may_have_lock = self.backend.is_pinned();
        let routing = self.relay.routing();
        let span = &mut routing.span;
        let wrote = *span.home.get_or_insert(cell) == cell && span.holds_cursor || wrote;
        let wrote = wrote || cell.is_main() && (span.holds_lock || may_have_lock);
        span.is_home_bound = is_bound;
        let branch = span.branches.entry(cell).or_default();
        (branch.follower, branch.wrote) = (span.marks.follower(), wrote);
        branch.checked = (routing.entered, routing.locked);
    }

    /// What the home has to be asked before another branch goes on. Its first value is when the transaction began.
    pub fn question(&mut self) -> Option<String> {
        let span = &self.relay.routing().span;
        if span
            .settings
            .as_ref()
            .is_some_and(|(version, _)| *version == span.version)
        {
            return None;
        }
        let (mut names, is_set_by_code) = (span.names.clone(), span.is_set_by_code);
        // No check can come between the snapshot of a `COPY` and its rows.
        let begin = if self.relay.is_lone_copy() {
            "BEGIN ISOLATION LEVEL REPEATABLE READ"
        } else {
            "BEGIN"
        };
        let (by_code, exchange) = (self.set_by_code(&mut names) || is_set_by_code, &mut self.relay.exchange);
        let mut statements = Vec::new();
        if exchange.block == Status::Idle {
            (exchange.block, exchange.is_implicit) = (Status::InBlock, true);
            statements.push(begin.to_owned());
        }
        statements.extend([self.relay.owed(self.backend.cell), TRANSACTION.to_owned()]);
        if by_code || !names.is_empty() {
            statements.push(values_of(&names, by_code));
        }
        Some(statements.join("; "))
    }

    /// The queries that make a connection of a pool a branch. The last one gives the time at which that has begun. `None` if the
    /// connection does not suit the session.
    pub fn open_branch(&mut self) -> Option<[String; 2]> {
        let handover = self.hand_over()?;
        self.relay.routing().span.branches.remove(&self.backend.cell);
        self.backend.settings = self.relay.settings.clone();
        let level = match self.relay.isolation() {
            Isolation::ReadCommitted | Isolation::Serializable => "READ COMMITTED",
            Isolation::RepeatableRead => "REPEATABLE READ",
        };
        let begin = format!("BEGIN ISOLATION LEVEL {level}; {TRANSACTION}; {}", self.catch_up());
        Some([handover, begin])
    }

    /// The statements that bring a parked branch up to date.
    pub fn catch_up(&mut self) -> String {
        let (cell, span) = (self.backend.cell, &mut self.relay.routing().span);
        let branch = span.branches.entry(cell).or_default();
        let mut statements = span.marks.catch_up(&mut branch.follower);
        let is_named =
            |it: &&mut String| it.starts_with("SET CONSTRAINTS \"") && span.broadcasting.has_changed_schema();
        for statement in statements.iter_mut().filter(is_named) {
            let escaped = statement.replace('\\', "\\\\").replace('\'', "''");
            *statement = format!("SELECT synapse.try_constraints(E'{escaped}')");
            branch.tried.push(statement.clone());
        }
        if let Some((version, settings)) = span.settings.as_ref().filter(|_| span.home != Some(cell))
            && branch.version.replace(*version) != Some(*version)
            && settings.iter().next().is_some()
        {
            statements.push(settings.local_calls());
        }
        statements.join("; ")
    }

    /// The same before a batch, and what comes after it.
    pub fn catch_up_around(&mut self) -> [String; 2] {
        [self.catch_up(), self.take_tried().join("; ")]
    }

    fn take_tried(&mut self) -> Vec<String> {
        let branch = self.relay.routing().span.branches.entry(self.backend.cell).or_default();
        std::mem::take(&mut branch.tried)
    }

    /// The relay goes on with this branch.
    pub fn resume(&mut self) {
        self.take_tried();
        self.backend.has_unnamed = false;
        // A statement has the client's own name there, and the client may have given that name to another one meanwhile.
        if self.relay.pooling == Pooling::Session {
            self.backend.prepared.values_mut().for_each(|it| it.shape = None);
        }
        let routing = self.relay.routing();
        let Branch { wrote, checked, .. } = *routing.span.branches.entry(self.backend.cell).or_default();
        // It may have seen a commit in another cell, so a split statement enters its shards again and waits for the part here.
        (routing.entered, routing.locked) = (ShardSet::EMPTY, checked.1);
        self.relay.transaction.wrote = wrote;
    }

    /// It has been parked in vain, and is a transaction of one cell again.
    pub fn stays_alone(&mut self) {
        let span = &mut self.relay.routing().span;
        (span.home, span.is_home_bound, span.settings) = (None, false, None);
        span.branches.clear();
    }

    /// The next statement cannot have its cell.
    pub fn cannot_switch(&mut self, problem: Problem) {
        self.refuse(problem);
        self.backend.flush();
    }

    /// Whether the transaction can let go of its connections. If so, it is repeated in the next turn.
    pub fn gives_way(&mut self) -> bool {
        let can = self.can_give_way();
        if can {
            self.relay.routing().has_given_way = true;
            self.relay.begin_again();
        }
        can
    }

    /// Whether it could. Another transaction may take a lock that it gives up, and its repeat would not see what that one writes,
    /// unless each statement takes a snapshot.
    #[must_use]
    pub fn can_give_way(&self) -> bool {
        let routing = self.relay.transaction.routing.as_ref();
        self.can_start_over()
            && routing.is_none_or(|it| it.isolation == Isolation::ReadCommitted || !it.span.has_locked)
    }

    /// The statement is about to be cancelled. The client gets this error for it.
    pub fn is_cancelled_for(&mut self, problem: Problem) {
        self.relay.exchange.cancelled_for = Some(Box::new(problem));
    }

    /// What a parked branch runs before the commit. If it may have written, its last row is a [`CommitId`](crate::CommitId).
    /// `id` names the commit, if it may need two phases.
    pub fn vote(&mut self, id: Option<i64>) -> String {
        let mut statements = vec![self.catch_up()];
        if self.relay.wrote_in(self.backend.cell) {
            let mark = match id {
                Some(id) => format!(", synapse.vote('{id}', {})", self.relay.transaction.utility),
                None => self.mark(),
            };
            statements.push("SET CONSTRAINTS ALL IMMEDIATE".to_owned());
            // The cursor can fail the commit, so its branch must not end after the decision, as one that has only read does.
            let span = &self.relay.routing().span;
            if span.holds_cursor && span.home == Some(self.backend.cell) {
                statements.push("SELECT pg_catalog.pg_current_xact_id()".to_owned());
            }
            statements.extend(id.map(|_| HOLDS_LOCK.to_owned()));
            statements.extend(self.told_with_commit());
            statements.push([COMMIT_ID, &mark, WARNED].concat());
        }
        statements.retain(|it| !it.is_empty());
        statements.join("; ")
    }

    /// Returns whether the connection of a branch that has ended can go back to its pool.
    pub fn frees_branch(&mut self) -> bool {
        // Nobody has asked what its code has left, so it is cleaned for this client too.
        if self.backend.inspection.take().is_some() {
            self.backend.last_client = u64::MAX;
        }
        !self.backend.is_pinned() && self.relay.pooling != Pooling::Session
    }

    /// The same for the home of a transaction that has given way.
    pub fn frees_home(&mut self) -> bool {
        !self.has_changed_state() && self.frees_branch()
    }

    /// No branch is open any more, and this is the home. The client gets the answer to what has ended the transaction.
    pub fn span_ended(&mut self, end: End) {
        let routing = self.relay.routing();
        (routing.span, routing.entered, routing.locked) = (Span::default(), Default::default(), Default::default());
        let Relay {
            transaction,
            exchange,
            output,
            input,
            cursor,
            ..
        } = &mut *self.relay;
        (transaction.wrote, exchange.block, exchange.is_implicit) = (false, Status::Idle, false);
        let is_at_ready = exchange.phase == Phase::Closed;
        let ending = Request::first(&input[*cursor..]).filter(|_| !is_at_ready);
        let is_query = ending.is_some_and(|it| it.tag == FromClient::Query);
        *cursor += ending.map_or(0, Request::size);
        exchange.last = Some(Effect::Commit);
        match &end {
            End::Committed => transaction.commit = Commit::Done,
            End::Unknown(_) => transaction.commit = Commit::Blind,
            End::RolledBack | End::Failed(_) => {}
        }
        match end {
            End::Failed(problem) | End::Unknown(problem) => {
                output.push(FromServer::Error, &problem.body("ERROR"));
                self.skip_to_sync();
            }
            _ if is_at_ready => {}
            End::Committed => self.complete(b"COMMIT"),
            End::RolledBack => self.complete(b"ROLLBACK"),
        }
        if is_at_ready {
            self.ready(b"I");
        } else if is_query {
            self.relay.names.set(b"", None);
            self.close_exchange(FromClient::Sync, &[]);
        }
    }

    fn complete(&mut self, tag: &[u8]) {
        self.relay
            .output
            .push(FromServer::CommandComplete, &[tag, b"\0"].concat());
        self.completed(tag);
        if self.relay.exchange.flow != crate::state::Flow::Held {
            self.release();
        }
    }
}

/// The name and the value of each of these settings that has one, in hex.
fn values_of(names: &BTreeSet<String>, by_code: bool) -> String {
    let names = Vec::from_iter(names.iter().map(|name| literal(name.as_bytes()))).join(", ");
    format!(
        "SELECT {}, {} FROM (SELECT pg_catalog.unnest(ARRAY[{names}]::pg_catalog.text[]){}) AS named (n), \
         pg_catalog.current_setting(n, true) AS v WHERE v IS NOT NULL",
        hex("n"),
        hex("v"),
        if by_code { SET_BY_CODE } else { "" }
    )
}
