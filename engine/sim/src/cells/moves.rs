//! A cell's writer as `shard/map` sees it.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;
use std::time::Duration;

use synapse_engine_identity::CellName;
use synapse_shard_map::{Error, Host, Move, Placement, Reply, Request, ShardSet, Stage, Version, answer};

use super::database::{Database, Set, keys_of};
use super::faults::Step;
use super::server::{Mode, Node, Object};
use super::world::World;
use super::writer::Writer;
use super::{Event, Mutant, loans};
use crate::rng::Rng;

type Rows = Vec<(usize, Option<Set>)>;

/// A step has failed. Nobody in this world asks why.
pub(super) struct Failure;

impl From<Error> for Failure {
    fn from(_: Error) -> Self {
        Failure
    }
}

pub(super) struct Stream {
    shards: ShardSet,
    end: usize,
    unread: VecDeque<(usize, Option<Set>)>,
}

/// Both cells note a move, in the commit that gives or takes its shards.
fn note_move(world: &World, database: &mut Database, Move { id, target, .. }: Move) {
    if !world.has(Mutant::MoveNotesNothing) && !world.has(Mutant::OverlapAccepted) {
        let other = if target == database.placement.cell {
            id.source
        } else {
            target
        };
        let seed = id.after.0 << 8 | world.number(id.source) as u64;
        database.note(world.number(other), Rng::new(!seed).next().cast_signed());
    }
}

impl Writer {
    async fn until(&self, is_true: impl FnMut() -> bool) -> Result<(), Failure> {
        let is_true = self.world.soon(is_true).await && !self.term.is_shut();
        is_true.then_some(()).ok_or(Failure)
    }

    /// Commits under this lock on the placement, if that still has this version.
    async fn commit_at(
        &self,
        (version, mode): (Version, Mode),
        change: impl FnOnce(&mut Database) + 'static,
    ) -> Result<usize, Failure> {
        let writer = self.clone();
        let committed = self.world.elsewhere(async move {
            let Writer { world, term, .. } = &writer;
            let is_free = || term.node.is_free(Object::Placement, mode) || world.has(Mutant::MovedWhileHeld);
            writer.until(is_free).await?;
            let now = term.newest().placement;
            let has_just_undone = matches!(now.moving, Some((_, Stage::Discarding))) && now.version.0 == version.0 + 1;
            let passes = now.version == version || has_just_undone && world.has(Mutant::WrittenAfterUndo);
            let marked = |database: &mut Database| {
                database.moves += usize::from(mode == Mode::Shared);
                change(database);
            };
            let commit = passes.then(|| term.commit(marked));
            world.check_placements();
            commit.ok_or(Failure)
        });
        committed.await.ok_or(Failure)?
    }

    /// Returns the members, when each has applied all that this writer has committed.
    async fn members(&self) -> Result<Vec<Rc<Node>>, Failure> {
        let (term, end, members) = (&self.term, self.term.end(), &self.cell().members);
        let has_all = |it: &Rc<Node>| it.number == term.node.number || it.serves_as_peer() && it.applied.get() >= end;
        let have_all = || self.cell().has_all_members() && members.borrow().iter().all(has_all);
        self.until(|| !term.is_lost.get() && term.certain.get() >= end && have_all())
            .await?;
        Ok(members.borrow().clone())
    }

    /// Waits for the transactions that hold such a lock on a node now.
    async fn await_holders(&self, node: &Node, is_meant: impl Fn(Object) -> bool) -> Result<(), Failure> {
        let mut holders = node.holders(is_meant);
        holders.retain(|it| !(node.is_prepared(*it) && self.world.has(Mutant::PartsNotDrained)));
        self.world
            .count(Event::MoveMetPart, holders.iter().any(|it| node.is_prepared(*it)));
        self.until(|| node.is_up() && !holders.iter().any(|it| node.has(*it)))
            .await
    }

    /// Waits for what the other members have committed until now.
    async fn await_late_commits(&self) -> Result<(), Failure> {
        let late = &self.cell().late;
        let pids = Vec::from_iter(late.borrow().iter().map(|it| it.commit.pid));
        self.until(|| !late.borrow().iter().any(|it| pids.contains(&it.commit.pid)))
            .await
    }

    async fn hear_request(self, mut request: Request<Rows>) -> Result<Reply, Failure> {
        if let (Request::Write(id, _) | Request::Take(id), Some((own, _))) =
            (&mut request, self.term.newest().placement.moving)
            && self.world.has(Mutant::StepOfAnotherMove)
        {
            *id = own.id;
        }
        answer(&self, request).await
    }
}

impl Host for Writer {
    type Error = Failure;
    type Rows = Rows;
    type Stream = Stream;

    async fn placement(&self) -> Result<Placement, Failure> {
        let mut now = self.term.newest().placement;
        if let Some((it, Stage::Given)) = now.moving.filter(|_| self.world.has(Mutant::UndoneAfterGiving)) {
            (now.serves, now.moving) = (now.serves | it.shards, Some((it, Stage::Closed)));
        }
        self.world.pause(2).await;
        Ok(now)
    }

    async fn replace(&self, version: Version, &new: &Placement) -> Result<(), Failure> {
        if new.version == version && self.world.has(Mutant::TakenOnVoid) {
            return Ok(());
        }
        let (Writer { world, number, .. }, term) = (self.clone(), self.term.number);
        let change = move |database: &mut Database| {
            let (old, stage) = (
                std::mem::replace(&mut database.placement, new),
                new.moving.map(|it| it.1),
            );
            if let Some((it, _)) = old.moving.filter(|_| old.serves != new.serves) {
                note_move(&world, database, it);
            }
            if old != new {
                world.trace(number, format_args!("term {term} serves [{}], {stage:?}", new.serves));
                world.aim.note(Step::Placed, number);
                world.count(Event::Moved, stage == Some(Stage::Given));
                world.count(Event::Undone, stage == Some(Stage::Discarding));
            }
        };
        let commit = self.commit_at((version, Mode::Exclusive), change).await?;
        self.until(|| self.term.certain.get() >= commit).await
    }

    async fn ask(&self, cell: CellName, request: Request<Rows>) -> Result<Reply, Failure> {
        let world = Rc::clone(&self.world);
        let guesses = matches!(request, Request::Stage(id)
            if world.has(if id.source == cell { Mutant::GivenUpAlone } else { Mutant::DeletedBeforeTaken }));
        let heard = async move { Some(Writer::asked(&world, cell)?.hear_request(request).await) };
        let reply = self.world.elsewhere(heard).await.flatten();
        reply.or(guesses.then_some(Ok(None))).ok_or(Failure)?
    }

    fn round_trip(&self) -> Duration {
        Duration::ZERO
    }

    fn has_room(&self, on_the_way: usize, _: &Rows) -> bool {
        on_the_way < self.world.choose(4)
    }

    async fn await_inherited_branches(&self) -> Result<(), Failure> {
        self.world.count(
            Event::MoveMetPart,
            !self.term.is_open() && self.term.newest().stored != 0,
        );
        self.until(|| self.term.is_open() || self.world.has(Mutant::MovedBeforeParts))
            .await
    }

    async fn await_open_branches(&self) -> Result<(), Failure> {
        let open = || {
            let now = self.term.newest();
            now.stored & !now.committed | self.term.node.prepared()
        };
        let awaited = if self.world.has(Mutant::HalfMeetsMovedHalf) {
            0
        } else {
            open()
        };
        self.world.count(Event::MoveMetPart, awaited != 0);
        self.until(|| open() & awaited == 0).await
    }

    async fn await_readers(&self) -> Result<(), Failure> {
        if self.world.has(Mutant::ReadersNotAwaited) {
            return Ok(());
        }
        for node in self.members().await? {
            self.await_holders(&node, |it| it == Object::Reader).await?;
        }
        self.await_late_commits().await
    }

    async fn drain(&self, version: Version, shards: ShardSet, _: Duration) -> Result<bool, Failure> {
        for node in self.members().await? {
            node.drained.update(|before| before.max(version));
            let is_writer = node.number == self.term.node.number;
            let is_skipped = self.world.has(if is_writer {
                Mutant::NotDrained
            } else {
                Mutant::PeerNotDrained
            });
            let writes = |object| !is_skipped && matches!(object, Object::Shard(it) if shards.contains(it));
            if self.world.strikes(20) || self.await_holders(&node, writes).await.is_err() {
                return Ok(false);
            }
        }
        Ok(self.await_late_commits().await.is_ok())
    }

    async fn skip_ids(&self) -> Result<(), Failure> {
        loans::explicit::before_move(self).await
    }

    async fn report_ids(&self) -> Result<(), Failure> {
        loans::before_giving(self).await
    }

    async fn renew_ids(&self) -> Result<(), Failure> {
        loans::before_taking(self).await
    }

    async fn open(&self, shards: ShardSet) -> Result<Stream, Failure> {
        self.await_readers().await?;
        // Now and then a copy lacks a row. The digest has to find that.
        let keys = keys_of(shards).filter(|_| !self.world.strikes(100));
        Ok(Stream {
            shards,
            end: self.term.end(),
            unread: keys.map(|key| (key, self.term.newest().rows[key])).collect(),
        })
    }

    async fn read(&self, stream: &mut Stream) -> Result<Option<Rows>, Failure> {
        let count = stream.unread.len().min(1 + self.world.choose(4));
        Ok((count > 0).then(|| stream.unread.drain(..count).collect()))
    }

    async fn extend(&self, stream: &mut Stream) -> Result<(), Failure> {
        self.world.pause(5).await;
        for commit in stream.end..self.term.end() {
            let [before, after] = [commit, commit + 1].map(|it| self.term.at(it));
            let is_changed = |key: &usize| before.rows[*key] != after.rows[*key] && before.rewrites == after.rewrites;
            let changed = keys_of(stream.shards).filter(is_changed);
            stream.unread.extend(changed.map(|key| (key, after.rows[key])));
        }
        stream.end = self.term.end();
        Ok(())
    }

    async fn extend_with_digest(&self, stream: &mut Stream) -> Result<u128, Failure> {
        self.extend(stream).await?;
        self.digest(stream.shards).await
    }

    async fn write(&self, version: Version, rows: Rows) -> Result<(), Failure> {
        if self.world.strikes(12) {
            self.world.pause(1_000).await;
        }
        let change = |database: &mut Database| rows.into_iter().for_each(|(key, row)| database.rows[key] = row);
        let commit = self.commit_at((version, Mode::Shared), change).await?;
        self.until(|| self.term.certain.get() >= commit || self.world.has(Mutant::GivenEarly))
            .await
    }

    async fn digest(&self, shards: ShardSet) -> Result<u128, Failure> {
        let (rows, mut digest) = (self.term.newest().rows, DefaultHasher::new());
        for key in keys_of(shards).filter(|_| !self.world.has(Mutant::NotVerified)) {
            rows[key].hash(&mut digest);
        }
        Ok(digest.finish().into())
    }

    async fn delete(&self, version: Version, shards: ShardSet) -> Result<bool, Failure> {
        let Some(key) = keys_of(shards).find(|key| self.term.newest().rows[*key].is_some()) else {
            return Ok(false);
        };
        let deleted = self.commit_at((version, Mode::Shared), move |database| database.rows[key] = None);
        deleted.await.map(|_| true)
    }
}
