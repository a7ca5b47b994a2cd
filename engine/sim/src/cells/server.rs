//! What a node has for itself: the locks and prepared transactions of its server, and whether it runs.

use std::cell::{Cell as Shared, RefCell};
use std::rc::Rc;

use synapse_shard_map::{Shard, Version};
use synapse_shard_twophase::Id;

use super::database::{Commit, Set, bit, ids};

/// What can be locked. `engine/setup/sql/shard` has the real ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Object {
    /// The sharded table.
    Table,
    Row(usize),
    /// `synapse.lock_shard`.
    Shard(Shard),
    /// What a read of the placement leaves. It keeps nobody out.
    Reader,
    /// The row of the placement.
    Placement,
    /// Deciding branches and final branches share it. A restore point or a read takes it from them.
    Decisions,
    /// One change of all cells runs at a time.
    Broadcast,
    /// `synapse.vote`.
    Vote(Id),
    /// `synapse.hold_readers`.
    Part(Id),
    /// The rows of a prepared branch in `synapse.parts`.
    Stored(Id),
    /// A final commit has passed the gate. Nothing waits for it when the term is closed.
    Committing,
    /// A row of `synapse.claimed`.
    Claim(u64),
    /// A row that leaves holds those of its shard and of none alone. A write without a shard key shares one.
    Departures(Option<Shard>),
    /// An application's own.
    Advisory,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Shared,
    Exclusive,
}

#[derive(Clone, Copy, Debug)]
struct Lock {
    object: Object,
    mode: Mode,
    pid: u32,
}

impl Lock {
    fn excludes(&self, other: &Lock) -> bool {
        self.object == other.object && self.pid != other.pid && [self.mode, other.mode].contains(&Mode::Exclusive)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Health {
    #[default]
    Up,
    /// The node's cell does not hear it. Its server runs, and its daemon may still reach other cells.
    CutOff,
    Down,
    Removed,
}

/// The provisional commit that has the changes of a prepared transaction.
#[derive(Clone, Copy, Debug)]
pub(super) struct Carrier {
    pub(super) id: Id,
    /// In the log of its term.
    pub(super) place: usize,
    /// How that transaction has ended on this server. That cannot be undone.
    pub(super) has_committed: Option<bool>,
}

#[derive(Default)]
pub(super) struct Node {
    /// The number is unique among all cells.
    pub(super) number: u32,
    pub(super) health: Shared<Health>,
    /// The last commit of its cell that it has applied as a peer.
    pub(super) applied: Shared<usize>,
    /// The node's term as the writer, until it has undone its void commits.
    pub(super) own_term: Shared<Option<usize>>,
    /// `synapse.drained`.
    pub(super) drained: Shared<Version>,
    /// `synapse.admitted`.
    pub(super) admitted: Shared<Set>,
    /// `synapse.carried`, in its own term.
    pub(super) carriers: RefCell<Vec<Carrier>>,
    /// This count grows when all sessions end.
    run: Shared<usize>,
    /// Waits have no queue, so a later request can get a lock first.
    locks: RefCell<Vec<Lock>>,
    /// With the moment at which each wait began.
    wanted: RefCell<Vec<(Lock, u64)>>,
    prepared: RefCell<Vec<Commit>>,
}

impl Node {
    pub(super) fn new(number: u32, applied: usize) -> Rc<Self> {
        Rc::new(Node {
            number,
            applied: Shared::new(applied),
            ..Node::default()
        })
    }

    pub(super) fn is_up(&self) -> bool {
        self.health.get() == Health::Up
    }

    /// Whether its server runs and it has no void commit.
    pub(super) fn serves_as_peer(&self) -> bool {
        matches!(self.health.get(), Health::Up | Health::CutOff) && self.own_term.get().is_none()
    }

    pub(super) fn is_free(&self, object: Object, mode: Mode) -> bool {
        let wanted = Lock { object, mode, pid: 0 };
        !self.locks.borrow().iter().any(|it| it.excludes(&wanted))
    }

    pub(super) fn holders(&self, is_meant: impl Fn(Object) -> bool) -> Vec<u32> {
        let locks = self.locks.borrow();
        locks.iter().filter(|it| is_meant(it.object)).map(|it| it.pid).collect()
    }

    /// Whether the transaction of this process is open or prepared.
    pub(super) fn has(&self, pid: u32) -> bool {
        self.locks.borrow().iter().any(|it| it.pid == pid)
    }

    pub(super) fn has_voted(&self, id: Id) -> bool {
        !self.is_free(Object::Vote(id), Mode::Shared)
    }

    pub(super) fn has_waits(&self) -> bool {
        !self.wanted.borrow().is_empty()
    }

    /// Who waits, since when, and for whom.
    pub(super) fn waits(&self) -> Vec<(u32, u64, u32)> {
        let (locks, mut waits) = (self.locks.borrow(), Vec::new());
        for (wanted, since) in self.wanted.borrow().iter() {
            let blockers = locks.iter().filter(|it| it.excludes(wanted));
            waits.extend(blockers.map(|it| (wanted.pid, *since, it.pid)));
        }
        waits
    }

    pub(super) fn prepared(&self) -> Set {
        self.prepared.borrow().iter().fold(0, |all, it| all | bit(it.id))
    }

    pub(super) fn is_prepared(&self, pid: u32) -> bool {
        self.prepared.borrow().iter().any(|it| it.pid == pid)
    }

    /// What the commit of a prepared transaction would be.
    pub(super) fn find_prepared(&self, is_meant: impl Fn(&Commit) -> bool) -> Option<Commit> {
        self.prepared.borrow().iter().copied().find(is_meant)
    }

    pub(super) fn carrier(&self, id: Id) -> Option<Carrier> {
        self.carriers.borrow().iter().copied().find(|it| it.id == id)
    }

    /// Ends a prepared transaction, and returns what its commit would be.
    pub(super) fn take_prepared(&self, id: Id, commits: bool) -> Option<Commit> {
        let at = self.prepared.borrow().iter().position(|it| it.id == id)?;
        for carrier in self.carriers.borrow_mut().iter_mut().filter(|it| it.id == id) {
            carrier.has_committed = Some(commits);
        }
        let commit = self.prepared.borrow_mut().remove(at);
        self.release(commit.pid);
        Some(commit)
    }

    pub(super) fn crash(&self) {
        self.end_sessions(|pid| self.is_prepared(pid));
    }

    /// What a former writer does, with the prepared transactions that are not in doubt.
    pub(super) fn roll_back_all(&self, is_in_doubt: impl Fn(Id) -> bool) {
        let committing = self.holders(|it| it == Object::Committing);
        for id in ids(self.prepared()).filter(|id| !is_in_doubt(*id)) {
            self.take_prepared(id, false);
        }
        self.end_sessions(|pid| committing.contains(&pid) || self.is_prepared(pid));
    }

    fn end_sessions(&self, keeps_locks: impl Fn(u32) -> bool) {
        self.run.update(|run| run + 1);
        self.wanted.take();
        self.locks.borrow_mut().retain(|it| keeps_locks(it.pid));
    }

    fn release(&self, pid: u32) {
        self.locks.borrow_mut().retain(|it| it.pid != pid);
        self.wanted.borrow_mut().retain(|(it, _)| it.pid != pid);
    }
}

/// A process in one transaction. That is rolled back when this is dropped, unless it is prepared.
pub(super) struct Session {
    pub(super) node: Rc<Node>,
    pub(super) pid: u32,
    run: usize,
}

impl Session {
    pub(super) fn new(node: &Rc<Node>, pid: u32) -> Self {
        Session {
            node: Rc::clone(node),
            run: node.run.get(),
            pid,
        }
    }

    pub(super) fn is_alive(&self) -> bool {
        self.run == self.node.run.get()
    }

    pub(super) fn try_lock(&self, object: Object, mode: Mode) -> bool {
        let (wanted, mut locks) = (self.lock(object, mode), self.node.locks.borrow_mut());
        let is_granted = self.is_alive() && !locks.iter().any(|it| it.excludes(&wanted));
        if is_granted {
            locks.push(wanted);
            self.node.wanted.borrow_mut().retain(|(it, _)| it.pid != self.pid);
        }
        is_granted
    }

    /// Shows the wait, until the lock is granted or the transaction ends.
    pub(super) fn wants(&self, object: Object, mode: Mode, now: u64) {
        self.node.wanted.borrow_mut().push((self.lock(object, mode), now));
    }

    /// What its own server finds.
    pub(super) fn is_deadlocked(&self) -> bool {
        let (waits, mut reached, mut at) = (self.node.waits(), vec![self.pid], 0);
        while let Some(&pid) = reached.get(at) {
            for (_, _, blocker) in waits.iter().filter(|(waiter, ..)| *waiter == pid) {
                if *blocker == self.pid {
                    return true;
                } else if !reached.contains(blocker) {
                    reached.push(*blocker);
                }
            }
            at += 1;
        }
        false
    }

    pub(super) fn prepare(&self, commit: Commit) {
        self.try_lock(Object::Part(commit.id), Mode::Exclusive);
        self.node.prepared.borrow_mut().push(commit);
    }

    /// Gives up its locks, unless it is prepared.
    pub(super) fn end(&self) {
        if !self.node.is_prepared(self.pid) {
            self.node.release(self.pid);
        }
    }

    const fn lock(&self, object: Object, mode: Mode) -> Lock {
        let pid = self.pid;
        Lock { object, mode, pid }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.end();
    }
}
