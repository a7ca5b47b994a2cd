//! The certificate of this node, and the authorities that it trusts.
//!
//! Every member has the keys of the cluster's authorities, so a node issues its own certificate: before the old one
//! expires, when it is asked to, when the old one is revoked, and when another authority takes over. It works without the
//! others, also for a cluster that was switched off for years.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use synapse_engine_cluster::{Certified, Command, State, Trust as Agreed};
use synapse_engine_identity::{Fingerprint, NodeId};
use synapse_engine_local::shared::UNPOISONED;
use synapse_engine_transport::cert::{Authority, CA_VALIDITY, NODE_VALIDITY};
use synapse_engine_transport::{Credentials, TlsMaterial, Trust};

use crate::authorities::{agreed, new_authority};
use crate::membership::Membership;

/// Seconds since the Unix epoch.
pub(crate) fn seconds(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs()
}

/// Whether it is time to replace what expires then: a third of its life is left.
fn is_old(expires: SystemTime, validity: Duration, now: SystemTime) -> bool {
    now + validity / 3 >= expires
}

impl Membership {
    /// Trusts the authorities that the members trust, and accepts no certificate that they have revoked.
    pub(crate) fn follow_trust(&self, state: &State) {
        if let Err(error) = self.keys.follow(agreed_trust(state.trust())) {
            let what = "cannot follow the cluster's certificate changes; retrying";
            self.complain(what, &error.to_string());
        }
    }

    /// Issues this node another certificate, if it needs one and can.
    pub(crate) fn renew_certificate(&self, state: &State) {
        let (trust, shown) = (state.trust(), self.keys.current());
        let Some(issuing) = trust.issuing(&state.names()) else {
            return;
        };
        let is_called_revoked = *self.keys.called_revoked().borrow() == Some(shown.shown().certificate);
        let is_trusted = shown.authorities().any(|trusted| trusted == issuing.id);
        let why = why_renew(trust, self.shared.me.node, issuing.id, &shown, is_called_revoked);
        let Some(why) = why.filter(|_| is_trusted) else { return };
        let authority = Authority {
            certificate: issuing.certificate.clone(),
            key: issuing.key.0.clone(),
        };
        let renewed = self.keys.issued().renew(shown.name(), &authority);
        match renewed.and_then(|()| self.keys.reload()) {
            Ok(()) => tracing::info!(%why, "this node has issued itself a new certificate"),
            Err(error) => self.complain("cannot issue this node a new certificate; retrying", &error.to_string()),
        }
    }

    /// Logs a failure that is retried several times a second: once, until the reason is another one.
    pub(crate) fn complain(&self, what: &'static str, error: &str) {
        let mut complaints = self.complaints.lock().expect(UNPOISONED);
        if complaints.insert(what, error.to_owned()).as_deref() != Some(error) {
            tracing::error!(%error, "{what}");
        }
    }

    /// What the others do not know yet of this node's certificate, and the next authority if it is time for one.
    pub(crate) fn certificates_due(&self, state: &State, leads: bool) -> Vec<Command> {
        if state.commands() < Command::TRUST {
            return Vec::new();
        }
        let (trust, shown, now) = (state.trust(), self.keys.current(), SystemTime::now());
        let me = self.shared.me.node;
        let mut due = Vec::new();
        if let Some(certified) = certified(trust, &shown)
            && trust.nodes().get(&me).is_none_or(|record| record.now != certified)
        {
            due.push(Command::Certify {
                node: me,
                now: certified,
                at: seconds(now),
            });
        }
        if let Ok(Some(authority)) = self.keys.issued().authority() {
            due.extend(self.hand_over(trust, &authority));
        }
        let is_old = |(_, expires): (_, SystemTime)| is_old(expires, CA_VALIDITY, now);
        let last = trust
            .authorities()
            .last()
            .filter(|last| last.replaces.is_subset(trust.retired()));
        let last = last.and_then(|last| synapse_engine_transport::cert::describe(&last.certificate).ok());
        if leads && last.is_some_and(is_old) {
            match new_authority(trust, &shown) {
                Ok(command) => due.push(command),
                Err(error) => tracing::error!(%error, "cannot create the next certificate authority"),
            }
        }
        due
    }

    /// The authority with which this node has begun the cluster belongs to all members.
    fn hand_over(&self, trust: &Agreed, authority: &Authority) -> Option<Command> {
        let (id, _) = authority.identify().ok()?;
        let has_it = trust.retired().contains(&id) || trust.authorities().iter().any(|known| known.id == id);
        if has_it {
            if let Err(error) = self.keys.issued().hand_over() {
                tracing::warn!(%error, "cannot remove the key of the authority, which the members have now");
            }
            return None;
        }
        Some(Command::AddAuthority {
            authority: agreed(id, authority, BTreeSet::new()),
            after: None,
        })
    }
}

fn agreed_trust(trust: &Agreed) -> Trust {
    let records = trust.nodes().values();
    let known = records.flat_map(|record| [Some(record.now.certificate), record.before]);
    Trust {
        authorities: trust
            .authorities()
            .iter()
            .map(|authority| authority.certificate.clone())
            .collect(),
        retired: trust.retired().clone(),
        revoked: trust.revoked().keys().copied().collect(),
        known: known.flatten().collect(),
    }
}

/// Why a node needs another certificate, if it does.
fn why_renew(
    trust: &Agreed,
    me: NodeId,
    issuing: Fingerprint,
    shown: &TlsMaterial,
    is_called_revoked: bool,
) -> Option<&'static str> {
    let Credentials { certificate, authority } = shown.shown();
    let record = trust.nodes().get(&me);
    if is_called_revoked || trust.revoked().contains_key(&certificate) {
        Some("the one before was revoked")
    } else if record.is_some_and(|record| record.renew && record.now.certificate == certificate) {
        Some("an operator requested it")
    } else if is_old(shown.expiry().node, NODE_VALIDITY, SystemTime::now()) {
        Some("the one before expires")
    } else if authority != Some(issuing) {
        Some("another authority takes over")
    } else {
        None
    }
}

/// What a node tells the others of its certificate. `None` if it shows one that it does not trust itself.
fn certified(trust: &Agreed, shown: &TlsMaterial) -> Option<Certified> {
    let Credentials { certificate, authority } = shown.shown();
    let trusted: Vec<_> = shown.authorities().collect();
    let agreed = trust.authorities().iter().rev().map(|authority| authority.id);
    Some(Certified {
        certificate,
        authority: authority?,
        expires_at: seconds(shown.expiry().node),
        trusts: agreed.into_iter().find(|id| trusted.contains(id)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_replaced_when_a_third_of_its_life_is_left() {
        let (day, now) = (Duration::from_secs(24 * 3600), SystemTime::now());
        assert!(!is_old(now + 244 * day, NODE_VALIDITY, now));
        assert!(is_old(now + 243 * day, NODE_VALIDITY, now));
        assert!(
            is_old(now - day, NODE_VALIDITY, now),
            "the cluster was switched off for years"
        );
    }
}
