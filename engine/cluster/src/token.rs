//! Tokens with which new nodes join.

use serde::{Deserialize, Serialize};
use synapse_engine_identity::{NodeId, Origin};

/// The digest of a join token, 64 hexadecimal digits. The token itself is in no log and on no disk.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, derive_more::Display)]
#[serde(transparent)]
pub struct TokenDigest(pub String);

/// What a join token allows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Token {
    /// The name that the node must have. `None` allows any that is free.
    pub node: Option<NodeId>,
    /// When it expires, in seconds since the Unix epoch.
    pub expires_at: u64,
    /// The node that has used it. A token is good for one node, which may use it again if it was interrupted.
    pub used_by: Option<Origin>,
}
