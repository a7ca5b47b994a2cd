//! Reads the files of `sslrootcert`, `sslcert` and `sslkey`, or the default files in `~/.postgresql`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use super::chain;
use crate::dsn::{ClientCertificate, Dsn, RootCertificates, SslMode, read, read_private};
use crate::error::Error;

/// Where distributions keep the bundle of public authorities (the list of Go's `crypto/x509/root_linux.go`).
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The authorities that `sslrootcert` names.
pub(super) fn authorities(roots: &RootCertificates) -> Result<Vec<CertificateDer<'static>>, Error> {
    let path = match roots {
        RootCertificates::File(path) => path.clone(),
        RootCertificates::System => {
            let named = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
            let usual = || SYSTEM_BUNDLES.iter().map(PathBuf::from).find(|path| path.exists());
            named.or_else(usual).unwrap_or_else(|| PathBuf::from(SYSTEM_BUNDLES[0]))
        }
    };
    let certificates = certificates("sslrootcert", &path)?;
    // A bundle may hold certificates that webpki cannot read. One usable certificate is enough.
    let (usable, _) = RootCertStore::empty().add_parsable_certificates(certificates.iter().cloned());
    if usable == 0 && !certificates.iter().any(|certificate| chain::read(certificate).is_ok()) {
        return Err(material("sslrootcert", &path, "no usable certificate in it"));
    }
    Ok(certificates)
}

/// The certificate that the client sends to a server that asks for one. If the user did not name the files, an error in
/// them does not stop a session that can do without TLS.
pub(super) fn client(dsn: &Dsn, provider: &CryptoProvider) -> Result<Option<Arc<SingleCertAndKey>>, Error> {
    if dsn.ssl_client_certificate() == ClientCertificate::Withheld {
        return Ok(None);
    }
    let is_named = dsn.ssl_certificate().is_some() || dsn.ssl_key().is_some();
    match identity(dsn, provider) {
        Err(error) if !is_named && matches!(dsn.ssl_mode(), SslMode::Allow | SslMode::Prefer) => {
            tracing::warn!(%error, "ignored the default client certificate");
            Ok(None)
        }
        found => found,
    }
}

/// The client's certificate and key. rustls' own way to load them is not used, because certificates of version 1 are
/// accepted here.
fn identity(dsn: &Dsn, provider: &CryptoProvider) -> Result<Option<Arc<SingleCertAndKey>>, Error> {
    let usual = |name| dsn.default_file(name);
    let certificate = dsn.ssl_certificate().map(Path::to_owned);
    let key = dsn.ssl_key().map(Path::to_owned);
    let is_named = certificate.is_some() || key.is_some();
    let Some(certificate) = certificate
        .or_else(|| usual("postgresql.crt"))
        .filter(|path| is_named || path.exists())
    else {
        return Ok(None);
    };
    let chain = certificates("sslcert", &certificate)?;
    let Some(key) = key.or_else(|| usual("postgresql.key")) else {
        return Err(material("sslcert", &certificate, "sslkey names no key for it"));
    };
    let signing = provider.key_provider.load_private_key(private_key(&key)?);
    let signing = signing.map_err(|error| material("sslkey", &key, error))?;
    let shown = chain.first().and_then(|shown| chain::read(shown).ok());
    let shown = shown.ok_or_else(|| material("sslcert", &certificate, "its first certificate is damaged"))?;
    let public = signing.public_key();
    if public.is_some_and(|public| public.as_ref() != shown.tbs_certificate.subject_pki.raw) {
        let reason = format!("the key in {} belongs to another certificate", key.display());
        return Err(material("sslcert", &certificate, reason));
    }
    Ok(Some(Arc::new(CertifiedKey::new(chain, signing).into())))
}

fn certificates(keyword: &'static str, path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let pem = read(keyword, path)?;
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(&pem)
        .collect::<Result<_, _>>()
        .map_err(|error| material(keyword, path, error))?;
    if certificates.is_empty() {
        return Err(material(keyword, path, "no PEM certificate in it"));
    }
    Ok(certificates)
}

/// Reads a private key: PEM, or DER, which libpq accepts too.
fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, Error> {
    let content = read_private("sslkey", path)?;
    if let Ok(key) = PrivateKeyDer::from_pem_slice(&content) {
        return Ok(key);
    }
    let reason = "no unencrypted private key in it; openssl pkey -in it -out another file takes the password off";
    PrivateKeyDer::try_from(content).map_err(|_| material("sslkey", path, reason))
}

fn material(keyword: &'static str, path: &Path, reason: impl ToString) -> Error {
    Error::TlsMaterial {
        keyword,
        path: path.to_owned(),
        reason: reason.to_string(),
    }
}
