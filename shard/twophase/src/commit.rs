//! The endpoint's steps of a commit. If it stops anywhere, the writers end what is left.

use futures_util::future::join_all;
use synapse_engine_identity::CellName;

use crate::{CommitKind, Id, PreparedBranch};

/// The open transaction in one cell, on a connection that can be lost at any moment.
pub trait Branch {
    /// Why a step has failed.
    type Error;

    /// The branch's cell.
    fn cell(&self) -> CellName;
    /// Runs what the transaction has deferred, and says what its commit would be. From now on its server finds it open by
    /// this id.
    fn vote(&mut self, id: Id) -> impl Future<Output = Result<Vote, Self::Error>>;
    /// Whether all members of its cell know carriers.
    fn carries(&self) -> bool;
    /// Prepares it. Returns when a quorum of its cell has its rows.
    fn prepare(&mut self, prepared: PreparedBranch) -> impl Future<Output = Result<(), Self::Error>>;
    /// Commits it, together with the decision for the prepared branches of these cells.
    fn decide(&mut self, prepared: PreparedBranch, others: &[CellName]) -> impl Future<Output = Outcome<Self::Error>>;
    /// Commits the prepared branch. Returns when clients of its cell see it.
    fn finish(&mut self, prepared: PreparedBranch) -> impl Future<Output = ()>;
    /// Whether its server may have written the commit that [`Branch::decide`] has called aborted.
    fn may_be_void(&self) -> bool;
    /// Has its cell's writer end the prepared branch, and leaves nothing to roll back.
    fn leave_to_writer(&mut self, prepared: PreparedBranch) -> impl Future<Output = ()>;
    /// Commits a branch that has only read.
    fn release(&mut self) -> impl Future<Output = ()>;
    /// Rolls back what is open or prepared, as far as it can.
    fn roll_back(&mut self) -> impl Future<Output = ()>;
}

/// What a branch's commit would be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vote {
    /// The branch has only read.
    Nothing,
    /// The commit is void unless it reaches a quorum.
    Provisional,
    /// The commit cannot be undone, as a schema change cannot.
    Final,
}

/// What has become of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome<E> {
    /// No failover takes it back.
    Committed,
    /// No cell has anything of it, or ever will.
    Aborted(E),
    /// All cells will have it, or none.
    Unknown(E),
}

/// Of the cells that have written, `main` decides, or else the first. Only `main` has what cannot be prepared, such as notifications
/// and temporary tables.
pub fn deciding_cell(writers: impl Iterator<Item = CellName>) -> Option<CellName> {
    writers.min_by_key(|cell| !cell.is_main())
}

/// Commits a transaction.
pub async fn commit<B: Branch>(id: Id, branches: &mut [B]) -> Outcome<B::Error> {
    let votes = join_all(branches.iter_mut().map(|branch| branch.vote(id))).await;
    let votes: Vec<Vote> = match votes.into_iter().collect() {
        Ok(votes) => votes,
        Err(why) => {
            join_all(branches.iter_mut().map(Branch::roll_back)).await;
            return Outcome::Aborted(why);
        }
    };
    let (mut writers, mut readers) = (Vec::new(), Vec::new());
    let is_final = votes.contains(&Vote::Final);
    for (branch, vote) in branches.iter_mut().zip(votes) {
        if vote == Vote::Nothing {
            &mut readers
        } else {
            &mut writers
        }
        .push(branch);
    }
    let kind = match (is_final, writers.iter().all(|branch| branch.carries())) {
        (false, _) => CommitKind::Rows,
        (true, true) => CommitKind::Carried,
        (true, false) => CommitKind::Final,
    };
    let deciding = deciding_cell(writers.iter().map(|branch| branch.cell()));
    writers.sort_by_key(|branch| Some(branch.cell()) != deciding);
    let outcome = match writers.split_first_mut() {
        Some((deciding_branch, others)) => two_phases(id, kind, *deciding_branch, others).await,
        None => Outcome::Committed,
    };
    // They end last. Otherwise an advisory lock would be free before the rows that it guards are visible.
    match outcome {
        Outcome::Committed => join_all(readers.into_iter().map(Branch::release)).await,
        Outcome::Aborted(_) => join_all(writers.into_iter().chain(readers).map(Branch::roll_back)).await,
        Outcome::Unknown(_) => join_all(readers.into_iter().map(Branch::roll_back)).await,
    };
    outcome
}

async fn two_phases<B: Branch>(
    id: Id,
    kind: CommitKind,
    deciding_branch: &mut B,
    others: &mut [&mut B],
) -> Outcome<B::Error> {
    let prepared = PreparedBranch {
        id,
        deciding_cell: deciding_branch.cell(),
        kind,
    };
    let outcomes = join_all(others.iter_mut().map(|branch| branch.prepare(prepared))).await;
    if let Some(why) = outcomes.into_iter().find_map(Result::err) {
        return Outcome::Aborted(why);
    }
    let cells = Vec::from_iter(others.iter().map(|branch| branch.cell()));
    let outcome = deciding_branch.decide(prepared, &cells).await;
    if matches!(outcome, Outcome::Committed) {
        join_all(others.iter_mut().map(|branch| branch.finish(prepared))).await;
    } else if matches!(outcome, Outcome::Aborted(_)) && kind == CommitKind::Rows && deciding_branch.may_be_void() {
        // An archive may have that decision. Only a writer can drop the stored rows before their locks are free.
        join_all(others.iter_mut().map(|branch| branch.leave_to_writer(prepared))).await;
    }
    outcome
}
