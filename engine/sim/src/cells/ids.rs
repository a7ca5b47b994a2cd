//! One sequence of the last cell. Each write of a row stands for the import of an id: the number of its bit.

use std::collections::BTreeSet;
use std::rc::Rc;

use synapse_engine_identity::CellName;
use synapse_shard_map::{IdWatch, Sequences};

use super::Mutant;
use super::cell::{Cell, Term};
use super::world::World;

struct Node(Rc<World>);

pub(super) async fn watch(world: Rc<World>) {
    let (cells, own) = (world.cells.iter().map(|it| it.id).collect(), world.cells.last());
    let (own, node, mut watch) = (
        own.expect("there are some"),
        Node(Rc::clone(&world)),
        IdWatch::default(),
    );
    loop {
        world.pause(if world.is_calm() { 50 } else { 1_500 }).await;
        let looked = watch.look(&node, own.id, &cells).await;
        node.pass_rows_of(&own.term());
        world.looks.update(|count| count + usize::from(looked.is_ok()));
    }
}

impl Node {
    async fn writer(&self, cell: CellName) -> Result<(usize, Rc<Term>), ()> {
        self.0.pause(10).await;
        let cell: &Cell = self.0.cells.iter().find(|it| it.id == cell).ok_or(())?;
        let number = cell.terms.borrow().len();
        (!self.0.strikes(10)).then(|| (number, cell.term())).ok_or(())
    }

    fn pass_rows_of(&self, term: &Term) {
        self.0.sequence.update(|before| before.max(term.newest().highest_id()));
    }
}

impl Sequences for Node {
    type Error = ();
    type Name = ();
    /// The number of a term, and a commit.
    type Mark = (usize, usize);

    async fn written(&self, cell: CellName, since: Option<Self::Mark>) -> Result<(Self::Mark, Vec<()>), ()> {
        let (number, term) = self.writer(cell).await?;
        let since = since.filter(|(of, _)| *of == number);
        let is_written = since.is_none_or(|(_, commit)| term.at(commit).rows != term.newest().rows);
        Ok(((number, term.end()), Vec::from_iter(is_written.then_some(()))))
    }

    async fn pass(&self, cell: CellName, _: &BTreeSet<()>) -> Result<(), ()> {
        let (_, term) = self.writer(cell).await?;
        if !self.0.has(Mutant::OwnCellAsked) {
            self.pass_rows_of(&term);
        }
        Ok(())
    }
}
