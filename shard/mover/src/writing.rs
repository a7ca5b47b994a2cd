//! This node as its cell's writer, for one term: the tasks that it runs, and the part that answers each question.

use std::sync::Arc;

use bytes::Bytes;
use synapse_engine_identity::CellName;
use synapse_engine_local::messages::encode;
use synapse_engine_schema::Snapshot;
use synapse_engine_writer::Tenure;
use tokio::time::sleep;

use crate::adding::Roster;
use crate::adding::candidate::{self, Candidate};
use crate::audit::{Auditor, Contents, duplicates};
use crate::commits::Parts;
use crate::error::Error;
use crate::ids::{self, Inserts};
use crate::messages::OfWriter;
use crate::moves::MoveRunner;
use crate::moves::readiness::Readiness;
use crate::node::Node;
use crate::points::archive::Archive;
use crate::points::hold::Hold;
use crate::points::{PointMaker, Points};
use crate::policies::PolicyFollower;
use crate::rebalance::Rebalancer;
use crate::rebalance::settings::Balancer;
use crate::service::RECOVER_EVERY;
use crate::writers::Writers;

/// The parts that live as long as one term.
#[derive(Debug)]
pub(crate) struct Writing {
    node: Arc<Node>,
    archive: Arc<Archive>,
    pub(crate) tenure: Tenure,
    pub(crate) moves: MoveRunner,
    pub(crate) parts: Arc<Parts>,
    pub(crate) balancer: Arc<Balancer>,
    pub(crate) points: Points,
    pub(crate) policies: PolicyFollower,
    roster: Roster,
    hold: Hold,
    inserts: Inserts,
}

impl Writing {
    pub(crate) fn new(node: &Arc<Node>, archive: &Arc<Archive>, tenure: Tenure) -> Self {
        let parts = Arc::new(Parts::new(Arc::clone(node), tenure.clone()));
        let balancer = Arc::new(Balancer::new(Arc::clone(node), tenure.clone()));
        Writing {
            node: Arc::clone(node),
            archive: Arc::clone(archive),
            moves: MoveRunner::new(Arc::clone(node), tenure.clone()),
            points: Points::default(),
            policies: PolicyFollower::new(Arc::clone(node)),
            roster: Roster::new(
                Arc::clone(node),
                tenure.clone(),
                Arc::clone(&parts),
                Arc::clone(&balancer),
            ),
            hold: Hold::new(Arc::clone(node), Arc::clone(&parts)),
            inserts: Inserts::default(),
            tenure,
            parts,
            balancer,
        }
    }

    /// The tasks begin when there is a second cell. Other nodes are answered from that moment.
    pub(crate) async fn run(&self, writers: &Writers) {
        if !writers.has_cells() {
            self.tenure.open();
        }
        while !writers.has_cells() {
            sleep(RECOVER_EVERY).await;
        }
        let of_cell = async {
            if self.node.shared.cell().is_main() {
                tokio::join!(self.rebalancer(writers).run(), self.point_maker(writers).run());
            } else {
                self.policies.run().await;
            }
        };
        tokio::join!(self.moves.run(&self.roster), self.parts.run(), of_cell);
    }

    pub(crate) async fn answer(&self, writers: &Writers, asker: CellName, question: OfWriter) -> Result<Bytes, Error> {
        let (node, roster) = (&*self.node, &self.roster);
        Ok(match question {
            OfWriter::Status => encode(&self.moves.status().await?),
            OfWriter::Sizes => encode(&synapse_shard_tables::sizes(&node.session().await?).await?),
            OfWriter::Readiness => encode(&Readiness::of(node, &self.tenure).await?),
            OfWriter::Send(shards, target) => encode(&self.moves.take_order(shards, target).await?),
            OfWriter::Cancel => encode(&self.moves.cancel()),
            OfWriter::Commits(question) => encode(&synapse_shard_span::answer(&*self.parts, asker, question).await?),
            OfWriter::Waits => encode(&(
                node.writer.lock_waits.read(Vec::new()).await?,
                node.writer.lock_waits.deadlocks(),
            )),
            OfWriter::OpenParts => encode(&self.parts.open_parts().await?),
            OfWriter::Settle(id, decision) => encode(&self.parts.settle_by_hand(id, decision).await?),
            OfWriter::Added(for_good) => encode(&roster.added(for_good).await?),
            OfWriter::Add(cell, capacity, confirm) => encode(&roster.add(cell, capacity, confirm).await?),
            OfWriter::Rebalance(change, confirm) => encode(&self.rebalancer(writers).answer(change, confirm).await?),
            OfWriter::Pause(paused) => encode(&self.balancer.change(|it| it.paused = paused).await?),
            OfWriter::Rebalancing => encode(&self.balancer.rebalancing().await?),
            OfWriter::Policies => encode(&self.policies.read().await?),
            OfWriter::Audit => encode(&Auditor { writers, roster }.run().await?),
            OfWriter::Contents(is_first) => encode(&Contents::read(node, is_first).await?),
            OfWriter::Keys(index, question) => encode(&duplicates::keys(node, &index, question).await?),
            OfWriter::Written(since) => encode(&self.inserts.written(node, since).await?),
            OfWriter::IdsMet(ahead) => encode(&ids::ids_met(node, &ahead).await?),
            OfWriter::Point(name) => encode(&self.point_maker(writers).make(name).await?),
            OfWriter::OfPoint(step) => self.hold.step(step).await?,
            OfWriter::Remove(cell, confirm) => encode(&roster.remove(cell, confirm).await?),
            OfWriter::Candidate(main, references) => encode(&self.candidate().obstacles(main, &references).await?),
            OfWriter::Passwords => encode(&candidate::passwords(node).await?),
            OfWriter::Follow(batch) => encode(&self.candidate().follow(&batch).await?),
            OfWriter::Compare(theirs, filter) => encode(&theirs.compare(Snapshot::take(&node.shared, &filter).await?)),
            OfWriter::Step(request, definitions) => {
                encode(&self.moves.step_as_target(asker, request, definitions).await?)
            }
        })
    }

    pub(crate) fn point_maker<'a>(&'a self, writers: &'a Writers) -> PointMaker<'a> {
        PointMaker {
            writers,
            roster: &self.roster,
            archive: &self.archive,
            points: &self.points,
        }
    }

    fn rebalancer<'a>(&'a self, writers: &'a Writers) -> Rebalancer<'a> {
        Rebalancer {
            writers,
            balancer: &self.balancer,
            roster: &self.roster,
        }
    }

    fn candidate(&self) -> Candidate<'_> {
        Candidate {
            node: &self.node,
            tenure: &self.tenure,
            parts: &self.parts,
        }
    }
}
