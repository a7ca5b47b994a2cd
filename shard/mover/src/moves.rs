//! A node's part in the work of cells: it answers other nodes, and takes up the writer's work in each of its terms.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;
use synapse_engine_identity::{CellName, NodeId, Origin};
use synapse_engine_local::error::Error;
use synapse_engine_local::messages::{decode, encode};
use synapse_engine_local::shared::{Shared, UNPOISONED};
use synapse_engine_membership::{Membership, Respondent};
use synapse_engine_writer::{PartKeeper, Writer};
use synapse_shard_gate::{Answer, PartRequest};
use synapse_shard_map::Shard;
use tokio::time::sleep;

use crate::messages::{OfWriter, Question};
use crate::node::Node;
use crate::points::Archiver;
use crate::status::{Cell, Overview};
use crate::writing::Writing;
use crate::{failure, members, parts};

/// How often a writer looks for a move that nobody runs.
pub(crate) const RECOVER_EVERY: Duration = Duration::from_secs(1);
/// How often a node asks the writers of all cells, for its status.
const OVERVIEW_EVERY: Duration = Duration::from_secs(2);
/// A question in parts has a row of PostgreSQL's largest size at most, and little else.
const QUESTION_BYTES_MAX: usize = 5 << 28;
/// It is a problem if new sessions have hung too.
const HUNG: &str = "a process of the server has not answered the daemon, and commits in several cells may have waited; \
    hint: look for stopped processes named `synapsed move` or `synapsed parts` in pg_stat_activity";

/// This node's part in the moves of shards.
#[derive(Debug)]
pub struct Moves {
    pub(crate) node: Arc<Node>,
    pub(crate) archiver: OnceLock<Weak<dyn Archiver>>,
    writing: Mutex<Option<Arc<Writing>>>,
    overview: Mutex<Option<Overview>>,
    /// The long question that each node is asking, with its number.
    parts: Mutex<BTreeMap<NodeId, (u64, Vec<u8>)>>,
}

impl Moves {
    /// From now on the questions of other nodes are answered.
    #[must_use]
    pub fn new(shared: Arc<Shared>, membership: Arc<Membership>, writer: Arc<Writer>) -> Arc<Self> {
        let moves = Arc::new(Moves {
            node: Arc::new(Node::new(shared, membership, writer)),
            archiver: OnceLock::new(),
            writing: Mutex::default(),
            overview: Mutex::default(),
            parts: Mutex::default(),
        });
        moves.node.membership.shards_answered_by(Arc::downgrade(&moves) as _);
        moves.node.writer.parts.kept_by(Arc::downgrade(&moves) as _);
        moves
    }

    /// From now on this node takes part in restore points.
    pub fn archived_by(&self, archiver: Weak<dyn Archiver>) {
        self.archiver.get_or_init(|| archiver);
    }

    /// Why the last restore point has failed. Only the writer of `main` knows.
    #[must_use]
    pub fn point_failure(&self) -> Option<String> {
        let why = self.writing().ok()?.point_failure()?;
        Some(format!("no restore point of all cells can be made: {why}"))
    }

    /// Whether the cluster has ever had a second cell, or was restored from one that had.
    #[must_use]
    pub fn has_cells(&self) -> bool {
        self.knows_cells() || self.node.writer.cell.has_placement()
    }

    fn knows_cells(&self) -> bool {
        let agreed = self.node.membership.state();
        agreed.is_some_and(|agreed| agreed.cells().nth(1).is_some())
    }

    /// Why this cell's move, or a part of a transaction, does not end. Only its writer knows.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        let Ok(writing) = self.writing() else { return Vec::new() };
        let alone = self.overview().filter(|it| {
            !self.knows_cells()
                && it
                    .cells
                    .iter()
                    .filter_map(Cell::counts)
                    .any(|(served, _)| served < Shard::COUNT)
        });
        let alone =
            alone.map(|_| "a cell with shards has not joined this restored cluster; hint: start its node".to_owned());
        let why = writing.term.progress.borrow().problem.clone();
        let of_move =
            why.map(|why| format!("a move of shards cannot end: {why}; hint: `synapsectl cell list` shows it"));
        let hung = (self.node.hangs() > 1).then(|| HUNG.to_owned());
        of_move
            .into_iter()
            .chain(writing.parts.problem())
            .chain(hung)
            .chain(alone)
            .collect()
    }

    /// Why commits have waited, why rebalancing does not go on, or why a cell lacks a policy. Only a writer knows.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        let writing = self.writing().ok()?;
        if self.node.hangs() == 1 {
            return Some(HUNG.to_owned());
        }
        if let Some(why) = &*writing.policy_failure.lock().expect(UNPOISONED) {
            return Some(format!(
                "this cell does not have a policy of main yet, and tries again: {why}"
            ));
        }
        writing.rebalancing_failure()?;
        Some("rebalancing has failed; hint: `synapsectl cell list` says why".to_owned())
    }

    /// It asks nobody. `None` in a cluster that has never had a second cell.
    #[must_use]
    pub fn overview(&self) -> Option<Overview> {
        self.overview.lock().expect(UNPOISONED).clone()
    }

    /// Runs until the daemon stops. Without a second cell it does not ask the server anything.
    ///
    /// # Errors
    /// None: failures are retried.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            let sessions = async {
                loop {
                    sleep(RECOVER_EVERY).await;
                    self.node.close_idle_sessions();
                }
            };
            tokio::select! {
                () = self.node.shared.shutdown.cancelled() => {}
                () = sessions => {}
                () = self.keep_overview() => {}
                () = self.watch_ids() => {}
                () = self.offer_carriers() => {}
                () = self.write() => {}
            }
            Ok(())
        })
    }

    async fn keep_overview(&self) {
        loop {
            sleep(OVERVIEW_EVERY).await;
            if self.has_cells() {
                let (cell, (cells, rebalancing)) =
                    (self.node.shared.cell(), tokio::join!(self.cells(), self.rebalancing()));
                let rebalancing = rebalancing.ok();
                *self.overview.lock().expect(UNPOISONED) = Some(Overview {
                    cell,
                    cells,
                    rebalancing,
                    point_failed: self.point_failure().is_some(),
                });
            }
        }
    }

    async fn offer_carriers(&self) {
        loop {
            sleep(RECOVER_EVERY / 4).await;
            if self.knows_cells()
                && let Err(error) = parts::offer_carriers(&self.node).await
            {
                tracing::debug!(%error, "cannot say that this node knows carriers; retrying");
                sleep(RECOVER_EVERY * 5).await;
            }
        }
    }

    async fn write(&self) {
        loop {
            let tenure = self.node.writer.tenure().await;
            self.node.forget_hangs();
            let writing = Arc::new(Writing::new(&self.node, tenure));
            *self.writing.lock().expect(UNPOISONED) = Some(Arc::clone(&writing));
            // It answers other nodes from the moment that there is a second cell.
            let work = async {
                if !self.has_cells() {
                    writing.term.tenure.open();
                }
                while !self.has_cells() {
                    sleep(RECOVER_EVERY).await;
                }
                let of_cell = async {
                    if self.node.shared.cell().is_main() {
                        tokio::join!(self.keep_even(&writing), self.keep_points(&writing));
                    } else {
                        writing.follow_policies().await;
                    }
                };
                tokio::join!(writing.run(), writing.parts.run(), of_cell);
            };
            let ended = writing.term.tenure.during(work).await;
            tracing::debug!(?ended, "this node no longer runs the moves of its cell");
            *self.writing.lock().expect(UNPOISONED) = None;
        }
    }

    fn writing(&self) -> Result<Arc<Writing>, Error> {
        let writing = self.writing.lock().expect(UNPOISONED).clone();
        writing.ok_or_else(|| failure(format!("{} does not write at the moment", self.node.shared.me.node)))
    }

    /// Asks a cell's writer, which may be this node.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        cell: CellName,
        question: OfWriter,
        patience: Duration,
    ) -> Result<T, Error> {
        if self.node.writer_of(cell)? != self.node.shared.me {
            return self.node.ask_writer(cell, question, patience).await;
        }
        Ok(decode(&self.answer_as_writer(cell, question).await?)?)
    }

    async fn answer_node(&self, from: Origin, question: &[u8]) -> Result<Bytes, Error> {
        let agreed = self.node.membership.state().unwrap_or_default();
        let cell = agreed
            .cell_of(from.node)
            .filter(|cell| agreed.members(*cell).contains(from));
        let cell = cell.ok_or_else(|| {
            failure(format!(
                "it does not know {from}; hint: try again if its daemon has just started"
            ))
        })?;
        let mut question = decode(question)?;
        loop {
            question = match question {
                Question::Round(round) => return Ok(encode(&members::answer(&self.node, &round).await?)),
                Question::Open(ids) => return Ok(encode(&parts::open_here(&self.node, &ids).await?)),
                Question::Admit(digests) if cell == self.node.shared.cell() => {
                    return Ok(encode(&parts::admit_here(&self.node, &digests, 0).await?));
                }
                Question::Admit(_) => return Err(failure(format!("{from} is in another cell"))),
                Question::OfPoint(step) => return self.step_as_member(step).await,
                Question::Writer(question) => return self.answer_as_writer(cell, question).await,
                Question::Part(number, part) => return self.collect(from.node, number, &part).map(|()| encode(&())),
                Question::LastPart(number, part) => {
                    self.collect(from.node, number, &part)?;
                    let whole = self.parts.lock().expect(UNPOISONED).remove(&from.node);
                    decode(&whole.unwrap_or_default().1)?
                }
            };
        }
    }

    fn collect(&self, from: NodeId, number: u64, part: &[u8]) -> Result<(), Error> {
        let mut parts = self.parts.lock().expect(UNPOISONED);
        let (known, bytes) = parts.entry(from).or_default();
        if std::mem::replace(known, number) != number {
            bytes.clear();
        }
        if bytes.len() + part.len() > QUESTION_BYTES_MAX {
            *bytes = Vec::new();
            return Err(failure("a row is larger than 1 GB as text; hint: make it smaller"));
        }
        bytes.extend_from_slice(part);
        Ok(())
    }

    async fn answer_as_writer(&self, asker: CellName, question: OfWriter) -> Result<Bytes, Error> {
        let writing = self.writing()?;
        writing
            .term
            .tenure
            .during(writing.answer(self, asker, question))
            .await?
    }
}

impl Respondent for Moves {
    fn answer(self: Arc<Self>, from: Origin, question: Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, String>> {
        Box::pin(async move {
            let answer = self.answer_node(from, &question).await;
            answer.map(Vec::from).map_err(|error| error.to_string())
        })
    }
}

impl PartKeeper for Moves {
    fn answer(self: Arc<Self>, request: PartRequest) -> BoxFuture<'static, Result<Answer, Error>> {
        Box::pin(async move {
            let writing = self.writing()?;
            let answer = async {
                if matches!(request, PartRequest::Even) && self.node.shared.cell().is_main() {
                    return self.even(&writing).await.map(Answer::Whether);
                }
                writing.parts.answer(request).await
            };
            writing.term.tenure.during(answer).await?
        })
    }
}
