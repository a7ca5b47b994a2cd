//! Serves endpoints: their control connections, and their way to the server.

pub(crate) mod answers;
pub(crate) mod audit;
pub(crate) mod control;
pub(crate) mod report;

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::future::BoxFuture;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_failover::DISK_TIMEOUT;
use synapse_engine_transport::Tunnel;
use synapse_shard_control::{Node, Opening, connect, receive, send};
use synapse_wal_client::Duplex;
use tokio::io::{copy_bidirectional, duplex};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::endpoints::control::Control;
use crate::gates::Gates;
use crate::health::logins::Logins;
use crate::local::Local;

const NO_GATE: &str = "the node takes no clients at the moment";

/// This node, as endpoints reach it: through a tunnel, or within this process.
#[derive(Debug)]
pub struct Endpoints {
    local: Arc<Local>,
    gates: Arc<Gates>,
    logins: Arc<Logins>,
    control: Control,
    runtime: tokio::runtime::Handle,
    /// Each is dropped when the control connection with that number ends.
    connected: Mutex<HashMap<u64, watch::Sender<()>>>,
}

impl Endpoints {
    pub(crate) fn new(control: Control, logins: &Arc<Logins>) -> Self {
        Endpoints {
            local: Arc::clone(&control.local),
            gates: Arc::clone(&control.gates),
            logins: Arc::clone(logins),
            control,
            runtime: tokio::runtime::Handle::current(),
            connected: Mutex::default(),
        }
    }

    /// Serves a tunnel of an endpoint until it ends.
    pub fn serve(self: Arc<Self>, tunnel: Tunnel) {
        tokio::spawn(async move {
            tokio::select! {
                () = self.local.shared.shutdown.cancelled() => {}
                () = tunnel.revoked() => {}
                ended = self.open(Box::new(tunnel.stream)) => tracing::debug!(?ended, "a tunnel has ended"),
            }
        });
    }

    fn connected(&self) -> MutexGuard<'_, HashMap<u64, watch::Sender<()>>> {
        self.connected.lock().expect(UNPOISONED)
    }

    async fn open(&self, mut tunnel: Box<dyn Duplex>) -> io::Result<()> {
        match timeout(DISK_TIMEOUT, receive(&mut tunnel)).await?? {
            Opening::Control(number) => {
                self.connected().insert(number, watch::Sender::default());
                let ended = self.control.converse(tunnel).await;
                self.connected().remove(&number);
                ended
            }
            Opening::Cancel => timeout(DISK_TIMEOUT, self.pass(tunnel, None)).await?,
            Opening::Session { control, gate: id } => {
                let control = self.connected().get(&control).map(watch::Sender::subscribe);
                let (Some(mut control), Some(gate)) = (control, self.gates.with_id(id)) else {
                    return send(&mut tunnel, &Err::<(), _>(NO_GATE)).await;
                };
                tokio::select! {
                    passed = self.pass(tunnel, Some(id)) => passed,
                    _ = control.changed() => Ok(()),
                    () = gate.until_shut() => Ok(()),
                }
            }
        }
    }

    async fn pass(&self, mut tunnel: Box<dyn Duplex>, gate: Option<u64>) -> io::Result<()> {
        let server = self.enter(gate).await;
        let outcome = server.as_ref().map(drop).map_err(String::clone);
        send(&mut tunnel, &outcome).await?;
        copy_bidirectional(&mut tunnel, &mut server.map_err(io::Error::other)?)
            .await
            .map(drop)
    }
}

impl Node for Endpoints {
    fn control(self: Arc<Self>) -> Box<dyn Duplex> {
        let (near, far) = duplex(64 << 10);
        self.runtime
            .clone()
            .spawn(async move { self.control.converse(Box::new(far)).await });
        Box::new(near)
    }

    fn enter(&self, gate: Option<u64>) -> BoxFuture<'_, Result<Box<dyn Duplex>, String>> {
        Box::pin(async move {
            if !self.local.has_endpoint() {
                return Err(NO_GATE.to_owned());
            }
            self.logins.wanted.notify_one();
            let server = connect(&self.local.shared.config.postgres.dsn)
                .await
                .map_err(|error| error.to_string())?;
            match gate {
                Some(id) => self
                    .gates
                    .with_id(id)
                    .and_then(|gate| gate.admit(server))
                    .ok_or_else(|| NO_GATE.to_owned()),
                None => Ok(server),
            }
        })
    }
}
