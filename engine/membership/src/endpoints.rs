//! What members do for the certificates of endpoints without a server: record, renew and revoke them.
//!
//! The law **no renewal escapes a revocation**: a member records a new certificate, and hands it out only if the one
//! before it is not revoked after that. Whoever revokes an endpoint looks for its certificates until none is left.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use synapse_engine_cluster::{Command, EndpointCertificate, State};
use synapse_engine_identity::{Fingerprint, NodeId};
use synapse_engine_transport::Holder;
use synapse_engine_transport::cert::describe;

use crate::authorities::signer;
use crate::certificates::{agreed_trust, seconds};
use crate::membership::{Membership, addresses};
use crate::messages::encode;
use crate::removing::NotChanged;

/// How often a revocation looks again. Only a renewal that was under way can add a certificate.
const LOOKS_MAX: usize = 5;

/// What a member answers when an endpoint has sent a request for a certificate. A refusal is a text in its place.
#[derive(Serialize, Deserialize)]
pub(crate) struct Renewal {
    /// The next certificate as PEM, if it is time for one.
    pub(crate) certificate: Option<String>,
    /// The cluster's own authorities, as PEM.
    pub(crate) authorities: Vec<String>,
    pub(crate) retired: Vec<Fingerprint>,
    pub(crate) revoked: Vec<Fingerprint>,
    /// Where the members are reached.
    pub(crate) peers: Vec<String>,
}

impl Membership {
    /// Answers an endpoint that has shown its certificate.
    pub(crate) async fn answer_endpoint(&self, holder: &Holder, request: &[u8]) -> Vec<u8> {
        let renewal = self.renew_endpoint(holder, request).await;
        encode(&renewal.map_err(|error| error.to_string()))
    }

    async fn renew_endpoint(&self, holder: &Holder, request: &[u8]) -> Result<Renewal, NotChanged> {
        let (mut state, now) = (self.trusting().await?, SystemTime::now());
        let shown = record_of(&state, holder)?;
        let next = self.next_certificate(&state, holder, request, now)?;
        let mut commands = Vec::from_iter(next.iter().map(|(_, record)| record.record()));
        commands.extend((!state.endpoints().all.contains(&shown)).then(|| shown.record()));
        if !commands.is_empty() {
            let obsolete = state.endpoints().obsolete(seconds(now));
            commands.extend(obsolete.iter().map(EndpointCertificate::forget));
            self.decide_all(commands).await?;
            state = self.trusting().await?;
        }
        let trust = agreed_trust(&state);
        if trust.revoked.contains(&shown.certificate) {
            return Err(NotChanged::Refused("its certificate is revoked".to_owned()));
        }
        Ok(Renewal {
            certificate: next.map(|(certificate, _)| certificate),
            authorities: trust.authorities,
            retired: trust.retired.into_iter().collect(),
            revoked: trust.revoked.into_iter().collect(),
            peers: addresses(&state).into_values().collect(),
        })
    }

    /// Issues a certificate if the one that is shown is old, or if another authority takes over.
    fn next_certificate(
        &self,
        state: &State,
        holder: &Holder,
        request: &[u8],
        now: SystemTime,
    ) -> Result<Option<(String, EndpointCertificate)>, NotChanged> {
        let issuing = state.issuing();
        let due = issuing.filter(|it| holder.lifetime.is_old(now) || holder.shown.authority != Some(it.id));
        let Some(issuing) = due else { return Ok(None) };
        let valid = self.shared.config.cluster.certificate_validity;
        let pem = signer(issuing).certify(&holder.name, request, valid)?;
        let (certificate, lifetime) = describe(&pem)?;
        let record = EndpointCertificate {
            endpoint: holder.name.node,
            certificate,
            authority: issuing.id,
            expires_at: seconds(lifetime.expires),
            replaces: Some(holder.shown.certificate),
            is_shown: false,
        };
        Ok(Some((pem, record)))
    }

    /// Revokes all certificates that are recorded under this name.
    pub(crate) async fn revoke_endpoint(&self, name: NodeId) -> Result<(), NotChanged> {
        for look in 0..LOOKS_MAX {
            let state = self.trusting().await?;
            let mut commands = Vec::new();
            for it in state.endpoints().all.iter().filter(|it| it.endpoint == name) {
                commands.push(Command::Revoke {
                    certificate: it.certificate,
                    expires_at: it.expires_at,
                });
                commands.push(it.forget());
            }
            if commands.is_empty() {
                return if look == 0 {
                    Err(NotChanged::Unknown(name))
                } else {
                    Ok(())
                };
            }
            self.decide_all(commands).await?;
        }
        Err(NotChanged::NotNow(format!(
            "{name} has got further certificates meanwhile; hint: repeat the command"
        )))
    }
}

/// The record of a certificate that is shown now.
fn record_of(state: &State, holder: &Holder) -> Result<EndpointCertificate, NotChanged> {
    let (endpoint, certificate) = (holder.name.node, holder.shown.certificate);
    if state.cell_of(endpoint).is_some() {
        return Err(NotChanged::Refused(format!(
            "{endpoint} is the name of a member; hint: give the endpoint a name and a certificate of its own"
        )));
    }
    let known = state
        .endpoints()
        .all
        .into_iter()
        .find(|it| it.certificate == certificate);
    // The key of an authority that is being replaced may be stolen. What was made with it must not lead to the next one.
    let is_replaced = |id: &Fingerprint| state.trust().authorities().iter().any(|it| it.replaces.contains(id));
    let authority = holder.shown.authority.filter(|id| known.is_some() || !is_replaced(id));
    let unknown = "its certificate has no record, and is of an authority that is being replaced; hint: when `synapsectl \
                   cert list` shows one authority, give the endpoint an empty data-dir and a new token";
    Ok(EndpointCertificate {
        endpoint,
        certificate,
        authority: authority.ok_or_else(|| NotChanged::Refused(unknown.to_owned()))?,
        expires_at: seconds(holder.lifetime.expires),
        replaces: known.and_then(|it| it.replaces),
        is_shown: true,
    })
}
