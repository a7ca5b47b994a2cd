use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::CryptoProvider;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use synapse_engine_identity::Fingerprint;

use super::keys::{TlsFiles, Trust};
use super::verify::{ClientVerifier, Roots, ServerVerifier};
use crate::cert::{ClusterName, Issued, Lifetime, PeerName, fingerprint, pem};
use crate::{Error, Result};

/// The cryptography of links.
#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but aws-lc-rs costs four times its build"
)]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// The protocol name in ALPN. TLS refuses connections made for any other protocol.
const ALPN: &[u8] = b"synapse-link";
/// The protocol in which a node without a certificate asks for one.
pub(crate) const APPLYING: &[u8] = b"synapse-apply";
/// The same exchange for one that shows the certificate which it has.
pub(crate) const RENEWING: &[u8] = b"synapse-renew-1";
/// The protocol of a [`Tunnel`](crate::Tunnel).
pub(crate) const TUNNEL: &[u8] = b"synapse-tunnel-1";

/// A node's keys, read and checked.
#[derive(Clone, Debug)]
pub struct TlsMaterial {
    pub(crate) server: Arc<ServerConfig>,
    pub(crate) client: Arc<ClientConfig>,
    /// For nodes that have no certificate yet.
    pub(crate) for_applicants: Arc<ServerConfig>,
    pub(crate) renewing_server: Arc<ServerConfig>,
    pub(crate) renewing_client: Arc<ClientConfig>,
    pub(crate) tunnel_server: Arc<ServerConfig>,
    pub(crate) tunnel_client: Arc<ClientConfig>,
    roots: Vec<CertificateDer<'static>>,
    trust: Arc<Trust>,
    name: PeerName,
    expiry: Expiry,
    shown: Credentials,
    source: PathBuf,
    key_source: PathBuf,
}

/// When the certificates of a node expire. Nobody links to it after that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// That of the node itself.
    pub node: Lifetime,
    /// That of the authority. Of several, the last one counts.
    pub authority: Lifetime,
}

/// The certificate with which a node shows who it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// Its fingerprint.
    pub certificate: Fingerprint,
    /// The trusted authority that it leads to.
    pub authority: Option<Fingerprint>,
}

impl TlsMaterial {
    /// Reads the certificates and builds the configuration of both sides. Blocks while it reads small files.
    ///
    /// # Errors
    /// [`Error::File`] when a file cannot be read, [`Error::Certificate`] when its content is wrong. An expired
    /// certificate, or one of another authority, is detected only when a peer checks it.
    pub fn load(files: Option<&TlsFiles>, issued: &Issued, trust: &Arc<Trust>) -> Result<Self> {
        let provider = provider();
        let (certificate, key) = match files {
            _ if issued.exists() => (issued.own(), issued.own()),
            Some(files) => (files.certificate.clone(), files.key.clone()),
            None => {
                let reason = "this node has none yet; hint: `synapsectl node add` on a member prints the command that fetches one, or name the files in [tls]";
                return Err(unusable(&issued.own(), reason));
            }
        };
        let mut roots = Vec::new();
        let own_file = issued.authorities();
        let sources = files.map(|files| &files.ca).into_iter();
        for source in sources.chain(Some(&own_file).filter(|file| file.is_file())) {
            roots.extend(read_certificates(source)?);
        }
        roots.retain(|root| !trust.retired.contains(&fingerprint(root)));
        let ca = files.map_or(&own_file, |files| &files.ca);
        let store = store(&roots).map_err(|e| unusable(ca, e))?;
        let chain = read_certificates(&certificate)?;
        let own = chain.first().expect("a list read from a file is never empty");
        let name = PeerName::from_certificate(own).map_err(|e| unusable(&certificate, e))?;
        let expiry = Expiry {
            node: Lifetime::of(own).map_err(|e| unusable(&certificate, e))?,
            authority: last_to_expire(&roots, ca)?,
        };
        let shown = credentials(&roots, &chain);
        let private = PrivateKeyDer::from_pem_slice(&read(&key)?).map_err(|e| unusable(&key, e))?;
        let wrong_key = |e: rustls::Error| unusable(&key, e);
        let chain_check = WebPkiClientVerifier::builder_with_provider(Arc::clone(&store), Arc::clone(&provider));
        let client_check = ClientVerifier {
            chain: chain_check.build().map_err(|e| unusable(ca, e))?,
            cluster: name.cluster.clone(),
            trust: Arc::clone(trust),
        };
        let server = server(&provider)
            .with_client_cert_verifier(Arc::new(client_check))
            .with_single_cert(chain.clone(), private.clone_key())
            .map_err(wrong_key)?;
        // They know the fingerprint of an authority, so they are shown the authorities, too.
        let for_applicants = self::server(&provider)
            .with_no_client_auth()
            .with_single_cert([chain.clone(), roots.clone()].concat(), private.clone_key())
            .map_err(wrong_key)?;
        let server_check = ServerVerifier {
            roots: Roots::Known(store),
            provider: Arc::clone(&provider),
            cluster: name.cluster.clone(),
            trust: Arc::clone(trust),
        };
        let client = client(provider, server_check)
            .with_client_auth_cert(chain, private)
            .map_err(wrong_key)?;
        Ok(TlsMaterial {
            renewing_server: speaking(server.clone(), RENEWING),
            renewing_client: dialling(client.clone(), RENEWING),
            tunnel_server: speaking(server.clone(), TUNNEL),
            tunnel_client: dialling(client.clone(), TUNNEL),
            server: speaking(server, ALPN),
            client: dialling(client, ALPN),
            for_applicants: speaking(for_applicants, APPLYING),
            roots,
            trust: Arc::clone(trust),
            name,
            expiry,
            shown,
            source: certificate,
            key_source: key,
        })
    }

    /// When the certificates expire.
    #[must_use]
    pub fn expiry(&self) -> Expiry {
        self.expiry
    }

    /// The name in this node's certificate.
    #[must_use]
    pub fn name(&self) -> &PeerName {
        &self.name
    }

    /// The certificate that this node shows.
    #[must_use]
    pub fn shown(&self) -> Credentials {
        self.shown
    }

    /// The file of that certificate.
    #[must_use]
    pub fn source(&self) -> &Path {
        &self.source
    }

    /// The file of its key.
    #[must_use]
    pub fn key_source(&self) -> &Path {
        &self.key_source
    }

    /// The authorities that this node trusts.
    pub fn authorities(&self) -> impl Iterator<Item = Fingerprint> + '_ {
        self.roots.iter().map(fingerprint)
    }

    /// The certificates of these authorities, as PEM.
    #[must_use]
    pub fn authorities_pem(&self) -> String {
        pem(&self.roots)
    }

    /// What a peer has shown to this node.
    pub(crate) fn credentials(&self, chain: &[CertificateDer<'_>]) -> Credentials {
        credentials(&self.roots, chain)
    }

    /// Adds the certificates that have taken the place of these.
    pub(super) fn add_renewals(&self, lineage: &mut BTreeSet<Fingerprint>) {
        let next = |lineage: &BTreeSet<Fingerprint>| {
            let mut renewals = self.trust.renewed.iter();
            renewals.find_map(|(old, new)| (lineage.contains(old) && !lineage.contains(new)).then_some(*new))
        };
        while let Some(new) = next(lineage) {
            lineage.insert(new);
        }
    }

    /// Whether a connection has to end that was made under this authority, by the holder of these certificates.
    pub(super) fn rejects(&self, authority: Option<Fingerprint>, lineage: &BTreeSet<Fingerprint>) -> bool {
        let retired = authority.is_some_and(|authority| self.trust.retired.contains(&authority));
        !self.trust.revoked.is_disjoint(lineage) || (retired && self.trust.known.is_disjoint(lineage))
    }
}

fn store(roots: &[CertificateDer<'static>]) -> Result<Arc<RootCertStore>, rustls::Error> {
    let mut store = RootCertStore::empty();
    roots.iter().try_for_each(|root| store.add(root.clone()))?;
    Ok(Arc::new(store))
}

/// `file` is where the authorities come from.
fn last_to_expire(roots: &[CertificateDer<'static>], file: &Path) -> Result<Lifetime> {
    let all: Result<Vec<_>, _> = roots.iter().map(Lifetime::of).collect();
    let all = all.map_err(|e| unusable(file, e))?;
    let last = all.into_iter().max_by_key(|lifetime| lifetime.expires);
    last.ok_or_else(|| unusable(file, "no authority in it is trusted any more"))
}

fn credentials(roots: &[CertificateDer<'static>], chain: &[CertificateDer<'_>]) -> Credentials {
    let own = chain.first().expect("TLS has checked the certificate");
    Credentials {
        certificate: fingerprint(own),
        authority: roots
            .iter()
            .find(|root| leads_to(own, &chain[1..], root))
            .map(fingerprint),
    }
}

/// Whether a certificate was issued under an authority. Whether both are valid now is another question.
fn leads_to(own: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>], root: &CertificateDer<'static>) -> bool {
    let (Ok(store), Ok(own_life), Ok(root_life)) =
        (store(std::slice::from_ref(root)), Lifetime::of(own), Lifetime::of(root))
    else {
        return false;
    };
    let last = own_life.expires.min(root_life.expires) - Duration::from_secs(1);
    let last = UnixTime::since_unix_epoch(last.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default());
    let algorithms = provider().signature_verification_algorithms;
    ParsedCertificate::try_from(own).is_ok_and(|own| {
        verify_server_cert_signed_by_trust_anchor(&own, &store, intermediates, last, algorithms.all).is_ok()
    })
}

fn server(provider: &Arc<CryptoProvider>) -> rustls::ConfigBuilder<ServerConfig, rustls::WantsVerifier> {
    ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(&[&TLS13])
        .expect("ring speaks TLS 1.3")
}

fn speaking(mut config: ServerConfig, protocol: &[u8]) -> Arc<ServerConfig> {
    config.alpn_protocols = vec![protocol.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Arc::new(config)
}

fn client(
    provider: Arc<CryptoProvider>,
    check: ServerVerifier,
) -> rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert> {
    ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])
        .expect("ring speaks TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(check))
}

fn dialling(mut config: ClientConfig, protocol: &[u8]) -> Arc<ClientConfig> {
    config.alpn_protocols = vec![protocol.to_vec()];
    config.enable_sni = false;
    config.resumption = Resumption::disabled();
    Arc::new(config)
}

/// For a node that has no certificate yet. It knows the cluster, and the fingerprints of its authorities.
pub(crate) fn applying_client(cluster: ClusterName, authorities: Vec<Fingerprint>) -> Arc<ClientConfig> {
    let provider = provider();
    let check = ServerVerifier {
        roots: Roots::Pinned(authorities),
        provider: Arc::clone(&provider),
        cluster,
        trust: Arc::default(),
    };
    dialling(client(provider, check).with_no_client_auth(), APPLYING)
}

fn read(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).map_err(Error::file("read", path))
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let list: Vec<_> = CertificateDer::pem_slice_iter(&read(path)?)
        .collect::<Result<_, _>>()
        .map_err(|e| unusable(path, e))?;
    if list.is_empty() {
        return Err(unusable(path, "no certificate in it"));
    }
    Ok(list)
}

pub(super) fn unusable(path: &Path, reason: impl ToString) -> Error {
    Error::unusable(path.display(), reason)
}
