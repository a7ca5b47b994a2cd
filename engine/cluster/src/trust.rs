//! Which authorities certify the nodes, and what became of their certificates.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use synapse_engine_identity::{Fingerprint, NodeId};

use crate::Refusal;

/// A text that is not shown: a key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
#[debug("Secret")]
#[serde(transparent)]
pub struct Secret(pub String);

/// An authority whose key the members have. So each of them can renew its own certificate, and certify new nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Authority {
    /// The fingerprint of its certificate.
    pub id: Fingerprint,
    /// Its certificate, as PEM.
    pub certificate: String,
    /// Its key, as PEM.
    pub key: Secret,
    /// The authorities that are not trusted any more once all members have certificates of this one.
    pub replaces: BTreeSet<Fingerprint>,
}

/// The certificate that a member shows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Certified {
    /// Its fingerprint.
    pub certificate: Fingerprint,
    /// The authority that has issued it.
    pub authority: Fingerprint,
    /// When it expires, in seconds since the Unix epoch.
    pub expires_at: u64,
    /// The last of [`Trust::authorities`] that the member trusts.
    pub trusts: Option<Fingerprint>,
}

/// What is known of the certificate of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Record {
    /// The certificate that it shows.
    pub now: Certified,
    /// The one that it showed before. Links that were made with it go on.
    pub before: Option<Fingerprint>,
    /// Whether somebody has asked it for a new one.
    pub renew: bool,
}

/// Authorities and certificates.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Trust {
    authorities: Vec<Authority>,
    retired: BTreeSet<Fingerprint>,
    nodes: BTreeMap<NodeId, Record>,
    revoked: BTreeMap<Fingerprint, u64>,
}

impl Trust {
    pub(crate) fn is_default(&self) -> bool {
        *self == Trust::default()
    }

    /// The cluster's own authorities, the oldest first.
    #[must_use]
    pub fn authorities(&self) -> &[Authority] {
        &self.authorities
    }

    /// The authorities that are not trusted any more.
    #[must_use]
    pub fn retired(&self) -> &BTreeSet<Fingerprint> {
        &self.retired
    }

    /// The certificates that are not accepted any more, and when they would have expired.
    #[must_use]
    pub fn revoked(&self) -> &BTreeMap<Fingerprint, u64> {
        &self.revoked
    }

    /// The certificates of the members.
    #[must_use]
    pub fn nodes(&self) -> &BTreeMap<NodeId, Record> {
        &self.nodes
    }

    /// The authority that issues certificates: the last one that all `members` trust.
    #[must_use]
    pub fn issuing(&self, members: &BTreeSet<NodeId>) -> Option<&Authority> {
        let is_trusted = |place: usize, authority: &Authority| {
            members.iter().all(|node| {
                let Some(record) = self.nodes.get(node) else {
                    return false;
                };
                let trusts = record.now.trusts.and_then(|last| self.place(last));
                // It shows a certificate of this authority.
                trusts >= Some(place) || record.now.authority == authority.id
            })
        };
        let mut all = self.authorities.iter().enumerate().rev();
        all.find(|(place, authority)| is_trusted(*place, authority))
            .map(|(_, authority)| authority)
    }

    fn place(&self, id: Fingerprint) -> Option<usize> {
        self.authorities.iter().position(|authority| authority.id == id)
    }

    /// `after` is the last authority that the proposer knows. So two nodes do not make one each.
    pub(crate) fn add(&mut self, authority: &Authority, after: Option<Fingerprint>) -> Result<bool, Refusal> {
        if self.place(authority.id).is_some() {
            return Ok(false);
        }
        if self.authorities.last().map(|last| last.id) != after || self.retired.contains(&authority.id) {
            return Err(Refusal::AnotherAuthority);
        }
        self.authorities.push(authority.clone());
        Ok(true)
    }

    /// Notes what a member shows and trusts.
    pub(crate) fn certify(&mut self, node: NodeId, now: &Certified, at: u64, members: &BTreeSet<NodeId>) -> bool {
        let known = self.nodes.get(&node);
        let is_new = known.is_none_or(|record| record.now.certificate != now.certificate);
        let record = Record {
            now: now.clone(),
            before: match known {
                Some(record) if is_new => Some(record.now.certificate),
                Some(record) => record.before,
                None => None,
            },
            renew: known.is_some_and(|record| record.renew) && !is_new,
        };
        if known == Some(&record) {
            return false;
        }
        self.nodes.insert(node, record);
        self.revoked.retain(|_, expires_at| *expires_at > at);
        self.retire(members);
        true
    }

    /// Ends the time of earlier authorities once all members have certificates of the last one.
    pub(crate) fn retire(&mut self, members: &BTreeSet<NodeId>) {
        let Some(last) = self.authorities.last().filter(|last| !last.replaces.is_empty()) else {
            return;
        };
        let is_done = |node| {
            let record = self.nodes.get(node);
            record.is_some_and(|record| record.now.authority == last.id)
        };
        if members.iter().all(is_done) {
            self.retired.extend(&last.replaces);
            self.authorities
                .retain(|authority| !self.retired.contains(&authority.id));
        }
    }

    pub(crate) fn renew(&mut self, node: NodeId) -> Result<bool, Refusal> {
        let record = self.nodes.get_mut(&node).ok_or(Refusal::NoCertificate(node))?;
        Ok(!std::mem::replace(&mut record.renew, true))
    }

    pub(crate) fn revoke(&mut self, certificate: Fingerprint, expires_at: u64) -> bool {
        self.revoked.insert(certificate, expires_at) != Some(expires_at)
    }

    pub(crate) fn forget(&mut self, node: NodeId) {
        self.nodes.remove(&node);
    }
}

#[cfg(test)]
mod tests;
