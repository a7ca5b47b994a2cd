//! Foreign keys and their rows as SQL. `p` is a row that is referred to, `c` a row that refers, and `u` a row that is
//! sent.

use postgres_protocol::escape::{escape_identifier, escape_literal};

use super::{ForeignKey, Pair, Related};
use crate::name::cast_type;

impl Related {
    /// The table for a `FROM` clause: with its partitions, but without tables that inherit from it, because foreign
    /// keys ignore those.
    #[must_use]
    pub fn rows(&self) -> String {
        let name = format!("{}.{}", escape_identifier(&self.schema), escape_identifier(&self.name));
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
        format!("SELECT {}", values.collect::<Vec<_>>().join(", "))
    }

    /// The INSERT statement for the row whose image is `image`.
    #[must_use]
    pub fn insert_image(&self, image: &str) -> String {
        let names: Vec<String> = self.columns.iter().map(|(name, _)| escape_identifier(name)).collect();
        format!(
            "INSERT INTO {}.{} ({}) OVERRIDING SYSTEM VALUE {}",
            escape_identifier(&self.schema),
            escape_identifier(&self.name),
            names.join(", "),
            self.of_image(image)
        )
    }
}

impl ForeignKey {
    /// The sent rows for a `FROM` clause: one `text[]` parameter for each column, from `$first` on.
    #[must_use]
    pub fn sent(&self, first: usize) -> String {
        let list = |each: &dyn Fn(usize) -> String| {
            let all: Vec<String> = (0..self.columns.len()).map(each).collect();
            all.join(", ")
        };
        format!(
            "unnest({}) WITH ORDINALITY AS u({}, ord)",
            list(&|at| format!("${}::text[]", at + first)),
            list(&|at| format!("c{at}"))
        )
    }

    /// The SQL condition that `p` is the row that the sent row names.
    #[must_use]
    pub fn parent_is_sent(&self) -> String {
        self.all(|at, pair| {
            let Pair {
                parent,
                parent_type,
                same,
                ..
            } = pair;
            format!("p.{} {same} u.c{at}::{parent_type}", escape_identifier(parent))
        })
    }

    /// A query that tells whether the row sent from `$1` on exists, and whether it is displaced, both in one snapshot.
    #[must_use]
    pub fn parent_whereabouts(&self) -> String {
        let values = self.columns.iter().map(
            |Pair {
                 parent, parent_type, ..
             }| {
                format!(
                    "(d.image ->> {})::{parent_type} AS {}",
                    escape_literal(parent),
                    escape_identifier(parent)
                )
            },
        );
        let values = values.collect::<Vec<_>>().join(", ");
        let leaves = self.parent.leaves.iter();
        let leaves = leaves.map(|(schema, name)| format!("({}, {})", escape_literal(schema), escape_literal(name)));
        let of_parent = match leaves.collect::<Vec<_>>().join(", ") {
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
            let Pair {
                child,
                parent_type,
                equal,
                ..
            } = pair;
            format!("u.c{at}::{parent_type} {equal} c.{}", escape_identifier(child))
        })
    }

    /// The SQL condition that `c` refers to `p`.
    #[must_use]
    pub(crate) fn child_refers_to_parent(&self) -> String {
        self.all(|_, pair| {
            format!(
                "p.{} {} c.{}",
                escape_identifier(&pair.parent),
                pair.equal,
                escape_identifier(&pair.child)
            )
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
    let array = |elements: Vec<String>| format!("ARRAY[{}]::text[]", elements.join(", "));
    format!("jsonb_object({}, {})", array(names.collect()), array(values.collect()))
}

/// The SQL expression for a value as its type's output function prints it, which is how the stream has it. NULL stays
/// NULL.
pub(crate) fn text_of(alias: &str, column: &str) -> String {
    let column = format!("{alias}.{}", escape_identifier(column));
    format!("CASE WHEN {column} IS DISTINCT FROM NULL THEN format('%s', {column}) END")
}
