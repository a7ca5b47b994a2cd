//! The text with which a new node joins.

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use synapse_engine_cluster::TokenDigest;
use synapse_engine_identity::{CellName, Fingerprint};
use synapse_engine_transport::ClusterName;

/// What the text begins with. The number is its version.
const MARK: &str = "synapse1-";

/// All that a new node needs to find the cluster, to recognise it, and to be let in once.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
pub struct JoinToken {
    /// The cluster.
    pub cluster: ClusterName,
    /// Where its members are reached.
    pub addresses: Vec<String>,
    #[debug(skip)]
    authorities: Vec<[u8; 32]>,
    #[debug(skip)]
    secret: [u8; 16],
    /// The cell that the node is for, if one was named. It follows the other fields, where earlier versions ignore it.
    #[serde(skip)]
    pub cell: Option<CellName>,
}

/// The secret of a token that is yet to be made.
#[derive(Clone, Copy, Serialize, Deserialize, derive_more::Debug)]
pub struct Secret(#[debug(skip)] [u8; 16]);

impl Secret {
    /// A new one.
    #[must_use]
    pub fn random() -> Self {
        Secret(rand::random())
    }

    /// What the members have to know. Anybody may see it.
    #[must_use]
    pub fn digest(self) -> String {
        digest(self.0).0
    }
}

/// The text is not a join token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidToken {
    /// It begins differently.
    #[error(
        "this is not a join token: it does not begin with {MARK}; hint: `synapsectl node add` on a member prints one"
    )]
    Other,
    /// Something is missing or changed.
    #[error("the join token is damaged; hint: copy the whole line that `synapsectl node add` has printed")]
    Damaged,
}

impl JoinToken {
    /// A new token. It lets nobody in before the members know its secret.
    #[must_use]
    pub fn new(cluster: ClusterName, addresses: Vec<String>, authorities: &[Fingerprint]) -> Self {
        JoinToken {
            cluster,
            addresses,
            authorities: authorities.iter().map(|authority| authority.0).collect(),
            secret: rand::random(),
            cell: None,
        }
    }

    /// The same way into the cluster, for a node that has chosen its secret itself.
    #[must_use]
    pub fn with(self, Secret(secret): Secret, cell: CellName) -> Self {
        let cell = Some(cell);
        JoinToken { secret, cell, ..self }
    }

    /// The authorities of which a member has a certificate.
    #[must_use]
    pub fn authorities(&self) -> Vec<Fingerprint> {
        self.authorities.iter().copied().map(Fingerprint).collect()
    }

    /// What shows to a member that somebody has this token.
    #[must_use]
    pub(crate) const fn secret(&self) -> [u8; 16] {
        self.secret
    }
}

/// What the members know of a secret.
pub(crate) fn digest(secret: [u8; 16]) -> TokenDigest {
    TokenDigest(blake3::hash(&secret).to_hex().to_string())
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = postcard::to_vec(self).expect("names and numbers always encode");
        bytes.extend(self.cell.iter().flat_map(|cell| cell.as_str().bytes()));
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        write!(f, "{MARK}{}", URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl FromStr for JoinToken {
    type Err = InvalidToken;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim().strip_prefix(MARK).ok_or(InvalidToken::Other)?;
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| InvalidToken::Damaged)?;
        let (body, sum) = bytes.split_last_chunk::<4>().ok_or(InvalidToken::Damaged)?;
        if crc32fast::hash(body).to_le_bytes() != *sum {
            return Err(InvalidToken::Damaged);
        }
        let (token, cell): (JoinToken, _) = postcard::take_from_bytes(body).map_err(|_| InvalidToken::Damaged)?;
        let cell = (!cell.is_empty()).then(|| String::from_utf8_lossy(cell).parse());
        let cell = cell.transpose().map_err(|_| InvalidToken::Damaged)?;
        Ok(JoinToken { cell, ..token })
    }
}

#[cfg(test)]
mod tests;
