//! A cell's writer as `shard/twophase` sees it.

use std::collections::BTreeSet;
use std::rc::Rc;

use synapse_engine_identity::CellName;
use synapse_shard_twophase::{CommitKind, Decision, Host, Id, PreparedBranch, Question, Reply, answer};

use super::cell::Term;
use super::database::{Commit, Database, Ddl, REFERENCE, Role, Set, bit, ids};
use super::faults::Step;
use super::server::{Carrier, Mode, Object};
use super::world::World;
use super::writer::Writer;
use super::{Event, Mutant};

/// Commits the carrier of a prepared transaction, unless it has one. Returns whether that stands, if that is known soon.
pub(super) async fn carry(world: &World, cell: usize, term: &Term, id: Id) -> Option<bool> {
    (!term.is_shut()).then_some(())?;
    let (node, prepared) = (&term.node, term.node.find_prepared(|it| it.id == id));
    let place = match (node.carrier(id), prepared) {
        (Some(carrier), _) => carrier.place,
        (None, None) => return Some(false),
        (None, Some(commit)) => {
            world.trace(cell, format_args!("term {} carries {id:?}", term.number));
            world.aim.note(Step::ChangedSchema, cell);
            let (place, has_committed) = (term.commit(|database| database.apply(&commit)), None);
            node.carriers.borrow_mut().push(Carrier {
                id,
                place,
                has_committed,
            });
            place
        }
    };
    let stands = || term.certain.get() >= place || world.has(Mutant::CommittedBeforeCarrier);
    world.soon(stands).await.then_some(true)
}

/// Ends a prepared branch, and returns whether it was one. With `careless`, a former writer's commit is not void.
pub(super) fn end(world: &World, cell: usize, term: &Term, (id, commits): (Id, bool), careless: Mutant) -> bool {
    // A former writer may hear of an abort, because the decision was forgotten when its successor had the prepared
    // branch.
    let may_end = commits || term.node.carrier(id).is_none() || world.has(Mutant::RolledBackWithCarrier);
    let Some(commit) = (may_end && !term.is_shut())
        .then(|| term.node.take_prepared(id, commits))
        .flatten()
    else {
        return false;
    };
    world.trace(
        cell,
        format_args!("term {} ends {id:?}, commits: {commits}", term.number),
    );
    let present = world.cells[cell].term();
    if commits && term.node.carrier(id).is_none() {
        world.aim.note(Step::Finished, cell);
        world.cells[cell].commit(if world.has(careless) { &present } else { term }, commit);
    }
    true
}

impl Writer {
    /// Time passes before each look, so two looks see two moments.
    async fn look<T>(&self, look: impl FnOnce(&Term) -> T) -> Result<T, ()> {
        self.world.pause(if self.world.strikes(40) { 300 } else { 3 }).await;
        (!self.term.is_shut()).then(|| look(&self.term)).ok_or(())
    }

    fn parts(&self, set: Set) -> BTreeSet<PreparedBranch> {
        ids(set)
            .filter_map(|id| self.world.with_attempt(id, |it| it.part))
            .collect()
    }

    async fn change<T: 'static>(&self, change: impl FnOnce(&mut Database) -> T + 'static) -> Result<T, ()> {
        let term = Rc::clone(&self.term);
        let committed = self.world.elsewhere(async move {
            let mut outcome = None;
            let commit = (!term.is_shut()).then(|| term.commit(|database| outcome = Some(change(database))));
            commit.zip(outcome)
        });
        let (commit, outcome) = committed.await.flatten().ok_or(())?;
        self.is_soon_certain(commit).await.then_some(outcome).ok_or(())
    }

    /// Runs on the writer's server, and returns the place of its commit. It passes no guard of shards.
    async fn redo(
        &self,
        PreparedBranch {
            id,
            deciding_cell,
            kind,
        }: PreparedBranch,
    ) -> Option<usize> {
        let (world, term, cell) = (&self.world, &self.term, self.cell());
        let (session, writes) = (
            world.connect(&term.node),
            world.with_attempt(id, |it| it.writes[self.number]),
        );
        let is_admitted = term.node.admitted.get() & bit(id) != 0 || !world.has(Mutant::PartNotAdmitted);
        // It lowers the fences of the DDL lock that it inherits.
        let is_fenced =
            kind != CommitKind::Carried && writes.keys().any(|key| key != REFERENCE) && cell.is_fenced(&term.node);
        let meets_move = (kind == CommitKind::Final || world.has(Mutant::RedoWaitsForMove))
            && writes.ddl == Some(Ddl::Rewrites)
            && term.newest().placement.moving.is_some();
        if term.is_shut() || kind.is_final() && !is_admitted || is_fenced || meets_move {
            return None;
        }
        let has_turn = |ddl| {
            session.try_lock(Object::Broadcast, Mode::Exclusive)
                && (kind == CommitKind::Carried
                    || cell.take_turn(term, &session, ddl, true) && cell.ask_to_commit(term, &session, false))
        };
        (world.has(Mutant::RedoneWithoutTurn) || writes.ddl.is_none_or(has_turn)).then_some(())?;
        // The stored rows are locked, so an earlier attempt on this server ends first.
        session.try_lock(Object::Stored(id), Mode::Exclusive).then_some(())?;
        if term.newest().stored & bit(id) == 0 {
            return Some(term.end());
        }
        world.aim.note(Step::Redid, self.number);
        if kind == CommitKind::Final {
            world.begin_final_commit(&session).await?;
        }
        world.trace(self.number, format_args!("term {} redoes {id:?}", term.number));
        world.count(Event::Redone, true);
        let commit = Commit {
            id,
            pid: session.pid,
            writes,
            role: Role::Redone(world.number(deciding_cell)),
            note: if world.has(Mutant::RedoNotesNothing) {
                0
            } else {
                world.note(id)
            },
        };
        match kind {
            CommitKind::Carried => Some(term.commit(|database| database.apply(&commit))),
            CommitKind::Rows | CommitKind::Final => Some(cell.commit(term, commit)),
        }
    }

    async fn hear_question(mut self, asker: CellName, question: Question) -> Result<Reply, ()> {
        self.is_careless = self.world.has(match (&question, self.term.is_present()) {
            (Question::Decisions(_) | Question::FinalDecisions(_) | Question::CarriedDecisions(_), true) => {
                Mutant::UncertainRowAnswers
            }
            (Question::Decisions(_) | Question::FinalDecisions(_) | Question::CarriedDecisions(_), false) => {
                Mutant::AnyWriterAnswers
            }
            (Question::Branches(_), true) => Mutant::ForgottenBeforeCertain,
            (Question::Branches(_), false) => Mutant::ForgottenOnOldWord,
        });
        answer(&self, asker, question).await
    }
}

impl Host for Writer {
    type Error = ();

    fn cell(&self) -> CellName {
        Writer::cell(self).id
    }

    async fn stored(&self) -> Result<BTreeSet<PreparedBranch>, ()> {
        let before = self
            .term
            .number
            .checked_sub(2)
            .filter(|_| self.world.has(Mutant::LastTermOnly));
        let end = before.and_then(|before| self.cell().terms.borrow()[before].ended.get());
        let overlooked = end.map_or(0, |end| self.term.at(end).stored);
        self.look(|term| self.parts(term.newest().stored & !overlooked)).await
    }

    async fn prepared(&self) -> Result<BTreeSet<PreparedBranch>, ()> {
        self.look(|term| self.parts(term.node.prepared())).await
    }

    async fn sweep(&self) -> Result<BTreeSet<Id>, ()> {
        // The log has a carrier at once. The server shows its changes when their transaction has committed.
        if self
            .look(|term| term.newest().committed & !term.node.prepared() == 0)
            .await?
        {
            return Ok(BTreeSet::new());
        }
        let writer = self.clone();
        let sweep = move |database: &mut Database| {
            let (world, ended) = (&writer.world, database.committed & !writer.term.node.prepared());
            if world.has(Mutant::SweepDropsDigest) {
                for PreparedBranch { id, deciding_cell, .. } in writer.parts(ended) {
                    database.note(world.number(deciding_cell), world.note(id).wrapping_neg());
                }
            }
            (database.stored, database.committed) = (database.stored & !ended, database.committed & !ended);
            ids(ended).collect()
        };
        self.change(sweep).await
    }

    async fn end(&self, part: PreparedBranch, commits: bool) -> Result<(), ()> {
        let Writer {
            world, term, number, ..
        } = self.clone();
        let ended = async move {
            let commits =
                commits && (part.kind != CommitKind::Carried || carry(&world, number, &term, part.id).await?);
            end(&world, number, &term, (part.id, commits), Mutant::OldWriterCommits);
            (!term.is_shut()).then_some(())
        };
        self.world.elsewhere(ended).await.flatten().ok_or(())
    }

    async fn take(&self, part: PreparedBranch, commits: bool) -> Result<(), ()> {
        // The discard needs the quorum, which stops a former writer before it comes to the rollback.
        if !commits && self.world.has(Mutant::RolledBackWithCarrier) && self.term.node.carrier(part.id).is_some() {
            return Ok(());
        } else if !commits {
            self.world.trace(
                self.number,
                format_args!("term {} discards {:?}", self.term.number, part.id),
            );
            return self.change(move |database| database.stored &= !bit(part.id)).await;
        }
        let writer = self.clone();
        let commit = self
            .world
            .elsewhere(async move { writer.redo(part).await })
            .await
            .flatten();
        self.is_soon_certain(commit.ok_or(())?).await.then_some(()).ok_or(())
    }

    async fn open(&self, ids: &[Id]) -> Result<BTreeSet<Id>, ()> {
        let ids = ids
            .iter()
            .copied()
            .filter(|_| !self.world.has(Mutant::DeciderStillOpen));
        self.look(|term| ids.filter(|id| term.node.has_voted(*id)).collect())
            .await
    }

    async fn open_anywhere(&self, ids: &[Id]) -> Result<BTreeSet<Id>, ()> {
        let (world, cell, mut open) = (&self.world, self.cell(), BTreeSet::new());
        self.look(|_| ()).await?;
        let mut asked = cell.members.borrow().clone();
        asked.retain(|it| it.number == self.term.node.number || !world.has(Mutant::OwnServerOnly));
        for node in &asked {
            node.is_up().then_some(()).ok_or(())?;
            open.extend(ids.iter().filter(|id| node.has_voted(**id)));
        }
        let is_awaited =
            |node: u32| asked.iter().any(|it| it.number == node) && !world.has(Mutant::LateCommitNotAwaited);
        let has_all = world
            .soon(|| !cell.late.borrow().iter().any(|it| is_awaited(it.node.number)))
            .await;
        (has_all && self.term.is_present()).then_some(open).ok_or(())
    }

    async fn require_no_late_commit(&self) -> Result<(), ()> {
        if self.world.has(Mutant::DecisionNeedsEveryNode) {
            self.open_anywhere(&[]).await?;
        }
        let is_late = self.look(|_| self.cell().awaits_late_commit()).await?;
        (!is_late || self.world.has(Mutant::LateCommitDenied))
            .then_some(())
            .ok_or(())
    }

    async fn decisions(&self) -> Result<BTreeSet<(CellName, Id)>, ()> {
        let decisions = self.look(|term| term.newest().decisions).await?;
        let cells = self.world.cells.iter().zip(decisions);
        Ok(cells.flat_map(|(cell, set)| ids(set).map(|id| (cell.id, id))).collect())
    }

    async fn forget(&self, cell: CellName, ended: &[Id]) -> Result<(), ()> {
        let (world, set) = (Rc::clone(&self.world), ended.iter().map(|id| bit(*id)).sum::<Set>());
        let forget = move |database: &mut Database| {
            let cell = world.number(cell);
            for id in ids(database.decisions[cell] & set).filter(|_| world.has(Mutant::ForgetDropsDigest)) {
                database.note(cell, world.note(id).wrapping_neg());
            }
            database.decisions[cell] &= !set;
        };
        self.change(forget).await
    }

    async fn confirm(&self) -> Result<(), ()> {
        match self.is_careless {
            true => Ok(()),
            false => self.change(|_| ()).await,
        }
    }

    async fn ask(&self, cell: CellName, question: Question) -> Result<Reply, ()> {
        let guess = match &question {
            Question::Decisions(ids) if self.world.has(Mutant::LostAnswerIsAbort) => Ok(Reply {
                decisions: ids.iter().map(|id| (*id, Decision::Aborted)).collect(),
                ..Reply::default()
            }),
            Question::Decisions(_)
            | Question::FinalDecisions(_)
            | Question::CarriedDecisions(_)
            | Question::Branches(_) => Err(()),
        };
        let (world, asker) = (Rc::clone(&self.world), self.cell().id);
        let heard = async move { Some(Writer::asked(&world, cell)?.hear_question(asker, question).await) };
        self.world.elsewhere(heard).await.flatten().unwrap_or(guess)
    }
}
