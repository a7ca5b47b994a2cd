//! The writer of another cell, as `borrow.sql` has it.

use synapse_engine_identity::CellName;
use synapse_shard_map::{Block, Borrowing, Loan, Set, Spare, SpareId, Stock, Want};

use super::lender;
use crate::cells::moves::Failure;
use crate::cells::writer::Writer;
use crate::cells::{Event, Mutant};

/// Changes the spare numbers, and returns when a quorum has that. A careless host does not wait.
async fn commit<T>(
    writer: &Writer,
    careless: Option<Mutant>,
    change: impl FnOnce(&mut Option<Spare>) -> T,
) -> Result<T, Failure> {
    writer.world.pause(5).await;
    let mut spare = writer.term.newest().spare;
    let result = change(&mut spare);
    let commit = (!writer.term.is_shut()).then(|| writer.term.commit(|database| database.spare = spare));
    let is_careless = careless.is_some_and(|mutant| writer.world.has(mutant));
    let stands = is_careless || writer.is_soon_certain(commit.ok_or(Failure)?).await;
    stands.then_some(result).ok_or(Failure)
}

/// Now and then `main` cannot be reached, although it has a writer.
fn main(writer: &Writer) -> Result<Writer, Failure> {
    Writer::asked(&writer.world, CellName::MAIN)
        .filter(|it| !writer.world.strikes(6) && it.term.number >= writer.term.sequence.term_of_main.get())
        .ok_or(Failure)
}

impl Borrowing for Writer {
    type Error = Failure;
    type Name = ();

    async fn borrow(&self, wants: &[Want<()>]) -> Result<Vec<Option<Block>>, Failure> {
        let lent = self.world.elsewhere(lender::lend(main(self)?, wants[0].clone()));
        Ok(vec![Some(lent.await.ok_or(Failure)??)])
    }

    async fn ask_for_spares(&self, had: Vec<((), Option<SpareId>)>) -> Result<Vec<Stock<()>>, Failure> {
        let new = self
            .world
            .elsewhere(lender::spares(main(self)?, self.cell().id, had[0].1));
        Ok(Vec::from_iter(
            new.await.ok_or(Failure)??.map(|spare| ((), Some(spare))),
        ))
    }

    async fn take(&self, loans: &[Loan<()>]) -> Result<Vec<SpareId>, Failure> {
        let (block, new) = (&self.term.sequence.block, loans[0].numbers);
        let is_passed = |spare: &Spare| !spare.is_used && spare.numbers.after < new.upto;
        let passed = self.term.newest().spare.filter(is_passed);
        if let Some(spare) = passed.filter(|_| !self.world.has(Mutant::PassedSpareKept)) {
            return Ok(vec![spare.id]);
        }
        match block.get() {
            Some((left, _)) if left.upto == new.after => block.set(Some((Block { upto: new.upto, ..left }, true))),
            Some((left, _)) if left.upto > new.after => return Ok(Vec::new()),
            Some(_) | None => block.set(Some((new, true))),
        }
        self.world.trace(self.number, format_args!("takes {:?}", loans[0]));
        (self.term.sequence.lent).update(|lent| lent + u32::from(!loans[0].is_spare));
        Ok(Vec::new())
    }

    async fn end_blocks(&self, _: Option<&[()]>) -> Result<(), Failure> {
        let block = &self.term.sequence.block;
        block.update(|block| block.map(|(left, _)| (left, false)));
        Ok(())
    }

    async fn hear_set(&self, (): &(), _: Set) -> Result<Option<i64>, Failure> {
        unreachable!("no client of this world sets the sequence")
    }

    async fn spares(&self) -> Result<Vec<Stock<()>>, Failure> {
        Ok(vec![((), self.term.newest().spare)])
    }

    async fn replace_spares(&self, gone: &[SpareId], new: &[((), Spare)]) -> Result<(), Failure> {
        let replace = |spare: &mut Option<Spare>| {
            let held = self.term.sequence.block.get().map_or(0, |(left, _)| left.upto);
            let new = new.first().map(|it| it.1).filter(|it| it.numbers.after >= held);
            *spare = new.or(spare.filter(|it| !gone.contains(&it.id)));
        };
        commit(self, None, replace).await
    }

    async fn use_spares(&self, blocks: &[(SpareId, Block)]) -> Result<Vec<SpareId>, Failure> {
        let &[(id, numbers)] = blocks else {
            unreachable!("the world has one sequence")
        };
        let take = |spare: &mut Option<Spare>| {
            let found = spare
                .as_mut()
                .filter(|it| (it.id, it.numbers.after) == (id, numbers.after));
            found
                .map(|it| (it.numbers.after, it.is_used) = (numbers.upto, true))
                .is_some()
        };
        let is_used = commit(self, Some(Mutant::SpareUsedEarly), take).await?;
        self.world.count(Event::SpareUsed, is_used);
        Ok(Vec::from_iter(is_used.then_some(id)))
    }

    async fn give_up_spares(&self, which: Option<(&[SpareId], &[()])>) -> Result<Vec<SpareId>, Failure> {
        let give_up = |spare: &mut Option<Spare>| {
            let mut used = spare.take_if(|it| which.is_none_or(|(ids, _)| ids.contains(&it.id)))?;
            used.numbers.after = used.numbers.upto;
            *spare = used.is_used.then_some(used);
            spare.map(|it| it.id)
        };
        Ok(Vec::from_iter(
            commit(self, Some(Mutant::ReturnedWithoutQuorum), give_up).await?,
        ))
    }
}
