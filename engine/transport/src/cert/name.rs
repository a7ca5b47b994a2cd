use std::str::FromStr;
use std::time::SystemTime;

use rustls_pki_types::{CertificateDer, ServerName};
use serde::{Deserialize, Serialize};
use synapse_engine_identity::NodeId;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use super::{Flaw, Lifetime};

pub(super) const SCHEME: &str = "synapse://";

/// The name of a cluster: 1 to 63 characters of `a-z`, `0-9`, `_` and `-`, so that it needs no escaping in a URI.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, derive_more::Display)]
#[serde(try_from = "String", into = "String")]
pub struct ClusterName(String);

impl ClusterName {
    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The text is not a valid cluster name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid cluster name {0:?}: expected 1 to 63 of a-z, 0-9, _ and -")]
pub struct InvalidClusterName(pub String);

impl FromStr for ClusterName {
    type Err = InvalidClusterName;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_' || b == b'-';
        if (1..=63).contains(&text.len()) && text.bytes().all(allowed) {
            Ok(ClusterName(text.to_owned()))
        } else {
            Err(InvalidClusterName(text.to_owned()))
        }
    }
}

impl TryFrom<String> for ClusterName {
    type Error = InvalidClusterName;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<ClusterName> for String {
    fn from(name: ClusterName) -> Self {
        name.0
    }
}

/// The identity in a node certificate: the URI `synapse://cluster/node` among its subject alternative names.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{SCHEME}{cluster}/{node}")]
pub struct PeerName {
    /// The cluster.
    pub cluster: ClusterName,
    /// The node.
    pub node: NodeId,
}

impl PeerName {
    /// Reads the name from a certificate. This does not check whether the certificate can be trusted.
    pub(crate) fn from_certificate(der: &CertificateDer<'_>) -> Result<Self, Flaw> {
        let path = synapse_uri(der)?;
        let (cluster, node) = path.split_once('/').ok_or_else(|| Flaw::NoNode(path.clone()))?;
        Ok(PeerName {
            cluster: cluster.parse()?,
            node: node.parse()?,
        })
    }
}

/// Whether a certificate can be valid for this: an address, or a host name, which may begin with `*.`.
#[must_use]
pub fn is_host(name: &str) -> bool {
    ServerName::try_from(name.strip_prefix("*.").unwrap_or(name)).is_ok()
}

/// When a certificate expires.
///
/// # Errors
/// When it is no X.509 certificate.
pub fn expires(der: &CertificateDer<'_>) -> Result<SystemTime, Flaw> {
    Ok(Lifetime::of(der)?.expires)
}

/// The common name of a certificate's subject, if it has exactly one.
#[must_use]
pub fn common_name(der: &CertificateDer<'_>) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    match Vec::from_iter(certificate.subject().iter_common_name())[..] {
        [name] => name.as_str().ok().map(str::to_owned),
        _ => None,
    }
}

/// Whether a certificate is for this key.
pub(super) fn has_key(der: &CertificateDer<'_>, key: &rcgen::KeyPair) -> Result<bool, Flaw> {
    let (_, certificate) = X509Certificate::from_der(der)?;
    Ok(certificate.public_key().subject_public_key.data.as_ref() == key.public_key_raw())
}

/// The URI in a cluster's CA certificate. [`cluster_of_ca`] reads it.
pub(super) fn ca_uri(cluster: &ClusterName) -> String {
    format!("{SCHEME}{cluster}")
}

/// How the common name of an authority begins. The cluster's name follows.
pub(super) const AUTHORITY_OF: &str = "SynapseDB authority of ";

/// The cluster that a CA certificate was made for: that of its URI, or else of its common name. Helm can write no URI.
pub(super) fn cluster_of_ca(der: &CertificateDer<'_>) -> Result<ClusterName, Flaw> {
    let common_name = || {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let name = certificate.subject().iter_common_name().next()?.as_str().ok()?;
        name.strip_prefix(AUTHORITY_OF).map(str::to_owned)
    };
    let name = synapse_uri(der).or_else(|why| common_name().ok_or(why))?;
    Ok(name.parse()?)
}

/// The part after `synapse://` in the certificate's only URI of this scheme.
fn synapse_uri(der: &CertificateDer<'_>) -> Result<String, Flaw> {
    let (rest, certificate) = X509Certificate::from_der(der)?;
    if !rest.is_empty() {
        return Err(Flaw::Trailing);
    }
    let names = certificate.subject_alternative_name().map_err(Flaw::UnreadableNames)?;
    let mut found = names
        .iter()
        .flat_map(|names| &names.value.general_names)
        .filter_map(|name| {
            if let GeneralName::URI(uri) = name {
                uri.strip_prefix(SCHEME)
            } else {
                None
            }
        });
    match (found.next(), found.next()) {
        (Some(one), None) => Ok(one.to_owned()),
        (None, _) => Err(Flaw::NoName),
        (Some(_), Some(_)) => Err(Flaw::SeveralNames),
    }
}
