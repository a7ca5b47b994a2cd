//! Cuts the prepared branches of a stream into pieces, and writes their carriers.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use bytes::Bytes;
use synapse_engine_context::clock;
use synapse_engine_context::feeds::journalled_prefix;
use synapse_engine_context::parts::{self, CARRIED};
use synapse_engine_setup::{COMMITS, SCHEMA};
use synapse_engine_writer::Error as WriterError;
use synapse_shard_twophase::{CommitKind, PreparedBranch};
use synapse_wal_client::{Event, Feedback, Reply, Stream};
use synapse_wal_pgoutput::{InStream, Message, decode};
use synapse_wal_types::{Lsn, Oid};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_postgres::types::Type;

use crate::commits::carrier::{Carrier, Carriers};
use crate::error::Error;
use crate::node::Node;

/// How often the server hears that it may remove its WAL.
const RELEASE_INTERVAL: Duration = Duration::from_secs(1);
/// A WAL sender that is asked for an answer and stays silent for so long counts as hung. It may have to read a large transaction
/// back from its disk.
const SILENCE_MAX: Duration = Duration::from_secs(20);
pub(crate) const PIECE_BYTES: usize = 128 << 10;
/// A row is stored whole. As text a much larger one would exceed what the server can allocate.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// The prefix of the messages of `synapse.follow`.
pub(super) const FOLLOW: &str = "synapse-follow";
/// A schema change may have created the table itself. Outside of `main` only a table with a kind takes rows.
const HAS_KIND: &str = "SELECT FROM synapse.kinds WHERE relation = $1 \
    UNION ALL SELECT WHERE $2 AND NOT EXISTS (SELECT FROM pg_class WHERE oid = $1)";

/// The next changes of a branch.
pub(super) struct Piece {
    pub(super) branch: PreparedBranch,
    pub(super) number: i32,
    pub(super) changes: Vec<u8>,
    /// Only the last one has it.
    pub(super) outcome: Option<Result<(), Refusal>>,
}

/// Why a branch will never be stored.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("it has truncated a table")]
    Truncated,
    #[error("its writer has not expected it")]
    Unexpected,
    #[error("capture would not know that it has a carrier")]
    Unmarked,
    #[error("it has changed {0}, which is not sharded, or is sharded only by this transaction")]
    NotSharded(String),
    #[error("it has changed a row of {0} that is larger than 64 MB as text")]
    RowTooLarge(String),
}

/// A table, as the stream has last described it.
struct Relation {
    message: Bytes,
    name: String,
    /// `None` until a branch has changed it.
    has_kind: Option<bool>,
}

/// The branch that is being read.
struct Open {
    piece: Piece,
    /// The tables that its pieces have the description of.
    described: BTreeSet<u32>,
    /// Whether its present changes come from a batch of `main`. A final branch stores that in their place.
    follows: bool,
    carrier: Option<Carrier>,
}

pub(super) struct Reader<'a> {
    node: &'a Node,
    carriers: &'a Carriers,
    /// The server sends an earlier `PREPARE` with its commit. Another stream has stored that branch, and it must not come back.
    floor: Lsn,
    relations: HashMap<u32, Relation>,
    open: Option<Open>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(node: &'a Node, carriers: &'a Carriers, floor: Lsn) -> Self {
        Reader {
            node,
            carriers,
            floor,
            relations: HashMap::new(),
            open: None,
        }
    }

    pub(super) async fn run(mut self, mut stream: Stream, pieces: mpsc::Sender<Piece>) -> Result<(), Error> {
        let (mut released, mut heard, mut read) = (Instant::now(), Instant::now(), self.floor);
        loop {
            let Ok(event) = timeout(SILENCE_MAX / 4, stream.next()).await else {
                if heard.elapsed() > SILENCE_MAX {
                    return Err(self.node.has_hung(heard));
                }
                stream.status(Feedback::all(read), clock::now(), Reply::Wanted).await?;
                continue;
            };
            let at = match event?.ok_or(Error::StreamEnded)? {
                Event::Keepalive { wal_end, .. } => wal_end,
                Event::XLogData { data, start, .. } => {
                    if let Some(piece) = self.take(&data).await? {
                        pieces.send(piece).await.map_err(|_| WriterError::Stopping)?;
                    }
                    start
                }
            };
            (heard, read) = (Instant::now(), read.max(at));
            if released.elapsed() > RELEASE_INTERVAL {
                stream
                    .status(Feedback::all(read), clock::now(), Reply::NotNeeded)
                    .await?;
                released = Instant::now();
            }
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the others carry no rows")]
    async fn take(&mut self, data: &Bytes) -> Result<Option<Piece>, Error> {
        let table = match decode(data, InStream::No)? {
            Message::Relation(described) => {
                let relation = Relation {
                    message: Bytes::copy_from_slice(data),
                    name: format!("{}.{}", described.schema, described.name),
                    has_kind: None,
                };
                self.relations.insert(described.oid.0, relation);
                if let Some(open) = &mut self.open {
                    open.described.remove(&described.oid.0);
                    if let Some(carrier) = &mut open.carrier {
                        carrier.forget(described.oid);
                    }
                }
                return Ok(None);
            }
            Message::BeginPrepare(begin) if begin.prepare_lsn >= self.floor => {
                return self.begin(begin.gid, data).await;
            }
            // An application's message is for the feeds, so a branch that is written again has it too.
            Message::Message(it) if it.transactional && journalled_prefix(&self.node.shared, it.prefix).is_some() => {
                self.carry(&[], data).await?;
                let is_stored = self.stores();
                return Ok(self
                    .open
                    .as_mut()
                    .filter(|_| is_stored)
                    .and_then(|open| open.piece.append([&data[..]])));
            }
            Message::Message(message) if message.transactional => {
                return Ok(self.hear(message.prefix, message.content, data));
            }
            Message::Prepare(_) => return self.end().await,
            Message::RollbackPrepared(rollback) => {
                if let Some(branch) =
                    PreparedBranch::named(rollback.gid).filter(|branch| branch.kind == CommitKind::Carried)
                {
                    self.carriers.forget(branch.id).await;
                }
                return Ok(None);
            }
            Message::Insert(insert) => insert.relation,
            Message::Update(update) => update.relation,
            Message::Delete(delete) => delete.relation,
            Message::Truncate(truncate) => {
                self.carry(&truncate.relations, data).await?;
                return Ok(match self.stores() {
                    true => self.refuse(Refusal::Truncated).await,
                    false => None,
                });
            }
            _ => return Ok(None),
        };
        self.carry(&[table], data).await?;
        match self.stores() {
            true => self.change(table.0, data).await,
            false => Ok(None),
        }
    }

    /// A branch with a carrier begins with an empty piece, by which later writers know it.
    async fn begin(&mut self, name: &str, data: &[u8]) -> Result<Option<Piece>, Error> {
        self.open = None;
        let Some(branch) = PreparedBranch::named(name) else {
            return Ok(None);
        };
        let carrier = match branch.kind {
            CommitKind::Carried if self.carriers.is_wanted(branch.id).await => {
                Some(Carrier::begin(self.node, data).await?)
            }
            CommitKind::Carried => {
                return Ok(Some(Piece::last(branch, 0, Err(Refusal::Unexpected))));
            }
            CommitKind::Rows | CommitKind::Final => None,
        };
        let mark = carrier.as_ref().map(|_| Piece::empty(branch, -1));
        self.open = Some(Open {
            piece: Piece::empty(branch, 0),
            described: BTreeSet::new(),
            follows: false,
            carrier,
        });
        Ok(mark)
    }

    async fn end(&mut self) -> Result<Option<Piece>, Error> {
        let carrier = self.open.as_ref().and_then(|open| open.carrier.as_ref());
        if carrier.is_some_and(|carrier| !carrier.is_marked) {
            return Ok(self.refuse(Refusal::Unmarked).await);
        }
        let Some(Open { piece, carrier, .. }) = self.open.take() else {
            return Ok(None);
        };
        if let Some(carrier) = carrier {
            self.carriers.keep(piece.branch.id, carrier.end(self.node).await?).await;
        }
        let outcome = Some(Ok(()));
        Ok(Some(Piece { outcome, ..piece }))
    }

    /// Whether the present change belongs into the pieces.
    fn stores(&self) -> bool {
        let is_stored = |open: &Open| !open.follows && open.piece.branch.deciding_cell != self.node.shared.cell();
        self.open.as_ref().is_some_and(is_stored)
    }

    async fn carry(&mut self, tables: &[Oid], data: &[u8]) -> Result<(), Error> {
        let Some(carrier) = self.open.as_mut().and_then(|open| open.carrier.as_mut()) else {
            return Ok(());
        };
        for table in tables {
            let relation = self.relations.get(&table.0).ok_or(Error::Undescribed)?;
            carrier.describe(*table, &relation.message);
        }
        carrier.append(self.node, data).await
    }

    /// An empty batch ends the one before it.
    fn hear(&mut self, prefix: &str, content: &[u8], data: &[u8]) -> Option<Piece> {
        let open = self.open.as_mut().filter(|open| open.piece.branch.kind.is_final())?;
        if let Some(carrier) = &mut open.carrier {
            carrier.is_marked |= prefix == CARRIED;
        }
        if prefix != FOLLOW || open.piece.branch.deciding_cell == self.node.shared.cell() {
            return None;
        }
        open.follows = !content.is_empty();
        open.described.clear();
        open.piece.append(open.follows.then_some(data))
    }

    async fn change(&mut self, table: u32, data: &[u8]) -> Result<Option<Piece>, Error> {
        let Some(Open { piece, described, .. }) = &mut self.open else {
            return Ok(None);
        };
        let relation = self.relations.get_mut(&table).ok_or(Error::Undescribed)?;
        let is_final = piece.branch.kind.is_final();
        let ours = relation
            .name
            .strip_prefix(SCHEMA)
            .and_then(|rest| rest.strip_prefix('.'));
        if ours.is_some_and(|name| name == COMMITS || is_final) {
            return Ok(None);
        }
        if relation.has_kind.is_none() {
            let found = self
                .node
                .read(HAS_KIND, &[(&table, Type::OID), (&is_final, Type::BOOL)])
                .await?;
            relation.has_kind = Some(!found.is_empty());
        }
        if relation.has_kind != Some(true) {
            let why = Refusal::NotSharded(relation.name.clone());
            return Ok(self.refuse(why).await);
        }
        if data.len() > MESSAGE_BYTES_MAX {
            let why = Refusal::RowTooLarge(relation.name.clone());
            return Ok(self.refuse(why).await);
        }
        let description = described.insert(table).then_some(&relation.message[..]);
        Ok(piece.append(description.into_iter().chain([data])))
    }

    async fn refuse(&mut self, why: Refusal) -> Option<Piece> {
        let Open { piece, carrier, .. } = self.open.take()?;
        if carrier.is_some() {
            self.carriers.forget(piece.branch.id).await;
        }
        Some(Piece::last(piece.branch, piece.number, Err(why)))
    }
}

impl Piece {
    /// Returns itself when it is full, and is the next one then.
    fn append<'a>(&mut self, messages: impl IntoIterator<Item = &'a [u8]>) -> Option<Piece> {
        for message in messages {
            parts::append(&mut self.changes, message);
        }
        let next = Piece::empty(self.branch, self.number + 1);
        (self.changes.len() >= PIECE_BYTES).then(|| std::mem::replace(self, next))
    }

    fn last(branch: PreparedBranch, number: i32, outcome: Result<(), Refusal>) -> Self {
        Piece {
            outcome: Some(outcome),
            ..Piece::empty(branch, number)
        }
    }

    fn empty(branch: PreparedBranch, number: i32) -> Self {
        Piece {
            branch,
            number,
            changes: Vec::new(),
            outcome: None,
        }
    }
}
