//! The fence between pooled connections and a server.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_shard_socket::{Socket, now};
use synapse_wal_client::{Dsn, Duplex, Raw, connect_raw};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::time::{Instant, Sleep};
use tokio_util::sync::CancellationToken;

use crate::GateState;

/// How often a connection looks whether a lapsed tenure has been renewed.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A node in the endpoint's own process.
pub trait Node: Send + Sync {
    /// Opens a control connection.
    fn control(self: Arc<Self>) -> Box<dyn Duplex>;

    /// As [`Opening::Feed`](crate::Opening::Feed).
    fn feed(self: Arc<Self>, gate: u64) -> BoxFuture<'static, Result<Box<dyn Duplex>, String>>;

    /// Connects to the server through a gate, or without one for a cancel request.
    fn enter(&self, gate: Option<u64>) -> BoxFuture<'_, Result<Box<dyn Duplex>, String>>;
}

/// Connects to a server, for a caller that signs in by itself.
///
/// # Errors
/// When the server cannot be reached.
pub async fn connect(dsn: &Dsn) -> io::Result<Box<dyn Duplex>> {
    Ok(match connect_raw(dsn).await.map_err(io::Error::other)? {
        Raw::Tcp(socket) => Box::new(Socket::of_tcp(socket)?),
        Raw::Unix(socket) => Box::new(Socket::of_unix(socket)?),
        Raw::Encrypted(socket) => socket,
    })
}

/// A way to the server that its node can close. One that was shut never opens again.
#[derive(Debug)]
pub struct Gate {
    id: u64,
    server_run: u64,
    closing: AtomicBool,
    /// The token takes a lock, which each message would pay for.
    is_shut: AtomicBool,
    shut: CancellationToken,
    opened: Instant,
    /// In microseconds after `opened`.
    tenure: AtomicU64,
    connections: watch::Sender<usize>,
}

impl Gate {
    /// An open gate, without a limit in time.
    #[must_use]
    pub fn new(id: u64, server_run: u64) -> Arc<Self> {
        Arc::new(Gate {
            id,
            server_run,
            closing: AtomicBool::new(false),
            is_shut: AtomicBool::new(false),
            shut: CancellationToken::new(),
            opened: Instant::now(),
            tenure: AtomicU64::new(u64::MAX),
            connections: watch::Sender::new(0),
        })
    }

    /// What endpoints are told. `None` once it is shut.
    #[must_use]
    pub fn state(&self) -> Option<GateState> {
        (!self.is_shut.load(SeqCst)).then(|| GateState {
            id: self.id,
            server_run: self.server_run,
            closing: self.closing.load(SeqCst),
        })
    }

    /// Refuses new connections, or takes them again.
    pub fn set_closing(&self, closing: bool) {
        self.closing.store(closing, SeqCst);
    }

    /// From now on nothing passes, in either direction.
    pub fn shut(&self) {
        self.is_shut.store(true, SeqCst);
        self.shut.cancel();
    }

    /// Ends when it is shut.
    pub async fn until_shut(&self) {
        self.shut.cancelled().await;
    }

    /// After this moment bytes for the server wait.
    pub fn hold_until(&self, until: Instant) {
        self.tenure.store(
            u64::try_from((until - self.opened).as_micros()).unwrap_or(u64::MAX),
            SeqCst,
        );
    }

    /// Whether bytes for the server pass now.
    #[must_use]
    pub fn is_held(&self) -> bool {
        !self.is_shut.load(SeqCst) && self.opened.elapsed() < Duration::from_micros(self.tenure.load(SeqCst))
    }

    /// Ends when no connection goes through it.
    pub async fn until_empty(&self) {
        let emptied = self.connections().wait_for(|count| *count == 0).await.map(drop);
        emptied.expect("the gate has the sender");
    }

    /// How many connections go through it.
    #[must_use]
    pub fn connections(&self) -> watch::Receiver<usize> {
        self.connections.subscribe()
    }

    /// Lets a connection through, unless it is closing.
    #[must_use]
    pub fn admit(self: Arc<Self>, server: Box<dyn Duplex>) -> Option<Box<dyn Duplex>> {
        // It counts first. So the node that closes the gate either sees this connection, or is seen by it.
        self.connections.send_modify(|count| *count += 1);
        let guarded = Guarded {
            gate: self,
            server,
            pause: None,
        };
        guarded
            .gate
            .state()
            .filter(|state| !state.closing)
            .map(|_| Box::new(guarded) as _)
    }

    /// Counts a commit of the node itself as a connection. While the gate is closing, the open transactions may still need one.
    #[must_use]
    pub fn admit_commit(self: Arc<Self>) -> Option<Box<dyn Duplex>> {
        let is_admitted = self.connections.send_if_modified(|count| {
            let is_open = self.state().is_some_and(|state| !state.closing || *count > 0);
            *count += usize::from(is_open);
            is_open
        });
        let guarded = || Guarded {
            gate: self,
            server: Box::new(tokio::io::empty()),
            pause: None,
        };
        is_admitted.then(|| Box::new(guarded()) as _)
    }

    fn check(&self) -> io::Result<()> {
        if self.is_shut.load(SeqCst) {
            Err(io::Error::other("the node has shut its gate"))
        } else {
            Ok(())
        }
    }
}

struct Guarded {
    gate: Arc<Gate>,
    server: Box<dyn Duplex>,
    pause: Option<Pin<Box<Sleep>>>,
}

impl Drop for Guarded {
    fn drop(&mut self) {
        self.gate.connections.send_modify(|count| *count -= 1);
    }
}

impl AsyncRead for Guarded {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        ready!(Pin::new(&mut self.server).poll_read(context, into))?;
        // After the read: the server may have acknowledged a commit only because the gate was shut first.
        Poll::Ready(self.gate.check().inspect_err(|_| into.set_filled(before)))
    }
}

impl AsyncWrite for Guarded {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        loop {
            self.gate.check()?;
            if now() - self.gate.opened < Duration::from_micros(self.gate.tenure.load(SeqCst)) {
                return Pin::new(&mut self.server).poll_write(context, bytes);
            }
            ready!(
                self.pause
                    .get_or_insert_with(|| Box::pin(tokio::time::sleep(POLL_INTERVAL)))
                    .as_mut()
                    .poll(context)
            );
            self.pause = None;
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.server).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.server).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests;
