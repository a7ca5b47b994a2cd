//! The source's rows of some shards: a snapshot, and then their changes from a temporary slot.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;
use synapse_engine_context::captured;
use synapse_engine_setup::PUBLICATION;
use synapse_shard_map::ShardSet;
use synapse_wal_client::{
    Connection, Event, Feedback, LogicalSlot, LogicalStart, Reply, SlotLife, SlotSnapshot, Streaming,
};
use synapse_wal_pgoutput::{InStream, Message, decode};
use synapse_wal_types::{Lsn, PgTimestamp, SlotName};
use tokio_postgres::Client;

use crate::error::{ChangeError, Error};
use crate::moves::readiness;
use crate::moves::window::COPY_BYTES;
use crate::node::Node;
use crate::tables::changes::{Place, Rows, Step};
use crate::tables::decoder::Decoder;
use crate::tables::{self, Tables};

/// A pause begins when few such pieces are left.
const CHANGES_BYTES: usize = 128 << 10;
/// Changes keep their order, so one piece is on its way. For another region it has what the copy had on its way, up to this much.
const CHANGES_BYTES_MAX: usize = 1 << 20;
/// The rows of children wait in memory for the end of their transaction.
const CHILDREN_BYTES_MAX: usize = 64 << 20;

/// The slot goes when this is dropped.
pub(crate) struct Stream {
    tables: Tables,
    version: Option<String>,
    copy: Option<Copy>,
    slot: synapse_wal_client::Stream,
    decoder: Decoder,
    place: Place,
    /// Changes that were too many for one piece.
    pieces: VecDeque<Rows>,
    /// About how large a piece of changes is.
    changes_bytes: usize,
    /// Where the commit of the transaction begins that is being read.
    reached: Lsn,
    /// Transactions that commit from here on are not read yet.
    end: Lsn,
}

/// What is left of the snapshot.
struct Copy {
    session: Client,
    /// The last one is next.
    tables: Vec<String>,
    reading: Option<(
        String,
        BoxStream<'static, Result<Bytes, synapse_engine_statements::Error>>,
    )>,
}

/// A new slot, with a transaction that sees exactly what it will not send.
struct Snapshot {
    connection: Connection,
    slot: SlotName,
    at: Lsn,
    session: Client,
}

impl Snapshot {
    /// Waits for all transactions that have written.
    async fn take(node: &Node) -> Result<Self, Error> {
        let session = node.session().await?;
        let mut connection = node.walsender(&session, "move").await?;
        let slot: SlotName = format!("synapse_move_{}", rand::random::<u64>())
            .parse()
            .map_err(Error::value)?;
        let temporary = LogicalSlot {
            life: SlotLife::Temporary,
            snapshot: SlotSnapshot::Export,
        };
        let created = connection.create_logical_slot(&slot, temporary).await?;
        let name = created.snapshot.ok_or(Error::NoSnapshot)?;
        let begin = format!("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET TRANSACTION SNAPSHOT '{name}'");
        session.batch_execute(&begin).await?;
        Ok(Snapshot {
            connection,
            slot,
            at: created.consistent_point,
            session,
        })
    }
}

impl Stream {
    pub(crate) async fn open(node: &Node, shards: ShardSet) -> Result<Self, Error> {
        let mut session = node.session().await?;
        let version = tables::version(&session).await?;
        if let Some(obstacle) = readiness::obstacles(&session).await?.into_iter().next() {
            return Err(Error::Obstacle(obstacle));
        }
        let tables = Tables::read(&node.shared, &mut session, shards).await?;
        node.keep(session);
        let Snapshot {
            connection,
            slot,
            at,
            session,
        } = Snapshot::take(node).await?;
        let start = LogicalStart {
            publications: vec![PUBLICATION.to_owned()],
            streaming: Streaming::Off,
            messages: true,
            ..LogicalStart::default()
        };
        Ok(Stream {
            slot: connection.start_logical(&slot, at, start).await?,
            copy: Some(Copy {
                session,
                tables: tables.0.keys().rev().cloned().collect(),
                reading: None,
            }),
            tables,
            version,
            decoder: Decoder::new(shards),
            place: Place::BetweenTransactions,
            pieces: VecDeque::new(),
            changes_bytes: CHANGES_BYTES,
            reached: at,
            end: at,
        })
    }

    /// `None` at the stream's end.
    pub(crate) async fn read(&mut self) -> Result<Option<Rows>, Error> {
        if let Some(copy) = &mut self.copy {
            match copy.read(&self.tables).await? {
                None => self.copy = None,
                rows => return Ok(rows),
            }
        }
        if let Some(piece) = self.pieces.pop_front() {
            return Ok(Some(piece));
        }
        let mut committed = None;
        while self.reached < self.end && self.decoder.changes.bytes(self.place) < self.changes_bytes {
            let event = self.slot.next().await?;
            if let Event::XLogData { data, clock, .. } = event.ok_or(Error::StreamEnded)? {
                committed = self
                    .take(&decode(&data, InStream::No)?)?
                    .map(|end| (end, clock))
                    .or(committed);
            }
        }
        if let Some((end, clock)) = committed {
            self.release(end, clock).await?;
        }
        let taken = self.decoder.changes.take(self.place);
        self.pieces
            .extend(taken.into_iter().flat_map(|rows| rows.pieces(2 * self.changes_bytes)));
        Ok(self.pieces.pop_front())
    }

    /// The copy has ended with so many pieces on their way.
    pub(crate) fn fit_changes(&mut self, pieces: usize) {
        self.changes_bytes = (pieces * COPY_BYTES).clamp(CHANGES_BYTES, CHANGES_BYTES_MAX);
    }

    /// Moves the end behind all that has committed. The message's own transaction comes after that, so the reading ends.
    pub(crate) async fn extend(&mut self, node: &Node) -> Result<(), Error> {
        let session = node.session().await?;
        self.end = captured::flush(&session).await?;
        if tables::version(&session).await? != self.version {
            return Err(Error::TableChanged);
        }
        node.keep(session);
        Ok(())
    }

    /// Moves the end to a new snapshot, and returns the digest of that.
    pub(crate) async fn extend_with_digest(&mut self, node: &Node) -> Result<u128, Error> {
        let Snapshot {
            connection,
            at,
            session,
            ..
        } = Snapshot::take(node).await?;
        connection.close().await?;
        self.extend(node).await?;
        self.end = at;
        tables::check_foreign_keys(&session).await?;
        self.tables.digest(&session).await
    }

    /// The server may remove its WAL up to here: a stream is never read again.
    async fn release(&mut self, until: Lsn, clock: PgTimestamp) -> Result<(), Error> {
        Ok(self.slot.status(Feedback::all(until), clock, Reply::NotNeeded).await?)
    }

    /// Returns where a transaction ends, if this is its commit.
    fn take(&mut self, message: &Message) -> Result<Option<Lsn>, Error> {
        if let Message::Begin(begin) = message {
            self.reached = begin.final_lsn;
        } else if let Message::Commit(commit) = message {
            self.place = Place::BetweenTransactions;
            return Ok(Some(commit.end_lsn));
        } else if self.decoder.changes.bytes(Place::BetweenTransactions) > CHILDREN_BYTES_MAX + self.changes_bytes {
            return Err(Error::Unmovable(ChangeError::TooManyChildren));
        } else {
            self.place = Place::WithinTransaction;
        }
        let known = self.decoder.take(&self.tables, message);
        known.map(|_| None).map_err(Error::Unmovable)
    }
}

impl Copy {
    async fn read(&mut self, tables: &Tables) -> Result<Option<Rows>, Error> {
        let mut rows = Rows {
            is_copy: true,
            ..Rows::default()
        };
        while rows.bytes < COPY_BYTES {
            let Some((name, mut lines)) = self.reading.take() else {
                let Some(name) = self.tables.pop() else { break };
                let lines = tables.0[&name].rows.read(&self.session).await?;
                self.reading = Some((name, lines));
                continue;
            };
            let mut text = BytesMut::new();
            while let Some(line) = lines.try_next().await? {
                text.extend_from_slice(&line);
                if rows.bytes + text.len() >= COPY_BYTES {
                    self.reading = Some((name.clone(), lines));
                    break;
                }
            }
            rows.bytes += text.len();
            rows.steps
                .extend((!text.is_empty()).then(|| (name, Step::Insert(text.freeze()))));
        }
        Ok(Some(rows).filter(|rows| !rows.steps.is_empty()))
    }
}
