//! The sequence on the writer of `main`, as `lend.sql` has it.

use std::collections::BTreeMap;

use synapse_engine_identity::CellName;
use synapse_shard_map::{Block, Lending, Recall, Recalls, Returned, Settled, Spare, SpareId, Want, make_room};

use super::explicit;
use crate::cells::moves::Failure;
use crate::cells::writer::Writer;
use crate::cells::{Event, Mutant};

/// How far the writer reserves ahead, how far beyond that spare numbers begin, and how many they are.
const AHEAD: i64 = 3;
const DISTANCE: i64 = 8;
const SPARE: i64 = 6;
/// Up to this distance it leaps over an explicit id at once.
const NEAR: i64 = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Wanted,
    Placed(Spare),
    Lent(Spare),
    Recalled(Spare),
}

#[derive(Default)]
pub(super) struct Counter {
    at: i64,
    reserved: i64,
    planned: i64,
    spares: BTreeMap<CellName, State>,
    /// How often the transactions were ended that had drawn.
    ended: u32,
    /// How many of the world's ids to skip it knows, and how many of these are reserved.
    skips: usize,
    reserved_skips: usize,
}

impl State {
    fn spare(self) -> Option<Spare> {
        match self {
            State::Wanted => None,
            State::Placed(spare) | State::Lent(spare) | State::Recalled(spare) => Some(spare),
        }
    }
}

impl Counter {
    fn numbers(&self) -> impl Iterator<Item = Block> {
        self.spares.values().filter_map(|state| Some(state.spare()?.numbers))
    }

    fn top(&self) -> i64 {
        self.numbers().map(|it| it.upto).max().unwrap_or(0)
    }
}

/// A term goes on above all that earlier ones have reserved.
fn with<T>(writer: &Writer, look: impl FnOnce(&mut Counter) -> T) -> T {
    let newest = writer.term.newest();
    let taken_over = || Counter {
        at: newest.reserved,
        skips: newest.skips,
        ..Counter::default()
    };
    look(writer.term.sequence.counter.borrow_mut().get_or_insert_with(taken_over))
}

/// One round of the session that reserves.
pub(super) async fn reserve(writer: &Writer) -> Result<(), Failure> {
    let (planned, skips) = with(writer, |counter| {
        for id in explicit::skips(writer, counter.skips) {
            if id <= counter.top().max(counter.at + NEAR / 2) {
                counter.at = counter.at.max(id);
            }
        }
        counter.planned = counter.at + AHEAD;
        (counter.planned, counter.skips)
    });
    make_room(writer).await?;
    let told = with(writer, |counter| {
        for cell in Vec::from_iter(counter.spares.keys().copied()) {
            let after = counter.top().max(counter.at.max(planned) + DISTANCE);
            let spare = Spare {
                id: SpareId(writer.world.next_number().into()),
                numbers: Block {
                    after,
                    upto: after + SPARE,
                },
                is_used: false,
            };
            if counter.spares[&cell] == State::Wanted {
                match has_skip(writer, counter.skips, spare.numbers) {
                    true => counter.spares.remove(&cell),
                    false => counter.spares.insert(cell, State::Placed(spare)),
                };
            }
        }
        let top = if writer.world.has(Mutant::SparesUnreserved) {
            0
        } else {
            counter.top()
        };
        planned.max(counter.at).max(top)
    });
    let told = (
        told,
        if writer.world.has(Mutant::SkipsUnreserved) {
            0
        } else {
            skips
        },
    );
    let commit = (writer.term).commit(|database| (database.reserved, database.skips) = told);
    writer.is_soon_certain(commit).await.then_some(()).ok_or(Failure)?;
    with(writer, |counter| {
        (counter.reserved, counter.reserved_skips) = (planned, skips);
        for state in counter.spares.values_mut() {
            if let State::Placed(spare) = *state {
                *state = State::Lent(spare);
            }
        }
    });
    Ok(())
}

/// A transaction draws so many numbers, and waits until they are reserved.
pub(super) async fn draw(writer: &Writer, count: i64) -> Result<Block, Failure> {
    let (numbers, ended) = take(writer, count);
    if has_skip(writer, with(writer, |counter| counter.skips), numbers) && !writer.world.has(Mutant::SkipOutrun) {
        return Err(Failure);
    }
    let is_reserved = || with(writer, |counter| counter.reserved >= numbers.upto);
    let stands = writer.world.soon(is_reserved).await && with(writer, |counter| counter.ended == ended);
    stands.then_some(numbers).ok_or(Failure)
}

fn take(writer: &Writer, count: i64) -> (Block, u32) {
    with(writer, |counter| {
        let after = counter.at;
        counter.at += count;
        let upto = counter.at;
        (Block { after, upto }, counter.ended)
    })
}

fn has_skip(writer: &Writer, known: usize, numbers: Block) -> bool {
    (explicit::skips(writer, known).iter()).any(|id| explicit::has(numbers, *id))
}

pub(super) fn position(writer: &Writer) -> i64 {
    with(writer, |counter| counter.at)
}

/// Comes before numbers go to another cell, whose index lacks the ids of this one.
pub(super) fn pass_own_ids(writer: &Writer) {
    with(writer, |counter| {
        for id in explicit::ids_above(writer, counter.at) {
            if id <= counter.at + NEAR {
                counter.at = id;
            }
        }
    });
}

/// Returns when the sequence will not give this id, as `skips.sql` has it. `is_own`: a row of this cell has it.
pub(super) async fn skip(writer: &Writer, id: i64, is_own: bool) -> Result<(), Failure> {
    let may_stay = is_own && writer.term.newest().placement.moving.is_none();
    let (at, skips) = with(writer, |counter| {
        if id > counter.at + NEAR {
            counter.skips = explicit::add_skip(writer, id);
        } else if !may_stay || counter.numbers().any(|it| it.after < id) {
            counter.at = counter.at.max(id);
        }
        (counter.at.min(id), counter.skips)
    });
    let is_reserved = || {
        with(writer, |counter| {
            counter.reserved >= at && counter.reserved_skips >= skips
        })
    };
    writer.world.soon(is_reserved).await.then_some(()).ok_or(Failure)
}

pub(super) async fn lend(writer: Writer, want: Want<()>) -> Result<Block, Failure> {
    (writer.world).trace(
        0,
        format_args!("term {} lends above {}", writer.term.number, position(&writer)),
    );
    with(&writer, |counter| counter.at = counter.at.max(want.floor.unwrap_or(0)));
    pass_own_ids(&writer);
    let extension = want
        .extension
        .filter(|it| with(&writer, |counter| counter.at == it.after));
    let count = extension.map_or(want.count, |it| it.upto - it.after);
    if writer.world.has(Mutant::LentUnreserved) {
        return Ok(take(&writer, count).0);
    }
    draw(&writer, count).await
}

/// `None` says that the cell's spare numbers are those on record.
pub(super) async fn spares(writer: Writer, cell: CellName, had: Option<SpareId>) -> Result<Option<Spare>, Failure> {
    let state = || with(&writer, |counter| counter.spares.get(&cell).copied());
    if matches!(state(), Some(State::Lent(spare)) if Some(spare.id) == had) {
        return Ok(None);
    }
    for _ in 0..2 {
        let wish = state().and_then(State::spare).map_or(State::Wanted, State::Recalled);
        with(&writer, |counter| counter.spares.insert(cell, wish));
        writer
            .world
            .soon(|| matches!(state(), None | Some(State::Lent(_))))
            .await;
        if let Some(State::Lent(spare)) = state() {
            return Ok(Some(spare));
        }
    }
    Err(Failure)
}

impl Lending for Writer {
    type Error = Failure;
    type Name = ();

    async fn recalls(&self) -> Result<Recalls<()>, Failure> {
        Ok(with(self, |counter| {
            let (is_reached, mut all) = (counter.numbers().any(|it| it.after < counter.planned), Recalls::new());
            for (cell, state) in &mut counter.spares {
                if let Some(spare) = state
                    .spare()
                    .filter(|_| is_reached || matches!(state, State::Recalled(_)))
                {
                    *state = State::Recalled(spare);
                    let (name, spare, set) = ((), Some(spare.id), None);
                    all.insert(*cell, vec![Recall { name, spare, set }]);
                }
            }
            all
        }))
    }

    async fn recall(&self, cell: CellName, recalls: &[Recall<()>]) -> Result<Vec<Returned>, Failure> {
        let (asked, sent) = (Writer::asked(&self.world, cell), recalls.to_vec());
        let answer = self.world.elsewhere(async move {
            let asked = asked.ok_or(Failure)?;
            asked.term.sequence.rules.give_back(&asked, &sent).await
        });
        let unused = Returned {
            is_unused: true,
            ..Returned::default()
        };
        match answer.await.unwrap_or(Err(Failure)) {
            Err(Failure) if self.world.has(Mutant::SilenceIsUnused) => Ok(vec![unused; recalls.len()]),
            answer => answer,
        }
    }

    async fn settle(&self, (): &(), settled: &Settled) -> Result<(), Failure> {
        self.world.count(Event::SpareReturned, !settled.returned.is_empty());
        with(self, |counter| {
            let is_returned = |spare: Spare| settled.returned.contains(&spare.id);
            counter
                .spares
                .retain(|_, state| !state.spare().is_some_and(is_returned));
            if settled.skips {
                let has_overrun = counter.numbers().any(|it| it.after < counter.at);
                counter.ended += u32::from(has_overrun && !self.world.has(Mutant::OverrunStands));
                counter.at = counter.at.max(counter.top());
                counter.spares.retain(|_, state| *state == State::Wanted);
            }
        });
        Ok(())
    }
}
