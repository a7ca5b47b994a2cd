//! A statement that names its rows by a unique key, a foreign key or a policy runs in their cell (decision 41).
//!
//! ```text
//! a guess, in a transaction that has nothing to lose ------------------------------------------> the guard, and the statement
//! a guess -> go to its cell -> look the rows up there -> (search the other cells -> go -> look up) -> the guard, and the statement
//! ```
//!
//! The law **the cell checks the rows**: all that comes before the guard only chooses a cell. A statement whose rows are not found
//! in one cell runs in all, as any other does.

mod guesses;
pub(crate) mod search;
pub(crate) mod wanted;

use synapse_shard_classify::{Effect, Verdict};
use synapse_shard_map::{Found, Needs, Place, Rows, ShardSet, place_of};
use synapse_shard_relay::wire::{FromServer, Response};
use synapse_shard_relay::{Arguments, Bound, Problem, Relay, Stalled};
use synapse_shard_router::{Decision, Demand, Schema, Target};
use synapse_shard_sql::{Located, Usage};

use crate::coordinator::Task;
use crate::decide::{Held, values_of};
use crate::dispatcher::{Dispatcher, Turn};
use crate::distributed::changes_session;
use crate::one_cell;
use crate::routing::Stage;
pub use guesses::Guesses;
use wanted::{Seen, Wanted};

/// The SQLSTATE of `synapse.miss_rows`.
pub(crate) const MISSED: &[u8] = b"57P97";
/// Rows that are not found with so many lookups, or by so many attempts, are on their way.
const TRIES_MAX: u8 = 3;
/// So many reads of a transaction are not looked up again when it is repeated for its snapshots.
const REMEMBERED_MAX: usize = 64;

/// What a transaction knows of its lookups, over all its attempts.
#[derive(Debug, Default)]
pub(crate) struct Lookups {
    /// The rows whose place its first statement has guessed.
    guessed: Vec<u64>,
    /// How often a guard has failed.
    misses: u8,
    /// The digests of the statements that need all cells. Their snapshots agree best if nothing comes before them.
    in_all_cells: Vec<u64>,
}

/// The statement at the cursor.
#[derive(Debug)]
pub(crate) struct Locating {
    wanted: Wanted,
    usage: Usage,
    step: Step,
    /// Where the rows are believed to be, and how many.
    place: Place,
    lookups: u8,
    has_searched: bool,
    /// Whether no earlier statement has needed a certain cell.
    is_first: bool,
}

#[derive(Debug)]
enum Step {
    Going,
    /// With the present cell's answer, once that has come.
    LookingUp(Option<Seen>),
    Searching(Seen),
    /// With the `since` of [`Wanted::guard`].
    Found(String),
    InAllCells,
}

/// What a cell has to check of a statement's rows.
#[derive(Debug)]
pub(crate) struct RowCheck {
    pub(crate) guard: Bound,
    /// Whether it comes before the statement's `Bind`.
    pub(crate) is_before: bool,
    /// Whether it comes behind that, where a read has taken its snapshot.
    pub(crate) is_behind: bool,
}

/// The needs of a transaction's first statement, if its rows have been seen before.
pub(crate) fn guess(state: &Dispatcher, relay: &Relay, located: &Located, arguments: &Arguments<'_>) -> Option<Needs> {
    let values = values_of(relay, arguments);
    let place = Wanted::of(located, &values)?.guess(state.guesses.as_ref()?)?;
    Some(Demand::of(&located.route, &values, needs_of(place)).needs)
}

/// Holds a statement back until its rows are found. Returns what it needs for them, or `None` if it has to run in all cells.
pub(crate) fn find(
    turn: &mut Turn<'_>,
    (located, verdict): (&Located, &Verdict),
    arguments: &Arguments<'_>,
) -> Result<Option<(Needs, Option<RowCheck>)>, Stalled> {
    let started = turn.state.progress.locating.take();
    let Some(mut locating) = started.or_else(|| begin(turn, (located, verdict), arguments).map(Box::new)) else {
        return Ok(None);
    };
    let found = locating.go_on(turn, (located, verdict), arguments);
    turn.state.progress.locating = Some(locating);
    found
}

fn begin(turn: &mut Turn<'_>, (located, verdict): (&Located, &Verdict), arguments: &Arguments<'_>) -> Option<Locating> {
    let is_plain = verdict.effect <= Effect::Write && verdict.controls.is_empty() && !changes_session(verdict);
    if !is_plain
        || turn.exchange().is_in_query() && verdict.has_parameters
        || turn.state.progress.multi_cell.is_some()
        || turn.distributed().broadcasting.schema() == Schema::Changed
        || turn.distributed().departures.has_rows_apart()
    {
        return None;
    }
    let wanted = Wanted::of(located, &values_of(turn.binding.relay, arguments))?;
    let guess = turn.state.guesses.as_ref().and_then(|all| wanted.guess(all));
    let routing = turn.routing();
    let is_first = matches!(routing.stage, Stage::Open | Stage::Redirected) && routing.distributed.first.is_none();
    let is_repeated = routing.has_released && located.usage == Usage::Reads;
    let is_hopeless =
        routing.lookups.misses >= TRIES_MAX || is_repeated && routing.lookups.in_all_cells.contains(&wanted.digest());
    let unknown = Place {
        shards: ShardSet::EMPTY,
        count: wanted.count(),
    };
    let mut locating = Locating {
        wanted,
        usage: located.usage,
        step: if is_hopeless { Step::InAllCells } else { Step::Going },
        place: guess.unwrap_or(unknown),
        lookups: 0,
        has_searched: false,
        is_first,
    };
    if guess.is_some() && !is_hopeless {
        locating.dare(turn);
    }
    Some(locating)
}

impl Locating {
    /// Skips the lookup, if a failed guard would cost only time.
    fn dare(&mut self, turn: &mut Turn<'_>) {
        if self.is_first && turn.routing().lookups.misses == 0 && turn.binding.can_repeat_after_error() {
            turn.routing().lookups.guessed.clone_from(&self.wanted.rows);
            self.step = Step::Found(String::new());
        }
    }

    fn go_on(
        &mut self,
        turn: &mut Turn<'_>,
        (located, verdict): (&Located, &Verdict),
        arguments: &Arguments<'_>,
    ) -> Result<Option<(Needs, Option<RowCheck>)>, Stalled> {
        let values = values_of(turn.binding.relay, arguments);
        loop {
            let demand = Demand::of(&located.route, &values, needs_of(self.place));
            let decision = turn.state.map.as_ref().map(|map| demand.decide(map, Schema::Known));
            let (Some(Decision::OneCell(target)), false) = (decision, turn.has_failed()) else {
                self.give_up(turn);
                return Ok(None);
            };
            if located.sought.iter().any(|sought| sought.is_deferrable) && may_have_written_elsewhere(turn, target) {
                self.give_up(turn);
            }
            match &mut self.step {
                Step::InAllCells => return Ok(None),
                Step::Found(since) => {
                    let (is_guess, reads) = (since.is_empty(), self.usage == Usage::Reads);
                    let check = self.wanted.guard(self.place, since).map(|guard| RowCheck {
                        guard,
                        is_before: is_guess || !reads,
                        is_behind: reads,
                    });
                    // The map may have changed since the lookup, whose snapshot means nothing in another cell.
                    if !is_guess && !matches!(target, Target::Any) && target != Target::Cell(turn.cell()) {
                        self.step = Step::Going;
                        continue;
                    }
                    return Ok(Some((needs_of(self.place), check)));
                }
                Step::Going => self.look_up(turn, target, demand.needs, verdict)?,
                Step::LookingUp(seen) => {
                    turn.binding.drain()?;
                    match seen.take() {
                        Some(seen) => self.judge(turn, seen)?,
                        None => self.give_up(turn),
                    }
                }
                // The search has failed, and the server has yet to fail the statement.
                Step::Searching(_) => {
                    turn.binding.drain()?;
                    self.give_up(turn);
                }
            }
        }
    }

    /// Returns only if the statement has to run in all cells.
    fn look_up(&mut self, turn: &mut Turn<'_>, target: Target, needs: Needs, verdict: &Verdict) -> Result<(), Stalled> {
        turn.binding.drain()?;
        let is_there = match target {
            Target::Any => one_cell::go_to(turn, turn.cell())?,
            Target::Cell(_) | Target::Unknown => match one_cell::place(turn, target, needs, Some(verdict)) {
                Err(Held::Stalled(Stalled)) => return Err(Stalled),
                placed => placed.is_ok(),
            },
        };
        if !is_there || turn.has_failed() || self.lookups == TRIES_MAX || !turn.state.server.shows_placement {
            self.give_up(turn);
            return Ok(());
        }
        turn.binding.ask_bound(&self.wanted.lookup());
        turn.binding.end_own_transaction();
        (self.step, self.lookups) = (Step::LookingUp(None), self.lookups + 1);
        Err(Stalled)
    }

    /// Chooses the next step by the present cell's answer.
    fn judge(&mut self, turn: &mut Turn<'_>, seen: Seen) -> Result<(), Stalled> {
        let (place, is_whole) = (seen.rows.place(), seen.rows.found.len() == self.wanted.count());
        if let Some(guesses) = &turn.state.guesses {
            self.wanted.note(guesses, Some(place));
        }
        if seen.rows.are_here(self.place.count) {
            (self.place, self.step) = (place, Step::Found(seen.since));
            return Ok(());
        }
        if self.is_first && turn.state.first_branch().is_none() {
            turn.routing().forget_place();
        }
        if is_whole {
            (self.place, self.step) = (place, Step::Going);
        } else if self.has_searched || self.wanted.policies > 0 {
            self.give_up(turn);
        } else {
            (self.has_searched, self.step) = (true, Step::Searching(seen));
            return Err(turn.pause(Task::Locate(self.wanted.clone())));
        }
        Ok(())
    }

    fn give_up(&mut self, turn: &mut Turn<'_>) {
        let (digest, known) = (self.wanted.digest(), &mut turn.routing().lookups.in_all_cells);
        known.extend((known.len() < REMEMBERED_MAX && !known.contains(&digest)).then_some(digest));
        self.step = Step::InAllCells;
    }

    /// Takes a message of the present cell's answer. Returns false if it is not about a lookup.
    pub(crate) fn hear(&mut self, message: Response<'_>) -> bool {
        let Step::LookingUp(seen) = &mut self.step else {
            return false;
        };
        if message.tag == FromServer::DataRow {
            *seen = Seen::of(&Vec::from_iter(message.values()));
        }
        true
    }
}

/// The other cells have answered.
fn searched(turn: &mut Turn<'_>, mut answers: Vec<Rows>) {
    let Some(mut locating) = turn.state.progress.locating.take() else {
        return;
    };
    if let Step::Searching(seen) = std::mem::replace(&mut locating.step, Step::Going) {
        answers.push(seen.rows);
        let place = place_of(&answers, locating.wanted.count());
        if let Some(guesses) = &turn.state.guesses {
            locating.wanted.note(guesses, place);
        }
        locating.place = place.unwrap_or(locating.place);
        match place {
            Some(place) if matches!(turn.state.find(needs_of(place)), Found::Several(..)) => locating.give_up(turn),
            Some(_) => locating.dare(turn),
            None => locating.give_up(turn),
        }
    }
    turn.state.progress.locating = Some(locating);
}

/// The client's error for a guard that has failed. `None` if the transaction begins again.
pub(crate) fn missed(turn: &mut Turn<'_>) -> Option<Problem> {
    let lookups = &mut turn.routing().lookups;
    lookups.misses = lookups.misses.saturating_add(1);
    let guessed = std::mem::take(&mut lookups.guessed);
    if let Some(guesses) = &turn.state.guesses {
        guessed.iter().for_each(|row| guesses.forget(*row));
    }
    if !turn.binding.can_repeat_after_error() {
        let what = "could not serialize access, because a row of the statement may have gone to another cell";
        return Some(Problem::new("40001", what).hint("Run it again."));
    }
    if !guessed.is_empty() {
        turn.routing().forget_place();
    }
    turn.binding.move_after_error();
    None
}

fn may_have_written_elsewhere(turn: &Turn<'_>, target: Target) -> bool {
    let is_here = target == Target::Any || target == Target::Cell(turn.cell());
    turn.state.first_branch().is_some() || turn.binding.relay.transaction.wrote && !is_here
}

fn needs_of(Place { shards, .. }: Place) -> Needs {
    Needs { main: false, shards }
}
