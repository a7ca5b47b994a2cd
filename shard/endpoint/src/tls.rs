//! The certificate that clients see.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{InconsistentKeys, RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use synapse_engine_context::config::endpoint::EndpointSection;
use synapse_engine_context::error::Error;
use synapse_engine_transport::Keys;
use synapse_engine_transport::cert::expires;
use synapse_wal_client::tls::{provider, server_end_point};
use tokio_rustls::TlsAcceptor;

/// From here on `status` warns.
const SOON: Duration = Duration::from_secs(30 * DAY);
const DAY: u64 = 24 * 3600;

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// A file of the configuration cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("[endpoint] cannot use {}: {why}", path.display())]
pub struct Unusable {
    path: PathBuf,
    why: Cause,
}

impl From<Unusable> for Error {
    fn from(unusable: Unusable) -> Self {
        Error::Refused(unusable.to_string())
    }
}

#[derive(Clone)]
pub(crate) struct Tls {
    pub(crate) acceptor: TlsAcceptor,
    /// What SCRAM is bound to.
    pub(crate) end_point: Option<Vec<u8>>,
    expires: SystemTime,
    /// It is that of `[endpoint] certificate`. Any other is renewed with the node's, which has its own warnings.
    is_configured: bool,
    /// Why the files have not replaced it.
    kept: Option<String>,
}

impl Tls {
    /// That of the configuration, or else the one that the cluster has issued for clients, or else the node's own. The last
    /// gives a client nothing of a node: the key stays here, and links speak another protocol, which ALPN tells apart.
    pub(crate) fn load(config: &EndpointSection, keys: &Keys) -> Result<Self, Unusable> {
        match (&config.certificate, &config.key, keys.issued().for_clients()) {
            (Some(certificate), Some(key), _) => Tls::of(config, certificate, key),
            (_, _, Some(both)) => Tls::of(config, &both, &both),
            (_, _, None) => {
                let node = keys.current();
                Tls::of(config, node.source(), node.key_source())
            }
        }
    }

    /// Tries the files that the configuration names.
    pub(crate) fn check(config: &EndpointSection) -> Result<(), Unusable> {
        match (&config.certificate, &config.key) {
            (Some(certificate), Some(key)) => Tls::of(config, certificate, key).map(drop),
            _ => clients(config).map(drop),
        }
    }

    fn of(config: &EndpointSection, certificate: &Path, key: &Path) -> Result<Self, Unusable> {
        let unusable = |path: &Path, why: Cause| Unusable { path: path.into(), why };
        let chain: Result<Vec<_>, _> = CertificateDer::pem_file_iter(certificate).and_then(Iterator::collect);
        let chain = chain.map_err(|error| unusable(certificate, error.into()))?;
        let key = PrivateKeyDer::from_pem_file(key).map_err(|error| unusable(key, error.into()))?;
        let own = chain
            .first()
            .ok_or_else(|| unusable(certificate, "it has no certificate".into()))?;
        let end_point = server_end_point(own);
        let expires = expires(own).map_err(|why| unusable(certificate, why.into()))?;
        let clients = clients(config)?;
        let mut server = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .and_then(|builder| {
                Ok(builder
                    .with_client_cert_verifier(clients)
                    .with_cert_resolver(resolver(chain, &key)?))
            })
            .map_err(|error| {
                let hint = "it needs its own key: RSA of 2048 bits or more, ECDSA with P-256 or P-384, or Ed25519";
                unusable(certificate, format!("{error}; hint: {hint}").into())
            })?;
        server.alpn_protocols = vec![b"postgresql".to_vec()];
        server.send_tls13_tickets = 0;
        Ok(Tls {
            acceptor: Arc::new(server).into(),
            end_point,
            expires,
            is_configured: config.certificate.is_some(),
            kept: None,
        })
    }

    pub(crate) fn configured_until(&self) -> Option<SystemTime> {
        self.is_configured.then_some(self.expires)
    }

    /// Reads the files again. It stays if they are worse.
    pub(crate) fn reload(&mut self, config: &EndpointSection, keys: &Keys, now: SystemTime) {
        let why = match Tls::load(config, keys) {
            Ok(new) if new.expires < now && now <= self.expires => "the one in its file has expired".to_owned(),
            Ok(new) => return *self = new,
            Err(error) => error.to_string(),
        };
        if self.kept.replace(why.clone()).as_ref() != Some(&why) {
            tracing::warn!(why, "the endpoint keeps the certificate that it has");
        }
    }

    pub(crate) fn warnings(&self, now: SystemTime) -> impl Iterator<Item = String> + use<> {
        let hint = "hint: replace the files of [endpoint] certificate and key";
        let end = match self.expires.duration_since(now) {
            Err(_) => Some(format!("the endpoint's certificate has expired; {hint}")),
            Ok(left) => (left < SOON).then(|| {
                format!(
                    "the endpoint's certificate expires in {} days; {hint}",
                    left.as_secs() / DAY
                )
            }),
        };
        let kept = self.kept.as_ref();
        let kept = kept.map(|why| format!("the endpoint keeps the certificate that it has: {why}"));
        end.filter(|_| self.is_configured).into_iter().chain(kept)
    }
}

/// rustls compares the keys only in a certificate of X.509 version 3. PostgreSQL's manual makes one of version 1.
fn resolver(
    chain: Vec<CertificateDer<'static>>,
    key: &PrivateKeyDer<'_>,
) -> Result<Arc<SingleCertAndKey>, rustls::Error> {
    let key = rustls::crypto::ring::sign::any_supported_type(key)?;
    let both = chain.first().zip(key.public_key());
    if !both.is_some_and(|(own, public)| own.windows(public.len()).any(|part| *part == *public)) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(Arc::new(CertifiedKey::new(chain, key).into()))
}

fn clients(config: &EndpointSection) -> Result<Arc<dyn ClientCertVerifier>, Unusable> {
    match &config.client_ca {
        Some(path) => verifier(path).map_err(|why| Unusable {
            path: path.clone(),
            why,
        }),
        None => Ok(WebPkiClientVerifier::no_client_auth()),
    }
}

/// The rules say who needs a certificate. One that is shown must be valid.
fn verifier(path: &Path) -> Result<Arc<dyn ClientCertVerifier>, Cause> {
    let mut roots = RootCertStore::empty();
    for authority in CertificateDer::pem_file_iter(path)? {
        roots.add(authority?)?;
    }
    let provider = provider();
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
    Ok(verifier.allow_unauthenticated().build()?)
}
