//! Plain bytes under the cluster's mutual TLS, on the port of the links. Endpoints reach the servers of other nodes so.

use std::sync::Arc;

use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, TlsStream};

use super::endpoint::no_delay;
use crate::tls::{Credentials, Keys};
use crate::{Error, Result};

/// A connection on which both sides have shown a certificate of the cluster.
#[derive(Debug)]
pub struct Tunnel {
    /// The connection.
    pub stream: TlsStream<TcpStream>,
    keys: Arc<Keys>,
    shown: Credentials,
}

impl Tunnel {
    pub(super) fn new(stream: TlsStream<TcpStream>, keys: &Arc<Keys>) -> Self {
        let shown = keys
            .current()
            .credentials(stream.get_ref().1.peer_certificates().unwrap_or_default());
        Tunnel {
            stream,
            keys: Arc::clone(keys),
            shown,
        }
    }

    /// Connects to a node. The caller limits the time.
    ///
    /// # Errors
    /// [`Error::Io`]; [`Error::Tls`] also when the node's program knows no tunnels.
    pub async fn dial(keys: &Arc<Keys>, address: &str) -> Result<Self> {
        let tcp = TcpStream::connect(address).await.map_err(|source| Error::Io {
            action: "connect",
            source,
        })?;
        no_delay(&tcp)?;
        // This name is neither sent nor compared.
        let name = ServerName::try_from("synapse").expect("a word is a host name");
        let tls = TlsConnector::from(Arc::clone(&keys.current().tunnel_client))
            .connect(name, tcp)
            .await;
        Ok(Tunnel::new(
            tls.map_err(|e| Error::from_stream("within TLS", e))?.into(),
            keys,
        ))
    }

    /// Ends when the other side's certificate is no longer accepted.
    pub fn revoked(&self) -> impl Future<Output = ()> + use<> {
        self.keys.until_rejected(self.shown)
    }
}
