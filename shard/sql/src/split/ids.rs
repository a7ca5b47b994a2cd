//! The ids of one `INSERT` ascend with its rows, and mappers rely on that. So one server draws them for all its cells.

use pg_raw_parse::nodes::InsertStmt;

use crate::pieces::pieces;
use crate::split::{InsertRows, RowSource, Split};
use crate::tree::inserted_position;
use crate::{Numbered, literal, quoted};

/// A column of an `INSERT` that gets numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Column {
    /// As the catalogue has it. It is empty for a column that only the statement's `nextval` fills.
    name: String,
    /// The same as SQL.
    sql: String,
    of_type: String,
    /// Its place among the columns that the statement names, or among all.
    position: Option<usize>,
}

/// The numbers of one column.
#[derive(Clone, Debug)]
pub struct Ids {
    column: Column,
    /// The rows that get one, in their order.
    pub rows: Vec<usize>,
    /// Their values as SQL, once a server has drawn them.
    pub values: Vec<Vec<u8>>,
}

/// How a server draws [`Ids`]. It gives one row for each, with the value as SQL.
#[derive(Debug)]
pub enum Drawn {
    /// By [`Ids::DEFAULTS`], with these arguments.
    Defaults([String; 3]),
    /// By this text, which has the client's own calls and parameters.
    Calls(Vec<u8>),
}

impl Column {
    pub(super) fn of(column: &Numbered, insert: &InsertStmt) -> Self {
        Column {
            name: column.name.clone(),
            sql: quoted(&column.name),
            of_type: column.of_type.clone(),
            position: inserted_position(insert, &column.name, Some(column.position)),
        }
    }
}

impl Ids {
    /// The query for [`Drawn::Defaults`].
    pub const DEFAULTS: &'static str =
        "SELECT pg_catalog.quote_nullable(it) FROM synapse.next_values($1, $2, $3) AS it";

    /// Keeps a tenant's ids ascending although another cell draws them. It takes the table, and whether this cell is about to
    /// draw, and gives no row.
    pub const ORDER: &'static str = "SELECT WHERE synapse.order_draws($1, $2) IS NULL";

    pub(super) fn column(&self) -> (&String, Option<usize>) {
        (&self.column.sql, self.column.position)
    }

    pub(super) fn of_row(&self, row: usize) -> Option<&[u8]> {
        Some(self.values.get(self.rows.binary_search(&row).ok()?)?)
    }
}

impl Split {
    /// Whether a row may get the default of a column that a sequence fills, besides its shard key.
    #[must_use]
    pub fn may_draw(&self) -> bool {
        !self.numbered.is_empty()
    }

    /// What the statement would draw for so many rows, column by column.
    #[must_use]
    pub fn ids(&self, sql: &[u8], count: usize) -> Vec<(Ids, Drawn)> {
        let rows = self.rows(sql);
        let mut columns = self.numbered.clone();
        // Any column may get its numbers from the statement.
        let is_other =
            |at: &usize| Some(*at) != self.position && !self.numbered.iter().any(|it| it.position == Some(*at));
        let others = (0..rows.as_ref().map_or(0, |rows| rows.rows[0].len())).filter(is_other);
        columns.extend(others.map(|at| Column {
            position: Some(at),
            ..Column::default()
        }));
        let of_column = |column: Column| {
            let items = Vec::from_iter((0..count).filter_map(|row| match (&rows, &self.source) {
                (Some(rows), _) => Some((row, rows.draw(row, &column)?)),
                (None, RowSource::Arrays | RowSource::Listed(_)) => column.position.is_none().then_some((row, None)),
                (None, RowSource::Values(_) | RowSource::Copy) => None,
            }));
            let drawn = self.drawn(&column, &items)?;
            let (rows, values) = (items.into_iter().map(|(row, _)| row).collect(), Vec::new());
            Some((Ids { column, rows, values }, drawn))
        };
        columns.into_iter().filter_map(of_column).collect()
    }

    /// Each item is a row, with its call of `nextval` unless it gets the default.
    fn drawn(&self, column: &Column, items: &[(usize, Option<&[u8]>)]) -> Option<Drawn> {
        if items.iter().all(|(_, call)| call.is_none()) {
            let arguments = [self.table.clone(), column.name.clone(), items.len().to_string()];
            return (!items.is_empty()).then_some(Drawn::Defaults(arguments));
        }
        let (table, name) = (literal(&self.table), literal(&column.name));
        let default = format!("(SELECT * FROM synapse.next_values({table}, {name}, 1))");
        // A column of any type takes a bigint as it would from the call.
        let value = |(_, call): &(usize, Option<&[u8]>)| match call {
            Some(call) => [
                b"pg_catalog.quote_nullable(",
                *call,
                b") OPERATOR(pg_catalog.||) '::pg_catalog.int8'",
            ]
            .concat(),
            None => format!("pg_catalog.quote_nullable({default})").into_bytes(),
        };
        let values = Vec::from_iter(items.iter().map(value)).join(&b',');
        Some(Drawn::Calls(
            [b"SELECT pg_catalog.unnest(ARRAY[", &values[..], b"])"].concat(),
        ))
    }

    /// A text of [`Split::filtered`] that takes these rows, with their ids.
    #[must_use]
    pub fn with_ids(&self, sql: Vec<u8>, rows: &[usize], ids: &[Ids]) -> Option<Vec<u8>> {
        if ids.is_empty() || rows.is_empty() {
            return Some(sql);
        }
        let all = pieces(&sql, 0..sql.len())?;
        let names_end = all.iter().find(|piece| piece.is(b'('))?.at.end - 1;
        let from = all.iter().find(|piece| piece.is_word(&sql, "from"))?.at.start;
        let mut text = sql[..names_end].to_vec();
        text.extend(ids.iter().flat_map(|ids| format!(", {}", ids.column.sql).into_bytes()));
        text.extend(
            if self.overrides {
                ")"
            } else {
                ") OVERRIDING SYSTEM VALUE "
            }
            .bytes(),
        );
        text.extend(&sql[names_end + 1..from]);
        for ids in ids {
            let values = rows.iter().map(|row| ids.of_row(*row)).collect::<Option<Vec<_>>>()?;
            let rest = format!("]::{}[])[pg_catalog.row_number() OVER ()] ", ids.column.of_type);
            text.extend([b", (ARRAY[", &values.join(&b',')[..], rest.as_bytes()].concat());
        }
        text.extend(&sql[from..]);
        Some(text)
    }
}

impl InsertRows<'_> {
    /// `None` unless the row draws for this column: by its default, or else by this call and nothing more.
    fn draw(&self, row: usize, column: &Column) -> Option<Option<&[u8]>> {
        let has_default = (!column.name.is_empty()).then_some(None);
        let Some(item) = column.position.and_then(|at| self.rows[row].get(at)) else {
            return has_default;
        };
        let (sql, words) = (self.sql, pieces(self.sql, item.clone())?);
        let call = match &words[..] {
            [word] if word.is_word(sql, "default") => return has_default,
            [schema, _, call @ ..] if schema.is_word(sql, "pg_catalog") => call,
            call => call,
        };
        matches!(call, [name, arguments] if name.is_word(sql, "nextval") && arguments.is(b'('))
            .then_some(Some(&sql[item.clone()]))
    }
}
