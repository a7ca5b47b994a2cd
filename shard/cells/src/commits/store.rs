//! Brings the rows of prepared branches to a quorum, as rows of `synapse.parts`.
//!
//! Capture sees a transaction only at its commit. So a temporary copy of its slot reads each `PREPARE`, for as long as there are any.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use synapse_engine_setup::PUBLICATION;
use synapse_engine_writer::Tenure;
use synapse_shard_control::Answer;
use synapse_shard_twophase::Id;
use synapse_wal_client::{LogicalStart, Stream, Streaming};
use synapse_wal_types::{Lsn, SlotName};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Statement};

use crate::commits::carrier::Carriers;
use crate::commits::reader::{Piece, Reader, Refusal};
use crate::error::Error;
use crate::node::Node;

/// The server decodes all its WAL a second time for the stream. It ends when no endpoint has wanted it for so long.
const IDLE_MAX: Duration = Duration::from_secs(20);
/// How long one question waits for a branch.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// Commits stall behind a large transaction, so about this much is stored in one.
const COMMIT_BYTES: usize = 1 << 20;
/// So many pieces wait for the next commit.
const PIECES_MAX: usize = 32;
const INSERT: &str = "INSERT INTO synapse.parts SELECT * FROM unnest($1, $2, $3, $4, $5)";
const COLUMNS: [Type; 5] = [
    Type::INT8_ARRAY,
    Type::INT4_ARRAY,
    Type::TEXT_ARRAY,
    Type::BOOL_ARRAY,
    Type::BYTEA_ARRAY,
];

#[derive(Debug)]
pub(super) struct Store {
    node: Arc<Node>,
    tenure: Tenure,
    wanted: Notify,
    state: watch::Sender<State>,
    pub(super) carriers: Carriers,
}

#[derive(Debug)]
enum State {
    Off,
    /// The stream could not begin.
    Refused(Error),
    Reading {
        number: u64,
        used: Instant,
        /// The branches that a quorum has, or why it never will.
        done: BTreeMap<Id, (Result<(), Refusal>, Instant)>,
    },
}

impl Store {
    pub(super) fn new(node: Arc<Node>, tenure: Tenure) -> Self {
        Store {
            node,
            tenure,
            wanted: Notify::new(),
            state: watch::Sender::new(State::Off),
            carriers: Carriers::default(),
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
                return Answer::Refused(why.to_string());
            }
        }
    }

    pub(super) async fn ready_to_carry(&self, id: Id) -> Answer {
        let answer = self.ready().await;
        if let Answer::Stream(stream) = answer {
            self.carriers.want(id, stream).await;
        }
        answer
    }

    /// Keeps the stream going, and returns its number.
    pub(super) fn touch(&self) -> Option<u64> {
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
            State::Reading { number, done, .. } if *number == stream => {
                done.get(&id).map(|(outcome, _)| Ok(outcome.clone()))
            }
            State::Off | State::Refused(_) | State::Reading { .. } => Some(Err(Error::NotReading)),
        };
        let (mut changed, mut found) = (self.state.subscribe(), None);
        self.touch();
        let is_found = changed.wait_for(|state| {
            found = look(state);
            found.is_some()
        });
        timeout(WAIT_MAX, is_found).await.ok();
        Ok(match found.transpose()? {
            Some(Err(why)) => Answer::Refused(why.to_string()),
            outcome => Answer::Whether(outcome.is_some()),
        })
    }

    pub(super) async fn run(&self) {
        loop {
            self.wanted.notified().await;
            let (stream, floor) = match self.open().await {
                Ok(opened) => opened,
                Err(error) => {
                    self.state.send_replace(State::Refused(error));
                    continue;
                }
            };
            self.state.send_replace(State::Reading {
                number: rand::random(),
                used: Instant::now(),
                done: BTreeMap::new(),
            });
            let (pieces, waiting) = mpsc::channel(PIECES_MAX);
            let reader = Reader::new(&self.node, &self.carriers, floor);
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
        let floor: Lsn = floor.unwrap_or_default().parse().map_err(Error::value)?;
        let start = LogicalStart {
            publications: vec![PUBLICATION.to_owned()],
            streaming: Streaming::Off,
            two_phase: true,
            messages: true,
            ..LogicalStart::default()
        };
        let slot: SlotName = slot.parse().map_err(Error::value)?;
        Ok((connection.start_logical(&slot, floor, start).await?, floor))
    }

    async fn until_idle(&self) {
        let ends = |state: &mut State| {
            let State::Reading { used, done, .. } = state else {
                return false;
            };
            done.retain(|_, (_, at)| at.elapsed() < WAIT_MAX * 5);
            let is_idle = used.elapsed() > IDLE_MAX && !self.carriers.has_one();
            if is_idle {
                *state = State::Off;
            }
            is_idle
        };
        while !self.state.send_if_modified(ends) {
            sleep(WAIT_MAX).await;
        }
    }

    /// A branch that lacks pieces is harmless: its deciding cell does not commit.
    async fn write(&self, mut waiting: mpsc::Receiver<Piece>) -> Result<(), Error> {
        let (session, mut pieces) = (self.node.session().await?, Vec::<Piece>::new());
        let prepared = async { Ok(session.prepare_typed(INSERT, &COLUMNS).await?) };
        let insert = self.node.briefly(prepared).await?;
        while let Some(first) = waiting.recv().await {
            let mut bytes = first.changes.len();
            pieces.push(first);
            while let Some(next) = (bytes < COMMIT_BYTES).then(|| waiting.try_recv().ok()).flatten() {
                bytes += next.changes.len();
                pieces.push(next);
            }
            self.node.briefly(self.insert(&session, &insert, &pieces)).await?;
            self.state.send_modify(|state| {
                if let State::Reading { done, .. } = state {
                    let outcome = |piece: Piece| Some((piece.branch.id, (piece.outcome?, Instant::now())));
                    done.extend(pieces.drain(..).filter_map(outcome));
                }
            });
        }
        Ok(())
    }

    async fn insert(&self, session: &Client, insert: &Statement, pieces: &[Piece]) -> Result<(), Error> {
        // What this cell decides itself needs no later writer.
        let pieces = Vec::from_iter(
            pieces
                .iter()
                .filter(|piece| piece.branch.deciding_cell != self.node.shared.cell()),
        );
        if pieces.is_empty() {
            return Ok(());
        }
        let ids = Vec::from_iter(pieces.iter().map(|piece| piece.branch.id.0));
        let numbers = Vec::from_iter(pieces.iter().map(|piece| piece.number));
        let deciding_cells = Vec::from_iter(pieces.iter().map(|piece| piece.branch.deciding_cell.as_str()));
        let finals = Vec::from_iter(pieces.iter().map(|piece| piece.branch.kind.is_final()));
        let changes = Vec::from_iter(pieces.iter().map(|piece| &piece.changes[..]));
        let columns: [&(dyn ToSql + Sync); 5] = [&ids, &numbers, &deciding_cells, &finals, &changes];
        // The first statement of the commit goes out with these two, and fails if they do.
        let written = async {
            tokio::try_join!(biased; session.batch_execute("BEGIN"), session.execute(insert, &columns))?;
            Ok::<_, Error>(())
        };
        let committed = async { Ok(self.tenure.commit(session).await?) };
        tokio::try_join!(biased; written, committed).map(drop)
    }
}
