//! The certificates of endpoints without a server.
//!
//! Such an endpoint is no member, so it has no place in [`Trust`]. Each of its certificates is a setting of its own: members
//! of all versions keep settings, and two members that write at once lose no record.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use synapse_engine_identity::{Fingerprint, NodeId};

use super::State;
use crate::{Command, Trust};

/// How the names of these settings begin. The fingerprint follows.
const PREFIX: &str = "endpoint-certificate/";

/// One certificate of an endpoint. It is stored as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointCertificate {
    /// The name in it.
    pub endpoint: NodeId,
    /// Its fingerprint.
    pub certificate: Fingerprint,
    /// The authority that has issued it.
    pub authority: Fingerprint,
    /// When it expires, in seconds since the Unix epoch.
    pub expires_at: u64,
    /// The certificate with which the endpoint has asked for this one.
    pub replaces: Option<Fingerprint>,
    /// Whether the endpoint has shown it to a member. Until then it may never have arrived.
    pub is_shown: bool,
}

impl EndpointCertificate {
    /// The command that keeps this record.
    #[must_use]
    pub fn record(&self) -> Command {
        self.set(Some(
            serde_json::to_string(self).expect("names and numbers always encode"),
        ))
    }

    /// The command that drops this record.
    #[must_use]
    pub fn forget(&self) -> Command {
        self.set(None)
    }

    fn set(&self, value: Option<String>) -> Command {
        Command::Set {
            name: format!("{PREFIX}{}", self.certificate),
            value,
        }
    }
}

/// What is known of the certificates of all endpoints.
#[derive(Debug)]
pub struct Endpoints<'a> {
    /// Every record, in the order of the endpoints' names.
    pub all: Vec<EndpointCertificate>,
    trust: &'a Trust,
}

impl State {
    /// The certificates of endpoints without a server.
    #[must_use]
    pub fn endpoints(&self) -> Endpoints<'_> {
        let stored = self.settings_below(PREFIX);
        let mut all: Vec<EndpointCertificate> =
            stored.filter_map(|(_, text)| serde_json::from_str(text).ok()).collect();
        all.sort_by_key(|it| it.endpoint);
        Endpoints {
            all,
            trust: &self.trust,
        }
    }
}

impl Endpoints<'_> {
    /// The certificates that are not in use any more, each with the one that has taken its place.
    #[must_use]
    pub fn renewed(&self) -> Vec<(Fingerprint, Fingerprint)> {
        let shown = self.all.iter().filter(|it| it.is_shown);
        shown.filter_map(|it| Some((it.replaces?, it.certificate))).collect()
    }

    /// The certificates that endpoints show now, unless they are revoked or their authority is retired.
    #[must_use]
    pub fn in_use(&self) -> Vec<EndpointCertificate> {
        let replaced: BTreeSet<Fingerprint> = self.renewed().into_iter().map(|(old, _)| old).collect();
        let is_in_use = |it: &EndpointCertificate| {
            it.is_shown
                && !replaced.contains(&it.certificate)
                && !self.trust.revoked().contains_key(&it.certificate)
                && !self.trust.retired().contains(&it.authority)
        };
        self.all.iter().copied().filter(is_in_use).collect()
    }

    /// The endpoints that would be locked out if only `authority` were trusted. `now` is in seconds since the Unix epoch.
    #[must_use]
    pub fn lacking(&self, authority: Fingerprint, now: u64) -> BTreeSet<NodeId> {
        let valid = self.in_use().into_iter().filter(|it| it.expires_at > now);
        let (have, lack): (Vec<EndpointCertificate>, Vec<EndpointCertificate>) =
            valid.partition(|it| it.authority == authority);
        let names = lack.iter().map(|it| it.endpoint);
        names
            .filter(|name| have.iter().all(|it| it.endpoint != *name))
            .collect()
    }

    /// The records that are of no use any more. An expired certificate that is in use stays: its tunnels may be open.
    #[must_use]
    pub fn obsolete(&self, now: u64) -> Vec<EndpointCertificate> {
        let (in_use, all) = (self.in_use(), self.all.iter().copied());
        all.filter(|it| it.expires_at <= now && !in_use.contains(it)).collect()
    }
}

#[cfg(test)]
mod tests;
