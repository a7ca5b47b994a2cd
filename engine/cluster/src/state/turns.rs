//! What the members know of a writer's last turn to change the schema (decision 38).
//!
//! - **A turn ends with its term**, unless it has asked to commit before. The metadata log orders that request and the next term.
//! - **No write meets a late commit.** The next writer fences the tables of a turn that has asked, until it knows the outcome.

use serde::{Deserialize, Serialize};
use synapse_engine_identity::{CellName, NodeId, Origin};
use synapse_wal_types::Lsn;

use super::State;
use crate::terms::Terms;

/// The setting `turn/NODE`. It is stored as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TurnRecord {
    /// The writer.
    pub holder: Origin,
    /// The transaction there.
    pub xid: i64,
    /// The term in which it got the turn.
    pub epoch: u64,
    /// `None` until it asks to commit.
    pub commit: Option<TurnCommit>,
}

/// A commit that no failover can make void.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TurnCommit {
    /// The tables that it has written, as SQL.
    pub tables: Vec<String>,
    /// A position of its node before it.
    pub after: Lsn,
    /// Its node's last transaction, once it has ended and a majority has that one.
    pub last: Option<Lsn>,
}

impl TurnRecord {
    /// The name of a node's setting.
    #[must_use]
    pub fn name(node: NodeId) -> String {
        format!("turn/{node}")
    }

    /// The value of the setting.
    #[must_use]
    pub fn text(&self) -> String {
        serde_json::to_string(self).expect("names and numbers always encode")
    }

    /// Whether its term lasts.
    #[must_use]
    pub fn may_commit(&self, terms: &Terms) -> bool {
        terms
            .open()
            .is_some_and(|it| (it.writer, it.epoch) == (self.holder, self.epoch))
    }

    /// Once its term has ended: the position of its node up to which all is applied that it will ever commit.
    #[must_use]
    pub fn end(&self, terms: &Terms) -> Option<Lsn> {
        let end = terms.end(self.holder, self.epoch)?;
        self.commit.as_ref().map_or(Some(end), |it| it.last)
    }
}

impl State {
    /// The last turn that this member has had as the writer, unless it has had one since as another node.
    #[must_use]
    pub fn turn_of(&self, holder: Origin) -> Option<TurnRecord> {
        let record: TurnRecord = serde_json::from_str(self.setting(&TurnRecord::name(holder.node))?).ok()?;
        Some(record).filter(|it| it.holder == holder)
    }

    /// The name and value of the setting by which a member says that its daemon and its database know carriers.
    #[must_use]
    pub fn carrier_setting(member: Origin) -> (String, String) {
        (format!("carries/{}", member.node), member.to_string())
    }

    /// Whether all members of a cell have said so.
    #[must_use]
    pub fn carries(&self, cell: CellName) -> bool {
        self.members(cell).origins().all(|it| self.knows_carriers(it))
    }

    /// Whether this one has.
    #[must_use]
    pub fn knows_carriers(&self, member: Origin) -> bool {
        let (name, value) = State::carrier_setting(member);
        self.setting(&name) == Some(&value)
    }

    /// The same for loans of the numbers of sequences.
    #[must_use]
    pub fn loan_setting(member: Origin) -> (String, String) {
        (format!("lends/{}", member.node), member.to_string())
    }

    /// Whether this member knows loans.
    #[must_use]
    pub fn knows_loans(&self, member: Origin) -> bool {
        let (name, value) = State::loan_setting(member);
        self.setting(&name) == Some(&value)
    }
}

#[cfg(test)]
mod tests;
