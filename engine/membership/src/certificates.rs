//! The certificate of this node, and the authorities that it trusts.
//!
//! Every member has the keys of the cluster's authorities, so a node issues its own certificate: before the old one
//! expires, when it is asked to, when the old one is revoked, and when another authority takes over. It works without the
//! others, also for a cluster that was switched off for years.

use std::collections::BTreeSet;
use std::time::SystemTime;

use synapse_engine_cluster::{Certified, Command, State, Trust as Agreed};
use synapse_engine_identity::{Fingerprint, NodeId};
use synapse_engine_transport::cert::Authority;
use synapse_engine_transport::{Credentials, TlsMaterial, Trust};

use crate::authorities::{agreed, new_authority, signer};
use crate::membership::Membership;

/// Seconds since the Unix epoch.
pub(crate) fn seconds(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs()
}

impl Membership {
    /// Trusts the authorities that the members trust, and accepts no certificate that they have revoked.
    pub(crate) fn follow_trust(&self, state: &State) {
        let followed = self.keys.follow(agreed_trust(state));
        self.note("follow the cluster's certificate changes", followed);
    }

    /// Issues this node another certificate, if it needs one and can.
    pub(crate) fn renew_certificate(&self, state: &State) {
        let shown = self.keys.current();
        let Some(issuing) = state.issuing() else {
            return;
        };
        let is_called_revoked = *self.keys.called_revoked().borrow() == Some(shown.shown().certificate);
        let is_trusted = shown.authorities().any(|trusted| trusted == issuing.id);
        let why = why_renew(state, self.shared.me.node, issuing.id, &shown, is_called_revoked);
        let Some(why) = why.filter(|_| is_trusted) else { return };
        let valid = self.shared.config.cluster.certificate_validity;
        let renewed = self.keys.issued().renew(shown.name(), &signer(issuing), valid);
        let reloaded = renewed.and_then(|()| self.keys.reload());
        if self.note("issue this node a new certificate", reloaded).is_some() {
            tracing::info!(%why, "this node has issued itself a new certificate");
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
        let last = trust
            .authorities()
            .last()
            .filter(|last| last.replaces.is_subset(trust.retired()));
        let last = last.and_then(|last| synapse_engine_transport::cert::describe(&last.certificate).ok());
        if leads && last.is_some_and(|(_, lifetime)| lifetime.is_old(now)) {
            match new_authority(trust, &shown, self.shared.config.cluster.authority_validity) {
                Ok(command) => due.push(command),
                Err(error) => tracing::error!(%error, "cannot create the next certificate authority"),
            }
        }
        due
    }

    /// Whether this node has begun the cluster, and has not handed its authority over yet.
    pub(crate) fn keeps_authority(&self) -> bool {
        matches!(self.keys.issued().authority(), Ok(Some(_)))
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

pub(crate) fn agreed_trust(state: &State) -> Trust {
    let (trust, endpoints) = (state.trust(), state.endpoints());
    let of_endpoints = endpoints.in_use().into_iter().map(|it| it.certificate);
    let records = trust.nodes().values();
    let known = records
        .clone()
        .flat_map(|record| [Some(record.now.certificate), record.before]);
    let renewed = records.filter_map(|record| Some((record.before?, record.now.certificate)));
    Trust {
        authorities: trust
            .authorities()
            .iter()
            .map(|authority| authority.certificate.clone())
            .collect(),
        retired: trust.retired().clone(),
        revoked: trust.revoked().keys().copied().collect(),
        known: known.flatten().chain(of_endpoints).collect(),
        renewed: renewed.chain(endpoints.renewed()).collect(),
    }
}

/// Why a node needs another certificate, if it does.
fn why_renew(
    state: &State,
    me: NodeId,
    issuing: Fingerprint,
    shown: &TlsMaterial,
    is_called_revoked: bool,
) -> Option<&'static str> {
    let Credentials { certificate, authority } = shown.shown();
    let (trust, now) = (state.trust(), SystemTime::now());
    let record = trust.nodes().get(&me);
    if is_called_revoked || trust.revoked().contains_key(&certificate) {
        Some("the one before was revoked")
    } else if record.is_some_and(|record| record.renew && record.now.certificate == certificate) {
        Some("an operator requested it")
    } else if shown.expiry().node.is_old(now) {
        Some("the one before expires")
    } else if authority != Some(issuing) && state.endpoints().lacking(issuing, seconds(now)).is_empty() {
        // Endpoints go first: the old authority ends with the last member's certificate, and they could not ask after that.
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
        expires_at: seconds(shown.expiry().node.expires),
        trusts: agreed.into_iter().find(|id| trusted.contains(id)),
    })
}
