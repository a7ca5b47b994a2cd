use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::control::Control;
use super::options::{ANSWERS_MAX, ORDERED_MAX, Options, PROMPT_MAX};
use crate::frame::{Frame, Kind};
use crate::hello::Refusal;
use crate::{Error, Result};

/// What must stay in order in the sender's stream.
#[derive(Debug)]
pub(super) enum Ordered {
    Block(Bytes),
    Heartbeat(Bytes),
}

/// The receiving ends of the queues that the writing task reads.
pub(super) struct Queues {
    pub(super) prompt: mpsc::Receiver<Frame>,
    pub(super) ordered: mpsc::Receiver<Ordered>,
    pub(super) answers: mpsc::Receiver<Frame>,
}

/// The state that the two tasks of a link share with all its handles.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) options: Options,
    pub(super) control: Control,
    /// Cancelled to request an orderly end.
    pub(super) stop: CancellationToken,
    /// Cancelled when the link is over.
    pub(super) ended: CancellationToken,
    pub(super) tasks: TaskTracker,
    pub(super) prompt: mpsc::Sender<Frame>,
    pub(super) ordered: mpsc::Sender<Ordered>,
    pub(super) answers: mpsc::Sender<Frame>,
    last_words: OnceLock<Refusal>,
    cause: OnceLock<Arc<Error>>,
    began: Instant,
}

impl Shared {
    pub(super) fn new(options: Options, shutdown: &CancellationToken) -> (Arc<Self>, Queues) {
        let (prompt, prompt_end) = mpsc::channel(PROMPT_MAX);
        let (ordered, ordered_end) = mpsc::channel(ORDERED_MAX);
        let (answers, answers_end) = mpsc::channel(ANSWERS_MAX);
        let shared = Shared {
            options,
            control: Control::default(),
            stop: shutdown.child_token(),
            ended: CancellationToken::new(),
            tasks: TaskTracker::new(),
            prompt,
            ordered,
            answers,
            last_words: OnceLock::new(),
            cause: OnceLock::new(),
            began: Instant::now(),
        };
        (
            Arc::new(shared),
            Queues {
                prompt: prompt_end,
                ordered: ordered_end,
                answers: answers_end,
            },
        )
    }

    /// Ends the link. The first cause is the one that everybody gets. After an orderly end was requested, any later
    /// error counts as part of it.
    pub(super) fn end(&self, cause: Error) {
        let cause = match self.last_words.get() {
            _ if !self.stop.is_cancelled() => cause,
            Some(refusal) => Error::Refused(refusal.clone()),
            None => Error::Closed,
        };
        if let Err(later) = self.cause.set(Arc::new(cause)) {
            tracing::trace!(error = %later, "an error on a closed link");
        }
        self.ended.cancel();
    }

    /// Why the link is over.
    pub(super) fn error(&self) -> Error {
        match self.cause.get().map(|cause| (cause, cause.as_ref())) {
            None | Some((_, Error::Closed)) => Error::Closed,
            Some((cause, _)) => Error::Lost(Arc::clone(cause)),
        }
    }

    /// Requests an orderly end that tells the peer why it is refused. Only the first reason counts.
    pub(super) fn refuse(&self, refusal: Refusal) {
        if self.last_words.set(refusal).is_ok() {
            self.stop.cancel();
        }
    }

    /// The last frame to send to the peer.
    pub(super) fn last_frame(&self) -> Frame {
        match self.last_words.get() {
            Some(refusal) => Frame::plain(Kind::Error, refusal.encode()),
            None => Frame::plain(Kind::Goodbye, Bytes::new()),
        }
    }

    /// Waits for the future, but no longer than the link lives.
    pub(super) async fn unless_ended<T>(&self, work: impl Future<Output = T>) -> Result<T> {
        tokio::select! {
            biased;
            () = self.ended.cancelled() => Err(self.error()),
            () = self.stop.cancelled() => Err(Error::Closed),
            done = work => Ok(done),
        }
    }

    /// Waits for credit or for a place in a queue. They are closed only when the link is over.
    pub(super) async fn acquire<T, E>(&self, room: impl Future<Output = Result<T, E>>) -> Result<T> {
        self.unless_ended(room).await?.map_err(|_| self.error())
    }

    /// Queues a frame that overtakes blocks. Cancel-safe.
    pub(super) async fn send_prompt(&self, frame: Frame) -> Result<()> {
        self.acquire(self.prompt.reserve()).await?.send(frame);
        Ok(())
    }

    /// Queues a heartbeat behind the blocks that were queued before it. Cancel-safe.
    pub(super) async fn send_heartbeat(&self, payload: Bytes) -> Result<()> {
        check_size("heartbeat", payload.len(), crate::frame::SMALL_MAX)?;
        let place = self.acquire(self.ordered.reserve()).await?;
        place.send(Ordered::Heartbeat(payload));
        Ok(())
    }

    /// Queues an acknowledgement. Cancel-safe.
    pub(super) async fn send_ack(&self, payload: Bytes) -> Result<()> {
        check_size("acknowledgement", payload.len(), crate::frame::SMALL_MAX)?;
        self.send_prompt(Frame::plain(Kind::Ack, payload)).await
    }

    /// The payload of a ping: the microseconds since this link began, by this node's clock.
    pub(super) fn ping_now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX)
    }
}

/// Refuses a payload above its limit before anything is queued.
pub(super) fn check_size(what: &'static str, bytes: usize, limit: usize) -> Result<()> {
    if bytes > limit {
        Err(Error::TooLarge { what, bytes, limit })
    } else {
        Ok(())
    }
}

/// Held by the application's handles of a link. When the last one is dropped, the link sends a GOODBYE.
#[derive(Debug)]
pub(super) struct Handle(pub(super) Arc<Shared>);

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.stop.cancel();
    }
}
