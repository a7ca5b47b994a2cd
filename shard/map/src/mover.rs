//! The source's steps of a move, and the rules by which either cell ends one that nobody runs.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::try_join;
use futures_util::stream::FuturesUnordered;
use synapse_engine_identity::CellName;

use crate::host::step;
use crate::{Error, Host, Move, MoveId, Placement, Request, ShardSet, Stage};

/// The pause begins when the changes of one round fit into so many transactions.
const BACKLOG_MAX: usize = 2;
/// A stream that has not caught up after so many rounds does not gain on the writes.
const ROUNDS_MAX: usize = 100;
/// Each attempt to drain pauses the shards' writes.
const PAUSES_MAX: u32 = 20;
/// How long the first pauses wait for the transactions that write the shards.
const DRAIN_FIRST: Duration = Duration::from_millis(250);
/// That time doubles after so many. Otherwise no shard could move whose transactions overlap, and all take longer.
const PAUSES_ALIKE: u32 = 5;
/// Each pause waits for so many round trips between regions more. A distant client takes one for each statement.
const DRAIN_ROUND_TRIPS: u32 = 8;

/// Runs a cell's moves. A term has one, so no recovery meets a move that is still running.
#[derive(Debug)]
pub struct Mover<'h, H> {
    host: &'h H,
}

impl<'h, H: Host> Mover<'h, H> {
    /// The mover of this term.
    pub fn new(host: &'h H) -> Self {
        Mover { host }
    }

    /// Moves shards. When it returns, the target serves them, and [`Mover::recover`] deletes them here.
    ///
    /// # Errors
    /// Writes may still be paused then, so [`Mover::recover`] must follow at once. So it must if the future is dropped.
    pub async fn send(&mut self, shards: ShardSet, target: CellName) -> Result<(), H::Error> {
        self.host.await_inherited_branches().await?;
        let (host, before) = (self.host, self.host.placement().await?);
        let id = MoveId {
            source: before.cell,
            after: before.version,
        };
        let shard_move = Move { id, target, shards };
        let mut now = before.begin(shard_move)?;
        host.replace(before.version, &now).await?;
        host.ask(target, Request::Begin(shard_move)).await?;
        host.skip_ids().await?;

        let mut stream = host.open(shards).await?;
        self.copy(&shard_move, &mut stream).await?;
        let digest = host.extend_with_digest(&mut stream).await?;
        self.forward(&shard_move, &mut stream).await?;
        host.ask(target, Request::Verify(id, digest)).await?;

        for limit in drain_limits(host.round_trip()) {
            self.catch_up(&shard_move, &mut stream).await?;
            now = step(host, &now, Some(Stage::Closed)).await?;
            if host.drain(now.version, shards, limit).await? {
                host.extend(&mut stream).await?;
                self.forward(&shard_move, &mut stream).await?;
                host.report_ids().await?;
                step(host, &now, Some(Stage::Given)).await?;
                return host.ask(target, Request::Take(id)).await.map(drop);
            }
            now = step(host, &now, Some(Stage::Sending)).await?;
        }
        Err(Error::NotDrained(now.cell).into())
    }

    /// Ends or undoes the cell's move, as far as the other cell allows. A writer calls it when it begins, and then regularly.
    ///
    /// # Errors
    /// When a host fails. The next call goes on.
    pub async fn recover(&mut self) -> Result<(), H::Error> {
        let (host, now) = (self.host, self.host.placement().await?);
        let Some((shard_move, stage)) = now.moving else {
            return Ok(());
        };
        match stage {
            Stage::Sending | Stage::Closed => step(host, &now, None).await.map(drop),
            Stage::Given => match host.ask(shard_move.target, Request::Stage(shard_move.id)).await? {
                None => self.delete(&now).await,
                Some(_) => Ok(()),
            },
            Stage::Receiving => match host.ask(shard_move.id.source, Request::Stage(shard_move.id)).await? {
                Some(Stage::Given) => crate::target::take(host, &now).await,
                // The source may also have ended the move after a `Take`. The placement has another version then.
                None => self.delete(&step(host, &now, Some(Stage::Discarding)).await?).await,
                Some(_) => Ok(()),
            },
            Stage::Discarding => self.delete(&now).await,
        }
    }

    /// Sends the snapshot. It has each row once, so its pieces may overtake each other. All are written when this returns.
    async fn copy(&self, shard_move: &Move, stream: &mut H::Stream) -> Result<(), H::Error> {
        let (host, mut on_the_way) = (self.host, FuturesUnordered::new());
        let mut next = host.read(stream).await?;
        while let Some(rows) = next {
            while !on_the_way.is_empty() && !host.has_room(on_the_way.len(), &rows) {
                let written: Option<Result<_, H::Error>> = on_the_way.next().await;
                written.transpose()?;
            }
            on_the_way.push(host.ask(shard_move.target, Request::Write(shard_move.id, rows)));
            let mut read = pin!(host.read(stream));
            let read_on = poll_fn(|context| {
                while let Poll::Ready(Some(written)) = on_the_way.poll_next_unpin(context) {
                    written?;
                }
                read.as_mut().poll(context)
            });
            next = read_on.await?;
        }
        while on_the_way.next().await.transpose()?.is_some() {}
        Ok(())
    }

    /// Sends the changes in their order, up to the stream's end. Returns how many transactions that took.
    async fn forward(&self, shard_move: &Move, stream: &mut H::Stream) -> Result<usize, H::Error> {
        let (mut next, mut count) = (self.host.read(stream).await?, 0);
        while let Some(rows) = next {
            // The source reads on while the target writes.
            let written = self.host.ask(shard_move.target, Request::Write(shard_move.id, rows));
            (_, next) = try_join(written, self.host.read(stream)).await?;
            count += 1;
        }
        Ok(count)
    }

    async fn catch_up(&self, shard_move: &Move, stream: &mut H::Stream) -> Result<(), H::Error> {
        for _ in 0..ROUNDS_MAX {
            self.host.extend(stream).await?;
            if self.forward(shard_move, stream).await? <= BACKLOG_MAX {
                return Ok(());
            }
        }
        Err(Error::Behind(shard_move.target).into())
    }

    /// Deletes the rows that the cell holds and does not serve, and ends the move.
    async fn delete(&self, now: &Placement) -> Result<(), H::Error> {
        self.host.await_readers().await?;
        while self.host.delete(now.version, now.holds() - now.serves).await? {}
        step(self.host, now, None).await.map(drop)
    }
}

/// How long each pause of a move may wait.
fn drain_limits(round_trip: Duration) -> impl Iterator<Item = Duration> {
    (0..PAUSES_MAX).map(move |attempt| DRAIN_FIRST * 2_u32.pow(attempt / PAUSES_ALIKE) + round_trip * DRAIN_ROUND_TRIPS)
}

#[cfg(test)]
mod tests {
    #[test]
    fn pauses_begin_short_and_grow_to_two_seconds_besides_their_round_trips() {
        for (round_trip_ms, wanted) in [(0, [250, 500, 1000, 2000]), (80, [890, 1140, 1640, 2640])] {
            let limits = super::drain_limits(std::time::Duration::from_millis(round_trip_ms));
            let mut limits = Vec::from_iter(limits.map(|limit| limit.as_millis()));
            limits.dedup();
            assert_eq!(limits, wanted);
        }
    }
}
