//! The thread that passes the messages of other nodes' clients.
//!
//! On the daemon's general threads each message would also wake a second thread, which looks for work and finds none.

use std::io;
use std::sync::OnceLock;

use tokio::runtime::{Builder, Handle};
use tokio_util::sync::CancellationToken;

/// It begins with the first tunnel, so a node that nobody reaches in this way has none.
#[derive(Debug, Default)]
pub(super) struct TunnelThread(OnceLock<Handle>);

impl TunnelThread {
    /// Its runtime, which ends with `shutdown`. Without a thread the caller's has to do.
    pub(super) fn runtime(&self, shutdown: &CancellationToken) -> &Handle {
        self.0.get_or_init(|| {
            start(shutdown.clone()).unwrap_or_else(|error| {
                tracing::warn!(%error, "tunnels get no thread of their own");
                Handle::current()
            })
        })
    }
}

/// The runtime is made on its thread, because it cannot be dropped within another one.
fn start(shutdown: CancellationToken) -> io::Result<Handle> {
    let (made, handle) = std::sync::mpsc::channel();
    let work = move || {
        if let Err(error) = synapse_shard_socket::ask_for_short_slices() {
            tracing::debug!(%error, "tunnels keep the usual time slice");
        }
        match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) if made.send(Ok(runtime.handle().clone())).is_ok() => runtime.block_on(shutdown.cancelled()),
            Ok(_) => {}
            Err(error) => drop(made.send(Err(error))),
        }
    };
    std::thread::Builder::new().name("tunnels".to_owned()).spawn(work)?;
    handle.recv().map_err(io::Error::other)?
}
