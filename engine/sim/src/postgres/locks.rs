//! Table locks, granted in the order of the requests, and the graph of who waits for whom (lock.c, deadlock.c).

use std::collections::{BTreeMap, BTreeSet};

use super::schema::Table;
use super::server::Server;
use super::session::{Kind, SessionId, Wait};
use super::xact::Status;

/// The mode of a table lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mode {
    RowExclusive,
    AccessExclusive,
}

impl Mode {
    fn conflicts(self, other: Mode) -> bool {
        self == Mode::AccessExclusive || other == Mode::AccessExclusive
    }
}

/// One table's lock.
#[derive(Clone, Debug, Default)]
pub(crate) struct TableLock {
    holders: BTreeMap<SessionId, Mode>,
    queue: Vec<(SessionId, Mode)>,
}

impl TableLock {
    /// Takes the lock, or joins the queue. Returns whether the lock is held.
    pub(crate) fn take(&mut self, session: SessionId, mode: Mode) -> bool {
        if self.holders.get(&session).is_some_and(|held| *held >= mode) {
            return true;
        }
        if self.ahead(session, mode).is_empty() {
            self.queue.retain(|(waiter, _)| *waiter != session);
            self.holders.insert(session, mode);
            return true;
        }
        if !self.queue.iter().any(|(waiter, _)| *waiter == session) {
            self.queue.push((session, mode));
        }
        false
    }

    /// The sessions that `session` has to wait for.
    pub(crate) fn ahead(&self, session: SessionId, mode: Mode) -> BTreeSet<SessionId> {
        let others =
            |(other, held): (&SessionId, &Mode)| (*other != session && mode.conflicts(*held)).then_some(*other);
        let mut ahead: BTreeSet<SessionId> = self.holders.iter().filter_map(others).collect();
        // A session that already holds a weaker lock passes the queue. Otherwise it would wait for those that wait for
        // it.
        if !self.holders.contains_key(&session) {
            let before = self.queue.iter().take_while(|(waiter, _)| *waiter != session);
            ahead.extend(
                before
                    .filter(|(_, theirs)| mode.conflicts(*theirs))
                    .map(|(waiter, _)| *waiter),
            );
        }
        ahead
    }

    pub(crate) fn wanted(&self, session: SessionId) -> Option<Mode> {
        self.queue
            .iter()
            .find(|(waiter, _)| *waiter == session)
            .map(|(_, mode)| *mode)
    }

    pub(crate) fn release(&mut self, session: SessionId) {
        self.holders.remove(&session);
        self.queue.retain(|(waiter, _)| *waiter != session);
    }

    pub(crate) fn leave_queue(&mut self, session: SessionId) {
        self.queue.retain(|(waiter, _)| *waiter != session);
    }
}

impl Server {
    /// Whether `session` is part of a deadlock.
    pub(crate) fn deadlocked(&self, session: SessionId) -> bool {
        let mut seen = BTreeSet::new();
        let mut next = self.blockers(session);
        while let Some(other) = next.pop() {
            if other == session {
                return true;
            }
            if seen.insert(other) {
                next.extend(self.blockers(other));
            }
        }
        false
    }

    /// Whether a session waits for a lock while a commit waits for a quorum.
    pub(crate) fn quorum_blocks(&self, session: SessionId) -> bool {
        let mut running = self.sessions.values().filter_map(|session| session.running.as_ref());
        running.any(|it| matches!(it.wait, Some(Wait::Quorum(_)))) && !self.blockers(session).is_empty()
    }

    /// Whether a transaction of an application has a lock on the table.
    pub(crate) fn is_in_use(&self, table: Table) -> bool {
        let mut holders = self.locks[table.index()].holders.keys();
        holders.any(|id| self.sessions[id].kind == Kind::Application)
    }

    /// The sessions that block `session`.
    pub(crate) fn blockers(&self, session: SessionId) -> Vec<SessionId> {
        let running = self.sessions.get(&session).and_then(|s| s.running.as_ref());
        match running.and_then(|running| running.wait) {
            None | Some(Wait::Flush(_) | Wait::Quorum(_)) => Vec::new(),
            Some(Wait::Table(table)) => self.table_blockers(session, table),
            Some(Wait::Xact(xid)) => match self.xacts.status(xid) {
                Status::Running { top } => self
                    .sessions
                    .iter()
                    .filter(|(_, s)| s.top() == Some(top))
                    .map(|(id, _)| *id)
                    .collect(),
                Status::Committed { .. } | Status::Aborted => Vec::new(),
            },
        }
    }

    fn table_blockers(&self, session: SessionId, table: Table) -> Vec<SessionId> {
        let lock = &self.locks[table.index()];
        lock.wanted(session)
            .map(|mode| lock.ahead(session, mode).into_iter().collect())
            .unwrap_or_default()
    }
}
