//! The rules by which a cell's writer ends the prepared branches that no endpoint ends, and forgets its decisions.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use synapse_engine_identity::CellName;

use crate::{CommitKind, Id, PreparedBranch};

/// A cell's writer in one term. It has all that stands of earlier terms, and none of their prepared branches.
///
/// Any call may fail. A commit may then have happened, or may still happen. Each commit is provisional, but that of a
/// prepared branch of [`CommitKind::Final`].
pub trait Host {
    /// Why a call has failed.
    type Error;

    /// The writer's cell.
    fn cell(&self) -> CellName;
    /// The prepared branches whose rows this cell stores.
    fn stored(&self) -> impl Future<Output = Result<BTreeSet<PreparedBranch>, Self::Error>>;
    /// The branches that this server has prepared.
    fn prepared(&self) -> impl Future<Output = Result<BTreeSet<PreparedBranch>, Self::Error>>;
    /// Deletes the stored rows of the branches that have committed here, and returns those.
    fn sweep(&self) -> impl Future<Output = Result<BTreeSet<Id>, Self::Error>>;
    /// Commits a prepared branch, or rolls it back, unless it has ended. One that this cell decides is rolled back if
    /// it will never have a carrier.
    fn end(&self, branch: PreparedBranch, commits: bool) -> impl Future<Output = Result<(), Self::Error>>;
    /// Deletes a branch's stored rows. If it commits, the same transaction writes them into their tables. For a branch
    /// of [`CommitKind::Final`] it first has every member's transactions, and keeps other such commits out.
    fn take(&self, branch: PreparedBranch, commits: bool) -> impl Future<Output = Result<(), Self::Error>>;

    /// Which of these transactions have voted on this server, and have not ended.
    fn open(&self, ids: &[Id]) -> impl Future<Output = Result<BTreeSet<Id>, Self::Error>>;
    /// Which of these transactions are open or prepared on any member. Afterwards this writer has all that the members
    /// have committed, removed members included.
    fn open_anywhere(&self, ids: &[Id]) -> impl Future<Output = Result<BTreeSet<Id>, Self::Error>>;
    /// Fails while a former writer has asked to make a commit that cannot become void, and its outcome is not applied here.
    fn require_no_late_commit(&self) -> impl Future<Output = Result<(), Self::Error>>;
    /// The commits that this cell has decided, for each other cell that has a prepared branch of them.
    fn decisions(&self) -> impl Future<Output = Result<BTreeSet<(CellName, Id)>, Self::Error>>;
    /// Deletes these decisions.
    fn forget(&self, cell: CellName, ids: &[Id]) -> impl Future<Output = Result<(), Self::Error>>;

    /// Commits something with a quorum. So all that it has read stands, and it had no successor.
    fn confirm(&self) -> impl Future<Output = Result<(), Self::Error>>;
    /// Has [`answer`] run on a present or former writer of that cell.
    fn ask(&self, cell: CellName, question: Question) -> impl Future<Output = Result<Reply, Self::Error>>;
}

/// What one cell asks another about some commits.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Question {
    /// What has it decided?
    Decisions(Vec<Id>),
    /// Does it still store its prepared branches?
    #[serde(rename = "Parts")]
    Branches(Vec<Id>),
    /// What has it decided of commits of [`CommitKind::Final`]?
    FinalDecisions(Vec<Id>),
    /// What has it decided of commits of [`CommitKind::Carried`]?
    CarriedDecisions(Vec<Id>),
}

/// What a deciding cell knows of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// The commit stands.
    Committed,
    /// The commit will never happen, or the asker's prepared branch of it has ended long ago.
    Aborted,
}

/// What a cell says of its prepared branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stored {
    /// A later writer may still ask for the decision.
    Yes,
    /// None will.
    No,
}

/// An answer to a question. It has an entry for each commit of the question, but for those that are still open.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Reply {
    /// For all questions but [`Question::Branches`].
    pub decisions: BTreeMap<Id, Decision>,
    /// For [`Question::Branches`].
    pub branches: BTreeMap<Id, Stored>,
}

/// Answers the writer of another cell.
///
/// # Errors
/// When the host fails, or is no longer the writer.
pub async fn answer<H: Host>(host: &H, asker: CellName, question: Question) -> Result<Reply, H::Error> {
    let mut reply = Reply::default();
    match question {
        Question::Decisions(ids) => {
            let open = host.open(&ids).await?;
            reply.decisions = decisions(host, asker, ids, &open).await?;
        }
        Question::FinalDecisions(ids) => {
            let decided = host.decisions().await?;
            let open = match ids.iter().all(|id| decided.contains(&(asker, *id))) {
                true => BTreeSet::new(),
                false => host.open_anywhere(&ids).await?,
            };
            reply.decisions = decisions(host, asker, ids, &open).await?;
        }
        Question::CarriedDecisions(ids) => {
            host.require_no_late_commit().await?;
            let open = host.open(&ids).await?;
            reply.decisions = decisions(host, asker, ids, &open).await?;
        }
        Question::Branches(ids) => {
            let stored = BTreeSet::from_iter(host.stored().await?.iter().map(|branch| branch.id));
            let of = |id| (id, if stored.contains(&id) { Stored::Yes } else { Stored::No });
            reply.branches = ids.into_iter().map(of).collect();
        }
    }
    host.confirm().await.map(|()| reply)
}

/// `open` was read before: a transaction that is not open has left its row, or never will.
async fn decisions<H: Host>(
    host: &H,
    asker: CellName,
    ids: Vec<Id>,
    open: &BTreeSet<Id>,
) -> Result<BTreeMap<Id, Decision>, H::Error> {
    let decided = host.decisions().await?;
    let of = |id| match decided.contains(&(asker, id)) {
        true => (id, Decision::Committed),
        false => (id, Decision::Aborted),
    };
    Ok(ids.into_iter().filter(|id| !open.contains(id)).map(of).collect())
}

/// The law **a decision outlives its prepared branches**. A writer calls it regularly.
///
/// # Errors
/// The first failure. It has tried the other cells all the same.
pub async fn forget<H: Host>(host: &H) -> Result<(), H::Error> {
    let mut outcome = Ok(());
    for (cell, ids) in grouped(host.decisions().await?) {
        let forgotten = async {
            let branches = host.ask(cell, Question::Branches(ids)).await?.branches.into_iter();
            let ended = Vec::from_iter(branches.filter_map(|(id, stored)| (stored == Stored::No).then_some(id)));
            match ended.is_empty() {
                true => Ok(()),
                false => host.forget(cell, &ended).await,
            }
        };
        outcome = outcome.and(forgotten.await);
    }
    outcome
}

/// Ends a cell's prepared branches. A term has one.
#[derive(Debug, Default)]
pub struct Settler {
    /// The branches that were prepared at its last look. The others most likely have their endpoint.
    seen: BTreeSet<PreparedBranch>,
}

impl Settler {
    /// Asks for the decisions on the prepared branches that nobody else ends, and on this one, and ends them. Returns
    /// those that are left. A writer takes no client before there have once been none.
    ///
    /// # Errors
    /// The first failure. It has tried the prepared branches of other deciding cells all the same.
    pub async fn settle<H: Host>(
        &mut self,
        host: &H,
        urgent: Option<Id>,
    ) -> Result<BTreeSet<PreparedBranch>, H::Error> {
        let (mut left, prepared) = Self::look(host).await?;
        let seen = std::mem::replace(&mut self.seen, prepared.clone());
        let is_due =
            |branch: &&PreparedBranch| !prepared.contains(branch) || seen.contains(branch) || Some(branch.id) == urgent;
        let mut outcome = Ok(());
        let due = left
            .iter()
            .filter(is_due)
            .map(|branch| ((branch.deciding_cell, branch.kind), branch.id));
        for ((deciding_cell, kind), ids) in grouped(due) {
            let ended = async {
                let decisions = match kind {
                    // The endpoint has prepared it after all other branches were stored.
                    CommitKind::Carried if deciding_cell == host.cell() => {
                        ids.into_iter().map(|id| (id, Decision::Committed)).collect()
                    }
                    CommitKind::Carried => {
                        host.ask(deciding_cell, Question::CarriedDecisions(ids))
                            .await?
                            .decisions
                    }
                    CommitKind::Final => host.ask(deciding_cell, Question::FinalDecisions(ids)).await?.decisions,
                    CommitKind::Rows => host.ask(deciding_cell, Question::Decisions(ids)).await?.decisions,
                };
                for (id, decision) in decisions {
                    let branch = PreparedBranch {
                        id,
                        deciding_cell,
                        kind,
                    };
                    if Self::end(host, branch, prepared.contains(&branch), decision).await? {
                        left.remove(&branch);
                    }
                }
                Ok(())
            };
            outcome = outcome.and(ended.await);
        }
        outcome.map(|()| left)
    }

    /// Ends a prepared branch whose deciding cell is lost, as an operator says. Returns whether it has.
    ///
    /// # Errors
    /// When the host fails.
    pub async fn settle_by_hand<H: Host>(&mut self, host: &H, id: Id, decision: Decision) -> Result<bool, H::Error> {
        let (left, prepared) = Self::look(host).await?;
        match left.into_iter().find(|branch| branch.id == id) {
            Some(branch) => Self::end(host, branch, prepared.contains(&branch), decision).await,
            None => Ok(false),
        }
    }

    /// The branches that have not committed here, and those of them that are prepared.
    async fn look<H: Host>(host: &H) -> Result<(BTreeSet<PreparedBranch>, BTreeSet<PreparedBranch>), H::Error> {
        // In this order: a branch is prepared before it is stored, and has committed before it ceases to be prepared.
        let (stored, prepared, committed) = (host.stored().await?, host.prepared().await?, host.sweep().await?);
        let left = stored.union(&prepared).filter(|branch| !committed.contains(&branch.id));
        Ok((left.copied().collect(), prepared))
    }

    /// Returns false while a former writer has it prepared. That one rolls it back, unless its endpoint comes first.
    async fn end<H: Host>(
        host: &H,
        branch: PreparedBranch,
        is_prepared: bool,
        decision: Decision,
    ) -> Result<bool, H::Error> {
        match (is_prepared, decision) {
            (true, Decision::Committed) => host.end(branch, true).await?,
            (true, Decision::Aborted) => {
                // A restore that has a void decision would write the stored rows over what was committed after the rollback.
                host.take(branch, false).await?;
                host.end(branch, false).await?;
            }
            (false, Decision::Committed) if branch.kind == CommitKind::Final => {
                if !host.open_anywhere(&[branch.id]).await?.is_empty() {
                    return Ok(false);
                } else if !host.sweep().await?.contains(&branch.id) {
                    host.take(branch, true).await?;
                }
            }
            (false, _) => host.take(branch, decision == Decision::Committed).await?,
        }
        Ok(true)
    }
}

fn grouped<K: Ord>(all: impl IntoIterator<Item = (K, Id)>) -> BTreeMap<K, Vec<Id>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    all.into_iter()
        .for_each(|(key, id)| groups.entry(key).or_default().push(id));
    groups
}
