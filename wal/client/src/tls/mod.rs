//! TLS as `sslmode` means it, for replication and for ordinary sessions alike.

mod binding;
mod chain;
mod key;
mod material;
mod names;
mod start;
mod verify;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::{ClientConfig, SupportedProtocolVersion, version};

pub use binding::server_end_point;
pub(crate) use start::SHAKE_HANDS;
pub use start::{Started, Way, start};
use verify::{ServerCheck, Trust};

use crate::dsn::{Dsn, RootCertificates, SslMode, SslNegotiation, SslVersions};
use crate::error::Error;

/// The name of PostgreSQL's protocol in TLS (`PG_ALPN_PROTOCOL` in `pqcomm.h`).
const ALPN: &[u8] = b"postgresql";

/// The cryptography of connections to servers and from their clients.
#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but aws-lc-rs costs four times its build"
)]
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// The rustls configuration that `dsn` asks for; `None` for `sslmode=disable`.
///
/// It carries its own cryptography (ring) and depends on no process-wide default. The certificate must name the
/// `ServerName` of the connection, which is the host as [`crate::Endpoint::Tcp`] has it. As in libpq, the common name
/// counts where the certificate has no subject alternative name of that kind.
///
/// # Errors
/// [`Error::File`], [`Error::FileExposed`] or [`Error::TlsMaterial`] for the files of `sslrootcert`, `sslcert` and
/// `sslkey`, or for the default files in `~/.postgresql`.
pub fn client_config(dsn: &Dsn) -> Result<Option<ClientConfig>, Error> {
    let Some(trust) = trust(dsn)? else {
        return Ok(None);
    };
    let provider = provider();
    let algorithms = provider.signature_verification_algorithms;
    let client = material::client(dsn, &provider)?;
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions(dsn.ssl_versions()))
        .expect("ring speaks TLS 1.2 and 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerCheck::new(trust, algorithms)));
    let mut config = match client {
        Some(client) => builder.with_client_cert_resolver(client),
        None => builder.with_no_client_auth(),
    };
    config.enable_sni = dsn.tells_host_name();
    if dsn.ssl_negotiation() == SslNegotiation::Direct {
        config.alpn_protocols = vec![ALPN.to_vec()];
    }
    Ok(Some(config))
}

/// What the server must prove; `None` when there is to be no TLS.
fn trust(dsn: &Dsn) -> Result<Option<Trust>, Error> {
    // As in libpq, `require` checks the chain also when the authorities come from the default file.
    let usual = dsn.default_file("root.crt").filter(|path| path.exists());
    let named = dsn.ssl_root_certificates().cloned();
    let roots = named.or(usual.map(RootCertificates::File));
    let given = || {
        let roots = roots.as_ref().ok_or(Error::DsnValue {
            keyword: "sslmode",
            expected: "authorities beside verify-ca and verify-full: a PEM file in sslrootcert or \
                       ~/.postgresql/root.crt, or sslrootcert=system",
        });
        material::authorities(roots?)
    };
    let trust = match dsn.ssl_mode() {
        SslMode::Disable => return Ok(None),
        SslMode::Allow | SslMode::Prefer => Trust::Anybody,
        SslMode::Require if roots.is_none() => Trust::Anybody,
        SslMode::Require | SslMode::VerifyCa => Trust::Chain(given()?),
        SslMode::VerifyFull => Trust::ChainAndName(given()?),
    };
    warn_of_revocations(dsn, &trust);
    Ok(Some(trust))
}

/// Warns of a default revocation list, which libpq would read and this client does not. It is no error, because nobody
/// named the file. But nobody should rely on it without a warning.
fn warn_of_revocations(dsn: &Dsn, trust: &Trust) {
    let list = dsn.default_file("root.crl").filter(|path| path.exists());
    match (trust, list) {
        (Trust::Chain(_) | Trust::ChainAndName(_), Some(list)) => {
            tracing::warn!(file = %list.display(), "ignored a revocation list: certificates that it revokes are accepted");
        }
        (Trust::Anybody, _) | (_, None) => {}
    }
}

fn versions(versions: SslVersions) -> Vec<&'static SupportedProtocolVersion> {
    match versions {
        SslVersions::Both => vec![&version::TLS13, &version::TLS12],
        SslVersions::Only12 => vec![&version::TLS12],
        SslVersions::Only13 => vec![&version::TLS13],
    }
}

#[cfg(test)]
mod tests;
