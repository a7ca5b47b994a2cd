//! Has the server in use compute the keys that the router cannot read.

use synapse_shard_classify::{Effect, SessionEffect, Verdict};
use synapse_shard_relay::wire::{formats, values};
use synapse_shard_relay::{Arguments, Columns, Problem, Sent, effects, sequences};
use synapse_shard_sql::InsertRows;

use crate::dispatcher::Turn;
use crate::others::kept;

/// Connections keep the query for the default keys of so many rows prepared. It has nothing of the client's text.
const KEPT_KEYS_MAX: usize = 4;

/// Whether the order of a statement's rows and columns may decide what its `currval` or `lastval` finds.
pub(super) fn reads_and_draws(verdict: &Verdict) -> bool {
    let has = |effect| verdict.session_effects.contains(effect);
    has(&SessionEffect::LastValue) && has(&SessionEffect::Draws)
}

pub(super) fn reads_in_several_cells() -> Problem {
    Problem::new(
        "0A000",
        "the statement has rows of several cells, draws from a sequence, and reads a last value",
    )
    .hint("Draw the numbers in a statement of their own, or take them from RETURNING.")
}

/// The server in use is about to evaluate a part of the client's statement.
pub(super) fn begin(turn: &mut Turn<'_>, verdict: &Verdict) -> Sent {
    effects::provide_for(&mut turn.binding, verdict)?;
    synapse_shard_relay::commit::runs(&mut turn.binding, Effect::Write)?;
    effects::leaves(&mut turn.binding, &verdict.session_effects);
    effects::leaves(&mut turn.binding, &[SessionEffect::MovesSequence]);
    turn.routing().has_answered();
    Ok(())
}

/// Sends a query with pieces of the client's `statement`, and its parameters.
pub(super) fn evaluate(turn: &mut Turn<'_>, verdict: &Verdict, sql: &[u8], statement: &Arguments<'_>) {
    let calls = verdict.route.as_ref().map(|route| route.redirects);
    let query = Arguments {
        sql: &turn
            .redirects()
            .among(calls.unwrap_or_default())
            .apply(sql, &Vec::new())
            .sql,
        types: statement.types.clone(),
        bound: &with_results_as_text(statement.bound),
    };
    turn.binding.run_instead(&query, Columns::Hidden);
}

/// Sends a query of ours that connections keep prepared.
pub(super) fn ask_kept(turn: &mut Turn<'_>, sql: &str, values: &[&[u8]]) {
    turn.binding.ask_bound(&kept(sql, values));
}

/// Sends the query for the keys of the rows that are `missing`. `statement` is the client's.
pub(super) fn compute(
    turn: &mut Turn<'_>,
    verdict: &Verdict,
    rows: &InsertRows<'_>,
    missing: &[usize],
    statement: &Arguments<'_>,
) -> Sent {
    begin(turn, verdict)?;
    let mut sql = rows.keys_of(missing);
    if reads_and_draws(verdict) {
        let runs_code = verdict.session_effects.contains(&SessionEffect::Taint);
        sql.extend(rows.check_of_reads(missing, runs_code));
        // Each row would find the last key, and not its own.
        if rows.may_draw_keys(missing, runs_code) {
            sequences::disown(&mut turn.binding);
        }
    }
    let is_kept = missing.len() <= KEPT_KEYS_MAX && missing.iter().all(|row| rows.written(*row).is_none());
    match str::from_utf8(&sql).ok().filter(|_| is_kept) {
        Some(sql) => ask_kept(turn, sql, &[]),
        None => evaluate(turn, verdict, &sql, statement),
    }
    Ok(())
}

/// The rest of a `Bind` without its formats for results.
fn with_results_as_text(bound: &[u8]) -> Vec<u8> {
    let rest = formats(bound).map_or(&[][..], |(_, rest)| rest);
    let length = 2 + values(rest)
        .map(|value| 4 + value.map_or(0, <[u8]>::len))
        .sum::<usize>();
    [&bound[..bound.len().min(bound.len() - rest.len() + length)], &[0; 2]].concat()
}
