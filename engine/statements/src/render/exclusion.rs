//! Asks the server which rows exclude each other, with the expressions and operators that it enforces itself.
//!
//! The expressions of an index name its columns without their table. So each expression is put into a subquery over
//! nothing but the table, or over a row of its type under the table's name. The images outside the subquery have a name
//! that differs from the table's. In all statements `k0`, `k1`, … are the key, and `e0`, `e1`, … what a constraint
//! compares.

use postgres_protocol::escape::{escape_identifier, escape_literal};
use synapse_engine_identity::ColumnId;
use synapse_engine_plan::Table;

use super::{columns_where, rows, writable};
use crate::constraints::{Constraint, Constraints, Element, Source};
use crate::name::{commas, compared_type, list, relation};

/// For how many elements nulls get conditions of their own. There are sixteen conditions at most.
const PARTED_MAX: usize = 4;

/// The columns of an image that the statements take, in the order of the parameters.
pub(crate) fn sent(table: &Table, constraint: &Constraint) -> Vec<ColumnId> {
    let key_is_written = table.key.iter().all(|id| table.at(*id).writable);
    match constraint.columns().filter(|_| key_is_written) {
        Some(columns) => {
            let mut sent: Vec<ColumnId> = table.key.iter().copied().chain(columns).collect();
            sent.sort_unstable();
            sent.dedup();
            sent
        }
        None => writable(table),
    }
}

/// The columns of a row of the table that follow the image's number in the answer: those that can be written, and the
/// key.
pub(crate) fn answered(table: &Table) -> Vec<ColumnId> {
    columns_where(table, |id| table.at(id).writable || table.key.contains(&id))
}

/// Finds rows of the table that exclude images. Answers with the images' numbers, from 1, and the rows.
pub(crate) fn standing(table: &Table, constraints: &Constraints, constraint: &Constraint) -> String {
    let outer = outer(table);
    let compared = Compared {
        key: |at: usize| escape_identifier(&table.at(table.key[at]).name),
        element: |at: usize| constraint.elements[at].sql.clone(),
        outer,
    };
    let wanted: Vec<String> = answered(table).iter().map(|id| shown(table, *id)).collect();
    let held = constraint
        .predicate
        .as_ref()
        .map_or_else(|| "true".to_owned(), |sql| format!("({sql})"));
    let differs = compared.differs(table, constraints);
    let branches = compared.excludes(constraint).into_iter().map(|condition| {
        format!(
            "SELECT {} FROM ONLY {} AS {} WHERE {held} AND {condition} AND {differs}",
            wanted.join(", "),
            relation(table),
            escape_identifier(&table.name)
        )
    });
    let branches: Vec<String> = branches.collect();
    format!(
        "WITH {} SELECT {outer}.ord, s.* FROM {outer} CROSS JOIN LATERAL ({}) AS s",
        images(table, constraints, constraint),
        branches.join(" UNION ALL ")
    )
}

/// Finds displaced rows and other images that exclude images. Answers with the number of an image and either the
/// greater number of another one or the `row_id` of a displaced row.
pub(crate) fn apart(table: &Table, constraints: &Constraints, constraint: &Constraint) -> String {
    let outer = outer(table);
    let compared = Compared {
        key: |at: usize| format!("x.k{at}"),
        element: |at: usize| format!("x.e{at}"),
        outer,
    };
    let cell = |id: ColumnId, _: usize| format!("(d.image ->> {})", escape_literal(&table.at(id).name));
    let of_displaced = values(table, constraints, constraint, &cell);
    let differs = compared.differs(table, constraints);
    let branches = compared.excludes(constraint).into_iter().map(|condition| {
        format!(
            "SELECT {outer}.ord, x.ord, x.row_id FROM {outer} JOIN x ON {condition} \
             WHERE {differs} AND (x.ord IS NULL OR {outer}.ord < x.ord)"
        )
    });
    let branches: Vec<String> = branches.collect();
    // OFFSET keeps the images of other tables from being cast to the types of this one.
    format!(
        "WITH {}, x AS MATERIALIZED (SELECT NULL::pg_catalog.bytea AS row_id, {outer}.* FROM {outer} UNION ALL \
         SELECT d.row_id, NULL::pg_catalog.int8, e.* FROM (SELECT row_id, image FROM synapse.displaced \
         WHERE table_schema = {} AND table_name = {} OFFSET 0) AS d CROSS JOIN LATERAL ({of_displaced}) AS e) {}",
        images(table, constraints, constraint),
        escape_literal(&table.schema),
        escape_literal(&table.name),
        branches.join(" UNION ALL ")
    )
}

/// How SQL names the values that are compared: `key` and `element` are those of the other row, `outer` is the image.
struct Compared<K, E> {
    key: K,
    element: E,
    outer: &'static str,
}

impl<K: Fn(usize) -> String, E: Fn(usize) -> String> Compared<K, E> {
    /// The condition that the rows have different keys, because no row excludes itself.
    fn differs(&self, table: &Table, constraints: &Constraints) -> String {
        let shape = &constraints.shape;
        let equal = shape.operators.iter().zip(&shape.collations).enumerate();
        let equal: Vec<String> = equal
            .map(|(at, (operator, collation))| {
                let collate = collate(collation.as_ref());
                format!("{} {operator} {}.k{at}{collate}", (self.key)(at), self.outer)
            })
            .collect();
        match table.has_key() {
            true => format!("NOT ({})", equal.join(" AND ")),
            false => "true".to_owned(),
        }
    }

    /// The conditions under which the rows exclude each other. At most one of them holds. If nulls are equal, there is
    /// one condition for each choice of elements that are null, because an index can answer `IS NULL` but not `OR`.
    fn excludes(&self, constraint: &Constraint) -> Vec<String> {
        let parted = match constraint.nulls_equal {
            true => constraint.elements.len().min(PARTED_MAX),
            false => 0,
        };
        let case = |nulls: u32| {
            let conditions = constraint.elements.iter().enumerate().map(|(at, element)| {
                let (holds, both_null) = (self.holds(at, element), self.both_null(at));
                match at < parted {
                    true if nulls & (1 << at) != 0 => both_null,
                    false if constraint.nulls_equal => format!("({holds} OR {both_null})"),
                    true | false => holds,
                }
            });
            conditions.collect::<Vec<_>>().join(" AND ")
        };
        (0..1 << parted).map(case).collect()
    }

    fn holds(&self, at: usize, element: &Element) -> String {
        let (operator, collate) = (&element.operator, collate(element.collation.as_ref()));
        format!("{} {operator} {}.e{at}{collate}", (self.element)(at), self.outer)
    }

    /// Does not use `IS NULL`, which also holds for a composite value whose fields are all null. Such a value is not
    /// null.
    fn both_null(&self, at: usize) -> String {
        let (element, outer) = ((self.element)(at), self.outer);
        format!("({element} IS NOT DISTINCT FROM NULL AND {outer}.e{at} IS NOT DISTINCT FROM NULL)")
    }
}

/// The sent images as a common table expression: number, key, and what is compared.
fn images(table: &Table, constraints: &Constraints, constraint: &Constraint) -> String {
    let outer = outer(table);
    let count = sent(table, constraint).len();
    let cell = |_: ColumnId, at: usize| format!("u.c{at}");
    format!(
        "{outer} AS MATERIALIZED (SELECT u.ord, e.* FROM {} CROSS JOIN LATERAL ({}) AS e)",
        rows(count, true),
        values(table, constraints, constraint, &cell)
    )
}

/// A query for the key and the elements of one row. `cell` names the texts of its columns. The query returns nothing if
/// the constraint's condition leaves the row out.
fn values(
    table: &Table,
    constraints: &Constraints,
    constraint: &Constraint,
    cell: &dyn Fn(ColumnId, usize) -> String,
) -> String {
    let key = table.key.iter().enumerate();
    let key = key.map(|(at, id)| format!("{} AS k{at}", escape_identifier(&table.at(*id).name)));
    let elements = constraint.elements.iter().enumerate();
    let elements = elements.map(|(at, element)| format!("{} AS e{at}", element.sql));
    let held = constraint
        .predicate
        .as_ref()
        .map_or_else(String::new, |sql| format!(" WHERE {sql}"));
    format!(
        "SELECT {} FROM {} AS {}{held}",
        commas(key.chain(elements)),
        row(table, constraints, constraint, cell),
        escape_identifier(&table.name)
    )
}

/// One row that stands in for the table. It has the compared columns only. If the constraint has expressions, it is a
/// row of the table's type, because they may name any column, and the row itself.
fn row(
    table: &Table,
    constraints: &Constraints,
    constraint: &Constraint,
    cell: &dyn Fn(ColumnId, usize) -> String,
) -> String {
    let sent = sent(table, constraint);
    let columns = sent.iter().enumerate().map(|(at, id)| {
        let column = table.at(*id);
        let (cast, name) = (compared_type(column), escape_identifier(&column.name));
        format!("{}::{cast} AS {name}", cell(*id, at))
    });
    let columns = format!("(SELECT {})", commas(columns));
    if constraint.columns().is_some() && table.key.iter().all(|id| sent.contains(id)) {
        return columns;
    }
    let attributes = constraints.attributes.iter().map(|attribute| match &attribute.source {
        Source::Written => escape_identifier(&attribute.name),
        Source::Stored(expression) => format!("({expression})"),
        Source::Virtual => "NULL".to_owned(),
    });
    format!(
        "pg_catalog.unnest(ARRAY[(SELECT ROW({})::{} FROM {columns} AS {})])",
        commas(attributes),
        relation(table),
        escape_identifier(&table.name)
    )
}

/// The name of the images. It differs from the table's name, because the table would hide the images inside the
/// subquery.
fn outer(table: &Table) -> &'static str {
    match table.name.as_str() {
        "image" => "sent",
        _ => "image",
    }
}

/// A value as its type's output function prints it. A cast to text gives something else for a boolean and a padded
/// string.
fn shown(table: &Table, column: ColumnId) -> String {
    let name = list(table, &[column]);
    format!("CASE WHEN {name} IS DISTINCT FROM NULL THEN pg_catalog.format('%s', {name}) END")
}

fn collate(collation: Option<&String>) -> String {
    collation.map_or_else(String::new, |name| format!(" COLLATE {name}"))
}

#[cfg(test)]
mod tests;
