//! What is known of a transaction's commit.

use synapse_shard_classify::Effect;

use crate::backend::Answer;
use crate::requests::{Sent, Stalled};
use crate::state::Status;
use crate::wire::Response;
use crate::{Binding, Relay};

/// No setting of the session changes the form of these values.
pub(crate) const COMMIT_ID: &str =
    "SELECT pg_catalog.pg_current_xact_id_if_assigned(), pg_catalog.pg_current_wal_insert_lsn()";
/// By this lock a writer holds commits back, while a read of several cells takes its snapshots.
const AWAITS_READS: &str = ", CASE WHEN pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL \
    THEN pg_catalog.pg_advisory_xact_lock_shared(1400456200, 10) END";
/// Only a warning tells that a commit has not waited for its quorum, so the session must not turn warnings off.
pub(crate) const WARNED: &str = " WHERE pg_catalog.current_setting('client_min_messages') OPERATOR(pg_catalog.<>) 'error' \
    OR pg_catalog.set_config('client_min_messages', 'warning', true) IS NOT NULL";

/// By this a transaction is found again after its connection is lost. A server that has crashed may give the id to another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitId {
    /// Its id, with the epoch.
    pub xid: u64,
    /// A position in the WAL before its commit.
    pub lsn: u64,
    /// Whether it is void unless it reaches a quorum.
    pub provisional: bool,
}

impl CommitId {
    /// From the values of a row. `None` for a transaction that has changed nothing.
    pub fn read<'a>(mut values: impl Iterator<Item = Option<&'a str>>) -> Option<Self> {
        let (xid, (high, low)) = (values.next()??, values.next()??.split_once('/')?);
        Some(CommitId {
            xid: xid.parse().ok()?,
            lsn: u64::from_str_radix(&format!("{high}{low:0>8}"), 16).ok()?,
            provisional: values.next().flatten() == Some("t"),
        })
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Commit {
    /// Nothing has been sent that could commit a change.
    #[default]
    NotSent,
    /// The commit id has been asked for.
    Asked,
    /// The server has answered. A transaction without a commit id has changed nothing.
    Cleared(Option<CommitId>),
    /// The commit is on its way.
    Sent(CommitId),
    /// Something may have committed that no commit id names.
    Blind,
    /// The endpoint has committed it in several cells.
    Done,
}

impl Commit {
    pub(crate) fn answered(row: Response<'_>) -> Self {
        match CommitId::read(row.values()) {
            None if row.values().next() != Some(None) => Commit::Blind,
            commit_id => Commit::Cleared(commit_id),
        }
    }

    pub(crate) fn may_have_happened(self) -> bool {
        matches!(self, Commit::Sent(_) | Commit::Blind | Commit::Done)
    }
}

impl Relay {
    /// Whether the client's own texts of this transaction may have done what cannot be prepared. The server knows the rest.
    #[must_use]
    pub fn may_notify(&self) -> bool {
        let is_word = |it: &[u8]| it.eq_ignore_ascii_case(b"notify") || it.eq_ignore_ascii_case(b"listen");
        self.output.unrecorded.is_some() || self.input.windows(6).any(is_word)
    }
}

impl Binding<'_> {
    /// A statement is about to be sent.
    pub(crate) fn runs(&mut self, effect: Effect) -> Sent {
        let (block, is_first) = (self.relay.exchange.block, self.relay.exchange.last.is_none());
        self.relay.transaction.utility |= effect == Effect::Utility;
        match (effect, block) {
            (Effect::Read | Effect::Local, _) | (Effect::Begin, Status::Failed) => {}
            (Effect::Begin, _) => {
                (self.relay.exchange.block, self.relay.exchange.is_implicit) = (Status::InBlock, false)
            }
            (Effect::Commit, Status::Failed) if is_first => self.ends_block(),
            (Effect::Rollback, _) => self.ends_block(),
            (Effect::Unknown, _) | (Effect::Utility, Status::Idle) | (Effect::Commit, Status::Failed) => {
                self.has_same_answers()?;
                self.relay.transaction.commit = Commit::Blind;
                self.relay.exchange.block = Status::Idle;
                self.relay.transaction.wrote = true;
            }
            (Effect::Write | Effect::Utility, _) => self.relay.transaction.wrote = true,
            (Effect::Commit, _) => {
                self.before_commit()?;
                self.relay.exchange.owed =
                    matches!(self.relay.transaction.commit, Commit::Sent(_)).then(|| b"COMMIT\0".to_vec());
                self.ends_block();
            }
        }
        self.relay.exchange.last = Some(effect);
        Ok(())
    }

    fn ends_block(&mut self) {
        (self.relay.transaction.wrote, self.relay.exchange.block) = (false, Status::Idle);
    }

    /// The law **id first**. It costs a round trip. In return, what was sent to a frozen server has surely not committed.
    pub(crate) fn before_commit(&mut self) -> Sent {
        match self.relay.transaction.commit {
            Commit::NotSent if self.relay.transaction.wrote => {
                for sql in self.told_with_commit() {
                    self.insert(&sql, Answer::Hidden);
                }
                self.insert(&[COMMIT_ID, &self.mark(), WARNED].concat(), Answer::CommitId);
                self.relay.transaction.commit = Commit::Asked;
                self.drain()
            }
            Commit::Asked => Err(Stalled),
            Commit::Cleared(commit_id) => {
                self.drain()?;
                self.has_same_answers()?;
                self.relay.transaction.commit = commit_id.map_or(Commit::NotSent, Commit::Sent);
                Ok(())
            }
            Commit::NotSent | Commit::Sent(_) | Commit::Blind | Commit::Done => Ok(()),
        }
    }

    /// What makes the commit of one cell provisional, if it is to be, and lets reads of several cells hold it back.
    pub(crate) fn mark(&self) -> String {
        let provisional = match (self.backend.provisional, self.relay.transaction.utility) {
            (false, _) => "",
            (true, false) => ", synapse.provisional(false)",
            (true, true) => ", synapse.provisional(true)",
        };
        [provisional, if self.relay.map.is_some() { AWAITS_READS } else { "" }].concat()
    }

    /// The law **same answers**.
    fn has_same_answers(&mut self) -> Sent {
        if self.relay.output.is_repeating() {
            self.drain()?;
            self.relay.output.diverged = true;
            return Err(Stalled);
        }
        Ok(())
    }

    /// One commit id cannot tell how far an exchange has got behind its commit.
    pub(crate) fn goes_on_after_commit(&mut self) {
        if self.relay.transaction.commit.may_have_happened() {
            self.relay.transaction.commit = Commit::Blind;
        }
    }
}
