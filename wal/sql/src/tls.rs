//! TLS of ordinary sessions: the driver's interface over the same rustls configuration that replication connections
//! have.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use rustls::ClientConfig;
use synapse_wal_client::tls::{Started, Way, client_config, start};
use synapse_wal_client::{Dsn, Endpoint, Error, connect_tcp};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect};

use crate::link::Link;
use crate::wire::Wire;

/// Encrypts the sessions of one connection string.
#[derive(Clone, Debug)]
pub struct Tls {
    /// `None` where sessions are never encrypted: by `sslmode=disable`, and over a Unix socket.
    plan: Option<Arc<Plan>>,
}

/// What is needed to begin a session, and to begin it once more in the other way, with or without TLS.
#[derive(Debug)]
struct Plan {
    dsn: Dsn,
    config: Arc<ClientConfig>,
    places: Vec<Endpoint>,
}

/// The handshake of one session, before it starts.
#[derive(Debug)]
pub struct Handshake {
    plan: Option<Arc<Plan>>,
    host: String,
}

/// The second way that `sslmode` allows, for when the first one fails.
pub(crate) struct Detour {
    plan: Arc<Plan>,
    place: Endpoint,
    way: Way,
}

impl Tls {
    pub(crate) fn none() -> Tls {
        Tls { plan: None }
    }

    pub(crate) fn of(dsn: &Dsn, places: Vec<Endpoint>) -> Result<Tls, Error> {
        let plan = client_config(dsn)?.map(|config| Plan {
            dsn: dsn.clone(),
            config: Arc::new(config),
            places,
        });
        Ok(Tls {
            plan: plan.map(Arc::new),
        })
    }

    /// Whether a session may be encrypted.
    #[cfg(test)]
    pub(crate) fn is_some(&self) -> bool {
        self.plan.is_some()
    }
}

impl<S> MakeTlsConnect<S> for Tls
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    type Stream = Link<S>;
    type TlsConnect = Handshake;
    type Error = Error;

    fn make_tls_connect(&mut self, host: &str) -> Result<Handshake, Error> {
        Ok(Handshake {
            plan: self.plan.clone(),
            host: host.to_owned(),
        })
    }
}

impl<S> TlsConnect<S> for Handshake
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    type Stream = Link<S>;
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<Link<S>, Error>> + Send>>;

    fn connect(self, stream: S) -> Self::Future {
        Box::pin(async move {
            // Without a plan there is no TLS, and the driver does not ask for any.
            let Some(plan) = self.plan else {
                return Ok(Link::plain(stream));
            };
            // The driver passes only the host's name. If two endpoints have the same name, the first one is used for
            // both.
            let named = |place: &&Endpoint| matches!(place, Endpoint::Tcp { host, .. } if *host == self.host);
            let place = plan.places.iter().find(named).or(plan.places.first()).cloned();
            let place = place.expect("a session has a place");
            plan.open(stream, place).await
        })
    }
}

impl Plan {
    /// Begins a session in the first way that `sslmode` allows. The second way is for when TLS fails, or the server
    /// refuses the session.
    async fn open<S>(self: Arc<Self>, stream: S, place: Endpoint) -> Result<Link<S>, Error>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let (first, second) = match self.dsn.ssl_mode().ways() {
            [first, second, ..] => (*first, Some(*second)),
            [only] => (*only, None),
            [] => (Way::Plain, None),
        };
        let detour = second.map(|way| Detour {
            plan: Arc::clone(&self),
            place: place.clone(),
            way,
        });
        match (self.begin(stream, &place, first).await, detour) {
            // If the server offered no TLS, this session is already one without it: there is no need to try that again.
            (Ok(wire @ Wire::Left(_)), _) if first == Way::TlsIfOffered => Ok(Link::new(wire, None)),
            (Ok(wire), detour) => Ok(Link::new(wire, detour)),
            (Err(error), Some(detour)) if error.is_of_tls() => Ok(Link::elsewhere(detour.take().await?)),
            (Err(error), _) => Err(error),
        }
    }

    async fn begin<S>(&self, stream: S, place: &Endpoint, way: Way) -> Result<Wire<S>, Error>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        if way == Way::Plain {
            return Ok(Wire::Left(stream));
        }
        let limit = self.dsn.connect_timeout();
        let starting = start(stream, Arc::clone(&self.config), place, self.dsn.ssl_negotiation());
        let started = tokio::time::timeout(limit, starting).await;
        match started.map_err(|_| self.late(place))?? {
            Started::Encrypted(stream) => Ok(Wire::Right(stream)),
            Started::NotOffered(stream) if way == Way::TlsIfOffered => Ok(Wire::Left(stream)),
            Started::NotOffered(_) => Err(Error::TlsRefused {
                address: place.to_string(),
            }),
        }
    }

    fn late(&self, place: &Endpoint) -> Error {
        Error::ConnectTimeout {
            address: place.to_string(),
            after: self.dsn.connect_timeout(),
        }
    }
}

impl Detour {
    /// Connects once more, in the second way.
    pub(crate) async fn take(self) -> Result<Wire<TcpStream>, Error> {
        let Detour { plan, place, way } = self;
        let connecting = tokio::time::timeout(plan.dsn.connect_timeout(), connect_tcp(&plan.dsn, &place));
        let stream = connecting.await.map_err(|_| plan.late(&place))??;
        plan.begin(stream, &place, way).await
    }
}
