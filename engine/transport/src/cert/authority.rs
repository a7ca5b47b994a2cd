use std::fmt;
use std::path::Path;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use synapse_engine_identity::Fingerprint;

use super::{
    CA_CERTIFICATE, CA_KEY, ClusterName, Leaf, PeerName, ValidFor, Validity, both_sides, files, fingerprint,
    leaf_parameters, name, parameters, unusable, uri,
};
use crate::Result;

/// An authority whose key is at hand. Both parts are PEM.
#[derive(Clone)]
pub struct Authority {
    /// Its certificate.
    pub certificate: String,
    /// Its key.
    pub key: String,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").finish_non_exhaustive()
    }
}

impl Authority {
    /// Makes the authority of a cluster.
    ///
    /// # Errors
    /// [`Error::Certificate`](crate::Error::Certificate) when no key can be generated.
    pub fn new(cluster: &ClusterName, valid: ValidFor) -> Result<Self> {
        let mut params = parameters(
            &format!("{}{cluster}", name::AUTHORITY_OF),
            Validity::starting_now(valid),
        );
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.subject_alt_names = vec![uri(name::ca_uri(cluster))?];
        let key = KeyPair::generate().map_err(|e| unusable("new key", e))?;
        let certificate = params.self_signed(&key).map_err(|e| unusable("new authority", e))?;
        Ok(Authority {
            certificate: certificate.pem(),
            key: key.serialize_pem(),
        })
    }

    /// Reads the authority that [`init_ca`](super::init_ca) has made in `directory`.
    ///
    /// # Errors
    /// [`Error::File`](crate::Error::File) when a file cannot be read.
    pub fn read(directory: &Path) -> Result<Self> {
        Ok(Authority {
            certificate: files::read(&directory.join(CA_CERTIFICATE))?,
            key: files::read(&directory.join(CA_KEY))?,
        })
    }

    /// The fingerprint of its certificate, and the cluster that it is for.
    ///
    /// # Errors
    /// [`Error::Certificate`](crate::Error::Certificate) when certificate and key are not those of one authority.
    pub fn identify(&self) -> Result<(Fingerprint, ClusterName)> {
        let wrong = |reason: String| unusable("the authority's", reason);
        let der = CertificateDer::from_pem_slice(self.certificate.as_bytes()).map_err(|e| wrong(e.to_string()))?;
        let cluster = name::cluster_of_ca(&der).map_err(wrong)?;
        let key = KeyPair::from_pem(&self.key).map_err(|e| wrong(e.to_string()))?;
        if !name::has_key(&der, &key).map_err(wrong)? {
            return Err(wrong("the key belongs to another certificate".to_owned()));
        }
        Ok((fingerprint(&der), cluster))
    }

    pub(super) fn issuer(&self) -> Result<Issuer<'static, KeyPair>> {
        let key = KeyPair::from_pem(&self.key).map_err(|e| unusable("the authority's key", e))?;
        Issuer::from_ca_cert_pem(&self.certificate, key).map_err(|e| unusable("the authority's certificate", e))
    }

    /// Issues a node's certificate for the key of a [`Request`]. Returns it as PEM.
    ///
    /// # Errors
    /// [`Error::Certificate`](crate::Error::Certificate) when the request is malformed, or not signed with its key.
    pub fn certify(&self, name: &PeerName, request: &[u8], valid: ValidFor) -> Result<String> {
        let wrong = |e: rcgen::Error| unusable(&format!("the request of {name}"), e);
        let request = CertificateSigningRequestParams::from_der(&request.into()).map_err(wrong)?;
        let leaf = Leaf {
            name: name.clone(),
            sans: Vec::new(),
            validity: Validity::starting_now(valid),
            usages: both_sides(),
        };
        let certificate = leaf_parameters(&leaf)?.signed_by(&request.public_key, &self.issuer()?);
        Ok(certificate.map_err(wrong)?.pem())
    }
}

/// A new key of a node, for which it wants a certificate.
pub struct Request {
    /// The key, as PEM. It stays on the node.
    pub key: String,
    /// What the authority needs.
    pub der: Vec<u8>,
}

impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request")
            .field("der", &self.der)
            .finish_non_exhaustive()
    }
}

impl Request {
    /// Generates a key.
    ///
    /// # Errors
    /// [`Error::Certificate`](crate::Error::Certificate) when that fails.
    pub fn new() -> Result<Self> {
        let key = KeyPair::generate().map_err(|e| unusable("new key", e))?;
        let request = CertificateParams::default().serialize_request(&key);
        Ok(Request {
            der: request.map_err(|e| unusable("new request", e))?.der().to_vec(),
            key: key.serialize_pem(),
        })
    }
}
