//! The writer of another cell gets blocks for its sessions, and keeps its spare numbers.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::lock::Mutex;

use super::{Block, Recall, Returned, Set, Spare, SpareId, Stock, Want};

/// A cell's writer in one term. Any call may fail. A commit or a request may then have happened, or may still happen.
pub trait Borrowing {
    /// Why a call has failed.
    type Error;
    /// Names a sequence in every cell.
    type Name: Clone + Ord;

    /// Has a present or former writer of `main` draw and reserve these numbers. `None` where the cell has to ask again.
    fn borrow(&self, wants: &[Want<Self::Name>]) -> impl Future<Output = Result<Vec<Option<Block>>, Self::Error>>;
    /// Names to `main` the spare numbers that were not used. It answers for each sequence for which it has others on record, or
    /// none: it has passed the earlier ones, and here are new ones.
    fn ask_for_spares(
        &self,
        had: Vec<(Self::Name, Option<SpareId>)>,
    ) -> impl Future<Output = Result<Vec<Stock<Self::Name>>, Self::Error>>;

    /// Lets sessions draw from these blocks, unless spare numbers that were not used lie below one. Returns those.
    fn take(&self, loans: &[Loan<Self::Name>]) -> impl Future<Output = Result<Vec<SpareId>, Self::Error>>;
    /// Statements that begin afterwards draw from no present block of these sequences, or of any.
    fn end_blocks(&self, names: Option<&[Self::Name]>) -> impl Future<Output = Result<(), Self::Error>>;
    /// Ends the block of a sequence that was set, and returns [`Returned::highest_id`].
    fn hear_set(&self, name: &Self::Name, set: Set) -> impl Future<Output = Result<Option<i64>, Self::Error>>;

    /// The sequences that should have spare numbers or do.
    fn spares(&self) -> impl Future<Output = Result<Vec<Stock<Self::Name>>, Self::Error>>;
    /// Leaves out new ones that lie below a block. Returns when a quorum has that, as do the next two.
    fn replace_spares(
        &self,
        gone: &[SpareId],
        new: &[(Self::Name, Spare)],
    ) -> impl Future<Output = Result<(), Self::Error>>;
    /// Takes each of these blocks that is still the first of those spare numbers, in one commit. Returns their ids.
    fn use_spares(&self, blocks: &[(SpareId, Block)]) -> impl Future<Output = Result<Vec<SpareId>, Self::Error>>;
    /// No further number is taken from the spare ones with these ids or sequences, or from any. Returns those that were used.
    fn give_up_spares(
        &self,
        which: Option<(&[SpareId], &[Self::Name])>,
    ) -> impl Future<Output = Result<Vec<SpareId>, Self::Error>>;
}

/// What the sessions of a cell ask of one sequence.
#[derive(Clone, Debug)]
pub struct Need<Name> {
    /// What `main` is asked for.
    pub want: Want<Name>,
    /// The sequence's `INCREMENT`.
    pub step: i64,
    /// Whether its numbers have to follow time exactly. No spare ones do.
    pub is_exact: bool,
    /// The cell's spare numbers of it.
    pub spare: Option<Spare>,
    /// So many of the wanted numbers are for sessions that take no spare ones.
    pub of_main: i64,
    /// An id that a row has got from elsewhere. The cell's later numbers lie above it.
    pub given: Option<i64>,
}

/// A block for the sessions.
#[derive(Clone, Debug)]
pub struct Loan<Name> {
    /// The sequence.
    pub name: Name,
    /// It extends the present block if it begins where that ends.
    pub numbers: Block,
    /// Whether only the statements may use it that have asked for it.
    pub is_exact: bool,
    /// If not, `main` has just lent it, and has heard of all numbers of this cell.
    pub is_spare: bool,
}

/// Whether `main` has answered.
#[derive(Debug)]
pub enum Reached<E> {
    /// It has, or was not asked.
    Yes,
    /// Why it has not.
    No(E),
}

/// What has happened while an answer of `main` was under way, which may make that void.
#[derive(Debug)]
struct Ends<Name> {
    /// How often blocks were ended.
    of_blocks: u64,
    /// The spare numbers that were recalled since the last renewal began.
    recalled: BTreeSet<SpareId>,
    /// The sequences that were set back since then, or have had a given id.
    changed: BTreeSet<Name>,
}

/// The laws: **no number is lent twice**, and **a tenant's ids ascend**, also over a move and any failover. A term has one.
///
/// One cell can draw for the rows of others. Before that, `main` has to have heard of the spare numbers that these have used, and
/// afterwards of those that the drawing cell has used. A loan that is not [spare](Loan::is_spare) shows that. The drawing cell
/// begins with such a loan, and the others name the ids as [given](Need::given) before they commit.
#[derive(Debug)]
pub struct Borrower<Name> {
    /// Held while blocks or spare numbers come or go.
    ends: Mutex<Ends<Name>>,
    renewing: Mutex<()>,
}

impl<Name> Default for Borrower<Name> {
    fn default() -> Self {
        let ends = Ends {
            of_blocks: 0,
            recalled: BTreeSet::new(),
            changed: BTreeSet::new(),
        };
        Borrower {
            ends: Mutex::new(ends),
            renewing: Mutex::default(),
        }
    }
}

impl<Name: Clone + Ord> Borrower<Name> {
    /// Gets blocks from `main`, or else from the spare numbers. A session that gets none asks again. One call runs at a time.
    ///
    /// # Errors
    /// When the cell's own server fails.
    pub async fn serve<H: Borrowing<Name = Name>>(
        &self,
        host: &H,
        needs: Vec<Need<Name>>,
    ) -> Result<Reached<H::Error>, H::Error> {
        // `main` would lend lower numbers, until it has heard of these.
        let (mut on_spare, usual): (Vec<_>, Vec<_>) = needs
            .iter()
            .partition(|need| need.spare.is_some_and(|spare| spare.is_used));
        let (before, mut reached, mut lent) = (self.ends.lock().await.of_blocks, Reached::Yes, Vec::new());
        if !usual.is_empty() {
            let wants = Vec::from_iter(usual.iter().map(|need| need.want.clone()));
            match host.borrow(&wants).await {
                Ok(blocks) => lent.extend(usual.iter().zip(blocks).filter_map(|(need, it)| Some(need.loan(it?)))),
                Err(error) => {
                    on_spare.extend(usual);
                    reached = Reached::No(error);
                }
            }
        }
        if !self.take(host, before, &lent).await? {
            lent.clear();
        }
        let unlent = (needs.iter()).filter(|need| !lent.iter().any(|loan| loan.name == need.want.name));
        let given = unlent.filter_map(|need| Some((need.want.name.clone(), need.given?)));
        self.pass(host, given.collect()).await?;
        let wanted = Vec::from_iter(on_spare.iter().filter_map(|need| need.spare_numbers()));
        let used = match wanted.is_empty() {
            true => Vec::new(),
            false => host.use_spares(&wanted).await?,
        };
        let (mut spare, mut ended) = (Vec::new(), Vec::new());
        for need in on_spare {
            match need.spare_numbers() {
                Some((id, numbers)) if used.contains(&id) => spare.push(Loan {
                    is_spare: true,
                    ..need.loan(numbers)
                }),
                Some(_) | None => ended.push(need.want.name.clone()),
            }
        }
        if !ended.is_empty() {
            host.end_blocks(Some(&ended)).await?;
        }
        self.take(host, before, &spare).await?;
        Ok(reached)
    }

    /// Returns false if blocks were ended since `before`, which makes these void.
    async fn take<H: Borrowing<Name = Name>>(
        &self,
        host: &H,
        before: u64,
        loans: &[Loan<Name>],
    ) -> Result<bool, H::Error> {
        let ends = self.ends.lock().await;
        if ends.of_blocks == before && !loans.is_empty() {
            let passed = host.take(loans).await?;
            // The next writer would not know that they lie below.
            if !passed.is_empty() {
                host.replace_spares(&passed, &[]).await?;
                host.take(loans).await?;
            }
        }
        Ok(ends.of_blocks == before)
    }

    /// Leaves the cell no number below these ids, without `main`.
    async fn pass<H: Borrowing<Name = Name>>(&self, host: &H, given: BTreeMap<Name, i64>) -> Result<(), H::Error> {
        if given.is_empty() {
            return Ok(());
        }
        let (mut ends, names) = (self.ends.lock().await, Vec::from_iter(given.keys().cloned()));
        ends.changed.extend(names.iter().cloned());
        host.end_blocks(Some(&names)).await?;
        let is_below = |(name, spare): Stock<Name>| {
            let Spare { id, numbers, .. } = spare?;
            (numbers.after < numbers.upto.min(*given.get(&name)?)).then_some(id)
        };
        let below = Vec::from_iter(host.spares().await?.into_iter().filter_map(is_below));
        if !below.is_empty() {
            host.give_up_spares(Some((&below, &[]))).await?;
        }
        Ok(())
    }

    /// Replaces the spare numbers that were used, are missing, or no longer lie ahead. Returns false if it has to run again.
    ///
    /// # Errors
    /// When `main` does not answer, or the host fails.
    pub async fn renew_spares<H: Borrowing<Name = Name>>(&self, host: &H) -> Result<bool, H::Error> {
        let _alone = self.renewing.lock().await;
        {
            let mut ends = self.ends.lock().await;
            ends.recalled.clear();
            ends.changed.clear();
        }
        let had = host.spares().await?;
        if had.is_empty() {
            return Ok(true);
        }
        let unused = |spare: Option<Spare>| spare.filter(|it| !it.is_used).map(|it| it.id);
        let named = had.iter().map(|(name, spare)| (name.clone(), unused(*spare)));
        let answer = BTreeMap::from_iter(host.ask_for_spares(named.collect()).await?);
        let ends = self.ends.lock().await;
        let gone = had.iter().filter(|(name, _)| answer.contains_key(name));
        let gone = Vec::from_iter(gone.filter_map(|(_, spare)| Some(spare.as_ref()?.id)));
        let (void, new): (Vec<_>, Vec<_>) = (answer.into_iter())
            .filter_map(|(name, spare)| Some((name, spare?)))
            .partition(|(name, spare)| ends.recalled.contains(&spare.id) || ends.changed.contains(name));
        if !gone.is_empty() || !new.is_empty() {
            host.replace_spares(&gone, &new).await?;
        }
        Ok(void.is_empty())
    }

    /// Answers `main`. [`Borrower::renew_spares`] should follow.
    ///
    /// # Errors
    /// When no quorum knows that the spare numbers are given up.
    pub async fn give_back<H: Borrowing<Name = Name>>(
        &self,
        host: &H,
        recalls: &[Recall<Name>],
    ) -> Result<Vec<Returned>, H::Error> {
        let mut ends = self.ends.lock().await;
        ends.of_blocks += u64::from(recalls.iter().any(|recall| recall.set.is_some()));
        let ids = Vec::from_iter(recalls.iter().filter_map(|recall| recall.spare));
        let set_back = recalls
            .iter()
            .filter(|recall| recall.set.is_some_and(|set| set.is_back));
        let set_back = Vec::from_iter(set_back.map(|recall| recall.name.clone()));
        ends.recalled.extend(&ids);
        ends.changed.extend(set_back.iter().cloned());
        let (used, mut all) = (host.give_up_spares(Some((&ids, &set_back))).await?, Vec::new());
        for recall in recalls {
            // `main` goes on above all that it has lent, if a transaction keeps the sequence here.
            let heard = match recall.set {
                Some(set) => host.hear_set(&recall.name, set).await.ok(),
                None => None,
            };
            all.push(Returned {
                is_unused: recall.spare.is_some_and(|id| !used.contains(&id)),
                has_heard: heard.is_some(),
                highest_id: heard.flatten(),
            });
        }
        Ok(all)
    }

    /// Shards are about to leave. When it returns, `main` lends only numbers above their ids.
    ///
    /// # Errors
    /// When the cell has used spare numbers, and `main` does not answer.
    pub async fn before_giving<H: Borrowing<Name = Name>>(&self, host: &H) -> Result<(), H::Error> {
        let spares = host.spares().await?;
        if spares.iter().any(|(_, spare)| spare.is_some_and(|it| it.is_used)) {
            self.renew_spares(host).await?;
        }
        Ok(())
    }

    /// Shards are about to come. When it returns, the cell has no number that may be below their ids.
    ///
    /// # Errors
    /// When the host fails.
    pub async fn before_taking<H: Borrowing<Name = Name>>(&self, host: &H) -> Result<(), H::Error> {
        // The shards take no writes meanwhile, so it does without spare numbers rather than wait for `main`.
        let are_ahead = self.renew_spares(host).await.is_ok();
        let mut ends = self.ends.lock().await;
        ends.of_blocks += 1;
        if !are_ahead {
            host.give_up_spares(None).await?;
        }
        host.end_blocks(None).await
    }
}

impl<Name: Clone> Need<Name> {
    fn loan(&self, numbers: Block) -> Loan<Name> {
        Loan {
            name: self.want.name.clone(),
            numbers,
            is_exact: self.is_exact,
            is_spare: false,
        }
    }

    /// The first of the spare numbers.
    fn spare_numbers(&self) -> Option<(SpareId, Block)> {
        let count = self.want.count - self.of_main;
        let Spare { id, numbers, .. } = self.spare.filter(|_| !self.is_exact && count > 0)?;
        let wanted = numbers.after.saturating_add(count.saturating_mul(self.step));
        let extended = (self.want.extension).filter(|it| it.after == numbers.after && self.of_main == 0);
        let upto = extended.map_or(wanted, |it| it.upto.max(wanted)).min(numbers.upto);
        (upto > numbers.after).then_some((id, Block { upto, ..numbers }))
    }
}
