use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::{TcpListener, TcpStream, ToSocketAddrs};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::{LazyConfigAcceptor, TlsStream};
use tokio_util::sync::CancellationToken;

use super::applying::Applicant;
use super::handshake;
use super::incoming::IncomingLink;
use super::options::{HANDSHAKES_MAX, Options};
use super::outgoing::OutgoingLink;
use super::shared::Shared;
use super::tunnel::Tunnel;
use super::wire::{Wire, connect, encrypt, no_delay};
use crate::cert::PeerName;
use crate::hello::{Hello, Refusal};
use crate::tls::{APPLYING, Credentials, Keys, RENEWING, TUNNEL};
use crate::{Error, Result};

/// What both dialing and accepting need: this node's identity, its keys, and the shutdown signal.
#[derive(Clone, Debug)]
pub struct Endpoint {
    hello: Arc<Hello>,
    keys: Arc<Keys>,
    options: Options,
    shutdown: CancellationToken,
}

impl Endpoint {
    /// Creates an endpoint. When `shutdown` is cancelled, every link sends a GOODBYE and ends.
    ///
    /// # Errors
    /// [`Error::Certificate`] when the certificate belongs to another node or cluster than `hello`.
    pub fn new(hello: Hello, keys: Arc<Keys>, options: Options, shutdown: CancellationToken) -> Result<Self> {
        keys.speak_for(&PeerName {
            cluster: hello.cluster.clone(),
            node: hello.node,
        })?;
        Ok(Endpoint {
            hello: Arc::new(hello),
            keys,
            options,
            shutdown,
        })
    }

    /// Dials a peer to receive its blocks. It tries only once; see [`crate::Backoff`] for the wait after a failure.
    ///
    /// # Errors
    /// [`Error::Io`], [`Error::Torn`] or [`Error::HandshakeTimeout`] when the peer cannot be reached; [`Error::Tls`]
    /// when either side rejects the other's certificate; [`Error::Refused`] and [`Error::RefusedByPeer`] after HELLO.
    pub async fn dial(&self, address: impl ToSocketAddrs) -> Result<OutgoingLink> {
        let limit = self.options.handshake_timeout;
        let dialled = timeout(limit, self.try_dial(address)).await;
        let (wire, peer, shown) = dialled
            .map_err(|_| Error::HandshakeTimeout(limit))?
            .inspect_err(|error| self.keys.note(error))?;
        let link = OutgoingLink::start(wire, peer, self.options, &self.shutdown);
        self.check_later(&link.events.handle.0, shown);
        Ok(link)
    }

    /// Ends the link when the peer's certificate is not accepted any more.
    fn check_later(&self, link: &Arc<Shared>, shown: Credentials) {
        let (keys, shared) = (Arc::clone(&self.keys), Arc::clone(link));
        link.tasks.spawn(async move {
            tokio::select! {
                () = keys.until_rejected(shown) => shared.refuse(Refusal::Revoked),
                () = shared.ended.cancelled() => {}
            }
        });
    }

    async fn try_dial(&self, address: impl ToSocketAddrs) -> Result<(Wire, Hello, Credentials)> {
        let tcp = connect(address).await?;
        let keys = self.keys.current();
        let wire = Wire::new(encrypt(tcp, &keys.client).await?);
        let shown = keys.credentials(wire.shown());
        let (wire, peer) = handshake::dial(wire, &self.hello, &self.options).await?;
        Ok((wire, peer, shown))
    }

    async fn answer(self, tcp: TcpStream, address: SocketAddr) -> Result<Accepted> {
        let limit = self.options.handshake_timeout;
        let attempt = async {
            no_delay(&tcp)?;
            let within_tls = |e| Error::from_stream("within TLS", e);
            let keys = self.keys.current();
            let start = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), tcp);
            let start = start.await.map_err(within_tls)?;
            let hello = start.client_hello();
            let speaks = |protocol| hello.alpn().is_some_and(|mut spoken| spoken.any(|one| one == protocol));
            let (applies, config) = if speaks(APPLYING) {
                (true, &keys.for_applicants)
            } else if speaks(RENEWING) {
                (true, &keys.renewing_server)
            } else {
                (false, &keys.server)
            };
            if speaks(TUNNEL) {
                let tls = start
                    .into_stream(Arc::clone(&keys.tunnel_server))
                    .await
                    .map_err(within_tls)?;
                return Ok(Accepted::Tunnel(Box::new(Tunnel::new(tls.into(), &self.keys))));
            }
            let tls = start.into_stream(Arc::clone(config)).await.map_err(within_tls)?;
            let wire = Wire::new(TlsStream::from(tls));
            if applies {
                let applicant = Applicant::read(wire, address, &keys, self.options.goodbye_timeout).await?;
                return Ok(Accepted::Applicant(Box::new(applicant)));
            }
            let shown = keys.credentials(wire.shown());
            let (wire, peer, window) = handshake::accept(wire, &self.hello, &self.options).await?;
            let link = IncomingLink::start(wire, (peer, address), window, self.options, &self.shutdown);
            self.check_later(&link.events.handle.0, shown);
            Ok(Accepted::Link(Box::new(link)))
        };
        timeout(limit, attempt)
            .await
            .map_err(|_| Error::HandshakeTimeout(limit))?
    }
}

/// The result of accepting a connection.
#[derive(Debug)]
pub enum Accepted {
    /// A peer has linked.
    Link(Box<IncomingLink>),
    /// A new node or an endpoint asks for a certificate.
    Applicant(Box<Applicant>),
    /// An endpoint has connected.
    Tunnel(Box<Tunnel>),
    /// The connection was refused, or did not come from a peer. The acceptor goes on. The caller should log this.
    Refused {
        /// The address that it came from.
        address: SocketAddr,
        /// Why it did not become a link.
        error: Error,
    },
}

/// Accepts links from peers.
#[derive(Debug)]
pub struct Acceptor {
    endpoint: Endpoint,
    listener: TcpListener,
    handshakes: JoinSet<Accepted>,
}

impl Acceptor {
    /// Listens on an address. Port 0 selects a free port.
    ///
    /// # Errors
    /// [`Error::Listen`].
    pub async fn bind(address: SocketAddr, endpoint: Endpoint) -> Result<Self> {
        let listener = TcpListener::bind(address)
            .await
            .map_err(|source| Error::Listen { address, source })?;
        Ok(Acceptor {
            endpoint,
            listener,
            handshakes: JoinSet::new(),
        })
    }

    /// The address on which it listens.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn address(&self) -> Result<SocketAddr> {
        self.listener
            .local_addr()
            .map_err(Error::io("read the address of the listener"))
    }

    /// The next link, or the next failed attempt at one; `None` once the endpoint is shut down. Cancel-safe. At most 16
    /// handshakes run at once, each with a timeout, so that a slow one does not delay the others.
    ///
    /// # Errors
    /// [`Error::Io`] when the listener fails, usually because the process is out of descriptors. Wait a little and call
    /// again.
    pub async fn accept(&mut self) -> Result<Option<Accepted>> {
        loop {
            let room = self.handshakes.len() < HANDSHAKES_MAX;
            tokio::select! {
                biased;
                () = self.endpoint.shutdown.cancelled() => return Ok(None),
                Some(done) = self.handshakes.join_next() => {
                    return Ok(Some(done.expect("a handshake neither panics nor is aborted while its acceptor lives")));
                }
                accepted = self.listener.accept(), if room => {
                    let (tcp, address) = accepted.map_err(Error::io("accept"))?;
                    let endpoint = self.endpoint.clone();
                    self.handshakes.spawn(async move {
                        let answered = endpoint.answer(tcp, address).await;
                        answered.unwrap_or_else(|error| Accepted::Refused { address, error })
                    });
                }
            }
        }
    }
}
