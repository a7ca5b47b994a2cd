use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore, SignatureScheme,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use synapse_engine_identity::Fingerprint;

use super::keys::Trust;
use crate::cert::{ClusterName, PeerName, fingerprint};

/// The certificate is valid, but does not belong to a node of this cluster.
#[derive(Debug, thiserror::Error)]
#[error("the certificate is not of cluster {cluster}: {reason}")]
struct Stranger {
    cluster: ClusterName,
    reason: String,
}

/// Checks the name on both sides. It replaces the host name check of the web.
fn check_name(certificate: &CertificateDer<'_>, cluster: &ClusterName) -> Result<(), Error> {
    let reason = match PeerName::from_certificate(certificate) {
        Ok(name) if name.cluster == *cluster => return Ok(()),
        Ok(name) => format!("it is {name}"),
        Err(flaw) => flaw.to_string(),
    };
    let stranger = Stranger {
        cluster: cluster.clone(),
        reason,
    };
    Err(Error::InvalidCertificate(CertificateError::Other(OtherError(
        Arc::new(stranger),
    ))))
}

fn check_revoked(certificate: &CertificateDer<'_>, trust: &Trust) -> Result<(), Error> {
    if trust.revoked.contains(&fingerprint(certificate)) {
        return Err(Error::InvalidCertificate(CertificateError::Revoked));
    }
    Ok(())
}

fn no_tls12() -> Error {
    Error::General("TLS 1.2 is not spoken".to_owned())
}

/// The authorities that a dialer trusts.
#[derive(Debug)]
pub(super) enum Roots {
    /// It has their certificates.
    Known(Arc<RootCertStore>),
    /// A node that has no certificate yet knows only their fingerprints, so the acceptor sends their certificates
    /// behind its own.
    Pinned(Vec<Fingerprint>),
}

impl Roots {
    /// Their certificates. `shown` is what the acceptor has sent behind its own.
    fn store(&self, shown: &[CertificateDer<'_>]) -> Result<Arc<RootCertStore>, Error> {
        let pinned = match self {
            Roots::Known(store) => return Ok(Arc::clone(store)),
            Roots::Pinned(pinned) => pinned,
        };
        let mut store = RootCertStore::empty();
        for root in shown.iter().filter(|root| pinned.contains(&fingerprint(root))) {
            store.add(root.clone().into_owned())?;
        }
        if store.is_empty() {
            return Err(Error::InvalidCertificate(CertificateError::UnknownIssuer));
        }
        Ok(Arc::new(store))
    }
}

/// A dialer's check of the acceptor's certificate. It requires a chain to our authority, a valid period, server use,
/// and a name of our cluster. The node's name is compared with HELLO later.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub(super) roots: Roots,
    pub(super) provider: Arc<CryptoProvider>,
    pub(super) cluster: ClusterName,
    pub(super) trust: Arc<Trust>,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let roots = self.roots.store(intermediates)?;
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&certificate, &roots, intermediates, now, algorithms)?;
        check_name(end_entity, &self.cluster)?;
        check_revoked(end_entity, &self.trust)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(no_tls12())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// An acceptor's check of the dialer's certificate. It is the same check, for client use.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) chain: Arc<dyn ClientCertVerifier>,
    pub(super) cluster: ClusterName,
    pub(super) trust: Arc<Trust>,
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chain.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.chain.verify_client_cert(end_entity, intermediates, now)?;
        check_name(end_entity, &self.cluster)?;
        check_revoked(end_entity, &self.trust)?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(no_tls12())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain.supported_verify_schemes()
    }
}
