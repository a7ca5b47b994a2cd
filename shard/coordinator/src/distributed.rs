//! What further cells need to know of a transaction. It has a *branch* in each of its cells, and the relay works on one at a time.
//!
//! The first branch keeps the session. Statements that change settings or leave state run there, and the other branches get the
//! settings from there.

pub(crate) mod sync;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use synapse_engine_identity::CellName;
use synapse_shard_classify::{Control, Effect, SessionEffect, Suspicion, Verdict};
use synapse_shard_map::ShardSet;
use synapse_shard_relay::settings::literal;
use synapse_shard_relay::{Problem, Settings};
use synapse_shard_sql::Script;

use crate::broadcast::Broadcasting;
use crate::claims::Claiming;
use crate::constraints;
use crate::departures::Departures;
use crate::dispatcher::Turn;
use crate::forwarding::Forwarding;
use crate::multi_cell::Reads;
use crate::routing::Isolation;
use crate::savepoints::{Follower, Savepoints};
use crate::split::Splitting;

/// Each further cell gets all open savepoints, and all settings.
const FOLLOWED_MAX: usize = 10_000;

const READ_ONLY: &str = "transaction_read_only";

/// Why no further cell can follow a transaction, and the way out.
type Barrier = (&'static str, &'static str);

const ONE_BY_ONE: &str = "Give each shard key a transaction of its own.";
const SERIALIZABLE: Barrier = (
    "Under SERIALIZABLE no cell would see the conflicts in another.",
    "Use REPEATABLE READ and row locks, or give each shard key a transaction of its own.",
);
const SHARED_SNAPSHOT: Barrier = (
    "It has exported or imported a snapshot, which only one server has.",
    "Read all in one transaction. Run pg_dump without --jobs.",
);

/// One attempt at a transaction that has, or may get, several branches.
#[derive(Debug, Default)]
pub(crate) struct Distributed {
    /// The cell of the first branch. `None` while there is no other.
    pub(crate) first: Option<CellName>,
    branches: BTreeMap<CellName, BranchState>,
    savepoints: Savepoints,
    /// The controls that were sent. They count when their command tags come.
    sent: VecDeque<Control>,
    /// Whether the present branch has undone something that the others still have.
    has_undone: bool,
    /// Whether it was sent a `SET CONSTRAINTS … IMMEDIATE` that the others lack.
    pub(crate) is_check_due: bool,
    /// The settings that statements have named.
    names: BTreeSet<String>,
    /// Whether code may have changed other settings.
    is_set_by_code: bool,
    /// Changes when the settings may have.
    version: u64,
    /// The settings of the first branch at a version.
    settings: Option<(u64, Settings)>,
    /// Known once the first branch has been asked.
    pub(crate) statement_timeout: Option<Duration>,
    /// Whether it may write, although its session's transactions are read-only by default.
    overrides_read_only: bool,
    obstacle: Option<Barrier>,
    pub(crate) reads: Reads,
    /// The cells of portals and cursors.
    pub(crate) portals: BTreeMap<Box<[u8]>, CellName>,
    /// The cursors that no rollback can have closed.
    cursors: BTreeSet<String>,
    /// Whether a cursor was declared `WITH HOLD`. The commit runs it to its end.
    holds_cursor: bool,
    /// Whether the transaction may have an advisory lock, or a `LOCK` that keeps writers out. Those are in `main`.
    holds_lock: bool,
    /// Whether the relay has left a branch on a server of version 0.2.0.
    pub(crate) has_old_server: bool,
    /// Whether it may have locked rows, or taken an advisory lock. A `LOCK` comes before the snapshot, also in a repeat.
    pub(crate) has_locked: bool,
    /// The reference tables on which its statements have taken locks that foreign keys wait for.
    locked_references: BTreeSet<String>,
    pub(crate) broadcasting: Broadcasting,
    pub(crate) claiming: Claiming,
    pub(crate) departures: Departures,
    pub(crate) forwarding: Forwarding,
    /// The portals of split `INSERT`s. No server runs these.
    pub(crate) splits: BTreeMap<Box<[u8]>, Box<Splitting>>,
    /// The portals in whose place a script runs.
    pub(crate) scripts: BTreeMap<Box<[u8]>, Arc<Script>>,
    /// The portals that stand for a portal in each of several cells. No server runs these either.
    pub(crate) streams: BTreeSet<Box<[u8]>>,
}

/// What a branch has, as of when the relay has left it.
#[derive(Debug, Default)]
struct BranchState {
    follower: Follower,
    /// The version of the settings that it has.
    version: Option<u64>,
    wrote: bool,
    /// Whether it has the locks that `main` has on reference tables.
    has_reference_locks: bool,
    /// The shards that it has entered and locked.
    checked: (ShardSet, ShardSet),
    /// The transaction's `SET CONSTRAINTS` whose constraints the next broadcast may create.
    tried: Vec<String>,
}

impl Distributed {
    /// A command tag has come from this cell.
    pub(crate) fn completed(&mut self, tag: &[u8], cell: CellName) -> Option<Control> {
        let control = self.sent.pop_front_if(|control| match control {
            Control::Savepoint(_) => tag == b"SAVEPOINT",
            Control::Release(_) => tag == b"RELEASE",
            Control::Constraints(_) => tag == b"SET CONSTRAINTS",
            Control::ClosesAll => tag == b"CLOSE CURSOR ALL",
            _ => matches!(tag, b"ROLLBACK" | b"COMMIT" | b"PREPARE TRANSACTION"),
        })?;
        match &control {
            Control::Savepoint(name) => self.savepoints.savepoint(name.clone()),
            Control::Constraints(sql) => self.savepoints.constraints(sql.clone()),
            Control::Release(name) => self.savepoints.release(name, followers(&mut self.branches, cell)),
            Control::RollbackTo(name) => self.savepoints.roll_back_to(name, followers(&mut self.branches, cell)),
            Control::ClosesAll => {
                for follower in followers(&mut self.branches, cell) {
                    follower.close_all();
                }
            }
            _ => (self.savepoints, self.portals, self.splits, self.streams, self.cursors) = Default::default(),
        }
        if matches!(control, Control::RollbackTo(_)) {
            self.undone();
        }
        if self.savepoints.count() > FOLLOWED_MAX && self.first.is_none() {
            self.savepoints = Savepoints::default();
            self.obstacle = Some(("It has more than 10,000 open savepoints.", ONE_BY_ONE));
        }
        Some(control)
    }

    /// A statement has failed in this cell.
    pub(crate) fn failed(&mut self, cell: CellName) {
        self.sent.clear();
        self.is_check_due = false;
        self.savepoints.fail(followers(&mut self.branches, cell));
        self.undone();
    }

    fn undone(&mut self) {
        self.has_undone = self.first.is_some();
        self.broadcasting.undone();
        self.claiming.undone();
        self.departures.undone();
        self.forwarding.undone();
        self.cursors.clear();
        self.forget_checks();
        self.forget_reference_locks();
    }

    /// Whether the other branches have to undo something, since the last call.
    pub(crate) fn take_undone(&mut self) -> bool {
        std::mem::take(&mut self.has_undone)
    }

    /// What a branch has to undo.
    pub(crate) fn take_owed(&mut self, cell: CellName) -> String {
        let owed = self.branches.get_mut(&cell).map(|branch| branch.follower.take_owed());
        owed.unwrap_or_default().join("; ")
    }

    fn forget_reference_locks(&mut self) {
        for branch in self.branches.values_mut() {
            branch.has_reference_locks = false;
        }
    }

    fn lacks_reference_locks(&self, cell: CellName) -> bool {
        let has_them = || {
            self.branches
                .get(&cell)
                .is_some_and(|branch| branch.has_reference_locks)
        };
        !(self.locked_references.is_empty() || cell.is_main() || has_them())
    }

    /// The query by which `main` spells the locks that this branch lacks. They count as taken from now on.
    pub(crate) fn take_reference_locks(&mut self, cell: CellName) -> Option<String> {
        self.lacks_reference_locks(cell).then_some(())?;
        self.branches.entry(cell).or_default().has_reference_locks = true;
        let names = Vec::from_iter(self.locked_references.iter().map(|name| literal(name.as_bytes()))).join(", ");
        Some(format!("SELECT synapse.spell_locks(ARRAY[{names}]::pg_catalog.name[])"))
    }

    pub(crate) fn forget_checks(&mut self) {
        for branch in self.branches.values_mut() {
            branch.checked = Default::default();
        }
    }

    pub(crate) fn is_alone(&self) -> bool {
        self.branches.len() <= 1
    }

    /// A parked branch writes.
    pub(crate) fn writes_in(&mut self, cell: CellName) {
        (self.branches.entry(cell).or_default().wrote, self.has_locked) = (true, true);
    }

    /// Whether a parked branch may have written.
    pub(crate) fn wrote_in(&self, cell: CellName) -> bool {
        self.branches.get(&cell).is_some_and(|branch| branch.wrote)
    }

    pub(crate) fn has_named_settings(&self) -> bool {
        !self.names.is_empty()
    }

    pub(crate) fn has_named(&self, setting: &str) -> bool {
        self.names.contains(setting)
    }

    /// Unlike any other setting, `READ ONLY` ends when the savepoint is released in which a branch has got it.
    pub(crate) fn may_end_read_only(&self, verdict: &Verdict) -> bool {
        let is_release = |control: &Control| matches!(control, Control::Release(_));
        self.has_named(READ_ONLY) && verdict.controls.iter().any(is_release)
    }

    /// Why no further cell can take part, at this isolation level.
    pub(crate) fn obstacle(&self, isolation: Isolation) -> Option<Barrier> {
        self.obstacle
            .or((isolation == Isolation::Serializable).then_some(SERIALIZABLE))
    }

    /// The error of a `DECLARE` whose name is taken in another cell, or of a `FETCH` that would see one cell.
    pub(crate) fn taken_name(&self, verdict: &Verdict, cell: CellName) -> Option<Problem> {
        let is_elsewhere = |name: &String| self.portals.get(name.as_bytes()).is_some_and(|own| *own != cell);
        match verdict.controls.first()? {
            Control::Declares(name) if self.cursors.contains(name) && is_elsewhere(name) => {
                Some(Problem::new("42P03", format!("cursor \"{name}\" already exists")))
            }
            Control::Fetches(name) if self.streams.contains(name.as_bytes()) => Some(
                Problem::new("0A000", format!("the portal \"{name}\" has rows of several cells"))
                    .hint("Read it with Execute, or use DECLARE."),
            ),
            _ => None,
        }
    }

    /// Whether a branch has the latest settings, and the locks on reference tables.
    pub(crate) fn is_up_to_date(&self, cell: CellName) -> bool {
        let has_settings = |branch: &BranchState| branch.version == Some(self.version);
        let is_level =
            self.first.is_none_or(|first| first == cell) || self.branches.get(&cell).is_some_and(has_settings);
        is_level && !self.lacks_reference_locks(cell)
    }
}

/// The branches besides the one in this cell.
fn followers(branches: &mut BTreeMap<CellName, BranchState>, cell: CellName) -> impl Iterator<Item = &mut Follower> {
    let others = branches.iter_mut().filter(move |(other, _)| **other != cell);
    others.map(|(_, branch)| &mut branch.follower)
}

/// Whether a statement changes its session, or a setting of its transaction. Only the first branch can run it.
pub(crate) fn changes_session(verdict: &Verdict) -> bool {
    let sets = |control: &Control| {
        matches!(
            control,
            Control::Sets(_) | Control::SetsByParameter(_) | Control::SetsUnknown | Control::SetsByCode(_)
        )
    };
    let leaves = |effect: &SessionEffect| {
        matches!(
            effect,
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

pub(crate) fn rolls_back_to_savepoint(verdict: &Verdict) -> bool {
    verdict
        .controls
        .iter()
        .any(|control| matches!(control, Control::RollbackTo(_)))
}

/// A statement is about to run on the present branch. Notes what of it concerns the others.
pub(crate) fn note_statement(turn: &mut Turn<'_>, verdict: &Verdict) {
    let cell = turn.cell();
    let Some(distributed) = turn.state.distributed() else {
        return;
    };
    distributed.holds_lock |= verdict.takes_lock;
    distributed.is_check_due |= !distributed.is_alone() && verdict.controls.iter().any(constraints::is_check);
    let is_query = verdict.route.as_ref().is_some_and(|route| route.crossing.is_some());
    distributed.has_locked |= verdict.effect == Effect::Write || verdict.takes_lock && is_query;
    if let Some(route) = verdict
        .route
        .as_ref()
        .filter(|route| !route.locked_references.is_empty())
    {
        distributed
            .locked_references
            .extend(route.locked_references.iter().cloned());
        distributed.forget_reference_locks();
    }
    for control in &verdict.controls {
        match control {
            Control::Sets(name) if distributed.names.len() < FOLLOWED_MAX => {
                distributed.names.insert(name.clone());
            }
            Control::Sets(_) | Control::SetsByParameter(_) | Control::SetsUnknown => {
                let why = "It has changed a setting whose name is neither a constant nor a parameter.";
                distributed.obstacle = Some((why, ONE_BY_ONE));
            }
            Control::SetsByCode(names) => {
                distributed.names.extend(names.iter().cloned());
                distributed.is_set_by_code = true;
            }
            Control::Declares(name) => {
                distributed.portals.insert(name.as_bytes().into(), cell);
                distributed.cursors.insert(name.clone());
                distributed.holds_cursor |= verdict.session_effects.contains(&SessionEffect::Pins);
            }
            Control::ClosesAll => {
                (distributed.portals, distributed.cursors) = Default::default();
                distributed.sent.push_back(Control::ClosesAll);
            }
            Control::Fetches(name) if verdict.session_effects.contains(&SessionEffect::Unpins) => {
                distributed.portals.remove(name.as_bytes());
                distributed.cursors.remove(name);
            }
            Control::Fetches(_) => {}
            _ => distributed.sent.push_back(control.clone()),
        }
    }
    if verdict.session_effects.contains(&SessionEffect::SharesSnapshot) {
        distributed.obstacle = Some(SHARED_SNAPSHOT);
    }
    if verdict.session_effects.contains(&SessionEffect::ResetAll) {
        let settings = turn.binding.relay.settings().iter();
        distributed.names.extend(settings.map(|(name, _)| name.to_owned()));
    }
    if changes_session(verdict) || rolls_back_to_savepoint(verdict) || distributed.may_end_read_only(verdict) {
        distributed.version += 1;
        turn.state.path.may_change();
    }
}
