//! A cluster's own certificate authority and the certificates of its nodes.
//!
//! All certificates begin an hour in the past, because clocks differ. A node's certificate contains
//! `synapse://cluster/node`, and serves for both client and server. The one that an endpoint shows to applications has
//! no such name and serves only a server, so no link accepts it.

mod authority;
mod files;
mod flaw;
mod issued;
mod lifetime;
mod name;

use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose, SanType};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use synapse_engine_identity::{Fingerprint, NodeId};

use crate::{Error, Result};
pub use authority::{Authority, Request};
use files::Secrecy;
pub use flaw::Flaw;
pub use issued::Issued;
pub use lifetime::{InvalidValidity, Lifetime, ValidFor};
pub use name::{ClusterName, InvalidClusterName, PeerName, common_name, expires, is_host};

/// File name of the authority's certificate, which every node needs.
pub const CA_CERTIFICATE: &str = "ca.crt";
/// File name of the authority's key, which is needed only for issuing certificates.
pub const CA_KEY: &str = "ca.key";
/// File name of a node's certificate.
pub const NODE_CERTIFICATE: &str = "node.crt";
/// File name of a node's key.
pub const NODE_KEY: &str = "node.key";

const CLOCK_SLACK: Duration = Duration::from_secs(3600);

/// The period in which a certificate is valid.
#[derive(Clone, Copy)]
pub(crate) struct Validity {
    pub(crate) from: SystemTime,
    pub(crate) to: SystemTime,
}

impl Validity {
    fn starting_now(valid: ValidFor) -> Self {
        let now = SystemTime::now();
        Validity {
            from: now - CLOCK_SLACK,
            to: now + valid.duration(),
        }
    }
}

/// Creates the authority of a cluster: `ca.crt` and `ca.key` (0600) in `directory`, which is created if it is missing.
///
/// # Errors
/// [`Error::Exists`] when one of the two files exists: nothing is overwritten. [`Error::File`] when writing fails.
pub fn init_ca(directory: &Path, cluster: &ClusterName, valid: ValidFor) -> Result<()> {
    files::create_directory(directory)?;
    files::refuse_existing(directory, &[CA_CERTIFICATE, CA_KEY])?;
    let made = Authority::new(cluster, valid)?;
    files::write_new(directory, CA_KEY, &made.key, Secrecy::Private)?;
    files::write_new(directory, CA_CERTIFICATE, &made.certificate, Secrecy::Public)
}

/// Issues a node's certificate, signed by the authority in `ca_directory`, for that authority's cluster: `node.crt` and
/// `node.key` (0600) in `directory`, which is created if it is missing. `sans` are further DNS names and IP addresses.
/// Links do not check them.
///
/// # Errors
/// [`Error::Exists`] when one of the two files exists. [`Error::File`] when reading or writing fails.
/// [`Error::Certificate`] when the authority was not created by [`init_ca`], or when a name in `sans` is invalid.
pub fn issue(ca_directory: &Path, directory: &Path, node: NodeId, sans: &[String], valid: ValidFor) -> Result<()> {
    let path = ca_directory.join(CA_CERTIFICATE);
    let pem = files::read(&path)?;
    let der = CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|e| Error::unusable(path.display(), e))?;
    let cluster = name::cluster_of_ca(&der).map_err(|e| Error::unusable(path.display(), e))?;
    let validity = Validity::starting_now(valid);
    let leaf = Leaf {
        name: PeerName { cluster, node },
        sans: sans.to_vec(),
        validity,
        usages: both_sides(),
    };
    issue_as(ca_directory, directory, &leaf)
}

/// The content of a node's certificate.
pub(crate) struct Leaf {
    pub(crate) name: PeerName,
    pub(crate) sans: Vec<String>,
    pub(crate) validity: Validity,
    pub(crate) usages: Vec<ExtendedKeyUsagePurpose>,
}

/// A node both dials and accepts.
pub(crate) fn both_sides() -> Vec<ExtendedKeyUsagePurpose> {
    vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
}

/// Like [`issue`], but with every part of the certificate chosen by the caller, even if it is wrong.
pub(crate) fn issue_as(ca_directory: &Path, directory: &Path, leaf: &Leaf) -> Result<()> {
    files::create_directory(directory)?;
    files::refuse_existing(directory, &[NODE_CERTIFICATE, NODE_KEY])?;
    let params = leaf_parameters(leaf)?;
    let issuer = Authority::read(ca_directory)?.issuer()?;
    let key = KeyPair::generate().map_err(|e| Error::unusable("new key", e))?;
    let certificate = params
        .signed_by(&key, &issuer)
        .map_err(|e| Error::unusable("new certificate", e))?;
    files::write_new(directory, NODE_KEY, &key.serialize_pem(), Secrecy::Private)?;
    files::write_new(directory, NODE_CERTIFICATE, &certificate.pem(), Secrecy::Public)
}

fn leaf_parameters(leaf: &Leaf) -> Result<CertificateParams> {
    let mut params = parameters(leaf.name.node.as_str(), leaf.validity);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = leaf.usages.clone();
    params.use_authority_key_identifier_extension = true;
    params.subject_alt_names = vec![uri(leaf.name.to_string())?];
    for san in &leaf.sans {
        params.subject_alt_names.push(host(san)?);
    }
    Ok(params)
}

fn host(name: &str) -> Result<SanType> {
    Ok(match name.parse::<IpAddr>() {
        Ok(address) => SanType::IpAddress(address),
        Err(_) => SanType::DnsName(name.try_into().map_err(|e| Error::unusable(name, e))?),
    })
}

fn parameters(common_name: &str, validity: Validity) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.not_before = validity.from.into();
    params.not_after = validity.to.into();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

fn uri(text: String) -> Result<SanType> {
    Ok(SanType::URI(
        text.as_str().try_into().map_err(|e| Error::unusable(&text, e))?,
    ))
}

/// The SHA-256 of a certificate.
pub(crate) fn fingerprint(der: &CertificateDer<'_>) -> Fingerprint {
    let digest = ring::digest::digest(&ring::digest::SHA256, der);
    Fingerprint(digest.as_ref().try_into().expect("SHA-256 has 32 bytes"))
}

/// Certificates as text.
pub(crate) fn pem(certificates: &[CertificateDer<'_>]) -> String {
    let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    let blocks = certificates
        .iter()
        .map(|der| pem::Pem::new("CERTIFICATE", der.as_ref()));
    pem::encode_many_config(&blocks.collect::<Vec<_>>(), config)
}

/// The fingerprint of a certificate, and its lifetime.
///
/// # Errors
/// [`Error::Certificate`] when the text is no certificate.
pub fn describe(certificate: &str) -> Result<(Fingerprint, Lifetime)> {
    let wrong = |flaw: Flaw| Error::unusable("a certificate", flaw);
    let der = CertificateDer::from_pem_slice(certificate.as_bytes()).map_err(|e| wrong(e.into()))?;
    Ok((fingerprint(&der), Lifetime::of(&der).map_err(wrong)?))
}

#[cfg(test)]
mod tests;
