//! A connection as its owner sees it.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use rustix::net::{Shutdown, shutdown, sockopt};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

use crate::connection::Connection;

/// A connected stream socket.
#[derive(Debug)]
pub struct Socket(pub(crate) Arc<Connection>);

impl Socket {
    /// Takes over a connection. Loopback has no congestion, so it gets the cheapest control of it.
    ///
    /// # Errors
    /// When the connection has ended.
    pub fn of_tcp(socket: TcpStream) -> io::Result<Self> {
        if socket.peer_addr()?.ip().is_loopback() {
            // Some sandboxes have no such option.
            sockopt::set_tcp_congestion(&socket, "reno").unwrap_or_default();
        }
        Connection::new(socket.into_std()?.into(), Interest::READABLE | Interest::WRITABLE).map(Socket)
    }

    /// Takes over a connection. It is not watched for writing: it would wake the thread whenever the server has read a query.
    ///
    /// # Errors
    /// When the connection has ended.
    pub fn of_unix(socket: UnixStream) -> io::Result<Self> {
        Connection::new(socket.into_std()?.into(), Interest::READABLE).map(Socket)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.0.abandon();
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.0.poll_take(context, into)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.0.poll_put(context, bytes)
    }

    /// The outbox needs no help of its owner.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.0.poll_empty(context))?;
        Poll::Ready(Ok(shutdown(&self.0.socket, Shutdown::Write)?))
    }
}
