use std::sync::Arc;

use tokio::io::{AsyncWriteExt, BufWriter, WriteHalf};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_rustls::TlsStream;

use super::shared::{Ordered, Queues, Shared};
use super::wire::own_fault;
use crate::frame::{Frame, Kind, Pieces};
use crate::{Error, Result};

/// Small frames are collected up to this many bytes before they are encrypted. Larger payloads bypass the buffer.
const GATHER: usize = 16 << 10;

enum Next {
    Stop,
    Ended,
    Control,
    Frame(Frame),
    Flush,
    Ping,
}

/// The task that writes to the connection. Small owed frames go first, then prompt ones. Pieces of blocks and of
/// answers follow in random order, so that neither has to wait for the whole of the other.
pub(super) struct Writing {
    shared: Arc<Shared>,
    out: BufWriter<WriteHalf<TlsStream<TcpStream>>>,
    queues: Queues,
    block: Option<Pieces>,
    unflushed: bool,
    last_write: Instant,
}

impl Writing {
    pub(super) fn new(shared: Arc<Shared>, out: WriteHalf<TlsStream<TcpStream>>, queues: Queues) -> Self {
        let out = BufWriter::with_capacity(GATHER, out);
        Writing {
            shared,
            out,
            queues,
            block: None,
            unflushed: false,
            last_write: Instant::now(),
        }
    }

    pub(super) async fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        // A write to a full socket can hang for ever. The end of the link or the timeout for the goodbye interrupts it.
        let overdue = async {
            shared.stop.cancelled().await;
            sleep(shared.options.goodbye_timeout).await;
        };
        tokio::select! {
            biased;
            () = shared.ended.cancelled() => {}
            result = self.write_all() => shared.end(result.err().unwrap_or(Error::Closed)),
            () = overdue => shared.end(Error::Closed),
        }
    }

    async fn write_all(&mut self) -> Result<()> {
        loop {
            match self.next().await {
                Next::Ended => return Ok(()),
                Next::Stop => return self.goodbye().await,
                Next::Control => self.write_owed().await?,
                Next::Frame(frame) => {
                    // Owed frames from before this one go first: for example, a cancel goes before the request that
                    // takes its place.
                    self.write_owed().await?;
                    self.write(&frame).await?;
                }
                Next::Flush => {
                    self.out.flush().await.map_err(failed)?;
                    self.unflushed = false;
                }
                Next::Ping => {
                    self.write(&Frame::number(Kind::Ping, 0, self.shared.ping_now()))
                        .await?
                }
            }
        }
    }

    async fn next(&mut self) -> Next {
        let Queues {
            prompt,
            ordered,
            answers,
        } = &mut self.queues;
        let (block, unflushed) = (&mut self.block, self.unflushed);
        let bulk = async {
            tokio::select! {
                frame = next_ordered(block, ordered) => frame,
                Some(frame) = answers.recv() => frame,
                else => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = self.shared.ended.cancelled() => Next::Ended,
            () = self.shared.stop.cancelled() => Next::Stop,
            () = self.shared.control.changed() => Next::Control,
            Some(frame) = prompt.recv() => Next::Frame(frame),
            frame = bulk => Next::Frame(frame),
            // Tasks that are ready add their frames first.
            () = tokio::task::yield_now(), if unflushed => Next::Flush,
            () = sleep_until(self.last_write + self.shared.options.ping_interval) => Next::Ping,
        }
    }

    async fn write_owed(&mut self) -> Result<()> {
        for frame in self.shared.control.take() {
            self.write(&frame).await?;
        }
        Ok(())
    }

    async fn write(&mut self, frame: &Frame) -> Result<()> {
        let header = frame.header().map_err(own_fault)?;
        self.out.write_all(&header).await.map_err(failed)?;
        self.out.write_all(&frame.payload).await.map_err(failed)?;
        self.unflushed = true;
        self.last_write = Instant::now();
        Ok(())
    }

    /// Prompt frames are still sent. Blocks and answers are not, because the peer resumes from its position.
    async fn goodbye(&mut self) -> Result<()> {
        self.write_owed().await?;
        while let Ok(frame) = self.queues.prompt.try_recv() {
            self.write(&frame).await?;
        }
        let last = self.shared.last_frame();
        self.write(&last).await?;
        self.out.flush().await.map_err(failed)?;
        self.out.shutdown().await.map_err(failed)?;
        // The reading task goes on until the peer has closed the connection, so that no reset discards the last frame.
        let closed = timeout(self.shared.options.goodbye_timeout, self.shared.ended.cancelled()).await;
        tracing::debug!(by_peer = closed.is_ok(), "link closed");
        Ok(())
    }
}

/// The next piece of the current block, or else the next entry of the queue. Cancel-safe.
async fn next_ordered(block: &mut Option<Pieces>, queue: &mut tokio::sync::mpsc::Receiver<Ordered>) -> Frame {
    loop {
        if let Some((flags, payload)) = block.as_mut().and_then(Iterator::next) {
            return Frame {
                kind: Kind::Block,
                flags,
                stream: 0,
                payload,
            };
        }
        *block = None;
        match queue.recv().await {
            Some(Ordered::Block(payload)) => *block = Some(Pieces::of(payload)),
            Some(Ordered::Heartbeat(payload)) => return Frame::plain(Kind::Heartbeat, payload),
            None => return std::future::pending::<Frame>().await,
        }
    }
}

fn failed(source: std::io::Error) -> Error {
    Error::from_stream("write", source)
}
