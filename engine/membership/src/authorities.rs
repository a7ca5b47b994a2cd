//! What operators do with certificates: give the cluster the key of its authority, change the authority, renew, revoke.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use schemars::JsonSchema;
use serde::Serialize;
use synapse_engine_cluster::{
    Authority as Agreed, Certified, Command, EndpointCertificate, Record, Reply, Secret, State, Trust,
};
use synapse_engine_identity::{Fingerprint, NodeId};
use synapse_engine_transport::TlsMaterial;
use synapse_engine_transport::cert::{self, Authority, ValidFor};
use tokio::time::timeout;

use crate::certificates::seconds;
use crate::membership::{LOG_TIMEOUT, Membership};
use crate::removing::{NOT_AGREED, NotChanged, stopping};

/// How long a member may take to issue itself a new certificate.
const RENEW_MAX: Duration = Duration::from_secs(10);
/// What to do when nobody has the key of the authority.
pub(crate) const NO_KEY: &str = "no member has the key of the certificate authority; hint: `synapsectl cert adopt --ca-dir DIR` gives it to them, \
     and `synapsectl cert rotate` makes a new authority";

/// The certificates of the cluster, as this node knows them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct CertificatesView {
    /// The authorities whose key the members have. The last one takes over.
    pub authorities: Vec<AuthorityView>,
    /// The certificates of the members.
    pub nodes: Vec<CertificateView>,
    /// The certificates of endpoints without a server.
    pub endpoints: Vec<CertificateView>,
    /// Revoked certificates that have not expired yet.
    pub revoked: Vec<Fingerprint>,
}

/// An authority of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct AuthorityView {
    /// Its fingerprint.
    pub id: Fingerprint,
    /// When it expires.
    pub expires: String,
    /// The members and endpoints that it waits for, before the authorities end that it replaces.
    pub waits_for: Vec<NodeId>,
}

/// The certificate of a member or an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct CertificateView {
    /// Its name.
    pub node: NodeId,
    /// The fingerprint of its certificate. `None` if it has not told the others yet.
    pub certificate: Option<Fingerprint>,
    /// The authority that has issued it.
    pub authority: Option<Fingerprint>,
    /// When it expires.
    pub expires: Option<String>,
}

/// What is revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Revoked {
    /// The certificate of a node, and the one before it. The node issues itself another one. For an endpoint without a
    /// server, all of its certificates. It gets no other.
    Node(NodeId),
    /// A certificate that is known from elsewhere.
    Certificate(Fingerprint),
}

fn date(seconds: u64) -> String {
    humantime::format_rfc3339_seconds(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)).to_string()
}

impl Membership {
    /// The certificates of the cluster. `None` as long as the members are not agreed.
    #[must_use]
    pub fn certificates(&self) -> Option<CertificatesView> {
        let state = self.state()?;
        let (trust, names) = (state.trust(), state.names());
        let authority = |authority: &Agreed| AuthorityView {
            id: authority.id,
            expires: cert::describe(&authority.certificate)
                .map_or_else(|e| e.to_string(), |(_, it)| date(seconds(it.expires))),
            waits_for: if authority.replaces.is_subset(trust.retired()) {
                Vec::new()
            } else {
                waits_for(&state, authority.id)
            },
        };
        let node = |node: &NodeId| {
            let now = trust.nodes().get(node).map(|record| &record.now);
            CertificateView {
                node: *node,
                certificate: now.map(|now| now.certificate),
                authority: now.map(|now| now.authority),
                expires: now.map(|now| date(now.expires_at)),
            }
        };
        let endpoint = |it: EndpointCertificate| CertificateView {
            node: it.endpoint,
            certificate: Some(it.certificate),
            authority: Some(it.authority),
            expires: Some(date(it.expires_at)),
        };
        let endpoints = state.endpoints().in_use();
        Some(CertificatesView {
            authorities: trust.authorities().iter().map(authority).collect(),
            nodes: names.iter().map(node).collect(),
            endpoints: endpoints.into_iter().map(endpoint).collect(),
            revoked: trust.revoked().keys().copied().collect(),
        })
    }

    /// Gives the members the key of the authority that certifies them now.
    ///
    /// # Errors
    /// [`NotChanged`], also if the certificates of this cluster are of another authority.
    pub fn adopt(self: Arc<Self>, authority: Authority) -> BoxFuture<'static, Result<(), NotChanged>> {
        Box::pin(async move {
            let (id, cluster) = authority.identify()?;
            if cluster != self.shared.config.cluster.name {
                return Err(NotChanged::Refused(format!(
                    "it is the authority of the cluster {cluster}"
                )));
            }
            if !self.keys.current().authorities().any(|trusted| trusted == id) {
                return Err(NotChanged::Refused(
                    "this cluster's certificates were signed by another certificate authority; hint: compare \
                     `synapsectl cert list` with `openssl x509 -fingerprint -sha256 -in ca.crt`"
                        .to_owned(),
                ));
            }
            self.found_alone().await?;
            let state = self.trusting().await?;
            let after = state.trust().authorities().last().map(|last| last.id);
            let authority = agreed(id, &authority, BTreeSet::new());
            self.decide(Command::AddAuthority { authority, after }).await
        })
    }

    /// Begins to replace all authorities by a new one. No link ends. It is done when each member and each endpoint has a
    /// certificate of the new one.
    ///
    /// # Errors
    /// [`NotChanged`], also while the authority is being replaced already.
    pub fn rotate(self: Arc<Self>) -> BoxFuture<'static, Result<(), NotChanged>> {
        Box::pin(async move {
            let state = self.trusting().await?;
            let trust = state.trust();
            if let Some(last) = trust
                .authorities()
                .last()
                .filter(|last| !last.replaces.is_subset(trust.retired()))
            {
                let names: Vec<String> = waits_for(&state, last.id).iter().map(NodeId::to_string).collect();
                return Err(NotChanged::Refused(format!(
                    "the authority is being replaced already, and waits for {}; hint: start them; if one is gone for good, remove that node, or revoke that endpoint",
                    names.join(" and ")
                )));
            }
            let command = new_authority(
                trust,
                &self.keys.current(),
                self.shared.config.cluster.authority_validity,
            );
            self.decide(command.map_err(|error| NotChanged::NotNow(error.to_string()))?)
                .await
        })
    }

    /// Has a member issue itself a new certificate, and waits for it.
    ///
    /// # Errors
    /// [`NotChanged`], also if no member has the key of the authority.
    pub fn renew(self: Arc<Self>, node: NodeId) -> BoxFuture<'static, Result<(), NotChanged>> {
        Box::pin(async move {
            let state = self.trusting().await?;
            if state.cell_of(node).is_none() {
                return Err(NotChanged::Unknown(node));
            }
            if state.issuing().is_none() {
                return Err(NotChanged::Refused(NO_KEY.to_owned()));
            }
            let before = state.trust().nodes().get(&node).map(|record| record.now.certificate);
            self.decide(Command::Renew { node }).await?;
            let log = self.open_log().ok_or_else(stopping)?;
            let mut states = log.watch();
            let has_another = |state: &Arc<State>| {
                let record = state.trust().nodes().get(&node);
                record.map(|record| record.now.certificate) != before
            };
            match timeout(RENEW_MAX, states.wait_for(has_another)).await {
                Ok(_) => Ok(()),
                Err(_) => Err(NotChanged::NotNow(format!(
                    "{node} has not answered within {} s; it gets a new certificate when it does",
                    RENEW_MAX.as_secs()
                ))),
            }
        })
    }

    /// Has no member accept a certificate any more. Links that were made with it end. A member that answers gets another
    /// one before.
    ///
    /// # Errors
    /// [`NotChanged`].
    pub fn revoke(self: Arc<Self>, what: Revoked) -> BoxFuture<'static, Result<(), NotChanged>> {
        Box::pin(async move {
            let state = self.trusting().await?;
            let trust = state.trust();
            // Nobody knows with which setting such a certificate was issued.
            let longest = seconds(SystemTime::now() + ValidFor::MAX.duration());
            let revoked: Vec<(Fingerprint, u64)> = match what {
                Revoked::Certificate(certificate) => vec![(certificate, longest)],
                Revoked::Node(node) if state.cell_of(node).is_none() => return self.revoke_endpoint(node).await,
                Revoked::Node(node) => {
                    let Record { now, before, .. } = trust.nodes().get(&node).ok_or(NotChanged::Unknown(node))?;
                    if state.issuing().is_none() {
                        return Err(NotChanged::Refused(format!(
                            "{node} could not get another certificate: {NO_KEY}"
                        )));
                    }
                    if (node == self.shared.me.node || self.is_alive(node))
                        && let Err(error) = Arc::clone(&self).renew(node).await
                    {
                        tracing::warn!(%node, %error, "revoking the certificate of a node that has no other yet");
                    }
                    let before = before.map(|certificate| (certificate, longest));
                    [(now.certificate, now.expires_at)].into_iter().chain(before).collect()
                }
            };
            for (certificate, expires_at) in revoked {
                self.decide(Command::Revoke {
                    certificate,
                    expires_at,
                })
                .await?;
            }
            Ok(())
        })
    }

    /// What is agreed, if all members know certificates.
    pub(crate) async fn trusting(&self) -> Result<Arc<State>, NotChanged> {
        let log = self.open_log().filter(|_| self.state().is_some());
        let log = log.ok_or_else(|| NotChanged::Refused(NOT_AGREED.to_owned()))?;
        let state = log.read(LOG_TIMEOUT).await?;
        if state.commands() < Command::TRUST {
            return Err(NotChanged::Refused(
                "some members run an earlier version; hint: upgrade them first".to_owned(),
            ));
        }
        Ok(state)
    }

    /// Proposes a command, and says why it was refused.
    pub(crate) async fn decide(&self, command: Command) -> Result<(), NotChanged> {
        self.decide_all(vec![command]).await
    }

    /// Proposes commands that take effect together, and says why the first was refused.
    pub(crate) async fn decide_all(&self, commands: Vec<Command>) -> Result<(), NotChanged> {
        let log = self.open_log().ok_or_else(stopping)?;
        let replies = log.propose(commands, LOG_TIMEOUT).await?;
        let refusal = replies.into_iter().next().and_then(Reply::refusal);
        refusal.map_or(Ok(()), |refusal| Err(refusal.into()))
    }
}

/// Whom a new authority waits for: the members that do not trust it yet, after them the endpoints that have no
/// certificate of it, and then the members that have none.
fn waits_for(state: &State, authority: Fingerprint) -> Vec<NodeId> {
    let (records, names) = (state.trust().nodes(), state.names());
    let without = |has_it: &dyn Fn(&Certified) -> bool| {
        let lacks = |node: &&NodeId| records.get(*node).is_none_or(|record| !has_it(&record.now));
        Vec::from_iter(names.iter().filter(lacks).copied())
    };
    let distrusting = without(&|now| now.trusts == Some(authority));
    if !distrusting.is_empty() {
        return distrusting;
    }
    let endpoints = state.endpoints().lacking(authority, seconds(SystemTime::now()));
    if !endpoints.is_empty() {
        return endpoints.into_iter().collect();
    }
    without(&|now| now.authority == authority)
}

/// The command that makes a new authority in place of all that are trusted now.
pub(crate) fn new_authority(
    trust: &Trust,
    shown: &TlsMaterial,
    valid: ValidFor,
) -> Result<Command, synapse_engine_transport::Error> {
    let authority = Authority::new(&shown.name().cluster, valid)?;
    let (id, _) = authority.identify()?;
    Ok(Command::AddAuthority {
        authority: agreed(id, &authority, shown.authorities().collect()),
        after: trust.authorities().last().map(|last| last.id),
    })
}

/// An authority of the metadata log, in the form that signs certificates.
pub(crate) fn signer(agreed: &Agreed) -> Authority {
    Authority {
        certificate: agreed.certificate.clone(),
        key: agreed.key.0.clone(),
    }
}

pub(crate) fn agreed(id: Fingerprint, authority: &Authority, replaces: BTreeSet<Fingerprint>) -> Agreed {
    Agreed {
        id,
        certificate: authority.certificate.clone(),
        key: Secret(authority.key.clone()),
        replaces,
    }
}
