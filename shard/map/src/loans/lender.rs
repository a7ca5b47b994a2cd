//! The writer of `main` recalls what stands in the way of a reservation.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use synapse_engine_identity::CellName;

use super::{Recall, Recalls, Returned, SpareId};

/// The sequences of the writer of `main`, between the plan of a reservation and its commit. Any call may fail.
pub trait Lending {
    /// Why a call has failed.
    type Error;
    /// Names a sequence in every cell.
    type Name: Clone + Ord;

    /// The spare numbers that the plan reaches, and all cells for a sequence that was set. These spare numbers are not sent to
    /// their cells any more.
    fn recalls(&self) -> impl Future<Output = Result<Recalls<Self::Name>, Self::Error>>;
    /// Has [`Borrower::give_back`](crate::Borrower::give_back) run on a present or former writer of that cell.
    fn recall(
        &self,
        cell: CellName,
        recalls: &[Recall<Self::Name>],
    ) -> impl Future<Output = Result<Vec<Returned>, Self::Error>>;
    /// Moves the sequence. A transaction that has drawn a number which it leaps over must not commit.
    fn settle(&self, name: &Self::Name, settled: &Settled) -> impl Future<Output = Result<(), Self::Error>>;
}

/// How a sequence goes on after a recall.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settled {
    /// The spare numbers that it may give.
    pub returned: Vec<SpareId>,
    /// Whether it leaps over all other spare numbers.
    pub skips: bool,
    /// Where the application has set it.
    pub set_at: Option<i64>,
    /// It goes on above this number.
    pub floor: Option<i64>,
}

/// When it returns, no cell has a number of the planned reservation, or will use one.
///
/// # Errors
/// When the host fails. The reservation must not count then. A cell that does not answer is no error.
pub async fn make_room<H: Lending>(host: &H) -> Result<(), H::Error> {
    let by_cell = host.recalls().await?;
    let answers = join_all(by_cell.iter().map(|(cell, recalls)| host.recall(*cell, recalls))).await;
    let mut all = BTreeMap::<_, Settled>::new();
    for (recalls, answer) in by_cell.values().zip(answers) {
        let mut answer = answer.unwrap_or_default().into_iter();
        for recall in recalls {
            all.entry(&recall.name)
                .or_default()
                .hear(recall, answer.next().unwrap_or_default());
        }
    }
    for (name, settled) in all {
        host.settle(name, &settled).await?;
    }
    Ok(())
}

impl Settled {
    fn hear<Name>(&mut self, recall: &Recall<Name>, returned: Returned) {
        self.returned.extend(recall.spare.filter(|_| returned.is_unused));
        self.skips |= recall.spare.is_some() && !returned.is_unused;
        if let Some(set) = recall.set {
            let unknown = (set.is_back && !returned.has_heard).then_some(set.again.upto);
            (self.set_at, self.floor) = (Some(set.again.after), self.floor.max(returned.highest_id).max(unknown));
        }
    }
}
