use rustls_pki_types::pem;
use synapse_engine_identity::InvalidNodeId;
use x509_parser::error::X509Error;
use x509_parser::nom;

use super::InvalidClusterName;
use super::name::SCHEME;

/// What is wrong with a certificate. Callers add which one it is.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the texts say it")]
pub enum Flaw {
    #[error(transparent)]
    Pem(#[from] pem::Error),
    #[error("no X.509 certificate: {0}")]
    NotX509(#[from] nom::Err<X509Error>),
    #[error("bytes follow the certificate")]
    Trailing,
    #[error("unreadable alternative names: {0}")]
    UnreadableNames(X509Error),
    #[error("no alternative name {SCHEME}…")]
    NoName,
    #[error("more than one alternative name {SCHEME}…")]
    SeveralNames,
    #[error("{SCHEME}{0} names no node")]
    NoNode(String),
    #[error(transparent)]
    Cluster(#[from] InvalidClusterName),
    #[error(transparent)]
    Node(#[from] InvalidNodeId),
    #[error(transparent)]
    Key(#[from] rcgen::Error),
    #[error("the key belongs to another certificate")]
    OtherKey,
}
