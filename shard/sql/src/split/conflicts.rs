//! The texts for a divided `INSERT` with `ON CONFLICT`, whose rows run in any portions.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::InsertStmt;
use pg_raw_parse::raw::OnConflictAction;

use super::{RowSource, Split, ends_select};
use crate::pieces::pieces;
use crate::quoted;

/// What the `ON CONFLICT` of a divided `INSERT` needs of its text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Conflict {
    /// How its clauses name the table, as SQL.
    target: String,
    /// How many columns the `INSERT` names.
    columns: usize,
    /// Whether it may leave out rows.
    pub(super) skips: bool,
}

impl Conflict {
    pub(super) fn of(insert: &InsertStmt) -> Option<Self> {
        let (clause, table) = (insert.on_conflict_clause()?, insert.relation()?);
        let skips =
            clause.action == OnConflictAction::ONCONFLICT_NOTHING || !matches!(clause.where_clause(), Node::None);
        Some(Conflict {
            target: quoted(table.alias().and_then(|alias| alias.aliasname()).or(table.relname())?),
            columns: insert.cols().len(),
            skips,
        })
    }
}

impl Split {
    /// What a cell runs before the first text of [`Split::once_for_each_row`].
    pub const BEGIN_UPSERT: &'static str = "SELECT synapse.begin_upsert()";

    /// Whether it has an `ON CONFLICT`, and a text for any choice of its rows.
    #[must_use]
    pub fn goes_by_rows(&self) -> bool {
        self.conflict.as_ref().is_some_and(|conflict| match self.source {
            RowSource::Values(_) => true,
            RowSource::Arrays => conflict.columns > 0,
            RowSource::Listed(_) | RowSource::Copy => false,
        })
    }

    /// An `INSERT … SELECT * FROM unnest(…)` with only these of its `count` rows, counted from 0. Where other arrays are longer than
    /// that of the keys, their rest goes with the last row.
    #[must_use]
    pub fn with_rows(&self, sql: &[u8], rows: &[usize], count: usize) -> Option<Vec<u8>> {
        let all = pieces(sql, 0..sql.len())?;
        let from = all.iter().position(|piece| piece.is_word(sql, "from"))?;
        let ([.., select, star], [_, _, arrays, rest @ ..]) = all.split_at(from) else {
            return None;
        };
        let names = Vec::from_iter((0..self.conflict.as_ref()?.columns).map(|at| format!("c{at}"))).join(", ");
        let places = Vec::from_iter(rows.iter().map(|row| (row + 1).to_string())).join(",");
        let filter = format!(
            " WITH ORDINALITY AS synapse_rows ({names}, synapse_place) \
             WHERE LEAST(synapse_place, {count}) OPERATOR(pg_catalog.=) ANY ('{{{places}}}'::pg_catalog.int8[]) "
        );
        let (before, within, behind) = (
            &sql[..star.at.start],
            &sql[star.at.end..arrays.at.end],
            &sql[arrays.at.end..],
        );
        (select.is_word(sql, "select") && ends_select(sql, rest))
            .then(|| [before, b" ", names.as_bytes(), b" ", within, filter.as_bytes(), behind].concat())
    }

    /// One server lets no `DO UPDATE` change a row twice. This text fails at a row that an earlier portion has written.
    #[must_use]
    pub fn once_for_each_row(&self, sql: &[u8]) -> Option<Vec<u8>> {
        let all = pieces(sql, 0..sql.len())?;
        let is = |at: &usize, word| all[*at].is_word(sql, word) && !all[at - 1].is(b'.');
        let action = (1..all.len()).find(|at| is(at, "update") && all[at - 1].is_word(sql, "do"))?;
        let last = (action..all.len())
            .take_while(|at| !is(at, "returning") && !all[*at].is(b';'))
            .last()?;
        let test = format!("synapse.is_not_upserted({}.xmin)", self.conflict.as_ref()?.target);
        let (end, condition) = (all[last].at.end, (action..last).find(|at| is(at, "where")));
        Some(match condition.map(|at| all[at].at.end) {
            Some(start) => {
                let before = format!(" CASE WHEN {test} THEN (");
                [
                    &sql[..start],
                    before.as_bytes(),
                    &sql[start..end],
                    b") END ",
                    &sql[end..],
                ]
                .concat()
            }
            None => [&sql[..end], b" WHERE ", test.as_bytes(), b" ", &sql[end..]].concat(),
        })
    }
}
