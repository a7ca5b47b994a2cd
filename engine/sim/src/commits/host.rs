//! A cell's writer as `shard/span` sees it. The mutants are here, so the protocol has no switch for them.

use std::collections::BTreeSet;
use std::rc::Rc;

use synapse_engine_identity::CellName;
use synapse_shard_span::{Decision, Host, Id, Part, Question, Reply, answer};

use super::Mutant;
use super::cell::{Change, Database, Node, Set, Term, bit, ids};
use super::world::World;

pub(super) struct Writer {
    pub(super) world: Rc<World>,
    pub(super) term: Rc<Term>,
    cell: usize,
    /// Whether it answers without a commit.
    is_careless: bool,
}

impl Writer {
    pub(super) fn present(world: &Rc<World>, cell: usize) -> Self {
        Writer {
            world: Rc::clone(world),
            term: world.cells[cell].term(),
            cell,
            is_careless: false,
        }
    }

    /// Time passes before each look, so two looks see two moments.
    async fn look<T>(&self, look: impl FnOnce(&Term) -> T) -> Result<T, ()> {
        self.world.pause(if self.world.strikes(30) { 300 } else { 3 }).await;
        Ok(look(&self.term))
    }

    fn parts(&self, set: Set) -> BTreeSet<Part> {
        let attempts = self.world.attempts.borrow();
        ids(set)
            .filter_map(|id| attempts[usize::try_from(id.0).ok()?].part)
            .collect()
    }

    fn redoes(&self, id: Id) -> Change {
        let notes = !self.world.has(Mutant::RedoNotesNothing);
        Change::Redoes(id, if notes { bit(id) } else { 0 })
    }

    /// Runs on the writer's server. With the turn, the writer has all that its cell has committed.
    async fn redo(&self, id: Id) -> Result<(), ()> {
        let (world, term, cell) = (Rc::clone(&self.world), Rc::clone(&self.term), self.cell);
        let redoes = self.redoes(id);
        let redone = self.world.elsewhere(async move {
            let cell = &world.cells[cell];
            let seen = match world.has(Mutant::RedoneWithoutTurn) {
                true => term.newest(),
                false if cell.has_silent_member() => return None,
                false => {
                    cell.deliver_finals();
                    cell.term().newest()
                }
            };
            let is_stored = seen.stored & term.newest().stored & bit(id) != 0;
            Some(if is_stored {
                cell.commit(&term, redoes, true)
            } else {
                term.end()
            })
        });
        let commit = redone.await.flatten().ok_or(())?;
        self.world
            .soon(|| self.term.certain.get() >= commit)
            .await
            .then_some(())
            .ok_or(())
    }

    async fn commit<T: 'static>(&self, change: impl FnOnce(&mut Database) -> T + 'static) -> Result<T, ()> {
        let term = Rc::clone(&self.term);
        let committed = self.world.elsewhere(async move {
            let mut outcome = None;
            (term.commit(|database| outcome = Some(change(database))), outcome)
        });
        let (commit, outcome) = committed.await.ok_or(())?;
        let is_certain = self.world.soon(|| self.term.certain.get() >= commit).await;
        outcome.filter(|_| is_certain).ok_or(())
    }

    async fn hear(mut self, asker: CellName, question: Question) -> Result<Reply, ()> {
        self.is_careless = self.world.has(match (&question, self.term.is_present()) {
            (Question::Decisions(_) | Question::FinalDecisions(_), true) => Mutant::UncertainRowAnswers,
            (Question::Decisions(_) | Question::FinalDecisions(_), false) => Mutant::AnyWriterAnswers,
            (Question::Parts(_), true) => Mutant::ForgottenBeforeCertain,
            (Question::Parts(_), false) => Mutant::ForgottenOnOldWord,
        });
        answer(&self, asker, question).await
    }
}

impl Host for Writer {
    type Error = ();

    async fn stored(&self) -> Result<BTreeSet<Part>, ()> {
        let terms = &self.world.cells[self.cell].terms;
        let before = self
            .term
            .number
            .checked_sub(1)
            .filter(|_| self.world.has(Mutant::LastTermOnly));
        let overlooked = before.map_or(0, |before| terms.borrow()[before].at(0).stored);
        self.look(|term| self.parts(term.newest().stored & !overlooked)).await
    }

    async fn prepared(&self) -> Result<BTreeSet<Part>, ()> {
        self.look(|term| self.parts(term.prepared.get())).await
    }

    async fn sweep(&self) -> Result<BTreeSet<Id>, ()> {
        if self.look(|term| term.newest().committed == 0).await? {
            return Ok(BTreeSet::new());
        }
        let keeps_digest = !self.world.has(Mutant::SweepDropsDigest);
        let sweep = move |database: &mut Database| {
            if keeps_digest {
                database.past_parts ^= database.committed;
            }
            database.stored &= !database.committed;
            ids(std::mem::take(&mut database.committed)).collect()
        };
        self.commit(sweep).await
    }

    async fn end(&self, part: Part, commits: bool) -> Result<(), ()> {
        let (world, term, cell) = (Rc::clone(&self.world), Rc::clone(&self.term), self.cell);
        let end =
            async move { world.cells[cell].end_part(&term, part.id, commits, world.has(Mutant::OldWriterCommits)) };
        self.world.elsewhere(end).await.map(drop).ok_or(())
    }

    async fn take(&self, Part { id, is_final, .. }: Part, commits: bool) -> Result<(), ()> {
        if commits && is_final {
            return self.redo(id).await;
        }
        let redoes = self.redoes(id);
        let take = move |database: &mut Database| {
            if commits && database.stored & bit(id) != 0 {
                database.apply(redoes);
            }
            database.stored &= !bit(id);
        };
        self.commit(take).await
    }

    async fn open(&self, ids: &[Id]) -> Result<BTreeSet<Id>, ()> {
        let ids = ids
            .iter()
            .copied()
            .filter(|_| !self.world.has(Mutant::DeciderStillOpen));
        self.look(|term| ids.filter(|id| term.has_open(*id)).collect()).await
    }

    async fn open_anywhere(&self, ids: &[Id]) -> Result<BTreeSet<Id>, ()> {
        let (cell, mut open) = (&self.world.cells[self.cell], BTreeSet::new());
        let terms = cell.terms.borrow().clone();
        let is_asked = |it: &&Rc<Term>| !self.world.has(Mutant::OwnServerOnly) || it.number == self.term.number;
        self.look(|_| ()).await?;
        for term in terms.iter().filter(is_asked) {
            match term.node.get() {
                Node::Silent => return Err(()),
                Node::Removed => {}
                Node::Answers => open.extend(
                    ids.iter()
                        .filter(|id| term.has_open(**id) || term.prepared.get() & bit(**id) != 0),
                ),
            }
        }
        self.look(|_| ()).await?;
        if !self.term.is_present() {
            return Err(());
        } else if !self.world.has(Mutant::LateCommitNotAwaited) {
            cell.deliver_finals();
        }
        Ok(open)
    }

    async fn decisions(&self) -> Result<BTreeSet<(CellName, Id)>, ()> {
        let decisions = self.look(|term| term.newest().decisions).await?;
        let cells = self.world.cells.iter().zip(decisions);
        Ok(cells.flat_map(|(cell, set)| ids(set).map(|id| (cell.id, id))).collect())
    }

    async fn forget(&self, cell: CellName, ids: &[Id]) -> Result<(), ()> {
        let (cell, set) = (self.world.number(cell), ids.iter().map(|id| bit(*id)).sum::<Set>());
        let keeps_digest = !self.world.has(Mutant::ForgetDropsDigest);
        let forget = move |database: &mut Database| {
            if keeps_digest {
                database.past_decisions[cell] ^= database.decisions[cell] & set;
            }
            database.decisions[cell] &= !set;
        };
        self.commit(forget).await
    }

    async fn confirm(&self) -> Result<(), ()> {
        match self.is_careless {
            true => Ok(()),
            false => self.commit(|_| ()).await,
        }
    }

    async fn ask(&self, cell: CellName, question: Question) -> Result<Reply, ()> {
        let guess = match &question {
            Question::Decisions(ids) if self.world.has(Mutant::LostAnswerIsAbort) => Ok(Reply {
                decisions: ids.iter().map(|id| (*id, Decision::Aborted)).collect(),
                ..Reply::default()
            }),
            Question::Decisions(_) | Question::FinalDecisions(_) | Question::Parts(_) => Err(()),
        };
        let (world, asker) = (Rc::clone(&self.world), self.world.cells[self.cell].id);
        let heard = self.world.elsewhere(async move {
            let mut other = Writer::present(&world, world.number(cell));
            if world.strikes(20) {
                other.term = Rc::clone(world.cells[other.cell].terms.borrow().iter().nth_back(1)?);
            }
            Some(other.hear(asker, question).await)
        });
        heard.await.flatten().unwrap_or(guess)
    }
}
