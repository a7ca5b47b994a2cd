use std::path::Path;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use synapse_engine_identity::Fingerprint;

use super::{
    CA_CERTIFICATE, CA_KEY, ClusterName, Flaw, Leaf, PeerName, ValidFor, Validity, both_sides, files, fingerprint,
    host, leaf_parameters, name, parameters, uri,
};
use crate::{Error, Result};

/// An authority whose key is at hand. Both parts are PEM.
#[derive(Clone, derive_more::Debug)]
pub struct Authority {
    /// Its certificate.
    #[debug(skip)]
    pub certificate: String,
    /// Its key.
    #[debug(skip)]
    pub key: String,
}

impl Authority {
    /// Makes the authority of a cluster.
    ///
    /// # Errors
    /// [`Error::Certificate`] when no key can be generated.
    pub fn new(cluster: &ClusterName, valid: ValidFor) -> Result<Self> {
        let mut params = parameters(
            &format!("{}{cluster}", name::AUTHORITY_OF),
            Validity::starting_now(valid),
        );
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.subject_alt_names = vec![uri(name::ca_uri(cluster))?];
        let key = KeyPair::generate().map_err(|e| Error::unusable("new key", e))?;
        let certificate = params
            .self_signed(&key)
            .map_err(|e| Error::unusable("new authority", e))?;
        Ok(Authority {
            certificate: certificate.pem(),
            key: key.serialize_pem(),
        })
    }

    /// Reads the authority that [`init_ca`](super::init_ca) has made in `directory`.
    ///
    /// # Errors
    /// [`Error::File`] when a file cannot be read.
    pub fn read(directory: &Path) -> Result<Self> {
        Ok(Authority {
            certificate: files::read(&directory.join(CA_CERTIFICATE))?,
            key: files::read(&directory.join(CA_KEY))?,
        })
    }

    /// The fingerprint of its certificate, and the cluster that it is for.
    ///
    /// # Errors
    /// [`Error::Certificate`] when certificate and key are not those of one authority.
    pub fn identify(&self) -> Result<(Fingerprint, ClusterName)> {
        let identify = || {
            let der = CertificateDer::from_pem_slice(self.certificate.as_bytes())?;
            let cluster = name::cluster_of_ca(&der)?;
            if !name::has_key(&der, &KeyPair::from_pem(&self.key)?)? {
                return Err(Flaw::OtherKey);
            }
            Ok((fingerprint(&der), cluster))
        };
        identify().map_err(|flaw| Error::unusable("the authority's", flaw))
    }

    pub(super) fn issuer(&self) -> Result<Issuer<'static, KeyPair>> {
        let key = KeyPair::from_pem(&self.key).map_err(|e| Error::unusable("the authority's key", e))?;
        Issuer::from_ca_cert_pem(&self.certificate, key).map_err(|e| Error::unusable("the authority's certificate", e))
    }

    /// Issues a node's certificate for the key of a [`Request`]. Returns it as PEM.
    ///
    /// # Errors
    /// [`Error::Certificate`] when the request is malformed, or not signed with its key.
    pub fn certify(&self, name: &PeerName, request: &[u8], valid: ValidFor) -> Result<String> {
        let wrong = |e: rcgen::Error| Error::unusable(format!("the request of {name}"), e);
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

    /// Issues the certificate that an endpoint shows to applications, for these host names and addresses. Returns it as PEM.
    ///
    /// # Errors
    /// Those of [`certify`](Authority::certify), and [`Error::Certificate`] when a name is invalid.
    pub fn certify_for_clients(&self, hosts: &[String], request: &[u8], valid: ValidFor) -> Result<String> {
        let wrong = |e: rcgen::Error| Error::unusable("the request of an endpoint", e);
        let request = CertificateSigningRequestParams::from_der(&request.into()).map_err(wrong)?;
        let mut params = parameters("SynapseDB endpoint", Validity::starting_now(valid));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        params.subject_alt_names = hosts.iter().map(|name| host(name)).collect::<Result<_>>()?;
        let certificate = params.signed_by(&request.public_key, &self.issuer()?);
        Ok(certificate.map_err(wrong)?.pem())
    }
}

/// A new key of a node, for which it wants a certificate.
#[derive(derive_more::Debug)]
pub struct Request {
    /// The key, as PEM. It stays on the node.
    #[debug(skip)]
    pub key: String,
    /// What the authority needs.
    pub der: Vec<u8>,
}

impl Request {
    /// Generates a key.
    ///
    /// # Errors
    /// [`Error::Certificate`] when that fails.
    pub fn new() -> Result<Self> {
        let key = KeyPair::generate().map_err(|e| Error::unusable("new key", e))?;
        let request = CertificateParams::default().serialize_request(&key);
        Ok(Request {
            der: request.map_err(|e| Error::unusable("new request", e))?.der().to_vec(),
            key: key.serialize_pem(),
        })
    }
}
