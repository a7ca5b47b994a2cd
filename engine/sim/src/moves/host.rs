//! A cell's writer as `shard/map` sees it. The mutants are here, so the protocol has no switch for them.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use synapse_engine_identity::CellName;
use synapse_shard_map::{Error, Host, Placement, Reply, Request, ShardSet, Stage, Version, answer};

use super::Mutant;
use super::cell::{Cell, Database, Row, Server, Term, keys_of};
use super::world::World;

type Rows = Vec<(usize, Option<Row>)>;

#[derive(Clone)]
pub(super) struct Writer {
    pub(super) world: Rc<World>,
    pub(super) term: Rc<Term>,
    cell: usize,
}

pub(super) struct Stream {
    shards: ShardSet,
    end: usize,
    unread: VecDeque<(usize, Option<Row>)>,
}

impl Writer {
    pub(super) fn present(world: &Rc<World>, cell: usize) -> Self {
        Writer {
            world: Rc::clone(world),
            term: world.cells[cell].term(),
            cell,
        }
    }

    pub(super) fn is_present(&self) -> bool {
        Rc::ptr_eq(&self.term, &self.cell().term())
    }

    fn cell(&self) -> &Cell {
        &self.world.cells[self.cell]
    }

    fn timeout(&self) -> Error {
        Error::Host(self.cell().id, "no answer".to_owned())
    }

    async fn until(&self, is_true: impl FnMut() -> bool) -> Result<(), Error> {
        self.world
            .soon(is_true)
            .await
            .then_some(())
            .ok_or_else(|| self.timeout())
    }

    async fn commit(&self, version: Version, change: impl FnOnce(&mut Database) + 'static) -> Result<usize, Error> {
        let (world, term) = (Rc::clone(&self.world), Rc::clone(&self.term));
        let committed = self.world.elsewhere(async move {
            let now = term.newest().placement;
            let has_just_undone = matches!(now.moving, Some((_, Stage::Discarding))) && now.version.0 == version.0 + 1;
            let passes = now.version == version || has_just_undone && world.has(Mutant::WrittenAfterUndo);
            let commit = passes.then(|| term.commit(change));
            world.check_placements();
            commit.ok_or(Error::Over(now.cell))
        });
        committed.await.ok_or_else(|| self.timeout())?
    }

    async fn until_peer_has_all(&self) -> Result<(), Error> {
        let end = self.term.end();
        self.until(|| self.term.certain.get().min(self.cell().applied.get()) >= end)
            .await
    }

    async fn hear(self, mut request: Request<Rows>) -> Result<Reply, Error> {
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
    type Rows = Rows;
    type Stream = Stream;

    async fn placement(&self) -> Result<Placement, Error> {
        let mut now = self.term.newest().placement;
        if let Some((it, Stage::Given)) = now.moving.filter(|_| self.world.has(Mutant::UndoneAfterGiving)) {
            (now.serves, now.moving) = (now.serves | it.shards, Some((it, Stage::Closed)));
        }
        self.world.pause(2).await;
        Ok(now)
    }

    async fn replace(&self, version: Version, &new: &Placement) -> Result<(), Error> {
        if new.version == version && self.world.has(Mutant::TakenOnVoid) {
            return Ok(());
        }
        let world = Rc::clone(&self.world);
        let change = move |database: &mut Database| {
            let old = std::mem::replace(&mut database.placement, new);
            if let Some((it, _)) = old.moving.filter(|_| {
                old.serves != new.serves
                    && ![Mutant::MoveNotesNothing, Mutant::OverlapAccepted]
                        .iter()
                        .any(|it| world.has(*it))
            }) {
                let other = if it.target == new.cell { it.id.source } else { it.target };
                let number = |cell| world.cells.iter().take_while(|it| it.id != cell).count();
                let seed = it.id.after.0 << 8 | number(it.id.source) as u64;
                database.digests[number(other)] ^= crate::rng::Rng::new(!seed).next().cast_signed();
            }
        };
        let commit = self.commit(version, change).await?;
        self.until(|| self.term.certain.get() >= commit).await
    }

    async fn ask(&self, cell: CellName, request: Request<Rows>) -> Result<Reply, Error> {
        let world = Rc::clone(&self.world);
        let guesses = matches!(request, Request::Stage(id)
            if world.has(if id.source == cell { Mutant::GivenUpAlone } else { Mutant::DeletedBeforeTaken }));
        let heard = self.world.elsewhere(async move {
            let mut other = Writer::present(&world, world.cells.iter().position(|it| it.id == cell)?);
            if world.strikes(60) {
                other.term = Rc::clone(world.cells[other.cell].terms.borrow().iter().nth_back(1)?);
            }
            Some(other.hear(request).await)
        });
        let reply = heard.await.flatten();
        reply.or(guesses.then_some(Ok(None))).ok_or_else(|| self.timeout())?
    }

    /// This world has no parts.
    async fn await_inherited_parts(&self) -> Result<(), Error> {
        Ok(())
    }

    async fn await_readers(&self) -> Result<(), Error> {
        if self.world.has(Mutant::ReadersNotAwaited) {
            return Ok(());
        }
        self.until_peer_has_all().await?;
        let next = self.world.transactions.get();
        let has_ended = |server: &Server| server.open.borrow().range(..next).next().is_none();
        self.until(|| has_ended(&self.term.server) && has_ended(&self.cell().peer))
            .await
    }

    async fn drain(&self, version: Version, shards: ShardSet) -> Result<bool, Error> {
        self.until_peer_has_all().await?;
        for (server, skipped) in [
            (&self.term.server, Mutant::NotDrained),
            (&self.cell().peer, Mutant::PeerNotDrained),
        ] {
            server.drained.update(|before| before.max(version));
            let is_free = || {
                !server
                    .open
                    .borrow()
                    .values()
                    .flatten()
                    .any(|shard| shards.contains(*shard))
            };
            if !self.world.has(skipped) && (self.world.strikes(10) || !self.world.soon(is_free).await) {
                return Ok(false);
            }
        }
        let last = self.cell().of_peer.borrow().len();
        Ok(self.world.soon(|| self.term.newest().of_peer >= last).await)
    }

    async fn open(&self, shards: ShardSet) -> Result<Stream, Error> {
        // Now and then a copy lacks a row. The digest has to find that.
        let keys = keys_of(shards).filter(|_| !self.world.strikes(100));
        Ok(Stream {
            shards,
            end: self.term.end(),
            unread: keys.map(|key| (key, self.term.newest().rows[key])).collect(),
        })
    }

    async fn read(&self, stream: &mut Stream) -> Result<Option<Rows>, Error> {
        let count = stream.unread.len().min(1 + self.world.choose(4));
        Ok((count > 0).then(|| stream.unread.drain(..count).collect()))
    }

    async fn extend(&self, stream: &mut Stream) -> Result<(), Error> {
        self.world.pause(5).await;
        for commit in stream.end..self.term.end() {
            let [before, after] = [commit, commit + 1].map(|it| self.term.at(it));
            let is_changed = |key: &usize| before.rows[*key] != after.rows[*key] && before.schema == after.schema;
            let changed = keys_of(stream.shards).filter(is_changed);
            stream.unread.extend(changed.map(|key| (key, after.rows[key])));
        }
        stream.end = self.term.end();
        Ok(())
    }

    async fn extend_with_digest(&self, stream: &mut Stream) -> Result<u128, Error> {
        self.extend(stream).await?;
        self.digest(stream.shards).await
    }

    async fn write(&self, version: Version, rows: Rows) -> Result<(), Error> {
        let change = |database: &mut Database| rows.into_iter().for_each(|(key, row)| database.rows[key] = row);
        let commit = self.commit(version, change).await?;
        self.until(|| self.term.certain.get() >= commit || self.world.has(Mutant::GivenEarly))
            .await
    }

    async fn digest(&self, shards: ShardSet) -> Result<u128, Error> {
        let (rows, mut digest) = (self.term.newest().rows, DefaultHasher::new());
        for key in keys_of(shards).filter(|_| !self.world.has(Mutant::NotVerified)) {
            rows[key].hash(&mut digest);
        }
        Ok(digest.finish().into())
    }

    async fn delete(&self, version: Version, shards: ShardSet) -> Result<bool, Error> {
        let Some(key) = keys_of(shards).find(|key| self.term.newest().rows[*key].is_some()) else {
            return Ok(false);
        };
        self.commit(version, move |database| database.rows[key] = None)
            .await
            .map(|_| true)
    }
}
