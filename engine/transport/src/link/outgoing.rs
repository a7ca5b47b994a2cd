use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::mpsc;

use super::calls::{Calls, ResponseStream};
use super::credit::Ledger;
use super::options::{BLOCK_MAX, Options};
use super::reading::{self, Side};
use super::shared::{Handle, Shared, check_size};
use super::wire::Wire;
use crate::frame::{Assembly, Frame, Kind, SUBSCRIBE_MAX};
use crate::hello::{Hello, Refusal};
use crate::{Error, Result};
use tokio_util::sync::CancellationToken;

/// A link that this node has dialled. It receives the peer's blocks.
#[derive(Debug)]
pub struct OutgoingLink {
    /// The peer's identity. Its node and cluster match its certificate.
    pub peer: Hello,
    /// What the peer sends.
    pub events: Incoming<FromSender>,
    /// Sends to the peer.
    pub receiver: Receiver,
}

/// What the sender of blocks sends.
#[derive(Debug)]
pub enum FromSender {
    /// A complete block. Its length must be returned as credit: see [`Receiver::grant`].
    Block(Bytes),
    /// What the peer has taken.
    Ack(Bytes),
    /// A heartbeat. It keeps its place between the blocks.
    Heartbeat(Bytes),
}

/// The events of a link, in order. Dropping it ends the link.
#[derive(Debug)]
pub struct Incoming<E> {
    pub(super) events: mpsc::Receiver<E>,
    pub(super) handle: Arc<Handle>,
}

impl<E> Incoming<E> {
    /// The next event. Cancel-safe. Keep calling it: when 1,024 events wait, the link reads nothing more, neither
    /// answers nor credit.
    ///
    /// # Errors
    /// [`Error::Closed`] after the peer's GOODBYE or this node's own shutdown; [`Error::Lost`] with the cause when the
    /// link broke. Events that arrived before are returned first.
    pub async fn recv(&mut self) -> Result<E> {
        match self.events.recv().await {
            Some(event) => Ok(event),
            None => Err(self.handle.0.error()),
        }
    }
}

/// Sends to the peer that ships the blocks. Cheap to clone. The link ends when the last clone and the [`Incoming`] are
/// dropped.
#[derive(Clone, Debug)]
pub struct Receiver {
    pub(super) handle: Arc<Handle>,
    ledger: Arc<Ledger>,
    calls: Arc<Calls>,
}

impl Receiver {
    /// Tells the peer what to ship, at most 64 KiB. Cancel-safe.
    ///
    /// # Errors
    /// [`Error::TooLarge`]; [`Error::Closed`] or [`Error::Lost`] when the link is over.
    pub async fn subscribe(&self, payload: Bytes) -> Result<()> {
        check_size("subscription", payload.len(), SUBSCRIBE_MAX)?;
        self.handle.0.send_prompt(Frame::plain(Kind::Subscribe, payload)).await
    }

    /// Returns credit for blocks that are durable: the sum of their lengths in bytes. Each block counts once. Never
    /// waits.
    ///
    /// # Errors
    /// [`Error::OverGranted`] when that is more than was received and not yet returned.
    pub fn grant(&self, bytes: u64) -> Result<()> {
        self.ledger.grant(bytes)?;
        self.handle.0.control.block_credit(bytes);
        Ok(())
    }

    /// Sends a request, at most 1 MiB, as soon as fewer than 16 requests are open on this link. Cancel-safe.
    ///
    /// # Errors
    /// [`Error::TooLarge`]; [`Error::Closed`] or [`Error::Lost`] when the link is over.
    pub async fn request(&self, payload: Bytes) -> Result<ResponseStream> {
        self.calls.request(payload).await
    }

    /// Sends an acknowledgement of what this node has taken, at most 16 KiB. Cancel-safe.
    ///
    /// # Errors
    /// [`Error::TooLarge`]; [`Error::Closed`] or [`Error::Lost`] when the link is over.
    pub async fn send_ack(&self, payload: Bytes) -> Result<()> {
        self.handle.0.send_ack(payload).await
    }

    /// Ends the link and tells the peer why it is refused.
    pub fn refuse(&self, refusal: Refusal) {
        self.handle.0.refuse(refusal);
    }
}

/// Handles the frames that the dialer receives.
struct Dialer {
    ledger: Arc<Ledger>,
    calls: Arc<Calls>,
    block: Assembly,
}

impl Side for Dialer {
    type Event = FromSender;

    fn take(&mut self, frame: Frame) -> Result<Option<FromSender>> {
        match frame.kind {
            Kind::Ack => Ok(Some(FromSender::Ack(frame.payload))),
            Kind::Heartbeat => Ok(Some(FromSender::Heartbeat(frame.payload))),
            Kind::Block => {
                self.ledger.check(self.block.held() + frame.payload.len())?;
                let block = self
                    .block
                    .push(frame.flags, frame.payload, BLOCK_MAX)
                    .map_err(Error::Violation)?;
                let Some(block) = block else { return Ok(None) };
                if block.is_empty() {
                    return Err(Error::Violation("an empty block"));
                }
                self.ledger.received(block.len());
                Ok(Some(FromSender::Block(block)))
            }
            Kind::Response | Kind::ResponseEnd => self.calls.answered(frame).map(|()| None),
            Kind::Hello
            | Kind::Ready
            | Kind::Subscribe
            | Kind::Credit
            | Kind::Request
            | Kind::Cancel
            | Kind::Error
            | Kind::Ping
            | Kind::Pong
            | Kind::Goodbye => Err(Error::Violation("a frame that only a dialer may send")),
        }
    }

    fn close(&mut self) {
        self.calls.close();
    }
}

impl OutgoingLink {
    pub(super) fn start(wire: Wire, peer: Hello, options: Options, shutdown: &CancellationToken) -> Self {
        let (shared, queues) = Shared::new(options, shutdown);
        let ledger = Arc::new(Ledger::new(options.window_bytes));
        let calls = Calls::new(Arc::clone(&shared));
        let side = Dialer {
            ledger: Arc::clone(&ledger),
            calls: Arc::clone(&calls),
            block: Assembly::Idle,
        };
        let events = reading::start(wire, shared, queues, side);
        let handle = Arc::clone(&events.handle);
        OutgoingLink {
            peer,
            events,
            receiver: Receiver { handle, ledger, calls },
        }
    }
}
