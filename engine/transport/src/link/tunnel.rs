//! Plain bytes under the cluster's mutual TLS, on the port of the links. Endpoints reach the servers of other nodes so.

use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

use super::wire::{connect, encrypt};
use crate::Result;
use crate::tls::{Credentials, Keys};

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
    /// [`crate::Error::Io`]; [`crate::Error::Tls`] also when the node's program knows no tunnels.
    pub async fn dial(keys: &Arc<Keys>, address: &str) -> Result<Self> {
        let tcp = connect(address).await?;
        let config = Arc::clone(&keys.current().tunnel_client);
        Ok(Tunnel::new(encrypt(tcp, &config).await?, keys))
    }

    /// The connection, for which the caller's runtime waits from now on.
    ///
    /// # Errors
    /// When the process has no descriptor left.
    pub fn into_this_runtime(mut self) -> io::Result<TlsStream<TcpStream>> {
        let socket = self.stream.get_mut().0;
        *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
        Ok(self.stream)
    }

    /// Ends when the other side's certificate is no longer accepted.
    pub fn revoked(&self) -> impl Future<Output = ()> + use<> {
        self.keys.until_rejected(self.shown)
    }
}
