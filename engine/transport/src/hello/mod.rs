//! HELLO: the identity of a node, and the reasons for refusing a peer.
//!
//! On the wire: magic (8 bytes), protocol version (u16 little-endian), then the rest in postcard. The first ten bytes
//! never change, so that nodes with incompatible versions can report that. The version there is the lowest that the node
//! speaks, because nodes of version 1 accept no other. All versions stand behind the version of the program:
//! `0.2.0+protocols.1-2`. A node of another cell than `main` appends its cell, so programs that know no cells refuse it.

use std::fmt;
use std::str::FromStr;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use synapse_engine_identity::{CellName, Incarnation, NodeId};

use crate::cert::{ClusterName, PeerName};
use crate::{Error, ErrorClass};

const MAGIC: [u8; 8] = *b"SYNAPSE\0";
/// The versions of the protocol that this program speaks.
pub const PROTOCOLS: Protocols = Protocols { first: 1, last: 2 };
/// The longest text of a refusal that is kept, in bytes.
const TEXT_MAX: usize = 1024;
/// The longest software version that is sent, in bytes, and the longest that is accepted, with the protocols.
const SOFTWARE_MAX: (usize, usize) = (40, 64);
/// What stands between the version of the program and those of the protocol.
const PROTOCOLS_MARK: &str = "+protocols.";

/// Versions of the protocol that a node speaks. A link speaks the highest that both nodes know.
///
/// 1. Blocks, heartbeats and requests.
/// 2. Acknowledgements carry messages of the metadata log. Nodes of version 1 do not read acknowledgements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{first}-{last}")]
pub struct Protocols {
    first: u16,
    last: u16,
}

impl Protocols {
    /// The highest version that both know.
    #[must_use]
    pub fn common(self, other: Protocols) -> Option<u16> {
        let last = self.last.min(other.last);
        (last >= self.first.max(other.first)).then_some(last)
    }
}

impl FromStr for Protocols {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (first, last) = text.split_once('-').ok_or(())?;
        let number = |text: &str| text.parse().map_err(|_| ());
        let (first, last) = (number(first)?, number(last)?);
        if first <= last {
            Ok(Protocols { first, last })
        } else {
            Err(())
        }
    }
}

/// The identity of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// Version of the program, for people to read; at most 40 bytes.
    pub software: String,
    /// The versions of the protocol that it speaks.
    pub protocols: Protocols,
    /// Its cluster.
    pub cluster: ClusterName,
    /// Its cell. Blocks go only to nodes of the same one.
    pub cell: CellName,
    /// Its name.
    pub node: NodeId,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// Major version of its PostgreSQL.
    pub pg_major: u16,
}

/// [`Hello`] as it is sent in version 1, after magic and version.
#[derive(Serialize, Deserialize)]
struct HelloV1 {
    software: String,
    cluster: String,
    node: String,
    incarnation: u32,
    pg_major: u16,
}

impl Hello {
    /// The payload of a HELLO frame.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let body = HelloV1 {
            software: format!(
                "{}{PROTOCOLS_MARK}{}",
                clip(&self.software, SOFTWARE_MAX.0),
                self.protocols
            ),
            cluster: self.cluster.to_string(),
            node: self.node.to_string(),
            incarnation: self.incarnation.0,
            pg_major: self.pg_major,
        };
        let mut out = BytesMut::new();
        out.put_slice(&MAGIC);
        out.put_u16_le(self.protocols.first);
        out.put_slice(&postcard::to_vec(&body).expect("strings and numbers always encode"));
        if !self.cell.is_main() {
            out.put_slice(&postcard::to_vec(&self.cell).expect("a string always encodes"));
        }
        out.freeze()
    }

    /// Decodes the payload of a HELLO frame.
    ///
    /// # Errors
    /// [`Refusal::Version`] or [`Refusal::Malformed`].
    pub fn decode(payload: &[u8]) -> Result<Self, Refusal> {
        let (magic, rest) = payload
            .split_first_chunk::<8>()
            .ok_or(Refusal::malformed("too short"))?;
        if *magic != MAGIC {
            return Err(Refusal::malformed("wrong magic"));
        }
        let (version, body) = rest.split_first_chunk::<2>().ok_or(Refusal::malformed("too short"))?;
        let theirs = u16::from_le_bytes(*version);
        let refused = Refusal::Version {
            ours: PROTOCOLS.last,
            theirs,
        };
        if !(PROTOCOLS.first..=PROTOCOLS.last).contains(&theirs) {
            return Err(refused);
        }
        let (body, trailing) =
            postcard::take_from_bytes::<HelloV1>(body).map_err(|e| Refusal::malformed(format!("{e:?}")))?;
        let cell = match postcard::take_from_bytes::<CellName>(trailing) {
            Ok((cell, [])) if !cell.is_main() => cell,
            Err(_) if trailing.is_empty() => CellName::MAIN,
            Ok(_) | Err(_) => return Err(Refusal::malformed("bytes follow it")),
        };
        let software = clip(&body.software, SOFTWARE_MAX.1);
        let (software, protocols) = match software.split_once(PROTOCOLS_MARK) {
            Some((software, protocols)) => (software.to_owned(), protocols.parse().ok()),
            None => (software, None),
        };
        // Programs of version 1 name no others.
        let only = Protocols {
            first: theirs,
            last: theirs,
        };
        let protocols = protocols.unwrap_or(only);
        if PROTOCOLS.common(protocols).is_none() {
            return Err(refused);
        }
        Ok(Hello {
            software,
            protocols,
            cluster: body.cluster.parse().map_err(Refusal::malformed)?,
            cell,
            node: body.node.parse().map_err(Refusal::malformed)?,
            incarnation: Incarnation(body.incarnation),
            pg_major: body.pg_major,
        })
    }

    /// Checks whether this node, `self`, may link with a peer that says it is `peer` and has shown the certificate of
    /// `certificate`.
    ///
    /// # Errors
    /// The reason for refusing the peer.
    pub fn admit(&self, peer: &Hello, certificate: &PeerName) -> Result<(), Refusal> {
        if peer.cluster != self.cluster {
            return Err(Refusal::OtherCluster {
                ours: self.cluster.clone(),
                theirs: peer.cluster.clone(),
            });
        }
        if peer.node != certificate.node || peer.cluster != certificate.cluster {
            let claimed = PeerName {
                cluster: peer.cluster.clone(),
                node: peer.node,
            };
            return Err(Refusal::CertificateMismatch {
                claimed,
                certificate: certificate.clone(),
            });
        }
        if peer.node == self.node {
            return Err(Refusal::SameNode(self.node));
        }
        Ok(())
    }
}

/// Why a peer is refused. The text is sent to the peer, so it names both sides.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// It belongs to another cluster.
    #[error("it is of cluster {theirs}, this node of cluster {ours}; hint: see [cluster] name and join")]
    OtherCluster {
        /// Our cluster.
        ours: ClusterName,
        /// The peer's.
        theirs: ClusterName,
    },
    /// It has the name of this node. Either another node was given that name, or this node dialled itself.
    #[error("both sides are node {0}; hint: give each node its own name, and do not join a node to itself")]
    SameNode(NodeId),
    /// Another node with that name is already linked. The layer above uses this, because it knows the links.
    #[error("another node {0} with another incarnation is linked; hint: give each node its own name")]
    DuplicateNode(NodeId),
    /// It speaks another version of the protocol.
    #[error("it speaks protocol version {theirs}, this node {ours}; hint: run the same version on all nodes")]
    Version {
        /// Our version.
        ours: u16,
        /// The peer's.
        theirs: u16,
    },
    /// Its certificate belongs to another node.
    #[error("it says that it is {claimed}, but its certificate is of {certificate}")]
    CertificateMismatch {
        /// The name in HELLO.
        claimed: PeerName,
        /// The name in the certificate.
        certificate: PeerName,
    },
    /// Its certificate was revoked while the link was up, or the authority of it is not trusted any more.
    #[error("its certificate is not accepted any more; hint: `synapsectl cert list` shows which is")]
    Revoked,
    /// Its HELLO cannot be decoded.
    #[error("malformed hello: {0}")]
    Malformed(String),
}

impl Refusal {
    fn malformed(reason: impl fmt::Display) -> Self {
        Refusal::Malformed(reason.to_string())
    }

    /// How a retry loop may react to the refusal.
    #[must_use]
    pub fn class(&self) -> ErrorClass {
        match self {
            Refusal::OtherCluster { .. }
            | Refusal::SameNode(_)
            | Refusal::DuplicateNode(_)
            | Refusal::Version { .. }
            | Refusal::CertificateMismatch { .. } => ErrorClass::Definite,
            // It may have a new one already.
            Refusal::Revoked => ErrorClass::Transient,
            Refusal::Malformed(_) => ErrorClass::Bug,
        }
    }

    /// The payload of an ERROR frame.
    pub(crate) fn encode(&self) -> Bytes {
        let text = clip(&self.to_string(), TEXT_MAX);
        postcard::to_vec(&(self.class(), text))
            .expect("a class and a text always encode")
            .into()
    }
}

/// Decodes the payload of an ERROR frame into the error to report here.
pub(crate) fn refused_by_peer(payload: &[u8]) -> Error {
    match postcard::from_bytes::<(ErrorClass, String)>(payload) {
        Ok((class, text)) => Error::RefusedByPeer {
            class,
            text: clip(&text, TEXT_MAX),
        },
        Err(_) => Error::Violation("an unreadable error frame"),
    }
}

/// Makes a peer's text safe to log: printable, one line, at most `max` bytes.
pub(crate) fn clip(text: &str, max: usize) -> String {
    let mut kept = String::new();
    for c in text.chars() {
        let c = if c.is_control() { ' ' } else { c };
        if kept.len() + c.len_utf8() > max {
            break;
        }
        kept.push(c);
    }
    kept
}

#[cfg(test)]
mod tests;
