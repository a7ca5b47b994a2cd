//! Issues the certificates that endpoints show to applications.

use std::net::IpAddr;

use synapse_engine_transport::cert::Authority;
use synapse_shard_control::Answer;

use crate::local::Local;

pub(super) fn can_issue(local: &Local) -> bool {
    local.membership.state().is_some_and(|state| state.issuing().is_some())
}

/// `peer` is the endpoint's address, unless it runs in this process.
pub(super) fn issue(local: &Local, hosts: &[String], request: &[u8], peer: Option<IpAddr>) -> Answer {
    let state = local.membership.state().unwrap_or_default();
    let Some(issuing) = state.issuing() else {
        return Answer::Refused("no member has the key of the certificate authority".to_owned());
    };
    // The key of an authority that is being replaced may be stolen, and a tunnel made with it must not lead to the next.
    if peer.is_some() && !issuing.replaces.is_subset(state.trust().retired()) {
        return Answer::Refused("the certificate authority is being replaced".to_owned());
    }
    let authority = Authority {
        certificate: issuing.certificate.clone(),
        key: issuing.key.0.clone(),
    };
    match authority.certify_for_clients(hosts, request, local.shared.config.cluster.certificate_validity) {
        Ok(certificate) => Answer::Certificate(certificate),
        Err(error) => Answer::Refused(error.to_string()),
    }
}
