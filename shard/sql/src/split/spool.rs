//! The texts of a `COPY` whose ids, shard keys or times one cell fills in. The others read the rows that it has spooled.

use std::iter::once;

use pg_raw_parse::nodes::CopyStmt;

use crate::pieces::pieces;
use crate::split::Split;
use crate::{Tables, TimedTable, literal, quoted};

/// Which defaults the rows of a spool have got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Filled {
    /// The shard key and the ids. The times are left to the cell that has the transaction's clock, so no row is inserted yet.
    Ids,
    /// Those, and the defaults that read the clock.
    All,
}

/// The rows that a cell spools.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spool {
    /// The columns of the client's data, then the shard key and the ids, then the times.
    columns: Vec<String>,
    /// How many of them come before the times.
    untimed: usize,
    /// The names of those that a sequence fills, besides the shard key.
    numbered: Vec<String>,
    /// Whether the data lacks the shard key or an id.
    pub draws: bool,
    /// One of those whose default reads the clock too.
    pub drawn_time: Option<String>,
}

impl Spool {
    /// `None` if the data has the key, all ids and all columns whose defaults read the clock. Unless `main` lends numbers, each cell
    /// draws its own ids, and the data must have the key.
    pub(super) fn of(copy: &CopyStmt, key: &str, tables: &Tables, timed: Option<&TimedTable>) -> Option<Self> {
        let given = Vec::from_iter(copy.attlist().iter().filter_map(|it| it.as_str().map(String::from)));
        let can_draw = tables.loans.is_some() || given.iter().any(|name| name == key);
        let relation = copy.relation().filter(|_| can_draw && !given.is_empty())?;
        let (schema, table) = (relation.schemaname(), relation.relname()?);
        let mut numbered = Vec::from_iter(tables.numbered(schema, table).into_iter().map(|it| it.name.clone()));
        numbered.retain(|name| !given.contains(name));
        numbered.dedup();
        let mut columns = given.clone();
        add_missing(&mut columns, once(key).chain(numbered.iter().map(String::as_str)));
        let drawn = Spool {
            untimed: columns.len(),
            columns,
            numbered,
            ..Spool::default()
        };
        Spool::with_times(Some(drawn), &given, timed)
    }

    /// The spool of data with these columns, for a table with these defaults. `before` has what it draws.
    pub(crate) fn with_times(before: Option<Self>, given: &[String], timed: Option<&TimedTable>) -> Option<Self> {
        let mut spool = before.unwrap_or_else(|| Spool {
            columns: given.to_vec(),
            untimed: given.len(),
            ..Spool::default()
        });
        let timed = || timed.into_iter().flat_map(TimedTable::timed_names);
        spool.columns.truncate(spool.untimed);
        let drawn = spool.columns.get(given.len()..)?;
        spool.draws = !drawn.is_empty();
        spool.drawn_time = drawn.iter().find(|name| timed().any(|it| it == *name)).cloned();
        add_missing(&mut spool.columns, timed());
        (spool.columns.len() > given.len()).then_some(spool)
    }

    /// Whether the data leaves out a column whose default reads the clock.
    #[must_use]
    pub fn has_times(&self) -> bool {
        self.columns.len() > self.untimed
    }

    fn listed(&self, filled: Filled) -> String {
        let columns = match filled {
            Filled::Ids => &self.columns[..self.untimed],
            Filled::All => &self.columns[..],
        };
        Vec::from_iter(columns.iter().map(|name| quoted(name))).join(", ")
    }

    /// What `main` runs before the `COPY`.
    #[must_use]
    pub fn begin(&self, split: &Split) -> String {
        let array = |names: &[String]| {
            let names = Vec::from_iter(names.iter().map(|name| literal(name))).join(", ");
            format!("ARRAY[{names}]::pg_catalog.name[]")
        };
        let (table, numbered, all) = (literal(&split.table), array(&self.numbered), array(&self.columns));
        format!("SELECT synapse.require_spool_rights({table}, {all}), synapse.begin_spool({table}, {numbered})")
    }

    /// What each other cell runs before it: [`Ids::ORDER`](crate::Ids::ORDER).
    #[must_use]
    pub fn expect(split: &Split) -> String {
        format!(
            "SELECT WHERE synapse.order_draws({}, false) IS NULL",
            literal(&split.table)
        )
    }

    /// Has a text of [`Split::filtered`] spool all rows, so that an error in another cell names the client's line.
    #[must_use]
    pub fn writing(&self, sql: &[u8], filled: Filled) -> Option<Vec<u8>> {
        let (head, condition) = sql.split_at(start_of_condition(sql)?);
        let not = if filled == Filled::Ids { " NOT" } else { "" };
        let spools = format!("{not} synapse.spool_row(ROW({})) AND", self.listed(filled));
        Some([head, spools.as_bytes(), condition].concat())
    }

    /// Has such a text read a spool. That has the encoding of the database, which `SQL_ASCII` leaves as it is.
    #[must_use]
    pub fn reading(&self, split: &Split, sql: &[u8], filled: Filled) -> Option<Vec<u8>> {
        let (table, columns, header) = (&split.table, self.listed(filled), Spool::has_header(sql));
        let head =
            format!("COPY {table} ({columns}) FROM STDIN (FORMAT csv, ENCODING 'SQL_ASCII', HEADER {header}) WHERE");
        Some([head.as_bytes(), &sql[start_of_condition(sql)?..]].concat())
    }

    /// Whether the client's data begins with a line that is no row. The other cells get one too, to count the lines alike.
    #[must_use]
    pub fn has_header(sql: &[u8]) -> bool {
        let all = pieces(sql, 0..sql.len()).unwrap_or_default();
        let after_source = all.into_iter().skip_while(|it| !it.is_word(sql, "from"));
        let options = after_source.take_while(|it| !it.is_word(sql, "where"));
        let words = options.flat_map(|it| match it.is(b'(') {
            true => pieces(sql, it.inside()).unwrap_or_default(),
            false => vec![it],
        });
        let mut rest = words.skip_while(|it| !it.is_word(sql, "header"));
        let is_off = |value: &[u8]| {
            ["false", "off", "0"]
                .iter()
                .any(|it| value.eq_ignore_ascii_case(it.as_bytes()))
        };
        rest.next().is_some() && !rest.next().is_some_and(|value| is_off(&sql[value.at]))
    }
}

fn add_missing<'a>(columns: &mut Vec<String>, names: impl Iterator<Item = &'a str>) {
    for name in names {
        if columns.iter().all(|known| known != name) {
            columns.push(name.to_owned());
        }
    }
}

fn start_of_condition(sql: &[u8]) -> Option<usize> {
    let all = pieces(sql, 0..sql.len())?;
    Some(all.iter().find(|piece| piece.is_word(sql, "where"))?.at.end)
}
