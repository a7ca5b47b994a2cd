//! Notices that a client has gone while a task waits for its transaction's cells.

use std::future::{pending, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use synapse_wal_client::Duplex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, empty};
use tokio::time::sleep;

use crate::clients::UNDOUBTED_MAX;
use crate::lock;
use crate::pump::read;
use crate::session::Session;

const TERMINATE: &[u8] = b"X\0\0\0\x04";

/// The client's socket, which the task may use too.
#[derive(Clone)]
pub(crate) struct Departure(Arc<Mutex<Watched>>);

struct Watched {
    socket: Box<dyn Duplex>,
    /// What has come, and the session has not read yet.
    ahead: Vec<u8>,
    /// Whether the session has read something. That may be a `COMMIT`.
    has_spoken: bool,
}

impl Departure {
    pub(crate) fn watch(session: &mut Session) -> Self {
        let departure = Departure(Arc::new(Mutex::new(Watched {
            socket: std::mem::replace(&mut session.socket, Box::new(empty())),
            ahead: Vec::new(),
            has_spoken: false,
        })));
        session.socket = Box::new(departure.clone());
        departure
    }

    /// Returns when the client has closed its connection, unless it has sent further work before.
    pub(crate) async fn happens(&self) {
        sleep(UNDOUBTED_MAX).await;
        let has_gone = poll_fn(|context| {
            let watched = &mut *lock(&self.0);
            while !watched.has_spoken && TERMINATE.starts_with(&watched.ahead) {
                match read(&mut watched.socket, context, |bytes| {
                    watched.ahead.extend_from_slice(bytes)
                }) {
                    Err(_) => return Poll::Ready(true),
                    Ok(0) => return Poll::Pending,
                    Ok(_) => {}
                }
            }
            Poll::Ready(false)
        });
        if !has_gone.await {
            pending::<()>().await;
        }
    }

    /// The session gets its socket back.
    pub(crate) fn end(self, session: &mut Session) {
        let mut watched = lock(&self.0);
        session.socket = std::mem::replace(&mut watched.socket, Box::new(empty()));
        session.relay.receive(&watched.ahead);
        session.metrics().received.add(watched.ahead.len() as u64);
    }
}

impl AsyncRead for Departure {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let watched = &mut *lock(&self.0);
        if watched.ahead.is_empty() {
            ready!(Pin::new(&mut watched.socket).poll_read(context, buffer))?;
        } else {
            let count = watched.ahead.len().min(buffer.remaining());
            buffer.put_slice(watched.ahead.drain(..count).as_slice());
        }
        watched.has_spoken |= !TERMINATE.starts_with(buffer.filled());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Departure {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut lock(&self.0).socket).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut lock(&self.0).socket).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut lock(&self.0).socket).poll_shutdown(context)
    }
}
