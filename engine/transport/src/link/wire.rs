use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio::time::timeout;
use tokio_rustls::{TlsConnector, TlsStream};

use crate::cert::PeerName;
use crate::frame::{Decoder, Frame};
use crate::{Error, Result};

/// A connection before it becomes a link. It is read and written frame by frame.
pub(super) struct Wire {
    stream: TlsStream<TcpStream>,
    decoder: Decoder,
}

impl Wire {
    pub(super) fn new(stream: TlsStream<TcpStream>) -> Self {
        Wire {
            stream,
            decoder: Decoder::default(),
        }
    }

    /// The certificates that the peer has shown, its own first.
    pub(super) fn shown(&self) -> &[CertificateDer<'static>] {
        let (_, session) = self.stream.get_ref();
        session.peer_certificates().unwrap_or_default()
    }

    /// The name in the peer's certificate.
    pub(super) fn certificate(&self) -> Result<PeerName> {
        let subject = "the peer's";
        let shown = self.shown().first();
        let shown = shown.ok_or_else(|| Error::unusable(subject, "none was shown"))?;
        PeerName::from_certificate(shown).map_err(|flaw| Error::unusable(subject, flaw))
    }

    pub(super) async fn send(&mut self, frame: &Frame) -> Result<()> {
        let failed = |e| Error::from_stream("write a handshake", e);
        let header = frame.header().map_err(own_fault)?;
        self.stream.write_all(&header).await.map_err(failed)?;
        self.stream.write_all(&frame.payload).await.map_err(failed)?;
        self.stream.flush().await.map_err(failed)
    }

    pub(super) async fn next(&mut self) -> Result<Frame> {
        loop {
            if let Some(frame) = self.decoder.next_frame()? {
                return Ok(frame);
            }
            let read = self.stream.read_buf(self.decoder.buffer()).await;
            if read.map_err(|e| Error::from_stream("within the handshake", e))? == 0 {
                return Err(Error::Torn {
                    within: "within the handshake",
                });
            }
        }
    }

    /// Sends a last frame, and waits until the peer has closed the connection. Received data is discarded. Closing with
    /// unread data would reset the connection, and the peer might never get the frame.
    pub(super) async fn part(mut self, last: &Frame, limit: Duration) {
        let mut rest = Vec::with_capacity(4096);
        let parting = async {
            self.send(last).await?;
            self.stream.shutdown().await.map_err(|e| Error::from_stream("end", e))?;
            while self
                .stream
                .read_buf(&mut rest)
                .await
                .map_err(|e| Error::from_stream("end", e))?
                > 0
            {
                rest.clear();
            }
            Ok::<(), Error>(())
        };
        if let Err(error) = timeout(limit, parting)
            .await
            .unwrap_or(Err(Error::HandshakeTimeout(limit)))
        {
            tracing::debug!(%error, "a refused peer closed the connection before it read the reason");
        }
    }

    /// The two directions of the connection, and the decoder with the data that was already read.
    pub(super) fn split(self) -> (ReadHalf<TlsStream<TcpStream>>, Decoder, WriteHalf<TlsStream<TcpStream>>) {
        let (read, write) = tokio::io::split(self.stream);
        (read, self.decoder, write)
    }
}

/// Connects to a node. Small frames will be sent at once.
pub(super) async fn connect(address: impl ToSocketAddrs) -> Result<TcpStream> {
    let tcp = TcpStream::connect(address).await.map_err(Error::io("connect"))?;
    no_delay(&tcp)?;
    Ok(tcp)
}

pub(super) fn no_delay(tcp: &TcpStream) -> Result<()> {
    tcp.set_nodelay(true).map_err(Error::io("set TCP_NODELAY"))
}

/// The dialer's side of the TLS handshake.
pub(super) async fn encrypt(tcp: TcpStream, config: &Arc<ClientConfig>) -> Result<TlsStream<TcpStream>> {
    // This name is neither sent nor compared.
    let name = ServerName::try_from("synapse").expect("a word is a host name");
    let tls = TlsConnector::from(Arc::clone(config)).connect(name, tcp).await;
    Ok(tls.map_err(|e| Error::from_stream("within TLS", e))?.into())
}

/// The error for a frame of this node that breaks the rules.
pub(super) fn own_fault(fault: crate::frame::Fault) -> Error {
    Error::Frame(crate::frame::FrameError { offset: 0, fault })
}
