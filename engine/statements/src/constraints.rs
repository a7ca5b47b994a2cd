//! The constraints besides the key that keep two rows out of the same table, read from the catalogue once per table.

use std::sync::Arc;

use postgres_protocol::escape::escape_identifier;
use synapse_engine_identity::ColumnId;
use synapse_engine_plan::Table;
use tokio_postgres::{Client, Row, Statement};

use crate::error::{Error, Result};
use crate::shape::Shape;

/// The unique indexes and exclusion constraints of a table, except the index of its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Constraints {
    pub(crate) all: Vec<Constraint>,
    /// The table's columns on this server, in order. Empty if the table has no such constraints.
    pub(crate) attributes: Vec<Attribute>,
    /// How keys are compared.
    pub(crate) shape: Shape,
}

/// A unique index or an exclusion constraint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Constraint {
    /// Its name, as the server reports it in a violation.
    pub name: Arc<str>,
    /// Whether it is deferrable, and so not enforced in apply sessions.
    pub deferrable: bool,
    /// Whether a null equals a null in it (NULLS NOT DISTINCT).
    pub(crate) nulls_equal: bool,
    /// Two rows exclude each other if the operators of all these elements hold.
    pub(crate) elements: Vec<Element>,
    /// The constraint's condition. It applies only to rows that meet the condition.
    pub(crate) predicate: Option<String>,
}

/// A column or expression that the constraint compares between two rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Element {
    /// An expression over unqualified columns.
    pub(crate) sql: String,
    /// The column. `None` for an expression, and for a column that the server computes.
    pub(crate) column: Option<ColumnId>,
    /// The operator, with its schema. It holds between the values of rows that exclude each other.
    pub(crate) operator: String,
    /// The collation as SQL, if the operator needs one.
    pub(crate) collation: Option<String>,
}

/// A column as the server has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Attribute {
    /// Its name, unquoted.
    pub(crate) name: String,
    /// Where the values of a column come from.
    pub(crate) source: Source,
}

/// Where the values of a column come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// They are written.
    Written,
    /// They are computed by this expression over unqualified columns when a row is written.
    Stored(String),
    /// They are computed when a row is read (PostgreSQL 18); no index holds them.
    Virtual,
}

/// A key WITHOUT OVERLAPS (PostgreSQL 18) is the key, but also excludes rows with other keys, so its index is returned
/// too. If the session's search path is bare, `pg_get_indexdef` and `pg_get_expr` qualify everything except columns.
pub(crate) const CONSTRAINTS_SQL: &str = "\
SELECT x.relname::text, NOT i.indimmediate, coalesce((to_jsonb(i) ->> 'indnullsnotdistinct')::boolean, false),
  pg_get_expr(i.indpred, i.indrelid), pg_get_indexdef(i.indexrelid, k.ord, false),
  CASE WHEN a.attgenerated = '' THEN a.attname::text END, o.oprname::text, n.nspname::text,
  CASE WHEN co.oid IS NOT NULL THEN quote_ident(cn.nspname) || '.' || quote_ident(co.collname) END
FROM pg_index i
JOIN pg_class x ON x.oid = i.indexrelid
JOIN pg_class c ON c.oid = i.indrelid
JOIN pg_namespace cs ON cs.oid = c.relnamespace
CROSS JOIN LATERAL generate_series(1, i.indnkeyatts::int) AS k(ord)
LEFT JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[k.ord - 1] AND a.attnum > 0
JOIN pg_opclass oc ON oc.oid = i.indclass[k.ord - 1]
LEFT JOIN pg_constraint e ON i.indisexclusion AND e.conindid = i.indexrelid AND e.conrelid = i.indrelid AND e.conexclop IS NOT NULL
LEFT JOIN pg_amop ao ON NOT i.indisexclusion AND ao.amopfamily = oc.opcfamily AND ao.amoplefttype = oc.opcintype
  AND ao.amoprighttype = oc.opcintype AND ao.amopstrategy = 3
JOIN pg_operator o ON o.oid = coalesce(e.conexclop[k.ord], ao.amopopr)
JOIN pg_namespace n ON n.oid = o.oprnamespace
LEFT JOIN pg_collation co ON co.oid = i.indcollation[k.ord - 1]
LEFT JOIN pg_namespace cn ON cn.oid = co.collnamespace
WHERE cs.nspname = $1::text AND c.relname = $2::text AND (i.indisunique OR i.indisexclusion) AND i.indisvalid
  AND (i.indisexclusion OR i.indexrelid <> $3::oid)
ORDER BY x.relname COLLATE \"C\", k.ord";

pub(crate) const ATTRIBUTES_SQL: &str = "\
SELECT a.attname::text, a.attgenerated::text, pg_get_expr(d.adbin, d.adrelid)
FROM pg_attribute a
JOIN pg_class c ON c.oid = a.attrelid
JOIN pg_namespace cs ON cs.oid = c.relnamespace
LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum AND a.attgenerated <> ''
WHERE cs.nspname = $1::text AND c.relname = $2::text AND a.attnum > 0 AND NOT a.attisdropped
ORDER BY a.attnum";

impl Constraints {
    /// Reads the constraints with the prepared [`CONSTRAINTS_SQL`], and with [`ATTRIBUTES_SQL`] if there are any. A
    /// partition has constraints of its own. Invalid indexes do not count.
    ///
    /// # Errors
    /// [`Error::UnknownColumn`] when the catalogue has changed since the table was read, or what the server says.
    pub(crate) async fn ask(
        client: &Client,
        constraints: &Statement,
        attributes: &Statement,
        (table, shape): (&Table, Shape),
    ) -> Result<Constraints> {
        let doing = Error::doing("read a table's constraints");
        let rows = client
            .query(constraints, &[&table.schema, &table.name, &shape.index])
            .await
            .map_err(doing)?;
        let mut all: Vec<Constraint> = Vec::new();
        for row in &rows {
            let (constraint, element) = constraint(table, row).map_err(doing)?;
            match all.last_mut().filter(|last| last.name == constraint.name) {
                Some(last) => last.elements.push(element),
                None => all.push(Constraint {
                    elements: vec![element],
                    ..constraint
                }),
            }
        }
        let attributes = match all.is_empty() {
            true => Vec::new(),
            false => read_attributes(client, attributes, table).await?,
        };
        Ok(Constraints { all, attributes, shape })
    }

    /// Whether any of the constraints may depend on `column`.
    #[must_use]
    pub fn matters(&self, column: ColumnId) -> bool {
        let by = |constraint: &Constraint| constraint.columns().is_none_or(|columns| columns.contains(&column));
        self.all.iter().any(by)
    }

    /// All constraints, by name.
    pub fn iter(&self) -> impl Iterator<Item = &Constraint> {
        self.all.iter()
    }
}

impl Constraint {
    /// The columns that the constraint compares. `None` if it has expressions, a condition, or a column that the server
    /// computes: then it may depend on any column.
    #[must_use]
    pub fn columns(&self) -> Option<Vec<ColumnId>> {
        match self.predicate {
            None => self.elements.iter().map(|element| element.column).collect(),
            Some(_) => None,
        }
    }
}

/// Reads one row of the answer: the constraint without its elements, and one element.
fn constraint(table: &Table, row: &Row) -> std::result::Result<(Constraint, Element), tokio_postgres::Error> {
    let (operator, schema): (String, String) = (row.try_get(6)?, row.try_get(7)?);
    let column: Option<String> = row.try_get(5)?;
    let element = Element {
        sql: row.try_get(4)?,
        column: column.and_then(|name| table.column(&name)),
        operator: format!("OPERATOR({}.{operator})", escape_identifier(&schema)),
        collation: row.try_get(8)?,
    };
    let name: String = row.try_get(0)?;
    let constraint = Constraint {
        name: name.into(),
        deferrable: row.try_get(1)?,
        nulls_equal: row.try_get(2)?,
        elements: Vec::new(),
        predicate: row.try_get(3)?,
    };
    Ok((constraint, element))
}

async fn read_attributes(client: &Client, sql: &Statement, table: &Table) -> Result<Vec<Attribute>> {
    let doing = Error::doing("read a table's columns");
    let rows = client.query(sql, &[&table.schema, &table.name]).await.map_err(doing)?;
    let mut attributes = Vec::with_capacity(rows.len());
    for row in &rows {
        let name: String = row.try_get(0).map_err(doing)?;
        let generated: String = row.try_get(1).map_err(doing)?;
        let expression: Option<String> = row.try_get(2).map_err(doing)?;
        let source = match (generated.as_str(), expression) {
            ("", _) => Source::Written,
            ("s", Some(expression)) => Source::Stored(expression),
            (_, _) => Source::Virtual,
        };
        if source == Source::Written && !table.column(&name).is_some_and(|id| table.at(id).writable) {
            return Err(Error::UnknownColumn {
                schema: table.schema.clone(),
                table: table.name.clone(),
                column: name,
            });
        }
        attributes.push(Attribute { name, source });
    }
    Ok(attributes)
}
