//! The bytes of a session. It can change to another connection once: when `pg_hba.conf` refuses the first.
//!
//! `sslmode=prefer` and `allow` mean that a session that is refused with TLS is tried without it, and the reverse. The
//! driver sends the startup message and reads the answer. If the answer refuses the session, the driver does not get
//! it, and the same message is sent on a new connection, with or without TLS.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio_postgres::tls::{ChannelBinding, TlsStream};
use tokio_util::either::Either;

use crate::tls::Detour;
use crate::wire::{Wire, end_point};

/// The longest error that libpq accepts here (`MAX_ERRLEN` in `fe-connect.c`).
const REFUSAL_BYTES_MAX: usize = 30_000;

/// A session's connection.
pub struct Link<S> {
    wire: Either<Wire<S>, Wire<TcpStream>>,
    stage: Stage,
}

enum Stage {
    /// The server has not answered the startup message yet.
    Asking {
        sent: Vec<u8>,
        answer: Vec<u8>,
        detour: Detour,
    },
    /// The server refused the session. The startup message is being sent on the other connection.
    Turning {
        refusal: Bytes,
        turning: Pin<Box<dyn Future<Output = io::Result<Wire<TcpStream>>> + Send>>,
    },
    /// The connection will not change any more. Bytes that were kept back are read first.
    Settled { kept: Bytes },
}

impl<S> Link<S> {
    pub(crate) fn plain(stream: S) -> Self {
        Link::new(Wire::Left(stream), None)
    }

    /// `detour` is taken when the server refuses the session.
    pub(crate) fn new(wire: Wire<S>, detour: Option<Detour>) -> Self {
        let asking = |detour| Stage::Asking {
            sent: Vec::new(),
            answer: Vec::new(),
            detour,
        };
        let settled = Stage::Settled { kept: Bytes::new() };
        Link {
            wire: Either::Left(wire),
            stage: detour.map_or(settled, asking),
        }
    }

    pub(crate) fn elsewhere(wire: Wire<TcpStream>) -> Self {
        Link {
            wire: Either::Right(wire),
            stage: Stage::Settled { kept: Bytes::new() },
        }
    }
}

/// How many more bytes of the answer are needed to decide. An error is read to its end.
fn missing(answer: &[u8]) -> usize {
    match answer {
        [] => 1,
        [b'E', a, b, c, d, ..] => {
            let length = u32::from_be_bytes([*a, *b, *c, *d]);
            let whole = usize::try_from(length).unwrap_or(usize::MAX).saturating_add(1);
            if whole > REFUSAL_BYTES_MAX {
                0
            } else {
                whole.saturating_sub(answer.len())
            }
        }
        [b'E', ..] => 5 - answer.len(),
        [..] => 0,
    }
}

/// Whether it is an error with SQLSTATE 28000: `pg_hba.conf` has no line for a session of this kind.
fn is_refusal(answer: &[u8]) -> bool {
    let fields = answer.strip_prefix(b"E").and_then(|rest| rest.get(4..));
    fields.is_some_and(|fields| fields.split(|byte| *byte == 0).any(|field| field == b"C28000"))
}

async fn turn(detour: Detour, sent: Vec<u8>) -> io::Result<Wire<TcpStream>> {
    let mut wire = detour.take().await.map_err(io::Error::other)?;
    wire.write_all(&sent).await?;
    wire.flush().await?;
    Ok(wire)
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Link<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            let next = match &mut this.stage {
                Stage::Settled { kept } if kept.is_empty() => return Pin::new(&mut this.wire).poll_read(context, into),
                Stage::Settled { kept } => {
                    let length = kept.len().min(into.remaining());
                    into.put_slice(&kept[..length]);
                    kept.advance(length);
                    return Poll::Ready(Ok(()));
                }
                Stage::Asking { answer, .. } if missing(answer) > 0 => {
                    let mut piece = [0; 512];
                    let length = missing(answer).min(piece.len());
                    let mut piece = ReadBuf::new(&mut piece[..length]);
                    ready!(Pin::new(&mut this.wire).poll_read(context, &mut piece))?;
                    if !piece.filled().is_empty() {
                        answer.extend_from_slice(piece.filled());
                        continue;
                    }
                    let kept = std::mem::take(answer).into();
                    Stage::Settled { kept }
                }
                Stage::Asking { .. } => {
                    let settled = Stage::Settled { kept: Bytes::new() };
                    match std::mem::replace(&mut this.stage, settled) {
                        Stage::Asking { sent, answer, detour } if is_refusal(&answer) => Stage::Turning {
                            refusal: answer.into(),
                            turning: Box::pin(turn(detour, sent)),
                        },
                        Stage::Asking { answer, .. } => Stage::Settled { kept: answer.into() },
                        stage @ (Stage::Turning { .. } | Stage::Settled { .. }) => stage,
                    }
                }
                Stage::Turning { refusal, turning } => match ready!(turning.as_mut().poll(context)) {
                    Ok(wire) => {
                        this.wire = Either::Right(wire);
                        Stage::Settled { kept: Bytes::new() }
                    }
                    // The other connection failed as well: the driver gets the first refusal.
                    Err(_) => Stage::Settled {
                        kept: std::mem::take(refusal),
                    },
                },
            };
            this.stage = next;
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Link<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = ready!(Pin::new(&mut this.wire).poll_write(context, bytes))?;
        if let Stage::Asking { sent, .. } = &mut this.stage {
            sent.extend_from_slice(&bytes[..written]);
        }
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.wire).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.wire).poll_shutdown(context)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> TlsStream for Link<S> {
    fn channel_binding(&self) -> ChannelBinding {
        let end_point = match &self.wire {
            Either::Left(wire) => end_point(wire),
            Either::Right(wire) => end_point(wire),
        };
        end_point.map_or_else(ChannelBinding::none, ChannelBinding::tls_server_end_point)
    }
}
