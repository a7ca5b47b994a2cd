//! Has one server draw the ids of all rows of a divided `INSERT`, so that they ascend with the rows.

use synapse_engine_identity::CellName;
use synapse_shard_classify::Verdict;
use synapse_shard_map::{Needs, ShardSet};
use synapse_shard_relay::{Arguments, Sent, Stalled};
use synapse_shard_router::{Schema, Target};
use synapse_shard_sql::{Drawn, Ids, Route, RowSource};

use super::keys;
use crate::decide::Held;
use crate::dispatcher::Turn;
use crate::one_cell;

/// Whether the transaction may have restarted a sequence of this `INSERT`. `main` cannot lend its numbers before the commit.
pub(crate) fn are_in_main_only(turn: &mut Turn<'_>, route: &Route) -> bool {
    let split = route.split.as_ref().filter(|split| split.source != RowSource::Copy);
    split.is_some_and(|split| split.may_draw()) && turn.distributed().broadcasting.schema() == Schema::Changed
}

/// Lets the statement go on only in `main`, if nothing can be drawn elsewhere.
pub(super) fn go_where_sequences_are(turn: &mut Turn<'_>, verdict: &Verdict) -> Sent {
    if verdict.route.is_none() || turn.distributed().broadcasting.schema() != Schema::Changed {
        return Ok(());
    }
    let needs = Needs {
        main: true,
        shards: ShardSet::EMPTY,
    };
    match one_cell::place(turn, Target::Cell(CellName::MAIN), needs, Some(verdict)) {
        Ok(()) => Ok(()),
        Err(Held::Stalled(Stalled)) => Err(Stalled),
        Err(Held::Refused(problem)) => turn.binding.refuse_statement(problem),
    }
}

/// The cell in use will get ids for this table that another one draws.
pub(super) fn expect(turn: &mut Turn<'_>, table: &str) {
    keys::ask_kept(turn, Ids::ORDER, &[table.as_bytes(), b"f"]);
}

/// Sends a query for each column. `statement` is the client's.
pub(super) fn draw(
    turn: &mut Turn<'_>,
    verdict: &Verdict,
    (table, columns): (&str, Vec<Drawn>),
    statement: &Arguments<'_>,
) -> Sent {
    keys::begin(turn, verdict)?;
    for column in columns {
        match column {
            Drawn::Defaults(values) => keys::ask_kept(turn, Ids::DEFAULTS, &values.each_ref().map(String::as_bytes)),
            Drawn::Calls(sql) if turn.cell().is_main() => keys::evaluate(turn, verdict, &sql, statement),
            Drawn::Calls(sql) => {
                keys::ask_kept(turn, Ids::ORDER, &[table.as_bytes(), b"t"]);
                keys::evaluate(turn, verdict, &sql, statement);
                expect(turn, table);
            }
        }
    }
    Ok(())
}
