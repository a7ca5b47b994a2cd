//! How a table's key is compared: read from the catalogue once per table.

use postgres_protocol::escape::escape_identifier;
use synapse_engine_plan::Table;
use tokio_postgres::{Client, ToStatement};

use crate::error::{Error, Result};
use crate::name::list;

/// A table's key as its unique index compares it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Shape {
    /// The index; 0 for a table without a key.
    pub(crate) index: u32,
    /// For each key column, in the order of `Table::key`: the equality operator, qualified, because the operators of
    /// extension types are in no fixed schema.
    pub(crate) operators: Vec<String>,
    /// For each key column the index's collation as SQL, where it is not the column's own.
    pub(crate) collations: Vec<Option<String>>,
    /// The place in `Table::key` of the index's first column, if the index can be searched for an array of its values.
    pub(crate) leading: Option<usize>,
    /// If that is not its only column: the place of the last one, with its operators `<=` and `>=`.
    pub(crate) last: Option<(usize, [String; 2])>,
    /// Whether `ON CONFLICT` must name the key: it fails on a deferrable constraint if it names nothing.
    pub(crate) deferrable: bool,
}

/// `ON CONFLICT` infers the same index. Strategy 3 of a B-tree operator class is equality. A key WITHOUT OVERLAPS
/// (PostgreSQL 18) has an index of another kind, in which strategy 3 of a range means that ranges overlap. Two such
/// keys are the same if they are equal by the equality of their type.
pub(crate) const SQL: &str = "\
SELECT i.indexrelid, a.attname::text, o.oprname::text, n.nspname::text,
  CASE WHEN co.oid <> a.attcollation THEN quote_ident(cn.nspname) || '.' || quote_ident(co.collname) END,
  EXISTS (SELECT FROM pg_index d WHERE d.indrelid = i.indrelid AND NOT d.indimmediate),
  k.ord = 1 AND NOT i.indisexclusion AND EXISTS (SELECT FROM pg_type t
    WHERE t.oid = a.atttypid AND t.typtype = 'b' AND t.typcategory <> 'A' AND t.typarray <> 0),
  ARRAY(SELECT format('OPERATOR(%s.%s)', b.oprnamespace::regnamespace, b.oprname)
    FROM pg_amop m JOIN pg_operator b ON b.oid = m.amopopr
    WHERE (m.amopfamily, m.amoplefttype, m.amoprighttype) = (eq.opcfamily, eq.opcintype, eq.opcintype)
      AND m.amopstrategy IN (2, 4) AND k.ord = i.indnkeyatts AND k.ord > 1 ORDER BY m.amopstrategy)
FROM pg_index i
JOIN pg_class c ON c.oid = i.indrelid
JOIN pg_namespace cs ON cs.oid = c.relnamespace
CROSS JOIN LATERAL unnest(i.indkey::int2[]) WITH ORDINALITY AS k(attnum, ord)
JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = k.attnum
JOIN pg_opclass oc ON oc.oid = i.indclass[(k.ord - 1)::int]
JOIN pg_opclass eq ON eq.oid = CASE WHEN i.indisexclusion
  THEN (SELECT b.oid FROM pg_opclass b JOIN pg_am am ON am.oid = b.opcmethod
         WHERE am.amname = 'btree' AND b.opcintype = oc.opcintype AND b.opcdefault)
  ELSE oc.oid END
JOIN pg_amop ao ON ao.amopfamily = eq.opcfamily AND ao.amoplefttype = eq.opcintype
  AND ao.amoprighttype = eq.opcintype AND ao.amopstrategy = 3
JOIN pg_operator o ON o.oid = ao.amopopr
JOIN pg_namespace n ON n.oid = o.oprnamespace
LEFT JOIN pg_collation co ON co.oid = i.indcollation[(k.ord - 1)::int]
LEFT JOIN pg_namespace cn ON cn.oid = co.collnamespace
WHERE cs.nspname = $1::text AND c.relname = $2::text AND k.ord <= i.indnkeyatts
  AND i.indisunique AND i.indisvalid AND i.indimmediate AND i.indpred IS NULL AND i.indexprs IS NULL
ORDER BY i.indisreplident DESC, i.indisprimary DESC, i.indexrelid, k.ord";

impl Shape {
    /// Looks up the unique index on the table's key.
    pub(crate) async fn read(client: &Client, table: &Table) -> Result<Shape> {
        Shape::ask(client, SQL, table).await
    }

    /// As [`Self::read`], with [`SQL`] as text or as a prepared statement. A caller that asks about many tables
    /// prepares it, because planning takes longer than answering.
    pub(crate) async fn ask(client: &Client, sql: &(impl ToStatement + ?Sized), table: &Table) -> Result<Shape> {
        let rows = client
            .query(sql, &[&table.schema, &table.name])
            .await
            .map_err(Error::doing("read a table's key"))?;
        let mut parts: Vec<Part> = Vec::new();
        for row in &rows {
            parts.push(Part::of(row).map_err(Error::doing("read a table's key"))?);
        }
        for index in parts.chunk_by(|a, b| a.index == b.index) {
            let found: Vec<&Part> = table
                .key
                .iter()
                .filter_map(|id| index.iter().find(|part| part.column == table.at(*id).name))
                .collect();
            if found.len() == table.key.len() && found.len() == index.len() {
                let leading = found.iter().position(|part| part.leads);
                let last = |(at, part): (usize, &&Part)| Some((at, part.bounds.clone().try_into().ok()?));
                return Ok(Shape {
                    index: index[0].index,
                    operators: found.iter().map(|part| part.operator.clone()).collect(),
                    collations: found.iter().map(|part| part.collation.clone()).collect(),
                    leading,
                    last: leading.and(found.iter().enumerate().find_map(last)),
                    deferrable: index.iter().any(|part| part.deferrable),
                });
            }
        }
        Err(Error::NoKeyIndex {
            schema: table.schema.clone(),
            table: table.name.clone(),
            key: list(table, &table.key),
        })
    }

    /// The shape of a table without a key.
    pub(crate) const fn keyless() -> Shape {
        Shape {
            index: 0,
            operators: Vec::new(),
            collations: Vec::new(),
            leading: None,
            last: None,
            deferrable: false,
        }
    }

    /// The shape of a key of built-in types.
    #[cfg(test)]
    pub(crate) fn builtin(columns: usize) -> Shape {
        Shape {
            index: 1,
            operators: vec!["OPERATOR(\"pg_catalog\".=)".to_owned(); columns],
            collations: vec![None; columns],
            leading: None,
            last: None,
            deferrable: false,
        }
    }
}

/// One column of one index.
struct Part {
    index: u32,
    column: String,
    operator: String,
    collation: Option<String>,
    deferrable: bool,
    leads: bool,
    bounds: Vec<String>,
}

impl Part {
    fn of(row: &tokio_postgres::Row) -> std::result::Result<Part, tokio_postgres::Error> {
        let (operator, schema): (String, String) = (row.try_get(2)?, row.try_get(3)?);
        Ok(Part {
            index: row.try_get(0)?,
            column: row.try_get(1)?,
            operator: format!("OPERATOR({}.{operator})", escape_identifier(&schema)),
            collation: row.try_get(4)?,
            deferrable: row.try_get(5)?,
            leads: row.try_get(6)?,
            bounds: row.try_get(7)?,
        })
    }
}
