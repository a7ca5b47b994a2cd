use std::sync::Arc;

use tokio::io::{AsyncReadExt, ReadHalf};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_rustls::TlsStream;

use super::options::EVENTS_MAX;
use super::outgoing::Incoming;
use super::shared::{Handle, Queues, Shared};
use super::wire::Wire;
use super::writing::Writing;
use crate::frame::{Decoder, Frame, Kind};
use crate::hello::refused_by_peer;
use crate::{Error, Result};

/// Handles the frames that mean something different to each side of a link, or that only one may receive.
pub(super) trait Side: Send + 'static {
    /// The type of the application's events.
    type Event: Send + 'static;

    /// Handles a frame. Returns the event for the application, if there is one.
    fn take(&mut self, frame: Frame) -> Result<Option<Self::Event>>;

    /// Called when the link is over.
    fn close(&mut self);
}

/// Starts the two tasks of a link.
pub(super) fn start<S: Side>(wire: Wire, shared: Arc<Shared>, queues: Queues, side: S) -> Incoming<S::Event> {
    let (events, incoming) = mpsc::channel(EVENTS_MAX);
    let (input, decoder, output) = wire.split();
    let reading = Reading {
        shared: Arc::clone(&shared),
        input,
        decoder,
        side,
        events,
    };
    shared.tasks.spawn(reading.run());
    let writing = Writing::new(Arc::clone(&shared), output, queues);
    shared.tasks.spawn(writing.run());
    shared.tasks.close();
    Incoming {
        events: incoming,
        handle: Arc::new(Handle(shared)),
    }
}

/// The task that reads from the connection.
struct Reading<S: Side> {
    shared: Arc<Shared>,
    input: ReadHalf<TlsStream<TcpStream>>,
    decoder: Decoder,
    side: S,
    events: mpsc::Sender<S::Event>,
}

impl<S: Side> Reading<S> {
    async fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        let result = tokio::select! {
            biased;
            () = shared.ended.cancelled() => Ok(()),
            result = self.read_all() => result,
        };
        shared.end(result.err().unwrap_or(Error::Closed));
        self.side.close();
    }

    async fn read_all(&mut self) -> Result<()> {
        loop {
            while let Some(frame) = self.decoder.next_frame()? {
                if frame.kind == Kind::Goodbye {
                    return Ok(());
                }
                self.take(frame).await?;
            }
            // The timeout covers only the read itself. While the application takes no events, the link does not read,
            // so silence proves nothing.
            let dead_after = self.shared.options.dead_after;
            let read = timeout(dead_after, self.input.read_buf(self.decoder.buffer())).await;
            if read
                .map_err(|_| Error::Silent(dead_after))?
                .map_err(|e| Error::from_stream("read", e))?
                == 0
            {
                let within = if self.decoder.is_within_frame() {
                    "within a frame"
                } else {
                    "without a goodbye"
                };
                return Err(Error::Torn { within });
            }
        }
    }

    async fn take(&mut self, frame: Frame) -> Result<()> {
        let event = match frame.kind {
            Kind::Ping => {
                self.shared.control.pong(number(&frame));
                None
            }
            // That it was read shows that the peer is alive.
            Kind::Pong => None,
            Kind::Error => return Err(refused_by_peer(&frame.payload)),
            Kind::Ack
            | Kind::Heartbeat
            | Kind::Subscribe
            | Kind::Block
            | Kind::Credit
            | Kind::Request
            | Kind::Response
            | Kind::ResponseEnd
            | Kind::Cancel => self.side.take(frame)?,
            Kind::Hello | Kind::Ready | Kind::Goodbye => {
                return Err(Error::Violation("a frame of the handshake after it"));
            }
        };
        let Some(event) = event else { return Ok(()) };
        // After a stop there may be nobody left to take events. Reading goes on until the peer has closed the
        // connection.
        tokio::select! {
            biased;
            () = self.shared.stop.cancelled() => {}
            sent = self.events.send(event) => {
                if sent.is_err() {
                    self.shared.stop.cancel();
                }
            }
        }
        Ok(())
    }
}

/// The number in a frame whose kind always contains one.
pub(super) fn number(frame: &Frame) -> u64 {
    frame.as_number().expect("the decoder checks the length of a number")
}
