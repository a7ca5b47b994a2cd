//! A cell's writer in one term. It is the host of [`parts`](super::parts) and of [`moves`](super::moves).

use std::rc::Rc;

use synapse_engine_identity::CellName;
use synapse_shard_map::{Mover, ShardSet};
use synapse_shard_twophase::{Settler, forget};

use super::cell::{Cell, Gate, Term};
use super::database::shards;
use super::world::{Workload, World};
use super::{Mutant, feed, loans};
use crate::tasks::Owner;

#[derive(Clone)]
pub(super) struct Writer {
    pub(super) world: Rc<World>,
    pub(super) term: Rc<Term>,
    pub(super) number: usize,
    /// Whether it answers without a commit.
    pub(super) is_careless: bool,
}

/// Starts the work of a cell's new term. Its errors are those that the world has put in, and the laws judge what they leave.
pub(super) fn begin(world: &Rc<World>, cell: usize) {
    let writer = Writer::present(world, cell);
    writer.term.sequence.term_of_main.set(world.cells[0].term().number);
    let daemon = Owner::Daemon(writer.term.node.number as usize);
    if world.runs(Workload::Moves) {
        world.tasks.spawn(daemon, writer.clone().move_shards());
    }
    if world.runs(Workload::Loans) {
        world.tasks.spawn(daemon, loans::keep(writer.clone()));
    }
    if world.runs(Workload::Feed) && cell == 0 {
        world.tasks.spawn(daemon, feed::keep(writer.clone()));
    }
    world.tasks.spawn(daemon, writer.clone().settle_parts());
    world.tasks.spawn(daemon, writer.forget_decisions());
}

impl Writer {
    /// Whom a request reaches: the cell's writer, or now and then the one before.
    pub(super) fn asked(world: &Rc<World>, cell: CellName) -> Option<Self> {
        let mut writer = Writer::present(world, world.number(cell));
        if world.strikes(30) {
            writer.term = Rc::clone(world.cells[writer.number].terms.borrow().iter().nth_back(1)?);
        }
        Some(writer).filter(|it| !it.term.is_shut())
    }

    pub(super) fn cell(&self) -> &Cell {
        &self.world.cells[self.number]
    }

    pub(super) async fn is_soon_certain(&self, commit: usize) -> bool {
        self.world.soon(|| self.term.certain.get() >= commit).await
    }

    pub(super) fn present(world: &Rc<World>, number: usize) -> Self {
        Writer {
            world: Rc::clone(world),
            term: world.cells[number].term(),
            number,
            is_careless: false,
        }
    }

    /// A former writer goes on for a while.
    pub(super) fn goes_on(&self) -> bool {
        !self.term.is_shut() && (self.term.is_present() || self.world.choose(8) > 0)
    }

    async fn settle_parts(self) {
        let (term, mut settler) = (&self.term, Settler::default());
        let mut is_settled = self.world.has(Mutant::GateOpensFirst);
        while self.goes_on() {
            if is_settled && term.gate.get() == Gate::Settling {
                self.world
                    .trace(self.number, format_args!("term {} opens", term.number));
                term.gate.set(Gate::Open);
            }
            self.world.pause(if is_settled { 150 } else { 20 }).await;
            is_settled |= settler
                .settle(&self, term.urgent.take())
                .await
                .is_ok_and(|left| left.is_empty());
        }
    }

    async fn forget_decisions(self) {
        while self.goes_on() {
            self.world.pause(150).await;
            forget(&self).await.ok();
        }
    }

    async fn move_shards(self) {
        let (world, mut mover) = (&self.world, Mover::new(&self));
        while self.goes_on() {
            mover.recover().await.ok();
            world.pause(60).await;
            if world.strikes(4) {
                let (serves, _under_way) = (self.term.newest().placement.serves, world.under_way());
                let is_sent = |shard: &_| world.choose(16) < if serves.contains(*shard) { 9 } else { 1 };
                let shards = ShardSet::from_iter(shards().filter(is_sent));
                let target = (self.number + 1 + world.choose(2 * world.cells.len() - 1)) % world.cells.len();
                mover.send(shards, world.cells[target].id).await.ok();
            }
        }
    }
}
