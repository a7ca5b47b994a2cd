//! The commands of the metadata log.

use serde::{Deserialize, Serialize};
use synapse_engine_identity::{CellName, Fingerprint, NodeId, Origin};
use synapse_engine_replication::MemberChange;
use synapse_wal_types::Lsn;

use crate::{Authority, Certified, LeaseName, Token, TokenDigest};

/// One change of the cluster's state.
///
/// Commands are stored as JSON. A field or a command that is added later needs a new [`Command::VERSION`]: a program
/// that does not know it must not go on as if nothing had happened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Command {
    /// The cluster begins with these members.
    Found(Founding),
    /// Members join and leave. Each change counts in the cell of the nodes that it names, and a join in `main`.
    Member(MemberChange),
    /// A member is removed because it was away for too long: the others cannot keep what it lacks any more. It is filled
    /// again when it comes back.
    GiveUp(Origin),
    /// How a member describes itself.
    Describe {
        /// The member.
        node: NodeId,
        /// What is known of it from now on.
        profile: Profile,
    },
    /// Applications are sent to other members from now on, or again to this one.
    Drain {
        /// The member.
        node: NodeId,
        /// Whether it is drained.
        drained: bool,
    },
    /// Allows nodes to join with a token.
    AddToken {
        /// The digest of the token. Only its owner has the token.
        digest: TokenDigest,
        /// What it allows.
        token: Token,
    },
    /// A token is worth nothing any more.
    DropToken {
        /// The digest of the token.
        digest: TokenDigest,
    },
    /// A node uses a token: it may have a certificate under its name, and join.
    Enroll {
        /// The digest of the token.
        digest: TokenDigest,
        /// The node.
        node: Origin,
        /// The time, in seconds since the Unix epoch, by the clock of the member that proposes this.
        at: u64,
    },
    /// A node takes a lease.
    TakeLease {
        /// The lease.
        lease: LeaseName,
        /// The node that takes it.
        by: Origin,
        /// Epoch and renewals of the lease that `by` has seen run out, or of its own. `None` if nobody has held it.
        seen: Option<(u64, u64)>,
        /// For how long each renewal is valid.
        valid_ms: u32,
    },
    /// The holder of a lease needs it for longer.
    RenewLease {
        /// The lease.
        lease: LeaseName,
        /// The epoch of its holder.
        epoch: u64,
        /// The number of this renewal. Each is one more than the one before.
        renewal: u64,
    },
    /// The holder of a lease does not need it any more.
    ReleaseLease {
        /// The lease.
        lease: LeaseName,
        /// The epoch of its holder.
        epoch: u64,
    },
    /// A setting that is the same on all nodes.
    Set {
        /// Its name.
        name: String,
        /// Its value; `None` for its default.
        value: Option<String>,
    },
    /// A new authority certifies nodes. Since version 2, like the commands below.
    AddAuthority {
        /// The authority.
        authority: Authority,
        /// The last one that the proposer knows.
        after: Option<Fingerprint>,
    },
    /// A member says which certificate it shows, and which authorities it trusts.
    Certify {
        /// The member.
        node: NodeId,
        /// What it says.
        now: Certified,
        /// The time, in seconds since the Unix epoch, by its clock.
        at: u64,
    },
    /// A member is asked for a new certificate.
    Renew {
        /// The member.
        node: NodeId,
    },
    /// A certificate is not accepted any more.
    Revoke {
        /// The certificate.
        certificate: Fingerprint,
        /// When it expires by itself, in seconds since the Unix epoch.
        expires_at: u64,
    },
    /// The holder of the writer lease ends the term before its own. Since version 3.
    BeginTerm {
        /// The lease.
        lease: LeaseName,
        /// The epoch of its holder.
        epoch: u64,
        /// How far it has inherited the stream of the writer before it.
        inherited: Lsn,
    },
    /// A node joins another cell than `main`. The first one begins that cell. Since version 4.
    JoinCell {
        /// The node.
        node: Origin,
        /// The cell.
        cell: CellName,
    },
    /// A node joins a cluster with cells whose places are taken. It, or its new cell, gets a place beyond them, which has no
    /// range of any sequence. Since version 5.
    JoinWithoutRange {
        /// The node.
        node: Origin,
        /// The cell.
        cell: CellName,
    },
    /// A node that has the restored rows of a lost cell becomes its only member. Since version 6.
    BeginAgain {
        /// The node.
        node: Origin,
        /// The cell. It may have ended.
        cell: CellName,
    },
}

impl Command {
    /// The version of the commands that this program knows. All members must know a command before it is proposed.
    pub const VERSION: u16 = 6;
    /// The version from which on members keep the homes of shards.
    pub const HOMES: u16 = 6;
    /// The version from which on members know that a cell can begin again.
    pub const BEGIN_AGAIN: u16 = 6;
    /// The version from which on members know places without a range.
    pub const WITHOUT_RANGE: u16 = 5;
    /// The version from which on members know cells.
    pub const CELLS: u16 = 4;
    /// The version from which on members know terms, and provisional commits in blocks.
    pub const TERMS: u16 = 3;
    /// The version from which on members know authorities and certificates.
    pub const TRUST: u16 = 2;

    /// The command by which a node joins a cell. Members of all versions know the one for `main`.
    #[must_use]
    pub const fn join(node: Origin, cell: CellName) -> Self {
        if cell.is_main() {
            Command::Member(MemberChange::Join(node))
        } else {
            Command::JoinCell { node, cell }
        }
    }
}

/// The beginning of a cluster's metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Founding {
    /// The members, each with its place among the nodes.
    pub members: Vec<(Origin, u16, Profile)>,
    /// How many places there are: the greatest number of nodes.
    pub places: u16,
}

/// How a member describes itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Profile {
    /// Where its peers reach it: `host:port`.
    pub address: String,
    /// The version of the commands that its program knows.
    pub commands: u16,
}
