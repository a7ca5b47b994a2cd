//! The law **a lock on a reference table holds wherever its transaction goes**. `engine/setup/sql/shard/locks.sql` is the servers' side.

use std::sync::atomic::Ordering::Relaxed;

use synapse_engine_identity::CellName;
use synapse_shard_relay::{Bound, Keep};

use super::{Branches, firsts};
use crate::span::ask::Failure;

const TAKE: &str = "SELECT synapse.take_locks($1)";

impl Branches<'_> {
    /// One cell after the other takes the locks that the transaction has in `main`.
    pub(in crate::span) async fn follow_locks(
        &mut self,
        cells: impl IntoIterator<Item = CellName>,
    ) -> Result<(), Failure> {
        let due = cells
            .into_iter()
            .filter_map(|it| Some((it, self.session.relay.take_reference_locks(it)?)));
        let due = Vec::from_iter(due);
        let (true, Some((_, question))) = (self.has_locks_to_spell(), due.first()) else {
            return Ok(());
        };
        self.binding(CellName::MAIN)?.run_aside(&Bound::of(question, &[]));
        let answers = self.rows_of_each(&[CellName::MAIN].into()).await?;
        let Some(locks) = answers.iter().flat_map(firsts).last().filter(|it| !it.is_empty()) else {
            return Ok(());
        };
        for (cell, _) in due {
            self.binding(cell)?.run_aside(&Bound::of(TAKE, &[locks]));
            self.answer(cell, Keep::Nothing).await?;
        }
        Ok(())
    }

    /// A writer of version 0.2.0 lacks the functions.
    fn has_locks_to_spell(&self) -> bool {
        let mut all = std::iter::once(&*self.active)
            .chain(&self.span.parked)
            .map(|it| &it.node_pools);
        all.clone().any(|it| it.cell.is_main()) && all.all(|it| it.proves_order.load(Relaxed))
    }
}
