//! A server's answer, on its way to the relay.

use synapse_engine_identity::CellName;
use synapse_shard_classify::Control;
use synapse_shard_map::Shard;
use synapse_shard_relay::wire::{Field, FromServer, Response, text};
use synapse_shard_relay::{Problem, Stalled, Status, effects};

use crate::coordinator::Task;
use crate::dispatcher::{Dispatcher, Turn};
use crate::routing::{Misroute, shards_have_moved};
use crate::split::copy;
use crate::{broadcast, commit, departures, locate};

/// The SQLSTATE of `synapse.enter` and of the guard.
pub(crate) const WRONG_CELL: &[u8] = b"57P99";
/// How the guard's refusal of an old snapshot begins. The server does not translate it.
const OLD_SNAPSHOT: &[u8] = b"shards have moved since";
/// How the refusal of `synapse.enter_tenants` begins.
const OTHER_PATH: &[u8] = b"search path leads to";
/// How the detail of `synapse.check_snapshot` begins, if the transaction has locked no row. Numbers follow.
const HAS_AWAITED: &str = "It has awaited ";

/// Returns true for an error that says that the shards are elsewhere, or the snapshot is too old. The transaction then begins again
/// if it can.
pub(crate) fn takes_error(turn: &mut Turn<'_>, error: Response<'_>) -> bool {
    let is_old = error.field(Field::Code) == b"40001" && error.field(Field::Message).starts_with(OLD_SNAPSHOT);
    let problem = if error.field(Field::Code) == WRONG_CELL || is_old {
        let Some(problem) = misrouted(turn, error) else {
            return true;
        };
        Some(problem)
    } else if error.field(Field::Code) == locate::MISSED {
        let Some(problem) = locate::missed(turn) else {
            return true;
        };
        Some(problem)
    } else if repeats_after_prepared(turn, error) || departures::repeats(turn, error) {
        return true;
    } else {
        None
    };
    let (cell, progress) = (turn.cell(), &mut turn.state.progress);
    (
        progress.splitting,
        progress.multi_cell,
        progress.copying,
        progress.locating,
        progress.defaults,
    ) = Default::default();
    if let Some(distributed) = turn.state.distributed() {
        distributed.failed(cell);
    }
    if let Some(problem) = &problem {
        turn.binding.fail_with(problem);
    }
    problem.is_some()
}

/// The client's error for a cell's refusal of the route. `None` if the transaction begins again.
fn misrouted(turn: &mut Turn<'_>, error: Response<'_>) -> Option<Problem> {
    let (refusal, is_wrong_cell) = (Problem::of(error), error.field(Field::Code) == WRONG_CELL);
    turn.state.path.may_change();
    let misroute = turn.routing().misroute;
    Some(match misroute {
        Misroute::Lasting if error.field(Field::Message).starts_with(OTHER_PATH) => Problem::new(
            "0A000",
            "the statement needs another cell than that of the first tenant in its search path",
        )
        .detail(&format!("The {}.", refusal.message))
        .hint("Set search_path in a statement of its own, with the tenant first. Or name the table's schema."),
        Misroute::Lasting if is_wrong_cell && turn.distributed().broadcasting.has_begun() => {
            row_of_another_cell(&refusal)
                .hint("If this transaction has created or sharded the table, commit that first.")
        }
        Misroute::Lasting if is_wrong_cell => row_of_another_cell(&refusal),
        Misroute::None | Misroute::New | Misroute::Known if turn.binding.can_repeat_after_error() => {
            turn.routing().misroute = Misroute::New;
            turn.binding.relay.transaction.reads_on_writer = true;
            turn.binding.move_after_error();
            return None;
        }
        Misroute::None | Misroute::New | Misroute::Known | Misroute::Lasting => refused_row(turn.state, &refusal),
    })
}

/// Returns whether the snapshot has lacked prepared branches that have ended by now, and the transaction begins again.
fn repeats_after_prepared(turn: &mut Turn<'_>, error: Response<'_>) -> bool {
    let (cell, detail) = (
        turn.cell(),
        str::from_utf8(error.field(Field::Detail)).unwrap_or_default(),
    );
    let locks = detail.strip_prefix(HAS_AWAITED).unwrap_or_default().split([' ', '.']);
    let mut new = Vec::from_iter(locks.filter_map(|lock| Some((cell, lock.parse().ok().filter(|lock| *lock < 258)?))));
    new.retain(|lock| !turn.routing().awaited.contains(lock));
    let repeats = error.field(Field::Code) == b"40001" && !new.is_empty() && turn.binding.can_repeat_after_error();
    if repeats {
        turn.routing().awaited.extend(new);
        turn.binding.move_after_error();
    }
    repeats
}

/// What it means that a cell has refused a row. No move explains a shard that the cell was not to take.
pub(crate) fn refused_row(state: &Dispatcher, refusal: &Problem) -> Problem {
    let shard_of = |message: &str| {
        let (cell, shard) = message.strip_prefix("cell ")?.split_once(" does not write shard ")?;
        Some((cell.parse::<CellName>().ok()?, Shard(shard.parse().ok()?)))
    };
    let Some((cell, shard)) = shard_of(&refusal.message) else {
        return shards_have_moved();
    };
    let copied = state
        .progress
        .copying
        .as_ref()
        .and_then(|copying| copying.shards_of(cell));
    let routed = copied.or_else(|| state.routing.as_ref().map(|routing| routing.shards()));
    match routed.is_none_or(|shards| shards.contains(shard)) {
        true => shards_have_moved(),
        false => row_of_another_cell(refusal),
    }
}

pub(crate) fn row_of_another_cell(refusal: &Problem) -> Problem {
    Problem::new("0A000", "the statement writes a row of another cell")
        .detail(&format!("The {}.", refusal.message))
        .hint(
            "Let no trigger change a shard key, or write the rows of another one. If this transaction has sharded the \
             table, commit that first.",
        )
}

/// Returns true for a command tag that the client gets later, or in another form.
pub(crate) fn takes_tag(turn: &mut Turn<'_>, message: Response<'_>) -> bool {
    if copy::takes_tag(turn, message) {
        return true;
    }
    let (cell, tag) = (turn.cell(), text(message.body).0);
    let control = turn
        .state
        .distributed()
        .and_then(|distributed| distributed.completed(tag, cell));
    if matches!(control, Some(Control::RollbackTo(_))) && turn.has_failed() {
        turn.exchange().block = Status::InBlock;
    }
    let is_owed = turn.state.progress.framing.take_tag_of_query();
    if is_owed {
        turn.exchange().owed = Some(message.body.to_vec());
        effects::completed(&mut turn.binding, tag);
    }
    is_owed
}

/// Returns true if the other cells have to follow or to end, before the client's exchange does.
pub(crate) fn takes_ready(turn: &mut Turn<'_>, status: Status) -> bool {
    let (is_open, is_implicit) = (status == Status::InBlock, turn.exchange().is_implicit);
    let due = turn.state.distributed().and_then(|all| broadcast::due_task(all));
    let is_check_due = turn.state.distributed().is_some_and(|all| all.is_check_due);
    let Stalled = match (is_open, is_implicit) {
        (true, _) if turn.state.progress.framing.take_commit() => {
            if let Some(tag) = turn.exchange().owed.replace(b"COMMIT\0".to_vec()) {
                turn.binding.relay.show(FromServer::CommandComplete, &tag);
            }
            commit::begin(turn)
        }
        (true, true) => commit::begin(turn),
        (false, true) => turn.pause(Task::RollBack),
        (true, false) => match due.or(is_check_due.then_some(Task::CheckConstraints)) {
            Some(task) => turn.pause(task),
            None => return false,
        },
        (false, false) => return false,
    };
    true
}
