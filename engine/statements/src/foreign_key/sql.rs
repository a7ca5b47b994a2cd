//! Foreign keys and their rows as SQL. `p` is a row that is referred to, `c` a row that refers, and `u` a row that is
//! sent.

use postgres_protocol::escape::{escape_identifier, escape_literal};

use super::{ForeignKey, Pair, Related};
use crate::name::{cast_type, commas, qualified, text_array};

impl Related {
    /// The table for a `FROM` clause: with its partitions, but without tables that inherit from it, because foreign
    /// keys ignore those.
    #[must_use]
    pub fn rows(&self) -> String {
        let name = qualified(&self.schema, &self.name);
        if self.partitioned { name } else { format!("ONLY {name}") }
    }

    /// `schema.table`, for people.
    #[must_use]
    pub fn shown(&self) -> String {
        format!("{}.{}", self.schema, self.name)
    }

    /// Whether it is this table.
    #[must_use]
    pub fn is(&self, other: &Related) -> bool {
        (&self.schema, &self.name) == (&other.schema, &other.name)
    }

    /// The SQL expression for a row of the table as a JSON object of texts. `alias` names the row.
    #[must_use]
    pub fn image(&self, alias: &str) -> String {
        let names: Vec<&str> = self.columns.iter().map(|(name, _)| name.as_str()).collect();
        part_of_image(alias, &names)
    }

    /// A query that makes the row from its image `image`.
    #[must_use]
    pub fn of_image(&self, image: &str) -> String {
        let values = self.columns.iter().map(|(name, type_sql)| {
            let (key, column) = (escape_literal(name), escape_identifier(name));
            format!("({image} ->> {key})::{} AS {column}", cast_type(type_sql))
        });
        format!("SELECT {}", commas(values))
    }

    /// The INSERT statement for the row whose image is `image`.
    #[must_use]
    pub fn insert_image(&self, image: &str) -> String {
        let names = commas(self.columns.iter().map(|(name, _)| escape_identifier(name)));
        let (table, row) = (qualified(&self.schema, &self.name), self.of_image(image));
        format!("INSERT INTO {table} ({names}) OVERRIDING SYSTEM VALUE {row}")
    }
}

impl ForeignKey {
    /// The sent rows for a `FROM` clause: one `text[]` parameter for each column, from `$first` on.
    #[must_use]
    pub fn sent(&self, first: usize) -> String {
        let arrays = commas((0..self.columns.len()).map(|at| format!("${}::text[]", at + first)));
        let names = commas((0..self.columns.len()).map(|at| format!("c{at}")));
        format!("unnest({arrays}) WITH ORDINALITY AS u({names}, ord)")
    }

    /// The rows sent from `$1` on, joined with the rows `p` that they name.
    #[must_use]
    pub fn sent_with_parents(&self) -> String {
        let (sent, parent) = (self.sent(1), self.parent.rows());
        format!("{sent} JOIN {parent} AS p ON {}", self.parent_is_sent())
    }

    /// The rows sent from `$1` on, joined with the rows `c` that refer to them.
    #[must_use]
    pub fn sent_with_children(&self) -> String {
        let (sent, child) = (self.sent(1), self.child.rows());
        format!("{sent} JOIN {child} AS c ON {}", self.child_refers_to_sent())
    }

    /// The SQL condition that `p` is the row that the sent row names.
    #[must_use]
    pub fn parent_is_sent(&self) -> String {
        self.all(|at, pair| {
            let parent = escape_identifier(&pair.parent);
            format!("p.{parent} {} u.c{at}::{}", pair.same, pair.parent_type)
        })
    }

    /// A query that tells whether the row sent from `$1` on exists, and whether it is displaced, both in one snapshot.
    #[must_use]
    pub fn parent_whereabouts(&self) -> String {
        let values = commas(self.columns.iter().map(|pair| {
            let (key, column) = (escape_literal(&pair.parent), escape_identifier(&pair.parent));
            format!("(d.image ->> {key})::{} AS {column}", pair.parent_type)
        }));
        let leaves = self.parent.leaves.iter();
        let leaves = leaves.map(|(schema, name)| format!("({}, {})", escape_literal(schema), escape_literal(name)));
        let of_parent = match commas(leaves) {
            none if none.is_empty() => "false".to_owned(),
            leaves => format!("(d.table_schema, d.table_name) IN ({leaves})"),
        };
        let (sent, parent, is) = (self.sent(1), self.parent.rows(), self.parent_is_sent());
        format!(
            "SELECT EXISTS (SELECT FROM {sent} JOIN {parent} AS p ON {is}), EXISTS (SELECT FROM {sent} \
             CROSS JOIN synapse.displaced d, LATERAL (SELECT {values}) AS p \
             WHERE {of_parent} AND {is})"
        )
    }

    /// The SQL condition that `c` refers to what the sent row names.
    #[must_use]
    pub fn child_refers_to_sent(&self) -> String {
        self.all(|at, pair| {
            let child = escape_identifier(&pair.child);
            format!("u.c{at}::{} {} c.{child}", pair.parent_type, pair.equal)
        })
    }

    /// The SQL condition that `c` refers to `p`.
    #[must_use]
    pub(crate) fn child_refers_to_parent(&self) -> String {
        self.all(|_, pair| {
            let (parent, child) = (escape_identifier(&pair.parent), escape_identifier(&pair.child));
            format!("p.{parent} {} c.{child}", pair.equal)
        })
    }

    /// The SQL condition that `c` refers to something. With MATCH FULL, either all of the columns are NULL or none.
    #[must_use]
    pub fn child_refers(&self) -> String {
        self.all(|_, pair| format!("c.{} IS NOT NULL", escape_identifier(&pair.child)))
    }

    /// SQL expressions for the texts of the referencing columns of `c`.
    #[must_use]
    pub fn child_texts(&self) -> Vec<String> {
        self.columns.iter().map(|pair| text_of("c", &pair.child)).collect()
    }

    /// SQL expressions for the texts of the columns that are referred to. `alias` names the row.
    #[must_use]
    pub fn parent_texts(&self, alias: &str) -> Vec<String> {
        self.columns.iter().map(|pair| text_of(alias, &pair.parent)).collect()
    }

    fn all(&self, each: impl Fn(usize, &Pair) -> String) -> String {
        let conditions = self.columns.iter().enumerate().map(|(at, pair)| each(at, pair));
        conditions.collect::<Vec<_>>().join(" AND ")
    }
}

/// The SQL expression for these columns of a row as a JSON object of texts. `alias` names the row.
#[must_use]
pub fn part_of_image(alias: &str, columns: &[&str]) -> String {
    let names = columns.iter().map(|name| escape_literal(name));
    let values = columns.iter().map(|name| text_of(alias, name));
    format!("jsonb_object({}, {})", text_array(names), text_array(values))
}

/// The SQL expression for a value as its type's output function prints it, which is how the stream has it. NULL stays
/// NULL.
pub(crate) fn text_of(alias: &str, column: &str) -> String {
    let column = format!("{alias}.{}", escape_identifier(column));
    format!("CASE WHEN {column} IS DISTINCT FROM NULL THEN format('%s', {column}) END")
}
