use std::path::PathBuf;
use std::time::SystemTime;

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use super::files::{self, Secrecy};
use super::{Authority, PeerName, Request, ValidFor, describe, fingerprint, pem};
use crate::{Error, Result, Trust};

/// The certificate that the cluster has issued to a node, in a directory of the node's data: `node.pem`, with the key, and
/// `authorities.pem`, with the certificates of the authorities that it trusts. `endpoint.pem` has the key and the
/// certificate that its endpoint shows to applications.
#[derive(Clone, Debug)]
pub struct Issued {
    directory: PathBuf,
}

const OWN: &str = "node.pem";
const AUTHORITIES: &str = "authorities.pem";
const AUTHORITY: &str = "authority.pem";
const FOR_CLIENTS: &str = "endpoint.pem";
const PEERS: &str = "peers";

impl Issued {
    /// Those in `directory`, if there are any.
    #[must_use]
    pub fn at(directory: PathBuf) -> Self {
        Issued { directory }
    }

    /// The file with key and certificate.
    pub(crate) fn own(&self) -> PathBuf {
        self.directory.join(OWN)
    }

    /// The file with the authorities.
    pub(crate) fn authorities(&self) -> PathBuf {
        self.directory.join(AUTHORITIES)
    }

    /// Whether the cluster has issued a certificate to this node.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.own().is_file()
    }

    /// Stores a new certificate for the key of `request`. It takes the place of an earlier one.
    ///
    /// # Errors
    /// [`Error::File`] when writing fails.
    pub fn store(&self, request: &Request, certificate: &str) -> Result<()> {
        let text = format!("{}{certificate}", request.key);
        files::replace(&self.directory, OWN, &text, Secrecy::Private)
    }

    /// The file with the key and the certificate for applications, if there is one.
    #[must_use]
    pub fn for_clients(&self) -> Option<PathBuf> {
        Some(self.directory.join(FOR_CLIENTS)).filter(|file| file.is_file())
    }

    /// Stores those. `purpose` is a line that says what they were made for.
    ///
    /// # Errors
    /// [`Error::File`] when writing fails.
    pub fn store_for_clients(&self, purpose: &str, request: &Request, certificate: &str) -> Result<()> {
        let text = format!("{purpose}\n{}{certificate}", request.key);
        files::replace(&self.directory, FOR_CLIENTS, &text, Secrecy::Private)
    }

    /// Whether the certificate for applications was made for this purpose, and is not due for renewal.
    ///
    /// # Errors
    /// [`Error::File`] when reading fails.
    pub fn serves_clients(&self, purpose: &str, now: SystemTime) -> Result<bool> {
        let text = files::read_if_there(&self.directory.join(FOR_CLIENTS))?.unwrap_or_default();
        let is_young = describe(&text).is_ok_and(|(_, lifetime)| !lifetime.is_old(now));
        Ok(is_young && text.lines().next() == Some(purpose))
    }

    /// Keeps the authorities that this node trusts from now on, also after a restart in which it knows nothing else.
    ///
    /// # Errors
    /// [`Error::File`] when reading or writing fails, [`Error::Certificate`]
    /// when one of them is no certificate.
    pub fn trust(&self, trust: &Trust) -> Result<()> {
        if trust.authorities.is_empty() {
            return Ok(());
        }
        let file = self.authorities();
        let before = files::read_if_there(&file)?.unwrap_or_default();
        let mut all: Vec<CertificateDer<'static>> = Vec::new();
        for text in [&before].into_iter().chain(&trust.authorities) {
            for certificate in CertificateDer::pem_slice_iter(text.as_bytes()) {
                let certificate = certificate.map_err(|e| Error::unusable(file.display(), e))?;
                if !all.contains(&certificate) && !trust.retired.contains(&fingerprint(&certificate)) {
                    all.push(certificate);
                }
            }
        }
        let text = pem(&all);
        if text == before {
            return Ok(());
        }
        files::replace(&self.directory, AUTHORITIES, &text, Secrecy::Public)
    }

    /// Keeps the addresses of the members that a new node looks for first.
    ///
    /// # Errors
    /// [`Error::File`] when writing fails.
    pub fn store_peers(&self, addresses: &[String]) -> Result<()> {
        files::replace(&self.directory, PEERS, &addresses.join("\n"), Secrecy::Public)
    }

    /// The addresses that [`store_peers`](Issued::store_peers) has kept.
    ///
    /// # Errors
    /// [`Error::File`] when reading fails.
    pub fn peers(&self) -> Result<Vec<String>> {
        let text = files::read_if_there(&self.directory.join(PEERS))?;
        Ok(text.unwrap_or_default().lines().map(str::to_owned).collect())
    }

    /// Issues this node's first certificate. The authority is kept here until the cluster's members have it.
    ///
    /// # Errors
    /// Those of [`renew`](Issued::renew).
    pub fn begin(&self, name: &PeerName, authority: &Authority, valid: ValidFor) -> Result<()> {
        let text = format!("{}\n{}", authority.key.trim_end(), authority.certificate);
        files::replace(&self.directory, AUTHORITY, &text, Secrecy::Private)?;
        self.trust(&Trust {
            authorities: vec![authority.certificate.clone()],
            ..Trust::default()
        })?;
        self.renew(name, authority, valid)
    }

    /// The authority that [`begin`](Issued::begin) was given, until it is handed over.
    ///
    /// # Errors
    /// [`Error::File`] when reading fails.
    pub fn authority(&self) -> Result<Option<Authority>> {
        let Some(text) = files::read_if_there(&self.directory.join(AUTHORITY))? else {
            return Ok(None);
        };
        let (key, certificate) = text.split_at(text.find("-----BEGIN CERTIFICATE").unwrap_or(text.len()));
        Ok(Some(Authority {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
        }))
    }

    /// The members have the authority now.
    ///
    /// # Errors
    /// [`Error::File`] when removing fails.
    pub fn hand_over(&self) -> Result<()> {
        files::remove(&self.directory.join(AUTHORITY))
    }

    /// Issues this node a new certificate by an authority whose key it has.
    ///
    /// # Errors
    /// Those of [`Authority::certify`] and [`store`](Issued::store).
    pub fn renew(&self, name: &PeerName, authority: &Authority, valid: ValidFor) -> Result<()> {
        let request = Request::new()?;
        let certificate = authority.certify(name, &request.der, valid)?;
        self.store(&request, &certificate)
    }
}
