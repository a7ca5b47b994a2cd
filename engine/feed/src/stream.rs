//! `START_REPLICATION`: changes go out, and confirmations come back.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use synapse_engine_context::clock;
use synapse_shard_feed::{Encoder, Start};
use synapse_shard_relay::wire::{FromClient, HEADER};
use synapse_wal_types::Lsn;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, mpsc};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

use crate::connection::Side;
use crate::error::Error;
use crate::frames::Frames;
use crate::publications::Publications;
use crate::registry::{Claim, Registry};
use crate::sender::{Piece, Sender};
use crate::source::Source;
use crate::store::Store;

/// A consumer that is silent for so long is gone, as with the default of `wal_sender_timeout`. Another may read its feed then.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// How often it is asked for a word, and its feed is looked at.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// How long a new writer may take to read its last round.
const HEAD_MAX: Duration = Duration::from_secs(10);
const PIECES_AHEAD: usize = 2;

struct Stream<'a> {
    registry: &'a Registry,
    claim: Claim,
    /// How far the consumer has been sent all changes.
    sent: AtomicU64,
    asked: Notify,
    /// Cancelled by the consumer's `CopyDone`.
    done: CancellationToken,
}

/// Returns when both sides have ended the copy.
pub(crate) async fn run(registry: &Arc<Registry>, client: &mut Side, role: &str, start: Start) -> Result<(), Error> {
    let (node, name) = (&registry.node, start.name.as_str());
    let store = Store::open(node).await?;
    let (claim, confirmed) = registry.open(&store, name, &start.publications, true).await?;
    let mut head = registry.order.head.subscribe();
    let end = timeout(HEAD_MAX, head.wait_for(|head| *head >= confirmed)).await;
    let end = end.ok().and_then(Result::ok).map(|head| *head);
    let end = end.ok_or(Error::NoWriter(node.shared.cell()))?;
    if start.from > end {
        return Err(Error::Ahead(start.from, end));
    }
    let (pieces, to_write) = mpsc::channel(PIECES_AHEAD);
    let mut sender = Sender {
        store,
        publications: Publications::new(&node.shared, role, start.publications),
        messages: start.messages,
        position: confirmed.max(start.from),
        pieces,
        encoder: Encoder::default(),
    };
    tracing::info!(feed = name, role, position = %sender.position, "a consumer reads a feed");
    let stream = Stream {
        registry,
        claim,
        sent: AtomicU64::new(sender.position.0),
        asked: Notify::new(),
        done: CancellationToken::new(),
    };
    // `CopyBothResponse`, for text without columns.
    client.say(b'W', &[&[0; 3]]).await?;
    // The sender's end closes the channel, so the writing stops between two messages.
    let mut failure = None;
    let sending = async {
        let Err(error) = sender.run(Source::new(node), head).await;
        failure = Some(error);
        drop(sender);
        std::future::pending().await
    };
    let ended = tokio::select! {
        ended = stream.write(&mut client.to, to_write) => ended,
        broken = stream.hear(&mut client.from) => broken,
        never = sending => never,
    };
    match ended.map(|()| failure)? {
        Some(error) if error.is_loss() => {
            node.lose(name, &error.to_string()).await?;
            Err(Error::Lost(name.to_owned(), error.to_string()))
        }
        Some(error) => Err(error),
        None => Ok(client.say(FromClient::CopyDone, &[]).await?),
    }
}

impl Stream<'_> {
    async fn write(&self, to: &mut (impl AsyncWrite + Unpin), mut pieces: mpsc::Receiver<Piece>) -> Result<(), Error> {
        let mut ticks = interval(KEEPALIVE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let piece = tokio::select! {
                biased;
                () = self.done.cancelled() => None,
                _ = ticks.tick() => {
                    if let Some(why) = self.registry.node.holds().lost.remove(&self.claim.name) {
                        return Err(Error::Lost(self.claim.name.clone(), why));
                    }
                    Some(self.keepalive(true))
                }
                () = self.asked.notified() => Some(self.keepalive(false)),
                piece = pieces.recv() => piece,
            };
            let Some((bytes, position)) = piece else { return Ok(()) };
            self.sent.store(position.0, Ordering::Relaxed);
            to.write_all(&bytes).await?;
            to.flush().await?;
        }
    }

    fn keepalive(&self, wants_reply: bool) -> Piece {
        let (mut encoder, sent) = (Encoder::default(), Lsn(self.sent.load(Ordering::Relaxed)));
        encoder.now = clock::now();
        encoder.keepalive(sent, wants_reply);
        (encoder.out, sent)
    }

    /// Returns only if the connection has broken.
    async fn hear(&self, from: &mut Frames<impl AsyncRead + Unpin>) -> Result<(), Error> {
        loop {
            let (kind, message) = timeout(SILENCE_MAX, from.next()).await.map_err(io::Error::from)??;
            match (kind, &message[HEADER..]) {
                // The positions that are written, flushed and applied, the time, and whether it wants an answer.
                (FromClient::CopyData, [b'r', numbers @ .., wants_reply]) if numbers.len() == 32 => {
                    // A piece is counted before the commit at its end, so this is capped by the rounds.
                    let flushed = Lsn(u64::from_be_bytes(numbers.as_chunks().0[1]));
                    self.claim.confirm(flushed.min(*self.registry.order.head.borrow()));
                    if *wants_reply != 0 {
                        self.asked.notify_one();
                    }
                }
                (FromClient::CopyData, _) => {}
                (FromClient::CopyDone, _) => {
                    self.done.cancel();
                    return std::future::pending().await;
                }
                _ => return Err(io::Error::other("the consumer has left").into()),
            }
        }
    }
}
