//! The texts of a `COPY` whose ids, shard keys or times `main` fills in. The other cells read the rows that it has spooled.

use pg_raw_parse::nodes::CopyStmt;

use crate::pieces::pieces;
use crate::split::Split;
use crate::{Tables, literal, quoted};

/// The rows that `main` spools.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spool {
    /// As SQL: the columns of the client's data, and then those that `main` fills.
    columns: String,
    /// The names of those that a sequence fills, besides the shard key.
    numbered: Vec<String>,
}

impl Spool {
    /// `None` if the data has the key, all ids and all columns whose defaults read the clock, or if `main` lends no numbers.
    pub(super) fn of(copy: &CopyStmt, key: &str, tables: &Tables) -> Option<Self> {
        let given = Vec::from_iter(copy.attlist().iter().filter_map(|column| column.as_str()));
        let relation = copy
            .relation()
            .filter(|_| tables.loans.is_some() && !given.is_empty())?;
        let (schema, table) = (relation.schemaname(), relation.relname()?);
        let mut numbered = Vec::from_iter(tables.numbered(schema, table).into_iter().map(|it| it.name.clone()));
        numbered.retain(|name| !given.contains(&name.as_str()));
        numbered.dedup();
        let timed = tables.timed(schema, table).unwrap_or_default();
        let timed = timed
            .iter()
            .filter_map(|(name, default)| default.as_ref().and(Some(name)));
        let mut all = given.clone();
        for name in [key]
            .into_iter()
            .chain(numbered.iter().chain(timed).map(String::as_str))
        {
            all.extend((!all.contains(&name)).then_some(name));
        }
        let columns = Vec::from_iter(all.iter().map(|name| quoted(name))).join(", ");
        (all.len() > given.len()).then_some(Spool { columns, numbered })
    }

    /// What `main` runs before the `COPY`.
    #[must_use]
    pub fn begin(&self, split: &Split) -> String {
        let columns = Vec::from_iter(self.numbered.iter().map(|name| literal(name))).join(", ");
        let table = literal(&split.table);
        format!("SELECT synapse.begin_spool({table}, ARRAY[{columns}]::pg_catalog.name[])")
    }

    /// What each other cell runs before it: [`Ids::ORDER`](crate::Ids::ORDER).
    #[must_use]
    pub fn expect(split: &Split) -> String {
        format!(
            "SELECT WHERE synapse.order_draws({}, false) IS NULL",
            literal(&split.table)
        )
    }

    /// A text of [`Split::filtered`] for `main`. It spools all rows, so that an error in another cell names the client's line.
    #[must_use]
    pub fn writing(&self, sql: &[u8]) -> Option<Vec<u8>> {
        let (head, condition) = sql.split_at(start_of_condition(sql)?);
        let spools = format!(" synapse.spool_row(ROW({})) AND", self.columns);
        Some([head, spools.as_bytes(), condition].concat())
    }

    /// The same for another cell. The spool has the encoding of the database, which `SQL_ASCII` leaves as it is.
    #[must_use]
    pub fn reading(&self, split: &Split, sql: &[u8]) -> Option<Vec<u8>> {
        let (table, columns, header) = (&split.table, &self.columns, Spool::has_header(sql));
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

fn start_of_condition(sql: &[u8]) -> Option<usize> {
    let all = pieces(sql, 0..sql.len())?;
    Some(all.iter().find(|piece| piece.is_word(sql, "where"))?.at.end)
}
