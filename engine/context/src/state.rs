//! What a node remembers outside of its journal and its database: `node.json`.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use synapse_engine_identity::{CellName, Incarnation, NodeId, Origin, VersionVector};
use synapse_wal_types::Lsn;

use crate::config::Config;
use crate::error::Error;
use crate::provisional::{OwnTerm, Voided};
use crate::{clock, files};

/// `node.json` in the data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct State {
    /// The cluster's name.
    pub cluster: String,
    /// This node.
    pub node: NodeId,
    /// The cell whose rows it holds.
    #[serde(default, skip_serializing_if = "CellName::is_main")]
    pub cell: CellName,
    /// This node's incarnation. A new data directory begins a new one.
    pub incarnation: Incarnation,
    /// The secret in the prefix of the applier's markers. Whoever knows it and may write messages into the WAL can keep
    /// writes from the peers.
    #[serde(rename = "seal")]
    pub(crate) marker_secret: String,
    /// The node's place among the nodes, from 0. It decides which windows of every sequence belong to this node.
    pub ordinal: u16,
    /// Whether this incarnation has begun to set up its database. The database held no node's set-up before that.
    pub set_up: bool,
    /// Whether the slot was created. From then on a missing slot is an error.
    pub slot_created: bool,
    /// Where the slot began, and with it this node's log.
    pub start: synapse_wal_types::Lsn,
    /// Peers to which shipping is paused until an operator resumes it.
    pub held: BTreeSet<NodeId>,
    /// How far the node has come in joining the cluster.
    pub join: Join,
    /// Its term as the writer, if commits were provisional in it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub term: Option<OwnTerm>,
    /// The void commits that the journal may still hold.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub voided: Vec<Voided>,
    /// The writes that rows may already have which an undo has fetched from a peer. `None` once they are applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fetched_up_to: Option<VersionVector>,
    /// Whether the cluster has change feeds. The journal has to know that before the metadata log is open.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_feeds: bool,
}

/// The steps by which a node becomes a member. Each is durable, and after a crash the node goes on from the last one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "kebab-case")]
pub enum Join {
    /// The node has not decided yet whether it begins empty or copies another node.
    New {
        /// The node to copy, if an operator has named one.
        from: Option<NodeId>,
        /// Whether no replicated table held a row when the node's stream began. All rows that came since are in the
        /// stream.
        born_empty: bool,
    },
    /// An operator has said that the rows here are deleted and that this node is copied from another.
    Replacing {
        /// The node that it is copied from.
        from: NodeId,
    },
    /// The tables are being copied from another node. This node's own stream begins when that is done.
    Copying {
        /// The node that it is copied from.
        from: NodeId,
        /// From where this node follows each origin's journal. It is set with the first snapshot.
        begins: Option<Vec<(Origin, Lsn)>>,
        /// The tables that have been copied so far.
        #[serde(flatten)]
        copies: Copies,
    },
    /// The node is the first of its cell, and gets the roles and the schema of `main`. Its own stream begins afterwards.
    TakingSchema,
    /// All tables are copied. The node reads the journals up to the positions of the copies, without writing what the
    /// copies already contain.
    Passing(Copies),
    /// The node is a member. `whole_for` is set if it began empty, as all members did, so that the journals hold
    /// everything.
    Joined {
        /// The number of members then.
        whole_for: Option<usize>,
    },
}

/// Tables that were copied.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Copies {
    /// The copied tables.
    pub tables: Vec<Copied>,
    /// The last transactions that any of the copies contains.
    pub target: VersionVector,
}

/// A table that was copied, and which transactions its copy contains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copied {
    /// The schema.
    pub schema: String,
    /// The table.
    pub table: String,
    /// The transactions that its rows contain, for every origin.
    pub context: VersionVector,
}

impl Join {
    /// The state of a node that is being set up.
    pub(crate) const fn new() -> Self {
        Join::New {
            from: None,
            born_empty: false,
        }
    }

    /// Whether peers may follow this node's own stream, now or once it is a member.
    pub const fn streams(&self) -> bool {
        match self {
            Join::Passing(_) | Join::Joined { .. } => true,
            Join::New { .. } | Join::Replacing { .. } | Join::Copying { .. } | Join::TakingSchema => false,
        }
    }
}

const NAME: &str = "node.json";

impl State {
    /// Reads the state from the data directory, or begins a new incarnation if there is none.
    ///
    /// # Errors
    /// When the directory belongs to another node, or cannot be read or written.
    pub fn load_or_begin(config: &Config) -> Result<State, Error> {
        let dir = &config.node.data_dir;
        if let Some(state) = State::load(dir).map_err(Error::file("read node.json in", dir))? {
            if state.node != config.node.name || state.cluster != config.cluster.name.to_string() {
                return Err(Error::Refused(format!(
                    "{} belongs to node {} of cluster {}; hint: [node] data-dir names another node's directory",
                    dir.display(),
                    state.node,
                    state.cluster
                )));
            }
            if state.cell != config.node.cell {
                return Err(Error::Refused(format!(
                    "{} has the rows of cell {cell}, and [node] cell is {}; hint: set it to \"{cell}\". To change its \
                     cell, remove the node, and let it join with a new data directory and an empty database",
                    state.node,
                    config.node.cell,
                    cell = state.cell
                )));
            }
            return Ok(state);
        }
        if dir.join("PG_VERSION").exists() {
            return Err(Error::Refused(format!(
                "{} is the data directory of a PostgreSQL server; hint: [node] data-dir needs a directory of its own",
                dir.display()
            )));
        }
        let state = State {
            cluster: config.cluster.name.to_string(),
            node: config.node.name,
            cell: config.node.cell,
            incarnation: clock::now_incarnation(),
            marker_secret: format!("{:032x}", rand::random::<u128>()),
            ordinal: ordinal(config),
            set_up: false,
            slot_created: false,
            start: synapse_wal_types::Lsn::ZERO,
            held: Default::default(),
            join: Join::new(),
            term: None,
            voided: Vec::new(),
            fetched_up_to: None,
            has_feeds: false,
        };
        state.save(dir).map_err(Error::file("write node.json in", dir))?;
        Ok(state)
    }

    /// Reads the state. Returns `None` if this node has never been set up.
    pub fn load(data_dir: &Path) -> io::Result<Option<Self>> {
        files::read_json(&data_dir.join(NAME))
    }

    /// This node in its present incarnation.
    pub const fn origin(&self) -> Origin {
        Origin {
            node: self.node,
            incarnation: self.incarnation,
        }
    }

    /// Replaces the file atomically and durably.
    pub(crate) fn save(&self, data_dir: &Path) -> io::Result<()> {
        let text = serde_json::to_string_pretty(self)? + "\n";
        files::replace(data_dir, NAME, 0o600, text.as_bytes())
    }
}

/// The place of this node's address in the sorted list of all addresses. As a rule every node arrives at the same
/// order. If two nodes still have the same place, one takes another when they hear of each other (`sequences`).
fn ordinal(config: &Config) -> u16 {
    let own = config
        .cluster
        .advertise
        .clone()
        .unwrap_or_else(|| config.cluster.listen.to_string());
    let before = config.cluster.join.iter().filter(|peer| **peer < own).count();
    u16::try_from(before).unwrap_or(u16::MAX)
}

#[cfg(test)]
mod tests;
