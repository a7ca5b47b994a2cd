//! How a node that has no certificate yet asks a member for one: one message and one answer, over TLS in which only the
//! member shows a certificate. An endpoint that wants its next certificate does the same, and shows the one that it has.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rustls::ClientConfig;
use synapse_engine_identity::Fingerprint;
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio::time::timeout;

use super::shared::check_size;
use super::wire::{Wire, encrypt};
use crate::cert::{ClusterName, Lifetime, PeerName};
use crate::frame::{Flags, Frame, Kind};
use crate::tls::{Credentials, TlsMaterial, applying_client};
use crate::{Error, Result};

/// The only stream of such a connection.
const STREAM: u32 = 1;
/// Longest application, in bytes. Anybody can send one.
const APPLICATION_MAX: usize = 16 << 10;

/// The certificate that an applicant has shown. TLS has checked it.
#[derive(Clone, Debug)]
pub struct Holder {
    /// The name in it.
    pub name: PeerName,
    /// Its fingerprint and its authority.
    pub shown: Credentials,
    /// When it expires.
    pub lifetime: Lifetime,
}

impl Holder {
    fn of(wire: &Wire, keys: &TlsMaterial) -> Option<Self> {
        let lifetime = Lifetime::of(wire.shown().first()?).ok()?;
        Some(Holder {
            name: wire.certificate().ok()?,
            shown: keys.credentials(wire.shown()),
            lifetime,
        })
    }
}

/// Somebody who has asked for a certificate.
#[derive(derive_more::Debug)]
pub struct Applicant {
    /// The address that it came from.
    pub address: SocketAddr,
    /// What it says.
    #[debug(skip)]
    pub application: Bytes,
    /// The certificate that it has. Without one, nothing is known of it but what it says.
    #[debug(skip)]
    pub holder: Option<Holder>,
    #[debug(skip)]
    wire: Wire,
    #[debug(skip)]
    limit: Duration,
}

impl Applicant {
    pub(super) async fn read(mut wire: Wire, address: SocketAddr, keys: &TlsMaterial, limit: Duration) -> Result<Self> {
        let frame = wire.next().await?;
        if frame.kind != Kind::Request || frame.payload.len() > APPLICATION_MAX {
            return Err(Error::Violation("no application for a certificate"));
        }
        Ok(Applicant {
            address,
            application: frame.payload,
            holder: Holder::of(&wire, keys),
            wire,
            limit,
        })
    }

    /// Answers it, and ends the connection.
    pub async fn answer(self, payload: Bytes) {
        self.wire.part(&frame(Kind::Response, payload), self.limit).await;
    }
}

fn frame(kind: Kind, payload: Bytes) -> Frame {
    Frame {
        kind,
        flags: if kind == Kind::Response {
            Flags::FIRST.with(Flags::LAST)
        } else {
            Flags::NONE
        },
        stream: STREAM,
        payload,
    }
}

/// Sends an application to a member, and returns its answer. The member must have a certificate of one of the authorities.
///
/// # Errors
/// [`Error::Io`], [`Error::Torn`] or [`Error::HandshakeTimeout`] when the member cannot be reached or does not answer
/// within `limit`. [`Error::Tls`] when it is no member, or runs a version that does not know applications.
pub async fn apply(
    address: impl ToSocketAddrs,
    cluster: ClusterName,
    authorities: Vec<Fingerprint>,
    application: Bytes,
    limit: Duration,
) -> Result<Bytes> {
    ask(address, applying_client(cluster, authorities), application, limit).await
}

/// The same for one that has a certificate. Both sides check each other as on a link.
///
/// # Errors
/// Those of [`apply`]. [`Error::Tls`] also when the certificate has expired or is revoked.
pub async fn apply_again(address: &str, keys: &TlsMaterial, application: Bytes, limit: Duration) -> Result<Bytes> {
    ask(address, Arc::clone(&keys.renewing_client), application, limit).await
}

async fn ask(
    address: impl ToSocketAddrs,
    tls: Arc<ClientConfig>,
    application: Bytes,
    limit: Duration,
) -> Result<Bytes> {
    check_size("application", application.len(), APPLICATION_MAX)?;
    let exchange = async {
        let tcp = TcpStream::connect(address).await.map_err(Error::io("connect"))?;
        let mut wire = Wire::new(encrypt(tcp, &tls).await?);
        wire.send(&frame(Kind::Request, application)).await?;
        let answer = wire.next().await?;
        if answer.kind != Kind::Response {
            return Err(Error::Violation("no answer to an application"));
        }
        Ok(answer.payload)
    };
    timeout(limit, exchange)
        .await
        .map_err(|_| Error::HandshakeTimeout(limit))?
}
