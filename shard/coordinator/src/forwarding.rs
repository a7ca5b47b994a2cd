//! An `AFTER` trigger that needs `main` fires there before its statement ends (decision 46). `forward.sql` and `fire.sql` in
//! `engine/setup/sql/shard` are the servers' sides.
//!
//! The law **no write commits without its triggers**: they run in a branch of the same transaction, and a cell refuses to commit
//! events that nobody has taken.

use std::collections::BTreeSet;

use synapse_engine_identity::CellName;
use synapse_shard_classify::{Effect, SessionEffect, Verdict};
use synapse_shard_relay::settings::literal;
use synapse_shard_relay::{Keep, Problem, effects, sequences};
use synapse_shard_sql::{ForwardedTriggers, Route};

use crate::admission::{ask_admitted, ask_with_word};
use crate::branches::Branches;
use crate::branches::ask::Failure;
use crate::distributed::sync::Begin;
use crate::multi_cell::snapshots;
use crate::others::kept;
use crate::port::Cells;
use crate::routing::Isolation;

const END: &str = "SELECT synapse.end_forwarding()";
const TAKE: &str = "SELECT * FROM synapse.take_events($1)";
const FIRE: &str = "SELECT synapse.fire_events($1, $2), CASE WHEN $2 THEN synapse.newly_drawn() END";
const FOLLOW_DRAWS: &str = "SELECT synapse.follow_draws($1, NULLIF($2, '')::pg_catalog.int8)";

/// The forwarded triggers of a transaction's last statement.
#[derive(Debug, Default)]
pub(crate) struct Forwarding {
    /// The cells whose servers queue their events now.
    due: BTreeSet<CellName>,
    /// What their code may leave on the connection to `main`.
    leaves: Vec<SessionEffect>,
    /// Whether they or their statement may draw from a sequence.
    may_draw: bool,
    /// Whether the transaction had locked rows before that statement.
    had_locked: bool,
}

impl Forwarding {
    /// What the server of this cell has to run before a statement, unless it has. [`fire`] has to follow that statement.
    pub(crate) fn begin(&mut self, cell: CellName, verdict: &Verdict, has_locked: bool) -> Option<String> {
        let triggers = triggers_in(cell, verdict.route.as_ref()?).filter(|_| self.due.insert(cell))?;
        // `currval` stays in the row's cell.
        let leaves = verdict.session_effects.iter().filter(|it| **it != SessionEffect::Draws);
        (self.leaves, self.had_locked) = (leaves.cloned().collect(), has_locked);
        self.may_draw = verdict.session_effects.contains(&SessionEffect::Draws);
        let [labels, settings] = [&triggers.labels, &triggers.settings]
            .map(|words| literal(Vec::from_iter(words.iter().map(String::as_str)).join(" ").as_bytes()));
        Some(format!("SELECT synapse.begin_forwarding({labels}, {settings})"))
    }

    /// A statement has failed, or the client has rolled back to a savepoint.
    pub(crate) fn undone(&mut self) {
        self.due.clear();
    }
}

pub(crate) fn triggers_in(cell: CellName, route: &Route) -> Option<&ForwardedTriggers> {
    route.forwarded.as_deref().filter(|_| !cell.is_main())
}

/// Whether a statement has such triggers, and may write or commit when no [`fire`] can follow. It then needs `main` itself.
pub(crate) fn is_impossible(route: &Route, verdict: &Verdict) -> bool {
    let is_followed = matches!(verdict.effect, Effect::Write | Effect::Utility) && !verdict.writes_later;
    route.forwarded.is_some() && !is_followed && !route.is_explain
}

/// Brings the events of the last statement to `main`, batch by batch. The transaction is parked.
pub(crate) async fn fire(branches: &mut Branches<'_, impl Cells>) -> Result<(), Failure> {
    let cells = branches.distributed().forwarding.due.clone();
    while let Some(cell) = branches.distributed().forwarding.due.pop_first() {
        branches.put(cell, &kept(END, &[]))?;
        let mut row = (branches.answer(cell, Keep::Values).await?.rows.pop()).ok_or(Failure::Lost)?;
        // The last value says how many are left. A client can forge it, so it may be below 0.
        while row.pop().flatten().and_then(|left| left.parse::<i64>().ok()) > Some(0) {
            join_main(branches).await?;
            row = ask_with_word(branches, cell, TAKE).await?;
            let batch = row.first().and_then(Option::as_deref).ok_or(Failure::Lost)?;
            let tells_draw = if draws_apart(branches)? { "t" } else { "f" };
            let fired = ask_admitted(branches, CellName::MAIN, FIRE, &[batch, tells_draw]).await?;
            if let [last, Some(sequences)] = &fired[..] {
                let drawn = [sequences, last.as_deref().unwrap_or_default()].map(str::as_bytes);
                for &cell in &cells {
                    branches.put(cell, &kept(FOLLOW_DRAWS, &drawn))?;
                    branches.answer(cell, Keep::Values).await?;
                }
            }
        }
    }
    Ok(())
}

/// Whether the triggers may draw in `main`, while the client's `lastval` is in another cell. The connection's last values are then
/// no client's: the one that has drawn there before must not find them.
fn draws_apart(branches: &mut Branches<'_, impl Cells>) -> Result<bool, Failure> {
    let mut turn = branches.turn_in(CellName::MAIN)?;
    let is_apart = turn.distributed().forwarding.may_draw && !sequences::has_last_draw(&turn.binding);
    if is_apart {
        sequences::disown(&mut turn.binding);
    }
    Ok(is_apart)
}

async fn join_main(branches: &mut Branches<'_, impl Cells>) -> Result<(), Failure> {
    branches.read_first(Begin::Plain).await?;
    let isolation = branches.state().isolation();
    if let Some((why, _)) = branches.distributed().obstacle(isolation) {
        let what = "a trigger has to fire in cell main, and its transaction cannot go on there";
        let hint = "Write in a transaction under READ COMMITTED or REPEATABLE READ, or shard the trigger's tables too.";
        return Err(Failure::Refused(Problem::new("0A000", what).detail(why).hint(hint)));
    } else if isolation == Isolation::RepeatableRead {
        // The statement has not ended, so its client cannot rely on its locks yet, and it can be repeated.
        branches.distributed().has_locked = branches.distributed().forwarding.had_locked;
        let joined = Box::pin(snapshots::join_together(branches, CellName::MAIN)).await;
        if !matches!(joined, Err(Failure::ReleasedForRetry)) {
            branches.distributed().has_locked = true;
        }
        joined?;
    }
    branches.join([CellName::MAIN]).await?;
    let mut turn = branches.turn_in(CellName::MAIN)?;
    let leaves = std::mem::take(&mut turn.distributed().forwarding.leaves);
    effects::leaves(&mut turn.binding, &leaves);
    turn.distributed().writes_in(CellName::MAIN);
    Ok(())
}
