//! The certificate that clients see.

use std::path::Path;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use synapse_engine_local::config::endpoint::EndpointSection;
use synapse_wal_client::tls::server_end_point;
use tokio_rustls::TlsAcceptor;

#[derive(Clone)]
pub(crate) struct Tls {
    pub(crate) acceptor: TlsAcceptor,
    /// What SCRAM is bound to.
    pub(crate) end_point: Option<Vec<u8>>,
}

impl Tls {
    pub(crate) fn load(config: &EndpointSection) -> Result<Option<Self>, String> {
        let (Some(certificate), Some(key)) = (&config.certificate, &config.key) else {
            return Ok(None);
        };
        let unusable = |path: &Path, why: String| format!("[endpoint] cannot use {}: {why}", path.display());
        let chain: Result<Vec<_>, _> = CertificateDer::pem_file_iter(certificate).and_then(Iterator::collect);
        let chain = chain.map_err(|error| unusable(certificate, error.to_string()))?;
        let key = PrivateKeyDer::from_pem_file(key).map_err(|error| unusable(key, error.to_string()))?;
        let end_point = chain.first().and_then(|own| server_end_point(own));
        let mut server = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
            .map_err(|error| unusable(certificate, error.to_string()))?;
        server.alpn_protocols = vec![b"postgresql".to_vec()];
        server.send_tls13_tickets = 0;
        Ok(Some(Tls {
            acceptor: Arc::new(server).into(),
            end_point,
        }))
    }
}
