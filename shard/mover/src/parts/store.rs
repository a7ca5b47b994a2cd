//! Brings the rows of prepared parts to a quorum, as rows of `synapse.parts`.
//!
//! Capture sees a transaction only at its commit. So a temporary copy of its slot reads each `PREPARE`, for as long as there are any.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use synapse_engine_local::error::Error;
use synapse_engine_setup::{COMMITS, PUBLICATION, SCHEMA};
use synapse_engine_writer::Tenure;
use synapse_shard_gate::Answer;
use synapse_shard_span::{Id, Part};
use synapse_wal_client::{Event, Feedback, LogicalStart, Reply, Stream, Streaming};
use synapse_wal_pgoutput::{InStream, Message, decode};
use synapse_wal_types::{Lsn, SlotName};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::types::Type;

use crate::failure;
use crate::node::Node;

/// The server decodes all its WAL a second time for the stream. It ends when no endpoint has wanted it for so long.
const IDLE_MAX: Duration = Duration::from_secs(20);
/// How long one question waits for a part.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// How often the server hears that it may remove its WAL.
const RELEASE_EVERY: Duration = Duration::from_secs(1);
const PIECE_BYTES: usize = 128 << 10;
/// Commits stall behind a large transaction, so about this much is stored in one.
const COMMIT_BYTES: usize = 1 << 20;
/// So many pieces wait for the next commit.
const PIECES_MAX: usize = 32;
/// A row is stored whole. As text a much larger one would exceed what the server can allocate.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// The prefix of the messages of `synapse.follow`.
const FOLLOW: &str = "synapse-follow";
/// A schema change may have created the table itself. Outside of `main` only a table with a kind takes rows.
const HAS_KIND: &str = "SELECT FROM synapse.kinds WHERE relation = $1 \
    UNION ALL SELECT WHERE $2 AND NOT EXISTS (SELECT FROM pg_class WHERE oid = $1)";
const INSERT: &str = "INSERT INTO synapse.parts SELECT * FROM unnest($1, $2, $3, $4, $5)";

#[derive(Debug)]
pub(super) struct Store {
    node: Arc<Node>,
    tenure: Tenure,
    wanted: Notify,
    state: watch::Sender<State>,
}

#[derive(Debug)]
enum State {
    Off,
    /// It could not begin.
    Refused(String),
    Reading {
        number: u64,
        used: Instant,
        /// The parts that a quorum has, or why it never will.
        done: BTreeMap<Id, (Result<(), String>, Instant)>,
    },
}

/// The next changes of a part.
struct Piece {
    part: Part,
    number: i32,
    changes: Vec<u8>,
    /// Only the last one has it.
    outcome: Option<Result<(), String>>,
}

impl Store {
    pub(super) fn new(node: Arc<Node>, tenure: Tenure) -> Self {
        Store {
            node,
            tenure,
            wanted: Notify::new(),
            state: watch::Sender::new(State::Off),
        }
    }

    pub(super) async fn ready(&self) -> Answer {
        let mut changed = self.state.subscribe();
        loop {
            if let Some(number) = self.touch() {
                return Answer::Stream(number);
            }
            self.wanted.notify_one();
            changed.changed().await.expect("the store has the sender");
            if let State::Refused(why) = &*changed.borrow() {
                return Answer::Refused(why.clone());
            }
        }
    }

    /// Keeps the stream going, and returns its number.
    fn touch(&self) -> Option<u64> {
        let mut reading = None;
        self.state.send_if_modified(|state| {
            if let State::Reading { number, used, .. } = state {
                (reading, *used) = (Some(*number), Instant::now());
            }
            false
        });
        reading
    }

    pub(super) async fn has(&self, stream: u64, id: Id) -> Result<Answer, Error> {
        let look = |state: &State| match state {
            State::Reading { number, done, .. } if *number == stream => done.get(&id).map(|(it, _)| Ok(it.clone())),
            State::Off | State::Refused(_) | State::Reading { .. } => {
                Some(Err(failure("it has stopped reading parts")))
            }
        };
        let (mut changed, mut found) = (self.state.subscribe(), None);
        self.touch();
        let is_found = changed.wait_for(|state| {
            found = look(state);
            found.is_some()
        });
        timeout(WAIT_MAX, is_found).await.ok();
        Ok(match found.transpose()? {
            Some(Err(why)) => Answer::Refused(why),
            outcome => Answer::Whether(outcome.is_some()),
        })
    }

    pub(super) async fn run(&self) {
        loop {
            self.wanted.notified().await;
            let (stream, floor) = match self.open().await {
                Ok(opened) => opened,
                Err(error) => {
                    self.state.send_replace(State::Refused(error.to_string()));
                    continue;
                }
            };
            self.state.send_replace(State::Reading {
                number: rand::random(),
                used: Instant::now(),
                done: BTreeMap::new(),
            });
            let (pieces, waiting) = mpsc::channel(PIECES_MAX);
            let reader = Reader {
                node: &self.node,
                floor,
                relations: HashMap::new(),
                open: None,
                follows: false,
            };
            let ended = tokio::select! {
                ended = reader.run(stream, pieces) => ended,
                ended = self.write(waiting) => ended,
                () = self.until_idle() => Ok(()),
            };
            self.state.send_replace(State::Off);
            if let Err(error) = ended {
                tracing::warn!(%error, "prepared parts cannot be stored; their transactions are repeated");
            }
        }
    }

    /// Returns the position from which it has every `PREPARE`.
    async fn open(&self) -> Result<(Stream, Lsn), Error> {
        self.tenure.require_quorum_commit()?;
        let session = self.node.session().await?;
        let mut connection = self.node.walsender(&session, "parts").await?;
        self.node.keep(session);
        // A new slot would wait for the very transaction that wants it.
        let slot = format!("synapse_parts_{}", rand::random::<u64>());
        let copy = format!(
            "SELECT pg_catalog.pg_current_wal_insert_lsn() FROM pg_catalog.pg_copy_logical_replication_slot('{}', '{slot}', true)",
            self.node.shared.server.slot
        );
        let floor = connection.rows(&copy).await?.into_iter().flatten().flatten().next();
        let floor: Lsn = floor.unwrap_or_default().parse().map_err(failure)?;
        let start = LogicalStart {
            publications: vec![PUBLICATION.to_owned()],
            streaming: Streaming::Off,
            two_phase: true,
            messages: true,
            ..LogicalStart::default()
        };
        let slot: SlotName = slot.parse().map_err(failure)?;
        Ok((connection.start_logical(&slot, floor, start).await?, floor))
    }

    async fn until_idle(&self) {
        let ends = |state: &mut State| {
            let State::Reading { used, done, .. } = state else {
                return false;
            };
            done.retain(|_, (_, at)| at.elapsed() < WAIT_MAX * 5);
            let is_idle = used.elapsed() > IDLE_MAX;
            if is_idle {
                *state = State::Off;
            }
            is_idle
        };
        while !self.state.send_if_modified(ends) {
            sleep(WAIT_MAX).await;
        }
    }

    /// A part that lacks pieces is harmless: its decider does not commit.
    async fn write(&self, mut waiting: mpsc::Receiver<Piece>) -> Result<(), Error> {
        let (session, mut pieces) = (self.node.session().await?, Vec::<Piece>::new());
        while let Some(first) = waiting.recv().await {
            let mut bytes = first.changes.len();
            pieces.push(first);
            while let Some(next) = (bytes < COMMIT_BYTES).then(|| waiting.try_recv().ok()).flatten() {
                bytes += next.changes.len();
                pieces.push(next);
            }
            let ids = Vec::from_iter(pieces.iter().map(|it| it.part.id.0));
            let numbers = Vec::from_iter(pieces.iter().map(|it| it.number));
            let deciders = Vec::from_iter(pieces.iter().map(|it| it.part.decider.as_str()));
            let finals = Vec::from_iter(pieces.iter().map(|it| it.part.is_final));
            let changes = Vec::from_iter(pieces.iter().map(|it| &it.changes[..]));
            let columns = [
                (&ids as _, Type::INT8_ARRAY),
                (&numbers as _, Type::INT4_ARRAY),
                (&deciders as _, Type::TEXT_ARRAY),
                (&finals as _, Type::BOOL_ARRAY),
                (&changes as _, Type::BYTEA_ARRAY),
            ];
            tokio::try_join!(biased; session.batch_execute("BEGIN"), session.execute_typed(INSERT, &columns))?;
            self.tenure.commit(&session).await?;
            self.state.send_modify(|state| {
                if let State::Reading { done, .. } = state {
                    let outcome = |it: Piece| Some((it.part.id, (it.outcome?, Instant::now())));
                    done.extend(pieces.drain(..).filter_map(outcome));
                }
            });
        }
        Ok(())
    }
}

/// A table, as the stream has last described it.
struct Relation {
    message: Bytes,
    name: String,
    /// `None` until a part has changed it.
    has_kind: Option<bool>,
}

/// Cuts the prepared parts of a stream into pieces.
struct Reader<'a> {
    node: &'a Node,
    /// The server sends an earlier `PREPARE` with its commit. Another stream has stored that part, and it must not come back.
    floor: Lsn,
    relations: HashMap<u32, Relation>,
    /// The part that is being read, and the tables that it has the description of.
    open: Option<(Piece, BTreeSet<u32>)>,
    /// Whether its present changes come from a batch of `main`. A final part stores that in their place.
    follows: bool,
}

impl Reader<'_> {
    async fn run(mut self, mut stream: Stream, pieces: mpsc::Sender<Piece>) -> Result<(), Error> {
        let (mut released, mut read) = (Instant::now(), self.floor);
        loop {
            let event = stream.next().await?;
            let (at, clock) = match event.ok_or_else(|| failure("the server has ended the stream"))? {
                Event::Keepalive { wal_end, clock, .. } => (wal_end, clock),
                Event::XLogData { data, start, clock, .. } => {
                    if let Some(piece) = self.take(&data).await? {
                        pieces.send(piece).await.map_err(|_| Error::Stopping)?;
                    }
                    (start, clock)
                }
            };
            read = read.max(at);
            if released.elapsed() > RELEASE_EVERY {
                stream.status(Feedback::all(read), clock, Reply::NotNeeded).await?;
                released = Instant::now();
            }
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the others carry no rows")]
    async fn take(&mut self, data: &Bytes) -> Result<Option<Piece>, Error> {
        let table = match decode(data, InStream::No)? {
            Message::Relation(it) => {
                let relation = Relation {
                    message: Bytes::copy_from_slice(data),
                    name: format!("{}.{}", it.schema, it.name),
                    has_kind: None,
                };
                self.relations.insert(it.oid.0, relation);
                self.open
                    .iter_mut()
                    .for_each(|(_, described)| described.retain(|oid| *oid != it.oid.0));
                return Ok(None);
            }
            Message::BeginPrepare(it) if it.prepare_lsn >= self.floor => {
                self.open = Part::named(it.gid).map(|part| (Piece::empty(part, 0), BTreeSet::new()));
                self.follows = false;
                return Ok(None);
            }
            Message::Message(it) if it.transactional && it.prefix == FOLLOW => return self.batch(it.content, data),
            Message::Prepare(_) => {
                let last = self.open.take().map(|(piece, _)| piece);
                return Ok(last.map(|it| Piece {
                    outcome: Some(Ok(())),
                    ..it
                }));
            }
            _ if self.follows => return Ok(None),
            Message::Insert(it) => it.relation.0,
            Message::Update(it) => it.relation.0,
            Message::Delete(it) => it.relation.0,
            Message::Truncate(_) => return Ok(self.refuse("it has truncated a table".to_owned())),
            _ => return Ok(None),
        };
        self.change(table, data).await
    }

    /// An empty one ends the batch before it.
    fn batch(&mut self, content: &[u8], data: &[u8]) -> Result<Option<Piece>, Error> {
        let Some((piece, described)) = self.open.as_mut().filter(|(it, _)| it.part.is_final) else {
            return Ok(None);
        };
        self.follows = !content.is_empty();
        described.clear();
        piece.append(self.follows.then_some(data))
    }

    async fn change(&mut self, table: u32, data: &[u8]) -> Result<Option<Piece>, Error> {
        let Some((piece, described)) = &mut self.open else {
            return Ok(None);
        };
        let relation = self.relations.get_mut(&table);
        let relation = relation.ok_or_else(|| failure("the stream has not described a table"))?;
        let ours = relation.name.strip_prefix(SCHEMA).and_then(|it| it.strip_prefix('.'));
        if ours.is_some_and(|it| it == COMMITS || piece.part.is_final) {
            return Ok(None);
        }
        if relation.has_kind.is_none() {
            let session = self.node.session().await?;
            let found = session
                .query_typed(HAS_KIND, &[(&table, Type::OID), (&piece.part.is_final, Type::BOOL)])
                .await?;
            relation.has_kind = Some(!found.is_empty());
            self.node.keep(session);
        }
        if relation.has_kind != Some(true) {
            let why = format!("it has changed {}, which is not sharded", relation.name);
            return Ok(self.refuse(why));
        }
        if data.len() > MESSAGE_BYTES_MAX {
            let why = format!(
                "it has changed a row of {} that is larger than 64 MB as text",
                relation.name
            );
            return Ok(self.refuse(why));
        }
        let description = described.insert(table).then_some(&relation.message[..]);
        piece.append(description.into_iter().chain([data]))
    }

    fn refuse(&mut self, why: String) -> Option<Piece> {
        let (piece, _) = self.open.take()?;
        Some(Piece {
            outcome: Some(Err(why)),
            ..Piece::empty(piece.part, piece.number)
        })
    }
}

impl Piece {
    /// Returns itself when it is full, and is the next one then.
    fn append<'a>(&mut self, messages: impl IntoIterator<Item = &'a [u8]>) -> Result<Option<Piece>, Error> {
        for message in messages {
            let length = u32::try_from(message.len()).map_err(failure)?;
            self.changes.extend(length.to_be_bytes());
            self.changes.extend(message);
        }
        let next = Piece::empty(self.part, self.number + 1);
        Ok((self.changes.len() >= PIECE_BYTES).then(|| std::mem::replace(self, next)))
    }

    fn empty(part: Part, number: i32) -> Self {
        Piece {
            part,
            number,
            changes: Vec::new(),
            outcome: None,
        }
    }
}
