//! A connection as its owner sees it.

use std::io;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

use crate::stream::Stream;
use crate::table::Seat;

/// A connected stream socket. One that was made on a thread with [rounds](crate::hold_rounds) is read and written there only.
#[derive(Debug)]
pub struct Socket(Way);

#[derive(Debug)]
enum Way {
    InRounds(Seat),
    Alone(Box<Stream>),
}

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
        Self::new(socket.into_std()?.into(), true)
    }

    /// Takes over a connection.
    ///
    /// # Errors
    /// When the connection has ended.
    pub fn of_unix(socket: UnixStream) -> io::Result<Self> {
        Self::new(socket.into_std()?.into(), false)
    }

    fn new(socket: OwnedFd, is_tcp: bool) -> io::Result<Self> {
        Ok(Socket(match Seat::take(Stream::new(socket, is_tcp)?) {
            Ok(seat) => Way::InRounds(seat),
            Err(stream) => Way::Alone(Box::new(stream)),
        }))
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match &self.0 {
            Way::InRounds(seat) => seat.with(|table, key| table.poll_read(key, context, into)),
            Way::Alone(stream) => stream.poll_read(context, into),
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.0 {
            Way::InRounds(seat) => seat.with(|table, key| table.poll_write(key, context, bytes)),
            Way::Alone(stream) => stream.poll_write(context, bytes),
        }
    }

    /// The outbox needs no help of its owner.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &self.0 {
            Way::InRounds(seat) => seat.with(|table, key| {
                ready!(table.poll_sent(key, context))?;
                Poll::Ready(table.members[key].stream.shut_down())
            }),
            Way::Alone(stream) => Poll::Ready(stream.shut_down()),
        }
    }
}
