//! The SQL that reads rows for a comparison. Every value is converted by its type's own output function, under fixed
//! settings.

use postgres_protocol::escape::escape_identifier;
use synapse_engine_context::messages::TablePart;
use synapse_engine_setup::{Catalog, Column, TypeKind};

/// Types with a lower OID are built in: their operators are found whatever the search path is.
const FIRST_USER_OID: u32 = 16_384;

/// A row as text. Different rows have different text, because a record's text quotes its fields and distinguishes NULL
/// from the empty string.
fn record(columns: &[String]) -> String {
    format!("ROW({})::text", each(columns, |column| column))
}

/// A list with one expression for each of these columns of `t`.
fn each(columns: &[String], form: impl Fn(String) -> String) -> String {
    let expressions = columns
        .iter()
        .map(|name| form(format!("t.{}", escape_identifier(name))));
    expressions.collect::<Vec<_>>().join(", ")
}

fn row_md5(part: &TablePart) -> String {
    format!("md5({})", record(&part.columns))
}

/// The MD5 by which rows are divided into buckets: of the key, or of the whole row if there is no key.
fn bucket_md5(part: &TablePart) -> String {
    if part.key.is_empty() {
        row_md5(part)
    } else {
        format!("md5({})", record(&part.key))
    }
}

fn bucket_of(md5: &str, buckets: u32) -> String {
    format!("(('x' || substr({md5}, 1, 8))::bit(32)::int8 & {})", buckets - 1)
}

/// Reads the table alone: partitions and child tables are compared as tables of their own.
pub fn from(part: &TablePart) -> String {
    format!(
        "FROM ONLY {}.{} AS t",
        escape_identifier(&part.schema),
        escape_identifier(&part.table)
    )
}

/// Selects for each bucket its number, the count of rows, and the sums of both halves of the rows' digests as text.
pub(super) fn digests(part: &TablePart, buckets: u32) -> String {
    // OFFSET 0 keeps the planner from hashing a row once for each use.
    format!(
        "SELECT {bucket}, count(*), sum(('x' || substr(r, 1, 16))::bit(64)::int8)::text, \
                sum(('x' || substr(r, 17, 16))::bit(64)::int8)::text \
           FROM (SELECT {key} AS k, {row} AS r {from} OFFSET 0) d GROUP BY 1",
        bucket = bucket_of("k", buckets),
        key = bucket_md5(part),
        row = row_md5(part),
        from = from(part),
    )
}

/// Selects the key columns as text, the row's MD5, and the number of such rows, for the buckets in `$1`, an `int8[]`.
pub(super) fn keys(part: &TablePart, buckets: u32) -> String {
    let chosen = format!("{} = ANY ($1)", bucket_of(&bucket_md5(part), buckets));
    if part.key.is_empty() {
        return format!(
            "SELECT {r}, {r}, count(*) {from} WHERE {chosen} GROUP BY 1",
            r = row_md5(part),
            from = from(part)
        );
    }
    format!(
        "SELECT {}, {}, 1::int8 {} WHERE {chosen}",
        key_texts(part),
        row_md5(part),
        from(part)
    )
}

/// Like `keys`, for the rows with the keys in `$1`, `$2`, …: one `text[]` for each key column.
pub fn rows(part: &TablePart, catalog: &Catalog) -> String {
    if part.key.is_empty() {
        return format!(
            "SELECT r, r, count(*) FROM (SELECT {} AS r {} OFFSET 0) d WHERE r = ANY ($1) GROUP BY 1",
            row_md5(part),
            from(part)
        );
    }
    format!(
        "SELECT {}, {}, 1::int8 {} {}",
        key_texts(part),
        row_md5(part),
        from(part),
        wanted(part, catalog)
    )
}

/// Selects the key columns as text, the key as JSON, and two arrays: the columns as JSON and their MD5s. Parameters are
/// as in [`rows`].
pub fn values(part: &TablePart, catalog: &Catalog) -> String {
    let array = |form: fn(String) -> String| format!("ARRAY[{}]::text[]", each(&part.columns, form));
    let json = array(|column| format!("coalesce(to_json({column})::text, 'null')"));
    let digests = array(|column| format!("md5(ROW({column})::text)"));
    let key = if part.key.is_empty() { &part.columns } else { &part.key };
    let key = each(key, |column| column);
    let key_json = format!("(SELECT row_to_json(x.*)::text FROM (SELECT {key}) x)");
    if part.key.is_empty() {
        let r = row_md5(part);
        let from = from(part);
        return format!("SELECT DISTINCT ON ({r}) {r}, {key_json}, {json}, {digests} {from} WHERE {r} = ANY ($1)");
    }
    format!(
        "SELECT {}, {key_json}, {json}, {digests} {} {}",
        key_texts(part),
        from(part),
        wanted(part, catalog)
    )
}

pub(crate) fn key_texts(part: &TablePart) -> String {
    each(&part.key, |column| text(&column))
}

/// The text from the type's output function. A cast to text would trim a `bpchar`.
fn text(column: &str) -> String {
    format!("format('%s', {column})")
}

/// Joins the table with the wanted keys.
fn wanted(part: &TablePart, catalog: &Catalog) -> String {
    format!("JOIN {} ON {}", wanted_rows(part), wanted_on(part, catalog))
}

/// The wanted keys, as `w`.
pub(crate) fn wanted_rows(part: &TablePart) -> String {
    let arrays: Vec<String> = (1..=part.key.len()).map(|at| format!("${at}::text[]")).collect();
    let names: Vec<String> = (1..=part.key.len()).map(|at| format!("k{at}")).collect();
    format!("unnest({}) AS w({})", arrays.join(", "), names.join(", "))
}

/// The condition that a row has a wanted key. It always compares the text. Where the type's built-in equality exists it
/// is added, so that an index can serve the query.
pub(crate) fn wanted_on(part: &TablePart, catalog: &Catalog) -> String {
    let table = catalog.find(&part.schema, &part.table);
    let mut conditions = Vec::new();
    for (at, column) in part.key.iter().enumerate() {
        let (name, wanted) = (format!("t.{}", escape_identifier(column)), format!("w.k{}", at + 1));
        conditions.push(format!("{} = {wanted}", text(&name)));
        if let Some(column) = table
            .and_then(|table| table.column(column))
            .filter(|column| has_builtin_equality(column))
        {
            conditions.push(format!("{name} = {wanted}::{}", column.type_name));
        }
    }
    conditions.join(" AND ")
}

fn has_builtin_equality(column: &Column) -> bool {
    match column.base.kind {
        TypeKind::Enum | TypeKind::Range | TypeKind::Multirange => true,
        TypeKind::Base => column.base.oid.0 < FIRST_USER_OID && !column.base.is_array(),
        TypeKind::Composite | TypeKind::Domain | TypeKind::Pseudo => false,
    }
}

#[cfg(test)]
mod tests;
