//! The checks at the end of a run, when the fate of each transaction is known.

use std::rc::Rc;

use synapse_shard_map::ShardSet;
use synapse_shard_twophase::Outcome;

use super::database::{ATTEMPTS_MAX, CELLS_MAX, Database, Ddl, KEYS, REFERENCE, Set, keys_of, shard_of};
use super::server::Health;
use super::world::World;
use super::{Event, Law, read};

/// What a read or a restore point has.
pub(super) struct Seen {
    rows: [Option<Set>; KEYS],
    /// The commits of each cell, if there are several.
    written: [Option<Set>; CELLS_MAX],
}

impl Seen {
    /// Each cell leaves out the shards that it does not serve. `None` unless exactly one has each row.
    pub(super) fn of(databases: &[(usize, Rc<Database>)], shards: ShardSet) -> Option<Self> {
        let (mut rows, mut written) = ([None; KEYS], [None; CELLS_MAX]);
        for key in keys_of(shards) {
            let mut serving = databases
                .iter()
                .filter(|(_, it)| it.placement.serves.contains(shard_of(key)));
            rows[key] = Some(serving.next().filter(|_| serving.next().is_none())?.1.rows[key]?);
        }
        for (cell, database) in databases.iter().filter(|_| databases.len() > 1) {
            written[*cell] = Some(database.written);
        }
        Some(Seen { rows, written })
    }

    /// The transactions of which it has something, and those of which it lacks something.
    fn compare(&self, tried: &Tried) -> (Set, Set) {
        let places = self
            .rows
            .iter()
            .zip(tried.rows)
            .chain(self.written.iter().zip(tried.cells));
        let known = places.filter_map(|(seen, tried)| Some(((*seen)?, tried)));
        known.fold((0, 0), |(has, lacks), (seen, tried)| {
            (has | seen & tried, lacks | !seen & tried)
        })
    }
}

/// The attempts, by what they have done.
#[derive(Default)]
struct Tried {
    rows: [Set; KEYS + 1],
    cells: [Set; CELLS_MAX],
    in_several_cells: Set,
    schema: Set,
    rewrites: Set,
    told_committed: Set,
    told_aborted: Set,
}

impl Tried {
    fn of(world: &World) -> Self {
        let mut tried = Tried::default();
        for (number, attempt) in world.attempts.borrow().iter().enumerate() {
            let bit_if = |holds: bool| Set::from(holds) << number;
            for (cell, writes) in attempt.writes.iter().enumerate() {
                writes.keys().for_each(|key| tried.rows[key] |= bit_if(true));
                tried.cells[cell] |= bit_if(!writes.is_empty());
                tried.schema |= bit_if(writes.ddl.is_some());
                tried.rewrites |= bit_if(writes.ddl == Some(Ddl::Rewrites));
            }
            tried.in_several_cells |= bit_if(attempt.writes.iter().filter(|it| !it.is_empty()).count() > 1);
            tried.told_committed |= bit_if(attempt.told == Some(Outcome::Committed));
            tried.told_aborted |= bit_if(attempt.told == Some(Outcome::Aborted(())));
        }
        tried
    }
}

pub(super) fn judge(world: &World) {
    let (tried, last) = (
        Tried::of(world),
        Vec::from_iter(world.cells.iter().map(|it| it.term().newest())),
    );
    let committed = last
        .iter()
        .zip(tried.cells)
        .fold(0, |all, (it, tried)| all | it.written & tried);
    let of_all_cells = committed & (tried.schema | tried.rows[REFERENCE]);
    for (database, in_cell) in last.iter().zip(tried.cells) {
        world.require(
            Law::AllOrNothing,
            committed & in_cell & !database.written == 0 && database.doubled == 0,
        );
        world.require(Law::OneSchema, of_all_cells & !database.written == 0);
        world.require(
            Law::OneSchema,
            database.rows[REFERENCE] == Some(committed & tried.rows[REFERENCE]),
        );
        world.require(Law::IdsNeverMeet, world.sequence.get() >= database.highest_id());
        judge_rows(world, database, &tried, committed);
    }
    world.require(
        Law::OutcomeIsTrue,
        tried.told_committed & !committed == 0 && tried.told_aborted & committed == 0,
    );
    for (has, lacks) in world.points.borrow().iter().map(|it| it.compare(&tried)) {
        world.require(Law::WholeAtThePoint, has & (lacks | !committed) == 0);
    }
    for (has, lacks) in super::cut::restore_all(world).iter().map(|it| it.compare(&tried)) {
        world.require(Law::WholeAtAnyMoment, has & lacks == 0);
    }
    for read in world.reads.borrow().iter() {
        let ((has, lacks), has_several) = (read.compare(&tried), read.written != [None; CELLS_MAX]);
        let void = if has_several {
            tried.in_several_cells & !committed
        } else {
            0
        };
        world.require(Law::WholeOrNotAtAll, has & (lacks | void) == 0);
    }
    world.require(Law::ReadsAgreeAgain, read::agree_at_rest(world, &last));
    super::claims::judge(world, committed);
    super::departures::judge(world, committed);
    count(world, &tried, committed);
}

fn judge_rows(world: &World, database: &Database, tried: &Tried, committed: Set) {
    let (mut wanted, mut free) = (tried.rows.map(|it| it & committed), [tried.rewrites; KEYS]);
    for (number, (key, node)) in (ATTEMPTS_MAX..).zip(world.direct.borrow().iter()) {
        // No quorum has acknowledged it, so it may be lost with its node.
        let writes = if node.health.get() == Health::Removed {
            &mut free[*key]
        } else {
            &mut wanted[*key]
        };
        *writes |= 1 << number;
    }
    for key in 0..KEYS {
        let (row, is_served) = (database.rows[key], database.placement.serves.contains(shard_of(key)));
        world.require(
            Law::NothingIsLost,
            row.map(|it| it & !free[key]) == is_served.then_some(wanted[key] & !free[key]),
        );
        world.require(
            Law::OneSchema,
            row.is_none_or(|it| it & tried.rewrites == committed & tried.rewrites),
        );
    }
}

fn count(world: &World, tried: &Tried, committed: Set) {
    world.count(Event::Committed, (committed & tried.in_several_cells).count_ones());
    world.count(Event::SchemaChanged, (committed & tried.schema).count_ones());
    world.count(
        Event::ReferenceWritten,
        (committed & tried.rows[REFERENCE]).count_ones(),
    );
    for (cell, in_cell) in world.cells.iter().zip(tried.cells) {
        for term in cell.terms.borrow().iter() {
            let behind = term
                .ended
                .get()
                .map_or(0, |end| term.newest().written & !term.at(end).written);
            world.count(Event::Void, (behind & in_cell & !tried.schema).count_ones());
        }
    }
}
