//! Restore points of all cells (decision 31). The writer of `main` makes them, by the steps of [`mark_all`].
//!
//! An archive lists only a point for which all steps have succeeded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all, try_join_all};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synapse_engine_identity::{CellName, NodeId, Origin, VersionVector};
use synapse_engine_local::error::Error;
use synapse_engine_local::messages::{decode, encode};
use synapse_engine_local::shared::UNPOISONED;
use synapse_shard_map::{Placement, ShardSet};
use synapse_shard_span::{Host, Id, Point, mark_all};
use synapse_wal_types::Lsn;
use tokio::time::{Instant, sleep};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::messages::{OfWriter, Question};
use crate::plan::{PATIENCE, in_cell};
use crate::writing::Writing;
use crate::{Moves, failure, members};

const EVERY: Duration = Duration::from_secs(60);
/// How long commits in several cells wait for a point.
const HOLD_MAX: Duration = Duration::from_secs(1);
/// An attempt fails if it meets a switch of shards, or a busy node.
const ATTEMPTS: u32 = 3;
const ARCHIVE_PATIENCE: Duration = Duration::from_secs(90);
/// How long making a point may take.
pub const POINT_PATIENCE: Duration = Duration::from_secs(300);
const UNFINISHED: &str = "SELECT FROM synapse.distributed_transactions WHERE id = ANY ($1) LIMIT 1";

/// A restore point of all cells.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RestorePoint {
    /// Its name in the WAL.
    pub target: String,
    /// When it was made, in microseconds since 1970.
    pub unix_micros: i64,
    /// The name that a user has given it.
    pub name: Option<String>,
    /// The nodes whose archives have it.
    pub nodes: Vec<NodeId>,
}

/// This node's archive.
pub trait Archiver: Send + Sync {
    /// Whether it has a backup, and gets the WAL.
    fn can_restore(&self) -> bool;
    /// Waits until it has the WAL up to here.
    fn until_archived(self: Arc<Self>, end: Lsn) -> BoxFuture<'static, Result<(), String>>;
    /// Lists a point.
    fn note(self: Arc<Self>, point: RestorePoint) -> BoxFuture<'static, Result<(), String>>;
}

/// What the writer of each cell does. Each names the type of its answer.
#[derive(Serialize, Deserialize)]
pub(crate) enum WriterStep {
    /// `(VersionVector, Vec<Origin>)`: its position and its members, once the parts of these commits have ended. With a
    /// time, only the writer answers that holds for it.
    Position(Option<i64>, Vec<Id>),
    /// `(Placement, Vec<Id>)`: its placement and its decisions, which stay as they are for the point of this time.
    Hold(i64),
    /// `()`, if they have stayed so, and no failover can take them back.
    Release(i64),
    /// `Vec<(CellName, Id)>`: its digests for the other cells.
    Digests,
    /// `()`, once its digest for that cell differs by these bits.
    Even(CellName, Id),
}

/// What a member does.
#[derive(Serialize, Deserialize)]
pub(crate) enum MemberStep {
    /// `bool`.
    HasArchive,
    /// `bool`: whether its archive can restore it, and it has applied this.
    CatchUp(VersionVector),
    /// `u64`: where its WAL has this name, after it has applied this.
    Mark(VersionVector, String),
    /// `()`, once its archive has that.
    Archive(u64),
    /// `()`.
    Note(RestorePoint),
}

/// What one term of a writer knows.
#[derive(Debug, Default)]
pub(crate) struct Points {
    pub(crate) making: tokio::sync::Mutex<()>,
    held: Mutex<Option<(i64, Client)>>,
    failure: Mutex<Option<String>>,
}

type Archivers = BTreeMap<CellName, Vec<Origin>>;

impl Writing {
    pub(crate) async fn step_of_point(&self, step: WriterStep) -> Result<Bytes, Error> {
        let node = &self.term.node;
        match step {
            WriterStep::Position(time, decided) => {
                let held = self.points.held.lock().expect(UNPOISONED).as_ref().map(|(it, _)| *it);
                if time.is_some() && time != held {
                    return Err(failure("its writer has changed"));
                }
                let (session, began) = (node.session().await?, Instant::now());
                let ids = Vec::from_iter(decided.iter().map(|it| it.0));
                while !session
                    .query_typed(UNFINISHED, &[(&ids, Type::INT8_ARRAY)])
                    .await?
                    .is_empty()
                {
                    if began.elapsed() > HOLD_MAX {
                        return Err(failure(
                            "a part does not commit; hint: `synapsectl cell settle` shows it",
                        ));
                    }
                    sleep(Duration::from_millis(2)).await;
                }
                node.keep(session);
                let position = node.writer.positions.committed().await?;
                Ok(encode(&(position, Vec::from_iter(node.shared.members().origins()))))
            }
            WriterStep::Hold(time) => {
                drop(self.points.held.lock().expect(UNPOISONED).take());
                let session = node.session().await?;
                let hold = format!("BEGIN; SELECT synapse.hold_for_point({})", HOLD_MAX.as_millis());
                session.batch_execute(&hold).await?;
                *self.points.held.lock().expect(UNPOISONED) = Some((time, session));
                let decided = Vec::from_iter(self.parts.decisions().await?.into_iter().map(|(_, id)| id));
                Ok(encode(&(self.term.read_placement().await?, decided)))
            }
            WriterStep::Digests => self.parts.digests().await.map(|it| encode(&it)),
            WriterStep::Even(other, difference) => self.parts.even(other, difference).await.map(|()| encode(&())),
            WriterStep::Release(time) => {
                let held = self
                    .points
                    .held
                    .lock()
                    .expect(UNPOISONED)
                    .take_if(|(it, _)| *it == time);
                let (_, session) = held.ok_or_else(|| failure("its writer has changed"))?;
                let late = |_| failure(format!("the point took more than {} s", HOLD_MAX.as_secs()));
                session.batch_execute("COMMIT").await.map_err(late)?;
                node.keep(session);
                self.parts.confirm().await.map(|()| encode(&()))
            }
        }
    }

    pub(crate) fn point_failure(&self) -> Option<String> {
        self.points.failure.lock().expect(UNPOISONED).clone()
    }
}

impl Moves {
    /// Makes a restore point of all cells, and returns when their archives have it.
    ///
    /// # Errors
    /// When a cell has no archive with a backup, or does not answer in time.
    pub fn point(&self, name: Option<String>) -> BoxFuture<'_, Result<RestorePoint, Error>> {
        Box::pin(async move {
            let point: Option<_> = self.ask(CellName::MAIN, OfWriter::Point(name), POINT_PATIENCE).await?;
            point.ok_or_else(|| no_archive(CellName::MAIN))
        })
    }

    pub(crate) async fn keep_points(&self, main: &Writing) {
        let mut has_made_one = false;
        loop {
            sleep(EVERY).await;
            let why = match main.added(false).await.is_ok_and(|it| it.len() == 1) {
                true => None,
                false => match self.make_point(main, None).await {
                    Ok(None) => has_made_one.then(|| no_archive(CellName::MAIN)),
                    outcome => {
                        has_made_one |= outcome.is_ok();
                        outcome.err()
                    }
                },
            };
            let why = why.map(|error| error.to_string());
            why.iter()
                .for_each(|why| tracing::warn!(why, "cannot make a restore point of all cells; retrying later"));
            *main.points.failure.lock().expect(UNPOISONED) = why;
        }
    }

    /// `None` if no node of `main` has an archive. The other cells are not asked then.
    pub(crate) fn make_point<'a>(
        &'a self,
        main: &'a Writing,
        name: Option<String>,
    ) -> BoxFuture<'a, Result<Option<RestorePoint>, Error>> {
        Box::pin(async move {
            let (_alone, mut attempts) = (main.points.making.lock().await, 0);
            let members = Vec::from_iter(
                self.node
                    .shared
                    .members()
                    .origins()
                    .map(|it| (it, MemberStep::HasArchive)),
            );
            let (_, answers) = self.on_some::<bool>(CellName::MAIN, members).await?;
            if !answers.iter().any(|(_, it)| *it) {
                return Ok(None);
            }
            let (mut point, marks) = loop {
                let archivers = self.archivers(&main.added(false).await?).await?;
                let point = RestorePoint::now(name.clone())?;
                attempts += 1;
                let attempt = Attempt {
                    moves: self,
                    main,
                    point: &point,
                    archivers: &archivers,
                };
                match mark_all(&attempt, &Vec::from_iter(archivers.keys().copied())).await {
                    Ok(marks) => break (point, marks),
                    Err(error) if attempts == ATTEMPTS => return Err(error),
                    Err(_) => sleep(HOLD_MAX).await,
                }
            };
            let archived = marks.into_iter().map(|(cell, marks)| {
                self.on_some(
                    cell,
                    Vec::from_iter(marks.into_iter().map(|(it, end)| (it, MemberStep::Archive(end)))),
                )
            });
            let archived: BTreeMap<_, Vec<(Origin, ())>> = try_join_all(archived).await?.into_iter().collect();
            point.nodes = archived.values().flatten().map(|(it, ())| it.node).collect();
            for (cell, nodes) in archived {
                let notes = nodes.into_iter().map(|(it, ())| (it, MemberStep::Note(point.clone())));
                self.on_some::<()>(cell, notes.collect()).await?;
            }
            *main.points.failure.lock().expect(UNPOISONED) = None;
            Ok(Some(point))
        })
    }

    /// The members that catch up now are the ones for which commits may wait.
    async fn archivers(&self, cells: &BTreeSet<CellName>) -> Result<Archivers, Error> {
        let mut all = Archivers::new();
        for &cell in cells {
            let (position, members): (VersionVector, Vec<Origin>) =
                self.step(cell, WriterStep::Position(None, Vec::new())).await?;
            let steps = members
                .into_iter()
                .map(|it| (it, MemberStep::CatchUp(position.clone())));
            let (_, answers) = self.on_some::<bool>(cell, steps.collect()).await?;
            let ready = Vec::from_iter(answers.into_iter().filter_map(|(it, is_ready)| is_ready.then_some(it)));
            ready.first().ok_or_else(|| no_archive(cell))?;
            all.insert(cell, ready);
        }
        Ok(all)
    }

    pub(crate) async fn step<T: DeserializeOwned>(&self, cell: CellName, step: WriterStep) -> Result<T, Error> {
        in_cell(cell, self.ask(cell, OfWriter::OfPoint(step), PATIENCE).await)
    }

    /// The answers of those members that succeed. One has to.
    async fn on_some<T: DeserializeOwned>(
        &self,
        cell: CellName,
        steps: Vec<(Origin, MemberStep)>,
    ) -> Result<(CellName, Vec<(Origin, T)>), Error> {
        let outcomes = steps.into_iter().map(|(member, step)| async move {
            let patience = match step {
                MemberStep::HasArchive | MemberStep::CatchUp(_) | MemberStep::Mark(..) => PATIENCE,
                MemberStep::Archive(_) | MemberStep::Note(_) => ARCHIVE_PATIENCE,
            };
            let answer = match member == self.node.shared.me {
                true => self.step_as_member(step).await.and_then(|it| Ok(decode(&it)?)),
                false => self.node.ask(member, &Question::OfPoint(step), patience).await,
            };
            answer
                .map(|it| (member, it))
                .map_err(|error| format!("{}: {error}", member.node))
        });
        let (mut answers, mut errors) = (Vec::new(), Vec::new());
        for outcome in join_all(outcomes).await {
            outcome.map_or_else(|it| errors.push(it), |it| answers.push(it));
        }
        in_cell(
            cell,
            if answers.is_empty() {
                Err(failure(errors.join("; ")))
            } else {
                Ok((cell, answers))
            },
        )
    }

    pub(crate) async fn step_as_member(&self, step: MemberStep) -> Result<Bytes, Error> {
        let archiver = self.archiver.get().and_then(std::sync::Weak::upgrade);
        let archiver = archiver.ok_or_else(|| failure("the node is stopping"))?;
        Ok(match step {
            MemberStep::HasArchive => encode(&self.node.shared.config.archive.is_some()),
            MemberStep::CatchUp(position) => {
                encode(&(archiver.can_restore() && members::catch_up(&self.node, position).await.is_ok()))
            }
            MemberStep::Mark(position, target) => {
                members::catch_up(&self.node, position).await?;
                let (session, sql) = (self.node.session().await?, "SELECT synapse.mark_point($1)::text");
                let end: String = session
                    .query_typed_one(sql, &[(&target, Type::TEXT)])
                    .await?
                    .try_get(0)?;
                self.node.keep(session);
                encode(&end.parse::<Lsn>().map_err(failure)?.0)
            }
            MemberStep::Archive(end) => encode(&archiver.until_archived(Lsn(end)).await.map_err(failure)?),
            MemberStep::Note(point) => encode(&archiver.note(point).await.map_err(failure)?),
        })
    }
}

struct Attempt<'a> {
    moves: &'a Moves,
    main: &'a Writing,
    point: &'a RestorePoint,
    archivers: &'a Archivers,
}

impl Point for Attempt<'_> {
    type Error = Error;
    type Placement = Placement;
    type Marks = (CellName, Vec<(Origin, u64)>);

    async fn hold(&self, cell: CellName) -> Result<(Placement, Vec<Id>), Error> {
        self.moves.step(cell, WriterStep::Hold(self.point.unix_micros)).await
    }

    async fn require_all(&self, placements: Vec<Placement>) -> Result<(), Error> {
        let served = placements.iter().fold(ShardSet::EMPTY, |all, it| all | it.serves);
        let are_all = served == ShardSet::ALL && self.main.added(false).await?.iter().eq(self.archivers.keys());
        let why = "shards are between two cells; hint: `synapsectl cell list` shows them";
        are_all.then_some(()).ok_or_else(|| failure(why))
    }

    async fn mark(&self, cell: CellName, decided: &[Id]) -> Result<Self::Marks, Error> {
        let step = WriterStep::Position(Some(self.point.unix_micros), decided.to_vec());
        let (position, _): (VersionVector, Vec<Origin>) = self.moves.step(cell, step).await?;
        let mark = |it: &Origin| (*it, MemberStep::Mark(position.clone(), self.point.target.clone()));
        let marks = self.archivers[&cell].iter().map(mark).collect();
        self.moves.on_some(cell, marks).await
    }

    async fn release(&self, cell: CellName) -> Result<(), Error> {
        self.moves.step(cell, WriterStep::Release(self.point.unix_micros)).await
    }
}

impl RestorePoint {
    fn now(name: Option<String>) -> Result<Self, Error> {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).map_err(failure)?;
        let unix_micros = i64::try_from(since.as_micros()).map_err(failure)?;
        Ok(RestorePoint {
            target: format!("{}{unix_micros}", synapse_engine_setup::POINT),
            unix_micros,
            name,
            nodes: Vec::new(),
        })
    }
}

fn no_archive(cell: CellName) -> Error {
    failure(format!(
        "no node of cell {cell} is up to date, archives and has a backup; hint: give one an [archive], and run `synapsectl backup take` there"
    ))
}
