//! capture -> stamp -> journal: reads this node's own stream in commit order.

mod carrier;
mod contention;
mod heard;
mod large;
mod local;
mod out;
mod pace;
mod relations;
mod sent_again;
mod stream;

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use synapse_engine_change::{ChangeSet, OpCode, Relation, Transaction, Value};
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::stream::{NodeKernel, lock};
use synapse_engine_context::{clock, feeds, parts, policy_rows};
use synapse_engine_identity::Stamp;
use synapse_engine_journal::BlockBuilder;
use synapse_engine_plan::PolicySet;
use synapse_engine_replication::{DisplacementChange, Message, Stamped};
use synapse_wal_client::{Event, StreamReader};
use synapse_wal_pgoutput::{Assembler, Change, Committed, First, Step};
use synapse_wal_types::{Lsn, PgTimestamp, Xid};

use contention::Contentions;
pub use heard::Heard;
use local::note;
use pace::{LastRead, Pace};
use relations::Relations;
use stream::Streams;

/// If the changes of a transaction exceed this many bytes, they go to the spool while the transaction is read.
const IN_MEMORY_MAX: usize = 4 << 20;
/// How often a full journal is asked for room while the stream is silent. An idle server sends nothing at all.
const ROOM_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The reader of this node's own stream. It runs on a thread of its own, because it sleeps there without yielding.
pub struct Capture {
    shared: Arc<Shared>,
    heard: Arc<Heard>,
    kernel: Arc<Mutex<NodeKernel>>,
    relations: Relations,
    carrier_prefix: String,
    /// The changes of the committed transaction that is being read.
    open: ChangeSet,
    streams: Streams,
    contentions: Contentions,
    builder: BlockBuilder,
    /// Stamps of transactions that the journal holds after the last progress. The stream contains these transactions
    /// again.
    known: VecDeque<Stamp>,
    /// Transactions whose stamps must be durable before anything is decided with them.
    deferred: Vec<(Stamp, Xid, ChangeSet)>,
    /// Whether a stamp in the open block depends on more than the stream, so that it must be durable before it is
    /// shipped.
    durable_first: bool,
    /// Whether the committed transaction that is being read is our applier's own.
    ours: bool,
    pace: Pace,
    last_read: LastRead,
    /// The captured position at the last complete flush.
    flushed: Lsn,
    /// Whether the journal has reached its limit, or its disk is full. Transactions are then stamped and indexed but not
    /// written, and are read again later.
    full: bool,
}

impl Capture {
    /// A reader that continues after what the journal holds.
    pub fn new(
        shared: Arc<Shared>,
        heard: Arc<Heard>,
        kernel: Arc<Mutex<NodeKernel>>,
        sql: tokio_postgres::Client,
        known: VecDeque<Stamp>,
    ) -> Self {
        Capture {
            relations: Relations::new(Arc::clone(&shared), sql),
            carrier_prefix: parts::carrier_prefix(&shared),
            builder: BlockBuilder::new(shared.me),
            streams: Streams::new(Arc::clone(&shared)),
            contentions: Contentions::default(),
            open: ChangeSet::new(),
            deferred: Vec::new(),
            durable_first: false,
            ours: false,
            pace: Pace::default(),
            last_read: LastRead::default(),
            flushed: Lsn::ZERO,
            full: false,
            shared,
            heard,
            kernel,
            known,
        }
    }

    /// Reads until the stream ends or breaks.
    pub fn run(mut self, mut reader: StreamReader) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            let mut assembler = Assembler::new();
            let mut rested = false;
            loop {
                let event = match reader.next().now_or_never() {
                    Some(event) => event,
                    None if self.pace != Pace::Wait && !rested => {
                        self.pace.rest();
                        // Yielding lets the runtime poll the socket again.
                        tokio::task::yield_now().await;
                        rested = true;
                        continue;
                    }
                    None => {
                        // Nothing more is waiting, so what was read is flushed at once.
                        self.flush().await?;
                        rested = false;
                        tokio::select! {
                            event = reader.next() => event,
                            () = async { tokio::time::sleep(ROOM_POLL_INTERVAL).await }, if self.full => continue,
                        }
                    }
                };
                match event? {
                    // Only a server that shuts down ends a logical stream in order.
                    None => return Err(Error::TryAgain("PostgreSQL is shutting down".to_owned())),
                    Some(Event::Keepalive { wal_end, .. }) => {
                        if assembler.open_streams() == 0 {
                            self.settle().await?;
                            lock(&self.kernel).nothing_up_to(wal_end);
                        } else {
                            self.shared.stream.sent.send_replace(wal_end);
                        }
                    }
                    Some(Event::XLogData { data, .. }) => {
                        let step = assembler.feed(&data)?;
                        self.step(step, &assembler).await?;
                    }
                }
            }
        })
    }

    async fn step(&mut self, step: Step<'_>, assembler: &Assembler) -> Result<(), Error> {
        self.contend(&step);
        self.heard.numbered.hear(&step);
        match step {
            Step::Noted => Ok(()),
            Step::Message(message) => {
                self.heard.requests.hear(&message);
                feeds::pass_over(&self.shared, message.prefix, message.content);
                Ok(())
            }
            Step::ChunkStart { .. } => {
                self.pace = Pace::Rest;
                Ok(())
            }
            Step::Begin(begin) => {
                self.begin(begin.commit_ts);
                Ok(())
            }
            Step::Change(Change::Message { prefix, content, .. }) => {
                self.ours = self.ours || assembler.first().and_then(|first| self.our_message(first)).is_some();
                self.hear(Streams::COMMITTED, 0, prefix, content).await
            }
            Step::ChunkChange {
                xid,
                subxid,
                change: Change::Message { prefix, content, .. },
            } => {
                if assembler.first().and_then(|first| self.our_message(first)).is_some() {
                    self.streams.of(xid.0).ours = true;
                }
                self.hear(xid.0, subxid.0, prefix, content).await
            }
            // The changes of our applier are already in their origin's log.
            Step::Change(_) if self.ours => {
                self.pace = Pace::Rest;
                Ok(())
            }
            Step::ChunkChange { xid, .. } if self.streams.is_ours(xid.0) => Ok(()),
            Step::Change(change) => {
                let change = sent_again::narrow(&self.shared, assembler.first(), change);
                self.relations.push(&mut self.open, &change, 0).await?;
                self.spill_if_large()
            }
            Step::ChunkChange { xid, subxid, change } => {
                let change = sent_again::narrow(&self.shared, assembler.first(), change);
                let set = &mut self.streams.of(xid.0).open;
                self.relations.push(set, &change, subxid.0).await?;
                self.streams.spill_if_large(xid.0)
            }
            Step::ChunkStop { xid } => {
                self.pace = Pace::Wait;
                self.streams.spill_if_large(xid.0)
            }
            Step::StreamAbort { xid, subxid, .. } => {
                self.contentions.abort(xid.0, subxid.0);
                self.streams.abort(xid.0, subxid.0)
            }
            Step::Commit(committed) => {
                // Somebody may be waiting for this marker or barrier.
                if self.ours {
                    self.pace = Pace::Wait;
                }
                self.last_read.one_more(Instant::now());
                self.commit(committed).await
            }
        }
    }

    async fn hear(&mut self, key: u32, subxid: u32, prefix: &str, content: &[u8]) -> Result<(), Error> {
        if prefix == self.carrier_prefix {
            return self.unpack(key, content).await;
        }
        self.streams.hear(key, prefix);
        let Some(prefix) = feeds::journalled_prefix(&self.shared, prefix) else {
            return Ok(());
        };
        let values = [Value::Text(prefix.as_bytes()), Value::Binary(content)];
        if key != Streams::COMMITTED {
            self.streams
                .of(key)
                .open
                .push(&feeds::MESSAGE, OpCode::Insert, subxid, values)?;
            return self.streams.spill_if_large(key);
        }
        self.open.push(&feeds::MESSAGE, OpCode::Insert, subxid, values)?;
        self.spill_if_large()
    }

    fn spill_if_large(&mut self) -> Result<(), Error> {
        if self.open.bytes() > IN_MEMORY_MAX {
            self.streams.spill(Streams::COMMITTED, &mut self.open)?;
        }
        Ok(())
    }

    fn begin(&mut self, commit_ts: PgTimestamp) {
        self.open = ChangeSet::new();
        self.contentions.abort(Streams::COMMITTED, Streams::COMMITTED);
        self.ours = false;
        let awaited = self.shared.stream.synchronous.load(Ordering::Relaxed);
        self.pace = Pace::of(pace::age(commit_ts), &self.last_read, Instant::now()).hurried_if(awaited);
    }

    async fn commit(&mut self, mut committed: Committed) -> Result<(), Error> {
        let key = if committed.streamed {
            committed.xid.0
        } else {
            Streams::COMMITTED
        };
        let mut stream = self.streams.take(key);
        let contentions = self.contentions.take(key);
        let mut rest = if committed.streamed {
            std::mem::take(&mut stream.open)
        } else {
            std::mem::take(&mut self.open)
        };
        if lock(&self.kernel).stamper().knows(committed.end_lsn) {
            return stream.remove();
        }
        if let Some(message) = self.our_message(&committed.first) {
            stream.remove()?;
            self.settle().await?;
            return self.take_ours(committed.end_lsn, &message, &contentions);
        }
        if stream.is_carried && self.was_carried(committed.xid).await? {
            stream.remove()?;
            return self.pass(&committed).await;
        }
        committed.xid = stream.carrier.as_ref().map_or(committed.xid, |it| it.xid);
        let committed = &committed;
        for contention in &contentions {
            lock(&self.kernel).contention(contention);
        }
        let term = self
            .shared
            .state()
            .term
            .filter(|term| term.marks && stream.marked)
            .map(|term| term.epoch);
        if stream.spool.is_none() {
            stream.drop_aborted(&mut rest)?;
            if rest.is_empty() {
                return self.pass(committed).await;
            }
            return self.small(committed, term, rest).await;
        }
        if !rest.is_empty() {
            stream.append(rest)?;
        }
        self.large(committed, term, stream).await
    }

    /// A commit that leaves nothing in the journal.
    async fn pass(&mut self, committed: &Committed) -> Result<(), Error> {
        self.settle().await?;
        lock(&self.kernel).nothing_up_to(committed.end_lsn);
        Ok(())
    }

    /// Handles a transaction of our applier, or a barrier.
    fn take_ours(&mut self, end: Lsn, message: &Message, contentions: &[DisplacementChange]) -> Result<(), Error> {
        match message {
            Message::Marker(marker) => lock(&self.kernel).marker(end, marker, contentions),
            Message::Barrier(barrier) => {
                lock(&self.kernel).barrier(end, *barrier);
                self.shared
                    .stream
                    .barrier
                    .send_modify(|last| *last = barrier.id.max(*last));
            }
        }
        self.shared.wake_applier();
        Ok(())
    }

    /// Notes what a change says about displaced rows.
    fn contend(&mut self, step: &Step<'_>) {
        let (xid, subxid, change) = match step {
            Step::Change(change) => (Streams::COMMITTED, 0, change),
            Step::ChunkChange { xid, subxid, change } => (xid.0, subxid.0, change),
            Step::Noted
            | Step::Message(_)
            | Step::ChunkStart { .. }
            | Step::ChunkStop { .. }
            | Step::StreamAbort { .. }
            | Step::Begin(_)
            | Step::Commit(_) => return,
        };
        if let Some(contention) = contention::of_change(change, &self.shared.numbers) {
            self.contentions.push(xid, subxid, contention);
        }
    }

    fn stamp(&mut self, committed: &Committed, term: Option<u64>) -> (Stamped, bool) {
        if term.is_some() {
            self.shared.stream.note_provisional(committed.xid, committed.end_lsn);
        }
        let mut kernel = lock(&self.kernel);
        while self
            .known
            .front()
            .is_some_and(|known| known.txn.lsn < committed.end_lsn)
        {
            self.known.pop_front();
        }
        if let Some(stamp) = self.known.pop_front_if(|known| known.txn.lsn == committed.end_lsn) {
            kernel.known_local(&stamp);
            return (
                Stamped {
                    stamp,
                    durable_first: false,
                },
                true,
            );
        }
        let now = self.shared.stream.clock.monotonic();
        // A node without peers reads its own clock nowhere else. With an old reading no commit's time would be believed,
        // and each commit would wait for an fsync of the journal.
        kernel.own_clock(clock::now_hlc(), now);
        (kernel.stamp_local(committed.end_lsn, committed.commit_ts, now), false)
    }

    async fn small(&mut self, committed: &Committed, term: Option<u64>, set: ChangeSet) -> Result<(), Error> {
        self.relations.check(&set)?;
        self.learn(&set);
        let (stamped, journalled) = self.stamp(committed, term);
        self.count(set.len());
        let transaction = transaction(&self.shared, committed, term, &stamped.stamp);
        if !journalled {
            // Whether messages alone make a transaction depends on the feeds, and not only on the stream.
            self.durable_first |= stamped.durable_first || set.parts().0.iter().all(|it| feeds::is_message(it));
            self.builder.push(&transaction, &set, 0..set.len())?;
        }
        let set = if transaction.resends() { ChangeSet::new() } else { set };
        if stamped.durable_first || !self.deferred.is_empty() {
            self.deferred.push((stamped.stamp, committed.xid, set));
        } else {
            self.note(&stamped.stamp, &set);
            lock(&self.kernel).local_done(&stamped.stamp, committed.xid);
        }
        if self.builder.is_full() {
            self.flush().await
        } else {
            Ok(())
        }
    }

    /// Learns the policies that a transaction sets. The transaction itself is already decided by them.
    fn learn(&self, set: &ChangeSet) {
        let of_policies = |relation: &Arc<Relation>| relation.schema == synapse_engine_setup::SCHEMA;
        if !set.parts().0.iter().any(of_policies) {
            return;
        }
        for change in set.iter(0..set.len()) {
            if let Some(PolicySet { epoch, table, rules }) = policy_rows::of_change(&change, &self.shared.numbers) {
                let mut kernel = lock(&self.kernel);
                kernel.learn(epoch, table, rules);
                kernel.raise(epoch);
            }
        }
    }

    fn note(&self, stamp: &Stamp, set: &ChangeSet) {
        note(&mut lock(&self.kernel), stamp, &self.relations, set);
    }

    /// Notes the transactions that wait for their stamps to be durable. Nothing later may be looked at before that.
    async fn settle(&mut self) -> Result<(), Error> {
        if self.deferred.is_empty() {
            Ok(())
        } else {
            self.flush().await
        }
    }

    /// The marker or barrier with which one of our own transactions begins.
    fn our_message(&self, first: &First) -> Option<Message> {
        let First::Message { prefix, content } = first else {
            return None;
        };
        if prefix.as_ref() != self.shared.prefix {
            return None;
        }
        let parsed = String::from_utf8_lossy(content).parse();
        parsed
            .inspect_err(|error| {
                tracing::warn!(%error, "cannot read the marker of a transaction; replicating it as a local one");
            })
            .ok()
    }

    fn count(&self, changes: usize) {
        self.shared.counters.captured_transactions.add(1);
        self.shared.counters.captured_changes.add(changes as u64);
    }
}

fn transaction(shared: &Shared, committed: &Committed, term: Option<u64>, stamp: &Stamp) -> Transaction {
    Transaction {
        lsn: stamp.txn.lsn,
        hlc: stamp.hlc,
        context: Arc::clone(&stamp.context),
        epoch: stamp.epoch,
        commit_ts: committed.commit_ts,
        xid: sent_again::xid(shared, committed),
        term,
        changes: 0..0,
        part: synapse_engine_change::Part::Whole,
    }
}
