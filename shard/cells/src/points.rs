//! Restore points of all cells (decision 31). The writer of `main` makes them, by the steps of [`mark_all`].
//!
//! An archive lists only a point for which all steps have succeeded.

pub(crate) mod archive;
mod digests;
pub(crate) mod hold;
pub(crate) mod notes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::future::{BoxFuture, try_join_all};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_identity::{CellName, NodeId, Origin, VersionVector};
use synapse_shard_map::{Placement, ShardSet};
use synapse_shard_twophase::{Id, Point, mark_all};
use synapse_wal_retry::Failures;
use tokio::time::{Instant, sleep};

use crate::adding::Roster;
use crate::error::Error;
use crate::messages::OfWriter;
use crate::node::Node;
use crate::points::archive::{MemberStep, on_some};
use crate::points::hold::WriterStep;
use crate::writers::{ASK_TIMEOUT, Writers};

const POINT_INTERVAL: Duration = Duration::from_secs(60);
const SOON: Duration = Duration::from_secs(5);
/// How long distributed transactions wait for a point.
const HOLD_MAX: Duration = Duration::from_secs(1);
/// So many round trips between regions are added: the steps of [`mark_all`], and the commits that they wait for.
const HOLD_ROUND_TRIPS: u32 = 10;
/// An attempt fails if it meets a switch of shards, or a busy node.
const ATTEMPTS: u32 = 3;
/// How long making a point may take.
pub const POINT_TIMEOUT: Duration = Duration::from_secs(300);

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

/// What one term of the writer of `main` knows.
#[derive(Debug, Default)]
pub(crate) struct Points {
    making: tokio::sync::Mutex<()>,
    failure: Mutex<Option<String>>,
}

impl Points {
    /// Why the last point has failed.
    pub(crate) fn failure(&self) -> Option<String> {
        self.failure.lock().expect(UNPOISONED).clone()
    }
}

type Archivers = BTreeMap<CellName, Vec<Origin>>;

/// Holds all cells, from the writer of `main`.
#[derive(Clone, Copy)]
pub(crate) struct PointMaker<'a> {
    pub(crate) writers: &'a Writers,
    pub(crate) roster: &'a Roster,
    pub(crate) points: &'a Points,
}

impl<'a> PointMaker<'a> {
    /// A restore needs a point that names its cells and their archives. So one is made soon for new ones.
    pub(crate) async fn run(self) {
        let (mut failures, mut has_made_one) = (Failures::to("make a restore point of all cells"), false);
        let (mut last, mut named) = (Instant::now(), None);
        loop {
            sleep(SOON).await;
            let Ok(cells) = self.roster.added(false).await else {
                continue;
            };
            let writers = Vec::from_iter(cells.iter().map(|cell| self.writers.node.writer_of(*cell).ok()));
            let is_due = last.elapsed() >= POINT_INTERVAL;
            if !is_due && named.as_ref() == Some(&writers) {
                continue;
            }
            let why = match self.make(None).await {
                Ok(None) => has_made_one.then_some(Error::NoArchive(CellName::MAIN)),
                outcome => {
                    has_made_one |= outcome.is_ok();
                    outcome.err()
                }
            };
            if why.is_none() {
                named = Some(writers);
            }
            if is_due {
                last = Instant::now();
                failures.note(why.as_ref().map_or(Ok(()), Err));
                *self.points.failure.lock().expect(UNPOISONED) = why.map(|error| error.to_string());
            }
        }
    }

    /// `None` if no node of `main` has an archive. The other cells are not asked then.
    pub(crate) fn make(self, name: Option<String>) -> BoxFuture<'a, Result<Option<RestorePoint>, Error>> {
        Box::pin(async move {
            let (_alone, mut attempts) = (self.points.making.lock().await, 0);
            let (node, members) = (&*self.writers.node, self.writers.node.shared.members());
            let steps = Vec::from_iter(members.origins().map(|member| (member, MemberStep::HasArchive)));
            let (_, answers) = on_some::<bool>(node, CellName::MAIN, steps).await?;
            if !answers.iter().any(|(_, has_archive)| *has_archive) {
                return Ok(None);
            }
            let (mut point, marks) = loop {
                let archivers = self.archivers(&self.roster.added(false).await?).await?;
                let point = RestorePoint::now(name.clone())?;
                attempts += 1;
                let attempt = Attempt {
                    maker: self,
                    point: &point,
                    archivers: &archivers,
                };
                match mark_all(&attempt, &Vec::from_iter(archivers.keys().copied())).await {
                    Ok(marks) => break (point, marks),
                    Err(error) if attempts == ATTEMPTS => return Err(error),
                    Err(_) => sleep(hold_limit(node)).await,
                }
            };
            let archived = marks.into_iter().map(|(cell, marks)| {
                let steps = marks
                    .into_iter()
                    .map(|(member, end)| (member, MemberStep::Archive(end)));
                on_some(node, cell, steps.collect())
            });
            let archived: BTreeMap<_, Vec<(Origin, ())>> = try_join_all(archived).await?.into_iter().collect();
            point.nodes = archived.values().flatten().map(|(member, ())| member.node).collect();
            for (cell, nodes) in archived {
                let notes = nodes
                    .into_iter()
                    .map(|(member, ())| (member, MemberStep::Note(point.clone())));
                on_some::<()>(node, cell, notes.collect()).await?;
            }
            *self.points.failure.lock().expect(UNPOISONED) = None;
            Ok(Some(point))
        })
    }

    /// The members that catch up now are the ones for which commits may wait.
    async fn archivers(self, cells: &BTreeSet<CellName>) -> Result<Archivers, Error> {
        let mut all = Archivers::new();
        for &cell in cells {
            let (position, members): (VersionVector, Vec<Origin>) =
                self.step(cell, WriterStep::Position(None, Vec::new())).await?;
            let steps = members
                .into_iter()
                .map(|member| (member, MemberStep::CatchUp(position.clone())));
            let (_, answers) = on_some::<bool>(&self.writers.node, cell, steps.collect()).await?;
            let ready = answers.into_iter().filter(|(_, is_ready)| *is_ready);
            let ready = Vec::from_iter(ready.map(|(member, _)| member));
            ready.first().ok_or(Error::NoArchive(cell))?;
            all.insert(cell, ready);
        }
        Ok(all)
    }

    async fn step<T: DeserializeOwned>(self, cell: CellName, step: WriterStep) -> Result<T, Error> {
        self.writers.ask_cell(cell, OfWriter::OfPoint(step), ASK_TIMEOUT).await
    }
}

struct Attempt<'a> {
    maker: PointMaker<'a>,
    point: &'a RestorePoint,
    archivers: &'a Archivers,
}

impl Point for Attempt<'_> {
    type Error = Error;
    type Placement = Placement;
    type Marks = (CellName, Vec<(Origin, u64)>);

    async fn hold(&self, cell: CellName) -> Result<(Placement, Vec<Id>), Error> {
        self.maker.step(cell, WriterStep::Hold(self.point.unix_micros)).await
    }

    async fn require_all(&self, placements: Vec<Placement>) -> Result<(), Error> {
        let are_all = serve_all(&placements) && self.maker.roster.added(false).await?.iter().eq(self.archivers.keys());
        are_all.then_some(()).ok_or(Error::PointInTransit)
    }

    async fn mark(&self, cell: CellName, decided: &[Id]) -> Result<Self::Marks, Error> {
        let step = WriterStep::Position(Some(self.point.unix_micros), decided.to_vec());
        let (position, _): (VersionVector, Vec<Origin>) = self.maker.step(cell, step).await?;
        let mark = |member: &Origin| (*member, MemberStep::Mark(position.clone(), self.point.target.clone()));
        let marks = self.archivers[&cell].iter().map(mark).collect();
        on_some(&self.maker.writers.node, cell, marks).await
    }

    async fn release(&self, cell: CellName) -> Result<(), Error> {
        self.maker.step(cell, WriterStep::Release(self.point.unix_micros)).await
    }
}

fn hold_limit(node: &Node) -> Duration {
    HOLD_MAX + node.membership.round_trips.longest() * HOLD_ROUND_TRIPS
}

fn serve_all(placements: &[Placement]) -> bool {
    let served = placements.iter().map(|placement| placement.serves);
    served.fold(ShardSet::EMPTY, |all, served| all | served) == ShardSet::ALL
}

impl RestorePoint {
    fn now(name: Option<String>) -> Result<Self, Error> {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).map_err(Error::value)?;
        let unix_micros = i64::try_from(since.as_micros()).map_err(Error::value)?;
        Ok(RestorePoint {
            target: format!("{}{unix_micros}", synapse_engine_setup::POINT),
            unix_micros,
            name,
            nodes: Vec::new(),
        })
    }
}
