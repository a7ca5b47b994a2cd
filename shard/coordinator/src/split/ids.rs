//! Has one server draw the ids of all rows of a divided `INSERT`, so that they ascend with the rows.

use synapse_engine_identity::CellName;
use synapse_shard_classify::Verdict;
use synapse_shard_map::{Needs, ShardSet};
use synapse_shard_relay::{Arguments, Sent, Stalled};
use synapse_shard_router::{Schema, Target};
use synapse_shard_sql::{Drawn, Ids, Route, RowSource};

use super::{LastDraw, SplitStep, Splitting, by_cells, cell_of, keys};
use crate::decide::Held;
use crate::dispatcher::Turn;
use crate::one_cell;

impl Splitting {
    /// One server draws the ids, if the cells would each draw their own.
    pub(super) fn draw_ids(&mut self, turn: &mut Turn<'_>) -> Sent {
        let (cells, in_main) = (by_cells(turn, self.shards()), are_in_main_only(turn, self.route()));
        let is_drawn = cells.len() > 1 || in_main || self.drawing.is_some();
        let (ids, drawn): (Vec<_>, Vec<_>) = match is_drawn && !keys::reads_and_draws(&self.verdict) {
            true => self.split().ids(&self.sql, self.keys.len()).into_iter().unzip(),
            false => Default::default(),
        };
        if !ids.is_empty() {
            if self.drawing.is_none() {
                // A statement about the last row is to find its id in `currval`.
                let last = self.keys.last().and_then(|(shard, _)| *shard);
                let last = last.filter(|_| matches!(self.last_draw, LastDraw::Row) && !in_main);
                let of_last = last.and_then(|last| cell_of(turn, ShardSet::from_iter([last])));
                let cell = of_last.unwrap_or(turn.cell());
                let borrows = |shards: &ShardSet| cell_of(turn, *shards).is_none_or(|it| it != cell && !it.is_main());
                self.drawing = Some((cell, cells.into_iter().rev().filter(borrows).collect()));
            }
            self.go_to_drawing_cell(turn)?;
            let of_table = (self.split().table.as_str(), drawn);
            draw(turn, &self.verdict, of_table, &self.arguments(&self.sql))?;
            self.ids = ids;
            if matches!(self.last_draw, LastDraw::Row) {
                self.last_draw = LastDraw::Key;
            }
        }
        self.step = SplitStep::Numbered;
        turn.binding.drain()
    }

    /// The other cells that borrow numbers are told first.
    fn go_to_drawing_cell(&mut self, turn: &mut Turn<'_>) -> Sent {
        while let Some((cell, others)) = &self.drawing {
            let Some(shards) = others.last() else {
                let own = (self.shards().iter()).filter(|it| cell_of(turn, ShardSet::from_iter([*it])) == Some(*cell));
                let own = ShardSet::from_iter(own);
                return match own == ShardSet::EMPTY {
                    true => go_where_sequences_are(turn, &self.verdict),
                    false => self.go_to(turn, own),
                };
            };
            self.go_to(turn, *shards)?;
            expect(turn, &self.split().table);
            if let Some((_, others)) = &mut self.drawing {
                others.pop();
            }
        }
        Ok(())
    }
}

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
    go_to_main(turn, verdict)
}

pub(super) fn go_to_main(turn: &mut Turn<'_>, verdict: &Verdict) -> Sent {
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
fn expect(turn: &mut Turn<'_>, table: &str) {
    keys::ask_kept(turn, Ids::ORDER, &[table.as_bytes(), b"f"]);
}

/// Sends a query for each column. `statement` is the client's.
fn draw(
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
