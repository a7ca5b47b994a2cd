//! Serves endpoints: their control connections, and their way to the server.

mod answers;
pub(crate) mod audit;
mod certificates;
mod control;
mod report;
mod tunnels;

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};

use futures_util::future::BoxFuture;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_failover::DISK_TIMEOUT;
use synapse_engine_transport::Tunnel;
use synapse_shard_control::{Node, Opening, Signal, connect, receive, send};
use synapse_wal_client::Duplex;
use tokio::io::{copy_bidirectional, duplex};
use tokio::sync::{broadcast, watch};
use tokio::time::timeout;

use crate::catalog::CatalogReader;
use crate::endpoints::tunnels::TunnelThread;
use crate::host::FailoverHost;

/// An endpoint that is further behind misses signals.
const SIGNALS_MAX: usize = 256;
const NO_GATE: &str = "the node takes no clients at the moment";

/// Answers the commands of replication connections.
pub trait FeedServer: Send + Sync {
    /// Takes what an endpoint would send to the server, and a connection to that. The future runs until either ends.
    ///
    /// # Errors
    /// When this node is not the writer of `main`.
    fn serve(&self, client: Box<dyn Duplex>, server: Box<dyn Duplex>) -> Result<BoxFuture<'static, ()>, String>;
}

/// This node, as endpoints reach it: through a tunnel, or within this process.
#[derive(Debug)]
pub struct Endpoints {
    host: Arc<FailoverHost>,
    catalog: CatalogReader,
    signals: broadcast::Sender<Signal>,
    runtime: tokio::runtime::Handle,
    tunnels: TunnelThread,
    feeds: OnceLock<Weak<dyn FeedServer>>,
    /// Each is dropped when the control connection with that number ends.
    connected: Mutex<HashMap<u64, watch::Sender<()>>>,
}

impl Endpoints {
    pub(crate) fn new(host: &Arc<FailoverHost>) -> Self {
        Endpoints {
            host: Arc::clone(host),
            catalog: CatalogReader::default(),
            signals: broadcast::Sender::new(SIGNALS_MAX),
            runtime: tokio::runtime::Handle::current(),
            tunnels: TunnelThread::default(),
            feeds: OnceLock::new(),
            connected: Mutex::default(),
        }
    }

    /// Registers, once, what answers replication connections.
    pub fn feeds_served_by(&self, server: Weak<dyn FeedServer>) {
        self.feeds.get_or_init(|| server);
    }

    /// Serves a tunnel of an endpoint until it ends.
    pub fn serve(self: Arc<Self>, mut tunnel: Tunnel) {
        tokio::spawn(async move {
            let (shared, this) = (&self.host.local.shared, Arc::clone(&self));
            let opening = timeout(DISK_TIMEOUT, receive(&mut tunnel.stream));
            let opening = match shared.shutdown.run_until_cancelled(opening).await {
                Some(Ok(Ok(opening))) => opening,
                unopened => return tracing::debug!(?unopened, "a tunnel has not said what it is for"),
            };
            // Who gives the endpoint several threads has more messages than one would pass.
            let is_single = shared.config.endpoint.as_ref().is_none_or(|it| it.threads.get() == 1);
            let runtime = match opening {
                Opening::Session { .. } if is_single => self.tunnels.runtime(&shared.shutdown),
                Opening::Session { .. } | Opening::Control(_) | Opening::Cancel | Opening::Feed { .. } => &self.runtime,
            };
            runtime.spawn(async move {
                tokio::select! {
                    biased;
                    () = this.host.local.shared.shutdown.cancelled() => {}
                    () = tunnel.revoked() => {}
                    ended = this.open(tunnel, opening) => tracing::debug!(?ended, "a tunnel has ended"),
                }
            });
        });
    }

    fn connected(&self) -> MutexGuard<'_, HashMap<u64, watch::Sender<()>>> {
        self.connected.lock().expect(UNPOISONED)
    }

    async fn open(self: &Arc<Self>, tunnel: Tunnel, opening: Opening) -> io::Result<()> {
        let from = tunnel.stream.get_ref().0.peer_addr()?.ip();
        let mut tunnel: Box<dyn Duplex> = Box::new(tunnel.into_this_runtime()?);
        match opening {
            Opening::Control(number) => {
                self.connected().insert(number, watch::Sender::default());
                let ended = self.converse(tunnel, Some(from)).await;
                self.connected().remove(&number);
                ended
            }
            Opening::Cancel => timeout(DISK_TIMEOUT, pass(tunnel, self.enter(None))).await?,
            Opening::Session { control, gate: id } | Opening::Feed { control, gate: id } => {
                let control = self.connected().get(&control).map(watch::Sender::subscribe);
                let (Some(mut control), Some(gate)) = (control, self.host.local.gates.with_id(id)) else {
                    return send(&mut tunnel, &Err::<(), _>(NO_GATE)).await;
                };
                let server = match matches!(opening, Opening::Feed { .. }) {
                    true => Arc::clone(self).feed(id),
                    false => self.enter(Some(id)),
                };
                tokio::select! {
                    passed = pass(tunnel, server) => passed,
                    _ = control.changed() => Ok(()),
                    () = gate.until_shut() => Ok(()),
                }
            }
        }
    }
}

async fn pass(mut tunnel: Box<dyn Duplex>, server: BoxFuture<'_, Result<Box<dyn Duplex>, String>>) -> io::Result<()> {
    let server = server.await;
    let outcome = server.as_ref().map(drop).map_err(String::clone);
    send(&mut tunnel, &outcome).await?;
    copy_bidirectional(&mut tunnel, &mut server.map_err(io::Error::other)?)
        .await
        .map(drop)
}

impl Node for Endpoints {
    fn control(self: Arc<Self>) -> Box<dyn Duplex> {
        let (near, far) = duplex(64 << 10);
        self.runtime
            .clone()
            .spawn(async move { self.converse(Box::new(far), None).await });
        Box::new(near)
    }

    fn feed(self: Arc<Self>, gate: u64) -> BoxFuture<'static, Result<Box<dyn Duplex>, String>> {
        // It is served on the daemon's threads, so that it does not hold up the endpoint's clients.
        let entered = self.runtime.clone().spawn(async move {
            let ((near, far), feeds) = (duplex(256 << 10), self.feeds.get().and_then(Weak::upgrade));
            tokio::spawn(
                feeds
                    .ok_or(NO_GATE)?
                    .serve(Box::new(far), self.enter(Some(gate)).await?)?,
            );
            Ok(Box::new(near) as _)
        });
        Box::pin(async move { entered.await.map_err(|error| error.to_string())? })
    }

    fn enter(&self, gate: Option<u64>) -> BoxFuture<'_, Result<Box<dyn Duplex>, String>> {
        Box::pin(async move {
            let local = &self.host.local;
            if !local.has_endpoint() {
                return Err(NO_GATE.to_owned());
            }
            self.host.login_wanted.notify_one();
            let server = connect(&local.shared.config.postgres.dsn)
                .await
                .map_err(|error| error.to_string())?;
            match gate {
                Some(id) => local
                    .gates
                    .with_id(id)
                    .and_then(|gate| gate.admit(server))
                    .ok_or_else(|| NO_GATE.to_owned()),
                None => Ok(server),
            }
        })
    }
}
