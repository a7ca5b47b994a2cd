//! A statement for one cell. The transaction is there already, begins again there, or gets a branch there.

use synapse_engine_identity::CellName;
use synapse_shard_classify::{Control, Effect, SessionEffect, Verdict};
use synapse_shard_map::{Discord, Found, Needs};
use synapse_shard_relay::{Problem, Stalled};
use synapse_shard_router::Target;

use crate::branches::Branches;
use crate::branches::ask::{Failure, refusal};
use crate::constraints;
use crate::coordinator::Task;
use crate::decide::Held;
use crate::dispatcher::Turn;
use crate::distributed::sync::Begin;
use crate::distributed::{changes_session, rolls_back_to_savepoint, sync};
use crate::multi_cell::{locks, retries, snapshots};
use crate::others::Stop;
use crate::port::Cells;
use crate::routing::{Isolation, Stage, shards_have_moved};

/// Lets a statement go on only in its cell.
pub(crate) fn place(turn: &mut Turn<'_>, target: Target, needs: Needs, verdict: Option<&Verdict>) -> Result<(), Held> {
    match (target, verdict) {
        (Target::Any, None) => Ok(()),
        (Target::Any, Some(verdict)) => place_anywhere(turn, verdict),
        (Target::Cell(cell), _) => place_in(turn, Some(cell), needs, verdict),
        (Target::Unknown, _) => place_in(turn, None, needs, verdict),
    }
}

/// A statement that names no table follows its cursor, its session, its seed, its transaction id or its sequence.
fn place_anywhere(turn: &mut Turn<'_>, verdict: &Verdict) -> Result<(), Held> {
    let asks_id = verdict.route.as_ref().is_some_and(|route| route.asks_transaction_id);
    let Some(first) = turn.state.first_branch() else {
        let answers = asks_id || matches!(verdict.effect, Effect::Read | Effect::Write | Effect::Utility);
        let (answers, routing) = (answers && !turn.state.is_near, turn.routing());
        if routing.stage == Stage::Open && answers {
            routing.stage = Stage::Answered;
        }
        return Ok(());
    };
    let drawn_with = turn.state.drawn_with.as_deref().filter(|_| reads_last_value(verdict));
    if let Some(Found::Cell(cell)) = drawn_with.map(|needs| turn.state.find(*needs))
        && !changes_session(verdict)
    {
        return join(turn, cell, Some(verdict));
    }
    let (is_bound, portals) = (turn.binding.is_bound(), &turn.distributed().portals);
    let of_cursor = verdict.controls.iter().find_map(|control| match control {
        // The cursor may be of an earlier transaction, or a function may have opened it.
        Control::Fetches(name) => Some(portals.get(name.as_bytes()).copied().or(is_bound.then_some(first))),
        _ => None,
    });
    let needs_seed = turn.state.is_seeded && verdict.route.as_ref().is_some_and(|route| route.seed.draws);
    let cell = of_cursor.unwrap_or_else(|| (changes_session(verdict) || needs_seed || asks_id).then_some(first));
    join(turn, cell.unwrap_or(turn.cell()), Some(verdict))
}

/// `own` is the cell of the statement alone, unless its shards are moving.
fn place_in(turn: &mut Turn<'_>, own: Option<CellName>, needs: Needs, verdict: Option<&Verdict>) -> Result<(), Held> {
    let (here, first, can_start_over) = (turn.cell(), turn.state.first_branch(), turn.binding.can_start_over());
    let has_written = turn.binding.relay.transaction.wrote && !turn.has_failed();
    let all = turn.routing().needs | needs;
    let (together, routing) = (turn.state.find(all), turn.routing());
    let is_isolated = routing.isolation != Isolation::ReadCommitted;
    let is_alone = first.is_none() || is_isolated && routing.distributed.is_alone();
    routing.wanted = needs;
    let (stage, before) = (routing.stage, routing.needs);
    let cell = match (own, together) {
        (_, Found::Cell(cell)) if cell == here && first.is_none() => here,
        (_, Found::Cell(cell))
            if cell != here && is_alone && can_start_over && (stage != Stage::Answered || is_isolated) =>
        {
            return start_over_for(turn, all);
        }
        (Some(cell), _) => cell,
        // A repeat would draw other ids. The source of these shards has drained, so it does not wait for this transaction.
        (None, _) if has_written && !is_isolated && turn.state.find(needs) == Found::Unknown => {
            turn.binding.drain()?;
            return Err(turn.pause(Task::Map(needs)).into());
        }
        (None, _) if can_start_over => {
            let needs = if is_alone { all } else { before };
            return start_over_for(turn, needs);
        }
        (None, _) => return Err(shards_have_moved().into()),
    };
    let first = first.unwrap_or(here);
    if let Some(why) = verdict.filter(|_| cell != first).and_then(why_in_first_cell) {
        if !can_start_over || turn.routing().has_moved_session {
            return Err(cannot_leave(cell, first, why).into());
        }
        turn.binding.drain()?;
        turn.routing().has_moved_session = true;
        return start_over_for(turn, needs);
    }
    join(turn, cell, verdict)?;
    let routing = turn.routing();
    (routing.needs, routing.stage) = (if cell == first { all } else { routing.needs }, Stage::Placed);
    Ok(())
}

/// The transaction begins again in the cell that has these.
fn start_over_for(turn: &mut Turn<'_>, needs: Needs) -> Result<(), Held> {
    turn.binding.drain()?;
    let routing = turn.routing();
    routing.needs = needs;
    if matches!(routing.stage, Stage::Open | Stage::Answered) {
        routing.stage = Stage::Redirected;
    }
    Err(turn.binding.move_elsewhere().into())
}

/// Lets a statement go on only in this cell, or says why it cannot run there.
fn join(turn: &mut Turn<'_>, cell: CellName, verdict: Option<&Verdict>) -> Result<(), Held> {
    let (here, routing) = (turn.cell(), turn.routing());
    let distributed = &routing.distributed;
    if distributed.first.is_none() && cell == here {
        return Ok(());
    } else if let Some(problem) = verdict.and_then(|verdict| distributed.taken_name(verdict, cell)) {
        return Err(problem.into());
    }
    let is_away = cell != distributed.first.unwrap_or(here);
    let (effect, rolls_back) = (
        verdict.map(|verdict| verdict.effect),
        verdict.is_some_and(rolls_back_to_savepoint),
    );
    let (why, hint) = match distributed.obstacle(routing.isolation).filter(|_| is_away) {
        _ if effect == Some(Effect::Unknown) => (
            "The statement can end its transaction, and is no plain COMMIT or ROLLBACK.",
            "Send BEGIN, COMMIT and ROLLBACK as statements of their own, without AND CHAIN. PREPARE TRANSACTION \
             works only for rows of cell main.",
        ),
        Some(obstacle) => obstacle,
        None if !distributed.is_alone() && verdict.is_some_and(constraints::undoes_check) => (
            "The other cells would not check their constraints before the text rolls back.",
            "Send ROLLBACK TO as a statement of its own.",
        ),
        None if is_away && distributed.has_named_settings() && rolls_back && effect != Some(Effect::Local) => (
            "The cell would lose the transaction's settings in the middle of the text.",
            "Send ROLLBACK TO as a statement of its own.",
        ),
        None if is_away
            && effect > Some(Effect::Local)
            && verdict.is_some_and(|it| distributed.may_end_read_only(it)) =>
        {
            (
                "The cell would cease to be read-only in the middle of the text.",
                "Send RELEASE as a statement of its own.",
            )
        }
        None if go_to(turn, cell)? || !rolls_back || cell == here => return Ok(()),
        None => {
            let aborted = "current transaction is aborted, commands ignored until end of transaction block";
            return Err(Problem::new("25P02", aborted)
                .hint("Send ROLLBACK TO as a statement of its own.")
                .into());
        }
    };
    let what = format!("the statement needs cell {cell}, and its transaction cannot go on there");
    Err(Problem::new("0A000", what).detail(why).hint(hint).into())
}

/// Lets a message go on only on the branch in this cell, once that is up to date. Returns false if the transaction has failed.
pub(crate) fn go_to(turn: &mut Turn<'_>, cell: CellName) -> Result<bool, Stalled> {
    if cell == turn.cell() && turn.distributed().is_up_to_date(cell) {
        return Ok(true);
    }
    turn.binding.drain()?;
    match turn.has_failed() {
        true => Ok(false),
        false => Err(turn.pause(Task::Switch(cell))),
    }
}

/// [`Task::Switch`]: the relay goes on with the branch in this cell.
pub(crate) async fn switch(branches: &mut Branches<'_, impl Cells>, cell: CellName) -> Result<(), Failure> {
    branches.park();
    let is_first = branches.state().first_branch() == Some(cell);
    let may_join = is_first || branches.read_first(Begin::Plain).await?;
    branches.end_clients_exchange().await?;
    if !may_join {
        return Ok(());
    }
    let joined = async {
        match branches.state().isolation() {
            Isolation::RepeatableRead if !is_first => Box::pin(snapshots::join_together(branches, cell)).await?,
            Isolation::ReadCommitted | Isolation::RepeatableRead | Isolation::Serializable => {
                branches.join([cell]).await?
            }
        }
        Box::pin(locks::follow(branches, [cell])).await
    };
    if let Some(problem) = refusal(joined.await)? {
        branches.turn().refuse(problem);
        return Ok(());
    }
    branches.connections.activate(cell);
    let sql = sync::catch_up(&mut branches.turn());
    if !sql.is_empty() {
        branches.ask(&sql).await?;
    }
    branches.resume();
    Ok(())
}

/// [`Task::Map`].
pub(crate) async fn await_map(branches: &mut Branches<'_, impl Cells>, needs: Needs) -> Result<(), Failure> {
    let (stop, mut outcome) = (Stop::park(branches), Ok(()));
    while outcome.is_ok() && branches.state().find(needs) == Found::Unknown {
        outcome = retries::wait_for(branches, Discord::Shards).await;
    }
    branches.attempts.snapshot_retries = None;
    if let Some(problem) = stop.resume(branches, outcome)? {
        branches.turn().refuse(problem);
    }
    Ok(())
}

pub(crate) fn reads_last_value(verdict: &Verdict) -> bool {
    let has = |effect| verdict.session_effects.contains(effect);
    has(&SessionEffect::LastValue) && !has(&SessionEffect::Draws)
}

/// Why a statement has to run in the first cell of its transaction, and the way out if it cannot.
fn why_in_first_cell(verdict: &Verdict) -> Option<[&'static str; 2]> {
    if changes_session(verdict) {
        return Some([
            "The statement or its code changes a setting, or leaves state in its session.",
            "Do that in a statement without tables, or in a transaction of its own.",
        ]);
    }
    verdict.route.iter().any(|it| it.needs_first_cell).then_some([
        "The schema change reads the clock, and only that cell has the transaction's time.",
        "Make it the first statement of its transaction.",
    ])
}

fn cannot_leave(wanted: CellName, first: CellName, [why, hint]: [&str; 2]) -> Problem {
    let what = format!("the statement needs cell {wanted}, and the session is in cell {first}");
    Problem::new("0A000", what).detail(why).hint(hint)
}
