//! deliver: one origin's transactions, in order, as the journal holds them.

mod gathering;

use std::sync::Arc;

use synapse_engine_change::{Block, Part};
use synapse_engine_context::damage;
use synapse_engine_context::error::Error;
use synapse_engine_identity::{Origin, Stamp};
use synapse_wal_types::Lsn;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use crate::applying::Applying;
use gathering::Gathering;

/// Blocks read ahead of the applier, per origin. They may be as small as a transaction, and many are merged.
const AHEAD_BLOCKS: usize = 512;
/// Bytes of rows read ahead of the applier, per origin; a block that is larger by itself is read alone.
const AHEAD_BYTES: u32 = 2 << 20;
/// Only a single row makes a block so large.
const HUGE_BYTES: usize = 16 << 20;

/// The transactions of one origin that are not applied here.
#[derive(Debug)]
pub(crate) struct Feed {
    blocks: mpsc::Receiver<Result<Ahead, Error>>,
    current: Option<(Arc<Block>, usize)>,
    /// Whether a huge row was passed. A session keeps buffers of the size of its largest statement.
    pub(crate) had_huge_row: bool,
}

/// A block that was read ahead, and its share of the read-ahead limit.
#[derive(Debug)]
struct Ahead {
    block: Arc<Block>,
    _share: OwnedSemaphorePermit,
}

/// One transaction of a feed.
#[derive(Clone, Debug)]
pub struct Next {
    /// The block that holds it.
    pub block: Arc<Block>,
    /// Its index there.
    pub at: usize,
}

impl Next {
    /// Its stamp.
    pub fn stamp(&self) -> Stamp {
        self.block.stamp(self.at)
    }

    /// Which part of a transaction it is.
    pub fn part(&self) -> Part {
        self.block.transactions[self.at].part
    }

    /// How many changes it has.
    pub fn changes(&self) -> usize {
        self.block.transactions[self.at].changes.len()
    }
}

impl Feed {
    /// Reads what comes after `after`, until `stop`.
    pub(crate) fn start(applying: &Arc<Applying>, origin: Origin, after: Lsn, stop: CancellationToken) -> Self {
        let (sender, blocks) = mpsc::channel(AHEAD_BLOCKS);
        let applying = Arc::clone(applying);
        tokio::spawn(async move {
            tokio::select! {
                () = stop.cancelled() => {}
                done = read(&applying, origin, after, &sender) => {
                    if let Err(error) = done {
                        // If the applier is gone, it starts again by itself.
                        let _ = sender.send(Err(error)).await;
                        applying.blocks_ready.notify_one();
                    }
                }
            }
        });
        Feed {
            blocks,
            current: None,
            had_huge_row: false,
        }
    }

    /// The next transaction, if it is there.
    pub(crate) fn peek(&mut self) -> Result<Option<Next>, Error> {
        loop {
            if let Some((block, at)) = &self.current {
                if *at < block.transactions.len() {
                    return Ok(Some(Next {
                        block: Arc::clone(block),
                        at: *at,
                    }));
                }
                self.current = None;
            }
            match self.blocks.try_recv() {
                Ok(ahead) => self.current = Some((ahead?.block, 0)),
                Err(_) => return Ok(None),
            }
        }
    }

    /// Waits for the next part of a large transaction whose first part was taken. The journal has all parts.
    pub(crate) async fn next_part(&mut self) -> Result<Option<Next>, Error> {
        loop {
            if let Some(next) = self.peek()? {
                return Ok(Some(next));
            }
            match self.blocks.recv().await {
                Some(ahead) => self.current = Some((ahead?.block, 0)),
                None => return Ok(None),
            }
        }
    }

    /// Goes past the transaction that was peeked at.
    pub(crate) fn pass(&mut self) {
        if let Some((block, at)) = &mut self.current {
            self.had_huge_row |= block.changes.bytes() > HUGE_BYTES;
            *at += 1;
        }
    }
}

async fn read(
    applying: &Applying,
    origin: Origin,
    after: Lsn,
    blocks: &mpsc::Sender<Result<Ahead, Error>>,
) -> Result<(), Error> {
    let shared = &applying.shared;
    let log = shared.logs.journal.log(origin)?;
    let (mut reader, mut gathering) = (log.read_after(after)?, Gathering::new(shared, log));
    let mut grown = shared.logs.growth.of(origin);
    let room = Arc::new(Semaphore::new(AHEAD_BYTES as usize));
    loop {
        grown.borrow_and_update();
        let Some(block) = damage::next_block(shared, &mut reader).await? else {
            if grown.changed().await.is_err() {
                return Ok(());
            }
            continue;
        };
        gathering.before(block.header()).await;
        // The block need not be durable here: peers keep it until this node says that it is, and send it again after a
        // crash.
        let permits = block.header().raw_bytes.clamp(1, AHEAD_BYTES);
        let share = Arc::clone(&room).acquire_many_owned(permits).await;
        let _share = share.expect("nobody closes it");
        let block = Arc::new(shared.decide(&block).await?);
        if blocks.send(Ok(Ahead { block, _share })).await.is_err() {
            return Ok(());
        }
        applying.blocks_ready.notify_one();
    }
}
