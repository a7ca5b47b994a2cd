use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tokio_util::sync::CancellationToken;

use super::credit::SendWindow;
use super::options::{BLOCK_MAX, Options};
use super::outgoing::Incoming;
use super::reading::{self, Side, number};
use super::serving::{Responder, Serving};
use super::shared::{Handle, Ordered, Shared, check_size};
use super::wire::Wire;
use crate::frame::{Frame, Kind};
use crate::hello::Hello;
use crate::{Error, Result};

/// A link that a peer has dialled. This node sends it blocks.
#[derive(Debug)]
pub struct IncomingLink {
    /// The peer's identity. Its node and cluster match its certificate.
    pub peer: Hello,
    /// The address that it came from.
    pub address: SocketAddr,
    /// What the peer sends.
    pub events: Incoming<FromReceiver>,
    /// Sends to the peer.
    pub sender: Sender,
}

/// What the receiver of blocks sends.
#[derive(Debug)]
pub enum FromReceiver {
    /// What it wants to be shipped.
    Subscribe(Bytes),
    /// What it has taken.
    Ack(Bytes),
    /// A heartbeat.
    Heartbeat(Bytes),
    /// A request.
    Request {
        /// Its payload.
        payload: Bytes,
        /// Sends the answer.
        responder: Responder,
    },
}

/// Sends to the receiver of blocks. Cheap to clone. The link ends when the last clone and the [`Incoming`] are dropped.
#[derive(Clone, Debug)]
pub struct Sender {
    pub(super) handle: Arc<Handle>,
    credit: Arc<SendWindow>,
}

impl Sender {
    /// Queues a block of 1 byte to [`BLOCK_MAX`] as soon as the receiver has credit for it. A block
    /// larger than its window waits until all credit is back. Cancel-safe: the block is queued as a whole or not at
    /// all. Only one task should call this, because the order is otherwise random. The [`Incoming`] must be drained
    /// meanwhile, because credit arrives between its events.
    ///
    /// # Errors
    /// [`Error::EmptyBlock`]; [`Error::TooLarge`]; [`Error::Closed`] or [`Error::Lost`] when the link is over.
    pub async fn send_block(&self, payload: Bytes) -> Result<()> {
        if payload.is_empty() {
            return Err(Error::EmptyBlock);
        }
        check_size("block", payload.len(), BLOCK_MAX)?;
        let shared = &self.handle.0;
        let room = shared.acquire(self.credit.room(payload.len())).await?;
        let place = shared.acquire(shared.ordered.reserve()).await?;
        room.spend();
        place.send(Ordered::Block(payload));
        Ok(())
    }

    /// Sends an acknowledgement of what this node has taken, at most 16 KiB. It overtakes blocks. Cancel-safe.
    ///
    /// # Errors
    /// [`Error::TooLarge`]; [`Error::Closed`] or [`Error::Lost`] when the link is over.
    pub async fn send_ack(&self, payload: Bytes) -> Result<()> {
        self.handle.0.send_ack(payload).await
    }

    /// Sends a heartbeat, at most 16 KiB. It stays behind the blocks that were queued before it. Cancel-safe.
    ///
    /// # Errors
    /// [`Error::TooLarge`]; [`Error::Closed`] or [`Error::Lost`] when the link is over.
    pub async fn send_heartbeat(&self, payload: Bytes) -> Result<()> {
        self.handle.0.send_heartbeat(payload).await
    }
}

/// Handles the frames that the acceptor receives.
struct Accepting {
    credit: Arc<SendWindow>,
    serving: Arc<Serving>,
}

impl Side for Accepting {
    type Event = FromReceiver;

    fn take(&mut self, frame: Frame) -> Result<Option<FromReceiver>> {
        match frame.kind {
            Kind::Ack => Ok(Some(FromReceiver::Ack(frame.payload))),
            Kind::Heartbeat => Ok(Some(FromReceiver::Heartbeat(frame.payload))),
            Kind::Subscribe => Ok(Some(FromReceiver::Subscribe(frame.payload))),
            Kind::Credit if frame.stream == 0 => self.credit.returned(number(&frame)).map(|()| None),
            Kind::Credit => self.serving.returned(frame.stream, number(&frame)).map(|()| None),
            Kind::Request => {
                let responder = self.serving.requested(frame.stream)?;
                Ok(Some(FromReceiver::Request {
                    payload: frame.payload,
                    responder,
                }))
            }
            Kind::Cancel => {
                self.serving.cancelled(frame.stream);
                Ok(None)
            }
            Kind::Hello
            | Kind::Ready
            | Kind::Block
            | Kind::Response
            | Kind::ResponseEnd
            | Kind::Error
            | Kind::Ping
            | Kind::Pong
            | Kind::Goodbye => Err(Error::Violation("a frame that only an acceptor may send")),
        }
    }

    fn close(&mut self) {
        self.credit.close();
        self.serving.close();
    }
}

impl IncomingLink {
    pub(super) fn start(
        wire: Wire,
        peer: (Hello, SocketAddr),
        window: u32,
        options: Options,
        shutdown: &CancellationToken,
    ) -> Self {
        let (shared, queues) = Shared::new(options, shutdown);
        let credit = Arc::new(SendWindow::new(window));
        let serving = Serving::new(Arc::clone(&shared));
        let side = Accepting {
            credit: Arc::clone(&credit),
            serving,
        };
        let events = reading::start(wire, shared, queues, side);
        let handle = Arc::clone(&events.handle);
        let (peer, address) = peer;
        IncomingLink {
            peer,
            address,
            events,
            sender: Sender { handle, credit },
        }
    }
}
