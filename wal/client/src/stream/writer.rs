use std::sync::Arc;

use postgres_protocol::message::frontend;
use synapse_wal_types::PgTimestamp;
use tokio::sync::Notify;

use super::feedback::encode;
use super::{Feedback, Reply};
use crate::error::Error;
use crate::socket::WriteHalf;
use crate::wire::Outbox;

/// The most bytes of statuses that wait for the socket. One status is 39 bytes. Above this limit a new status waits
/// until the socket has taken the others, so that a server that reads nothing costs no memory.
const PENDING_BYTES_MAX: usize = 4 * 1024;

const REPORT: &str = "report a position";

/// The half of a stream that reports positions.
///
/// Its owner sends a status when a position moves, when [`StreamWriter::reply_wanted`] says so, and every few seconds
/// in any case (a third of `wal_sender_timeout`). While the reader is not polled it sees no request for a reply, and
/// the server would time out.
#[derive(Debug)]
pub struct StreamWriter {
    pub(super) outbox: Outbox<WriteHalf>,
    asked: Arc<Notify>,
    last: Feedback,
}

impl StreamWriter {
    pub(super) fn new(outbox: Outbox<WriteHalf>, asked: Arc<Notify>, last: Feedback) -> Self {
        StreamWriter { outbox, asked, last }
    }

    /// Reports positions. Cancel-safe: the rest of a status that was sent only in part is sent with the next one.
    ///
    /// # Errors
    /// [`Error::FeedbackWentBack`], with nothing sent; [`Error::Io`] and [`Error::Closed`] when the connection is lost.
    pub async fn status(&mut self, feedback: Feedback, clock: PgTimestamp, reply: Reply) -> Result<(), Error> {
        feedback.check(&self.last)?;
        if self.outbox.pending_bytes() > PENDING_BYTES_MAX {
            self.outbox.flush(REPORT).await?;
        }
        self.queue(feedback, clock, reply)?;
        self.outbox.flush(REPORT).await
    }

    /// Waits until the reader has read a keepalive that requests a reply. Requests that came while nobody waited count
    /// as one. Cancel-safe. It never returns once the reader is gone.
    pub async fn reply_wanted(&self) {
        self.asked.notified().await;
    }

    /// The positions reported last.
    #[must_use]
    pub fn last(&self) -> Feedback {
        self.last
    }

    pub(super) fn queue(&mut self, feedback: Feedback, clock: PgTimestamp, reply: Reply) -> Result<(), Error> {
        self.outbox.push(|out| encode(&feedback, clock, reply, out))?;
        self.last = feedback;
        Ok(())
    }

    /// Sends `CopyDone`, which ends the client's side of the stream.
    pub(super) async fn done(&mut self) -> Result<(), Error> {
        self.outbox.push(|out| {
            frontend::copy_done(out);
            Ok(())
        })?;
        self.outbox.flush("end a stream").await
    }
}
