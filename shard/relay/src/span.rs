//! A transaction in several cells. It has a *branch* in each, and the relay works on one at a time.
//!
//! The first cell is its *home*, and keeps the session. Statements that change settings or leave state run there, and the other
//! branches get the settings from there. The endpoint carries out each [`Task`] while no branch owes an answer.

mod tasks;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use synapse_engine_identity::CellName;
use synapse_shard_classify::{Cache, Control, Effect, SessionEffect, Suspicion, Verdict};
use synapse_shard_map::ShardSet;

use crate::broadcast::Broadcasting;
use crate::marks::{Follower, Marks};
use crate::relay::verdict;
use crate::requests::{Sent, Stalled};
use crate::split::Splitting;
use crate::state::Status;
use crate::wire::{FromClient, PORTAL, Request, STATEMENT, text};
use crate::{Binding, Problem, Relay, Settings, Step};
pub use tasks::End;

/// Each further cell gets all open savepoints, and all settings.
const FOLLOWED_MAX: usize = 10_000;

/// How many transaction blocks of a session expect to read all cells, after one has found that out too late. A pool may give the
/// retry to any session, and each has to remember it until then.
const READS_EXPECTED: u16 = 1_000;

/// Why no further cell can follow a transaction, and the way out.
type Obstacle = (&'static str, &'static str);
const ONE_BY_ONE: &str = "Give each shard key a transaction of its own.";
const SERIALIZABLE: Obstacle = (
    "Under SERIALIZABLE no cell would see the conflicts in another.",
    "Use REPEATABLE READ and row locks, or give each shard key a transaction of its own.",
);
const SHARED_SNAPSHOT: Obstacle = (
    "It has exported or imported a snapshot, which only one server has.",
    "Read all in one transaction. Run pg_dump without --jobs.",
);

/// What the endpoint has to do with a transaction's connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// The next statement runs in this cell: [`Binding::park`], [`Binding::question`], [`Binding::catch_up`], [`Binding::resume`].
    Switch(CellName),
    /// The other branches undo what the present one has undone: [`Relay::owed`].
    Undo,
    /// The other branches begin their `COPY`: [`Relay::take_copies`].
    BeginCopies,
    /// They get its data: [`Relay::take_copied`], then [`Relay::note_copied`] or [`Binding::copy_fails`].
    Copy,
    /// The other cells follow what `main` has changed: [`Relay::take_broadcast`], then [`Binding::broadcast_ended`].
    Broadcast,
    /// They run the next statement, each on a connection of its own: [`Relay::take_for_each_cell`].
    EachCell,
    /// The next statement needs several cells: [`Relay::across`], then [`Relay::across_ended`] or [`Binding::across_failed`].
    Across,
    /// The client wants rows of the portals that such a statement has in the cells: [`Relay::fetching`], then the same.
    Fetch,
    /// The transaction will read all cells. If it has one snapshot, they take theirs now, while it can still be repeated.
    Snapshots,
    /// All commit: [`Binding::vote`], then [`Binding::span_ended`].
    Commit,
    /// All roll back, then [`Binding::span_ended`].
    RollBack,
}

/// That of a transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// Each statement has its own snapshots.
    #[default]
    ReadCommitted,
    /// All cells take theirs together, when it needs its second.
    RepeatableRead,
    /// It stays in one cell.
    Serializable,
}

/// Whether a transaction has said that it will read all cells.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Reads {
    #[default]
    Unknown,
    /// It is that of `pg_dump`, which says so too late, or one of its session has failed for that. The endpoint has had
    /// [`Task::Snapshots`], and may have left it undone.
    Guessed,
    Announced,
    /// The endpoint has had [`Task::Snapshots`].
    Prepared,
}

/// What further cells need to know of a transaction.
#[derive(Debug, Default)]
pub(crate) struct Span {
    /// `None` while it has one cell.
    pub(crate) home: Option<CellName>,
    pub(crate) is_home_bound: bool,
    branches: BTreeMap<CellName, Branch>,
    marks: Marks,
    /// These were sent. They count when their command tags come.
    sent: VecDeque<Control>,
    has_undone: bool,
    /// The settings that it has named.
    names: BTreeSet<String>,
    /// Whether code may have changed others.
    is_set_by_code: bool,
    /// Changes when its settings may have.
    version: u64,
    /// What they were in the home at a version.
    settings: Option<(u64, Settings)>,
    statement_timeout: Option<std::time::Duration>,
    obstacle: Option<Obstacle>,
    pub(crate) reads: Reads,
    /// The cells of its portals and cursors.
    portals: BTreeMap<Box<[u8]>, CellName>,
    /// The cursors that no rollback can have closed.
    cursors: BTreeSet<String>,
    /// Whether it has declared a cursor `WITH HOLD`, which the commit runs to its end.
    holds_cursor: bool,
    /// Whether it may have an advisory lock, or a `LOCK` that keeps writers out. Those are in `main`.
    holds_lock: bool,
    /// Whether it may have locked rows, or taken an advisory lock. A `LOCK` comes before the snapshot, also in a repeat.
    has_locked: bool,
    /// [`Route::locked_references`](synapse_shard_cut::Route) of its statements.
    locked_references: BTreeSet<String>,
    pub(crate) broadcasting: Broadcasting,
    /// The portals whose statements are split. No server runs these.
    pub(crate) splits: BTreeMap<Box<[u8]>, Box<Splitting>>,
    /// The portals that stand for those of several cells. No server runs these either.
    pub(crate) spreads: BTreeSet<Box<[u8]>>,
}

#[derive(Debug, Default)]
struct Branch {
    follower: Follower,
    /// The version of the settings that it has.
    version: Option<u64>,
    wrote: bool,
    /// Whether it has the locks that `main` has on reference tables.
    has_reference_locks: bool,
    /// The shards that it has entered and locked.
    checked: (ShardSet, ShardSet),
    /// Its `SET CONSTRAINTS` whose constraints the next batch may create.
    tried: Vec<String>,
}

impl Span {
    /// A command tag has come from this cell.
    pub(crate) fn completed(&mut self, tag: &[u8], cell: CellName) -> Option<Control> {
        let control = self.sent.pop_front_if(|control| match control {
            Control::Savepoint(_) => tag == b"SAVEPOINT",
            Control::Release(_) => tag == b"RELEASE",
            Control::Constraints(_) => tag == b"SET CONSTRAINTS",
            Control::ClosesAll => tag == b"CLOSE CURSOR ALL",
            _ => matches!(tag, b"ROLLBACK" | b"COMMIT" | b"PREPARE TRANSACTION"),
        })?;
        let others = self.branches.iter_mut().filter(|(it, _)| **it != cell);
        let followers = others.map(|(_, it)| &mut it.follower);
        match &control {
            Control::Savepoint(name) => self.marks.savepoint(name.clone()),
            Control::Constraints(sql) => self.marks.constraints(sql.clone()),
            Control::Release(name) => self.marks.release(name, followers),
            Control::RollbackTo(name) => {
                self.marks.roll_back_to(name, followers);
                self.undone();
            }
            Control::ClosesAll => followers.for_each(Follower::close_all),
            _ => (self.marks, self.portals, self.splits, self.spreads, self.cursors) = Default::default(),
        }
        if self.marks.count() > FOLLOWED_MAX && self.home.is_none() {
            self.marks = Marks::default();
            self.obstacle = Some(("It has more than 10,000 open savepoints.", ONE_BY_ONE));
        }
        Some(control)
    }

    /// A statement has failed in this cell.
    pub(crate) fn failed(&mut self, cell: CellName) {
        self.sent.clear();
        let others = self.branches.iter_mut().filter(|(it, _)| **it != cell);
        self.marks.fail(others.map(|(_, it)| &mut it.follower));
        self.undone();
    }

    fn undone(&mut self) {
        self.has_undone = self.home.is_some();
        self.broadcasting.undone();
        self.cursors.clear();
        self.forget_checks();
        self.forget_reference_locks();
    }

    fn forget_reference_locks(&mut self) {
        self.branches.values_mut().for_each(|it| it.has_reference_locks = false);
    }

    fn lacks_reference_locks(&self, cell: CellName) -> bool {
        let has_them = || self.branches.get(&cell).is_some_and(|it| it.has_reference_locks);
        !(self.locked_references.is_empty() || cell.is_main() || has_them())
    }

    pub(crate) fn forget_checks(&mut self) {
        self.branches
            .values_mut()
            .for_each(|it| it.checked = Default::default());
    }

    pub(crate) fn take_task(&mut self) -> Option<Step> {
        std::mem::take(&mut self.has_undone).then_some(Step::Span(Task::Undo))
    }

    pub(crate) fn is_alone(&self) -> bool {
        self.branches.len() <= 1
    }

    /// A parked branch writes.
    pub(crate) fn writes_in(&mut self, cell: CellName) {
        (self.branches.entry(cell).or_default().wrote, self.has_locked) = (true, true);
    }

    /// Whether a parked branch has all savepoints.
    fn is_level(&self, cell: CellName) -> bool {
        self.branches
            .get(&cell)
            .is_some_and(|it| it.follower == self.marks.follower())
    }

    /// The error of a `DECLARE` whose name is taken in another cell, or of a `FETCH` that would see one cell.
    fn taken_name(&self, verdict: &Verdict, cell: CellName) -> Option<Problem> {
        let is_elsewhere = |name: &String| self.portals.get(name.as_bytes()).is_some_and(|it| *it != cell);
        match verdict.controls.first()? {
            Control::Declares(name) if self.cursors.contains(name) && is_elsewhere(name) => {
                Some(Problem::new("42P03", format!("cursor \"{name}\" already exists")))
            }
            Control::Fetches(name) if self.spreads.contains(name.as_bytes()) => Some(
                Problem::new("0A000", format!("the portal \"{name}\" has rows of several cells"))
                    .hint("Read it with Execute, or use DECLARE."),
            ),
            _ => None,
        }
    }

    fn is_up_to_date(&self, cell: CellName) -> bool {
        let has_settings = |it: &Branch| it.version == Some(self.version);
        let is_level = self.home.is_none_or(|home| home == cell) || self.branches.get(&cell).is_some_and(has_settings);
        is_level && !self.lacks_reference_locks(cell)
    }
}

/// Whether a statement changes its session, or a setting of its transaction.
pub(crate) fn needs_home(verdict: &Verdict) -> bool {
    let sets = |it: &Control| {
        matches!(
            it,
            Control::Sets(_) | Control::SetsByParameter(_) | Control::SetsUnknown | Control::SetsByCode(_)
        )
    };
    let leaves = |it: &SessionEffect| {
        matches!(
            it,
            SessionEffect::Reset(_)
                | SessionEffect::ResetAll
                | SessionEffect::Pins
                | SessionEffect::Unpins
                | SessionEffect::PinsForGood
                | SessionEffect::Deallocate(_)
                | SessionEffect::DeallocateAll
                | SessionEffect::ChangesRoles
                | SessionEffect::SharesSnapshot
                | SessionEffect::Inspect(Suspicion::Sets | Suspicion::Opaque, _)
        )
    };
    verdict.controls.iter().any(sets) || verdict.session_effects.iter().any(leaves)
}

fn undoes(verdict: &Verdict) -> bool {
    verdict.controls.iter().any(|it| matches!(it, Control::RollbackTo(_)))
}

impl Relay {
    pub(crate) fn span(&mut self) -> Option<&mut Span> {
        self.transaction.routing.as_mut().map(|it| &mut it.span)
    }

    /// That of its transaction, once the home has been asked.
    #[must_use]
    pub fn isolation(&self) -> Isolation {
        let routing = self.transaction.routing.as_ref();
        routing.map(|it| it.isolation).unwrap_or_default()
    }

    /// The first snapshot of its transaction has been too old for a further cell.
    pub fn expect_reads(&mut self) {
        self.reads_expected = READS_EXPECTED;
    }

    /// Why no other cell can take part in its transaction.
    pub fn obstacle(&mut self) -> Option<Problem> {
        let is_serializable = self.isolation() == Isolation::Serializable;
        let (why, hint) = self
            .routing()
            .span
            .obstacle
            .or(is_serializable.then_some(SERIALIZABLE))?;
        let what = "the statement needs several cells, and its transaction cannot go on there";
        Some(Problem::new("0A000", what).detail(why).hint(hint))
    }

    /// The cell in which its transaction has begun, if that has several.
    #[must_use]
    pub fn home(&self) -> Option<CellName> {
        self.transaction.routing.as_ref()?.span.home
    }
}

impl Binding<'_> {
    /// A statement is about to run.
    pub(crate) fn note_controls(&mut self, verdict: &Verdict) {
        let Binding { relay, backend } = self;
        let Some(span) = relay.transaction.routing.as_mut().map(|it| &mut it.span) else {
            return;
        };
        span.holds_lock |= verdict.takes_lock;
        let is_query = verdict.route.as_ref().is_some_and(|it| it.crossing.is_some());
        span.has_locked |= verdict.effect == Effect::Write || verdict.takes_lock && is_query;
        if let Some(route) = verdict.route.as_ref().filter(|it| !it.locked_references.is_empty()) {
            span.locked_references.extend(route.locked_references.iter().cloned());
            span.forget_reference_locks();
        }
        for control in &verdict.controls {
            match control {
                Control::Sets(name) if span.names.len() < FOLLOWED_MAX => drop(span.names.insert(name.clone())),
                Control::Sets(_) | Control::SetsByParameter(_) | Control::SetsUnknown => {
                    let why = "It has changed a setting whose name is neither a constant nor a parameter.";
                    span.obstacle = Some((why, ONE_BY_ONE));
                }
                Control::SetsByCode(names) => {
                    span.names.extend(names.iter().cloned());
                    span.is_set_by_code = true;
                }
                Control::Declares(name) => {
                    span.portals.insert(name.as_bytes().into(), backend.cell);
                    span.cursors.insert(name.clone());
                    span.holds_cursor |= verdict.session_effects.contains(&SessionEffect::Pins);
                }
                Control::ClosesAll => {
                    (span.portals, span.cursors) = Default::default();
                    span.sent.push_back(Control::ClosesAll);
                }
                Control::Fetches(name) if verdict.session_effects.contains(&SessionEffect::Unpins) => {
                    span.portals.remove(name.as_bytes());
                    span.cursors.remove(name);
                }
                Control::Fetches(_) => {}
                _ => span.sent.push_back(control.clone()),
            }
        }
        if verdict.session_effects.contains(&SessionEffect::SharesSnapshot) {
            span.obstacle = Some(SHARED_SNAPSHOT);
        }
        if verdict.session_effects.contains(&SessionEffect::ResetAll) {
            span.names
                .extend(relay.settings.iter().map(|(name, _)| name.to_owned()));
        }
        if needs_home(verdict) || undoes(verdict) {
            span.version += 1;
            relay.path.may_change();
        }
    }

    pub(crate) fn has_entered(&mut self, cell: CellName, shards: ShardSet) -> bool {
        let (is_here, routing) = (cell == self.backend.cell, self.relay.routing());
        let (span, parked) = (&routing.span, routing.span.branches.get(&cell).map(|it| it.checked.0));
        let entered = if is_here {
            routing.entered
        } else {
            parked.unwrap_or_default()
        };
        shards - entered == ShardSet::EMPTY && span.is_up_to_date(cell) && (is_here || span.is_level(cell))
    }

    pub(crate) fn note_portal(&mut self, name: &[u8]) {
        if let Some(span) = self.relay.span().filter(|it| it.home.is_some()) {
            span.portals.insert(name.into(), self.backend.cell);
        }
    }

    /// Brings a message to the branch that has its portal or its temporary tables, and ends all branches with the transaction.
    pub(crate) fn find_branch(&mut self, message: Request<'_>, home: CellName, cache: &mut Cache) -> Sent {
        let (first, relay) = (text(message.body).0, &mut *self.relay);
        let (portal, verdict) = match (message.tag, first) {
            (FromClient::Execute, name) => (Some(name), relay.transaction.portal(name).cloned()),
            (FromClient::Describe | FromClient::Close, [PORTAL, name @ ..]) => (Some(name), None),
            (FromClient::Describe, [STATEMENT, name @ ..]) => {
                (None, relay.names.get(name).map(|it| it.statement.verdict.clone()))
            }
            _ => (None, verdict(message, &mut relay.names, cache, relay.lexing)),
        };
        let runs = matches!(message.tag, FromClient::Execute | FromClient::Query);
        if let Some(effect @ (Effect::Commit | Effect::Rollback)) =
            verdict.as_ref().map(|it| it.effect).filter(|_| runs)
        {
            self.drain()?;
            let commits = effect == Effect::Commit && self.relay.exchange.block != Status::Failed;
            self.end_span(commits);
            return Err(Stalled);
        }
        let needs_main = verdict
            .as_ref()
            .and_then(|it| it.route.as_ref())
            .is_some_and(|it| it.main.is_some());
        let cell = match portal {
            Some(name) => {
                let portals = &mut self.relay.routing().span.portals;
                let cell = portals.get(name).copied().unwrap_or(home);
                if message.tag == FromClient::Close && cell == self.backend.cell {
                    portals.remove(name);
                }
                cell
            }
            None if needs_main && home.is_main() && message.tag != FromClient::Query => home,
            None => return Ok(()),
        };
        // In a failed transaction every server gives the same answer.
        self.go_to(cell).map(drop)
    }

    /// The step that ends all branches. The law **same answers** holds for that commit too.
    pub(crate) fn end_span(&mut self, commits: bool) {
        match commits {
            true if self.relay.output.is_repeating() => self.relay.output.diverged = true,
            true => self.relay.step = Some(Step::Span(Task::Commit)),
            false => self.relay.step = Some(Step::Span(Task::RollBack)),
        }
    }

    /// The cell of a statement that names no table.
    pub(crate) fn cell_without_needs(&mut self, verdict: &Verdict, home: CellName) -> CellName {
        let (is_bound, portals) = (self.is_bound(), &self.relay.routing().span.portals);
        let of_cursor = verdict.controls.iter().find_map(|it| match it {
            // It may be of an earlier transaction, or a function may have opened it.
            Control::Fetches(name) => Some(portals.get(name.as_bytes()).copied().or(is_bound.then_some(home))),
            _ => None,
        });
        let cell = of_cursor.unwrap_or_else(|| needs_home(verdict).then_some(home));
        cell.unwrap_or(self.backend.cell)
    }

    /// Lets a statement go on only in this cell, or says why it cannot run there.
    pub(crate) fn join(&mut self, cell: CellName, verdict: Option<&Verdict>) -> Result<Option<Problem>, Stalled> {
        let (here, routing) = (self.backend.cell, self.relay.routing());
        let (span, isolation) = (&routing.span, routing.isolation);
        if span.home.is_none() && cell == here {
            return Ok(None);
        } else if let Some(problem) = verdict.and_then(|it| span.taken_name(it, cell)) {
            return Ok(Some(problem));
        }
        let (is_away, has) = (cell != span.home.unwrap_or(here), |is: fn(&Verdict) -> bool| {
            verdict.is_some_and(is)
        });
        let (why, hint) = match span.obstacle.filter(|_| is_away) {
            _ if has(|it| it.effect == Effect::Unknown) => (
                "The statement can end its transaction, and is no plain COMMIT or ROLLBACK.",
                "Send BEGIN, COMMIT and ROLLBACK as statements of their own, without AND CHAIN. PREPARE TRANSACTION \
                 works only for rows of cell main.",
            ),
            Some(obstacle) => obstacle,
            None if is_away && isolation == Isolation::Serializable => SERIALIZABLE,
            None if is_away && !span.names.is_empty() && has(|it| undoes(it) && it.effect != Effect::Local) => (
                "The cell would lose the transaction's settings in the middle of the text.",
                "Send ROLLBACK TO as a statement of its own.",
            ),
            None => {
                let is_there = self.go_to(cell)? || !has(undoes) || cell == here;
                let aborted = "current transaction is aborted, commands ignored until end of transaction block";
                let problem = || Problem::new("25P02", aborted).hint("Send ROLLBACK TO as a statement of its own.");
                return Ok((!is_there).then(problem));
            }
        };
        let what = format!("the statement needs cell {cell}, and its transaction cannot go on there");
        Ok(Some(Problem::new("0A000", what).detail(why).hint(hint)))
    }

    /// Returns false if the transaction has failed, and therefore stays where it is.
    pub(crate) fn go_to(&mut self, cell: CellName) -> Result<bool, Stalled> {
        if cell == self.backend.cell && self.relay.routing().span.is_up_to_date(cell) {
            return Ok(true);
        }
        self.drain()?;
        if self.relay.exchange.block == Status::Failed {
            return Ok(false);
        }
        self.relay.step = Some(Step::Span(Task::Switch(cell)));
        Err(Stalled)
    }
}
