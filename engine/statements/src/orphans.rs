//! Finds rows whose foreign key refers to nothing because this transaction removed the row that they refer to. Keeps
//! the removed rows as they were in `synapse.orphans`.
//!
//! When an application's session writes a row, it locks the rows that this row refers to (FOR KEY SHARE), and a session
//! that deletes one of those waits for the lock. So a statement that begins after the delete sees every row that refers
//! to the deleted one.

mod displaced;
mod keep;

use postgres_types::Type;
use tokio_postgres::Row;

use crate::array::{TextArray, Typed, typed};
use crate::error::{Error, Result};
use crate::foreign_key::{ENFORCING, ForeignKey, MARK, Marks};
use crate::name::commas;
use crate::rows::place;
use crate::texts::{Texts, read_texts};
use crate::transaction::Transaction;

/// Values of the columns that a foreign key refers to.
pub type Reference = Texts;

/// The largest number of references in one statement.
const CHUNK: usize = 5_000;
/// Rows that [`Transaction::referring`] reads at most.
pub const REFERRING_MAX: usize = 10_000;

/// Allows the planner all kinds of plans, because the referencing columns may have no index.
const ANY_PLAN: &str =
    "SET LOCAL enable_seqscan = on; SET LOCAL enable_hashjoin = on; SET LOCAL enable_bitmapscan = on";
/// The planner settings of all other statements of the applier.
const OWN_PLANS: &str =
    "SET LOCAL enable_seqscan = off; SET LOCAL enable_hashjoin = off; SET LOCAL enable_bitmapscan = off";

/// The query for the marks of tables that are given by schema and name. It returns each table's number in the list with
/// its mark.
pub(crate) fn marks_sql() -> String {
    format!(
        "SELECT u.ord, {MARK} FROM unnest($1, $2) WITH ORDINALITY AS u(schema, name, ord) \
         JOIN pg_namespace n ON n.nspname = u.schema JOIN pg_class r ON r.relnamespace = n.oid AND r.relname = u.name \
         JOIN pg_trigger t ON t.tgrelid = r.oid WHERE {ENFORCING} GROUP BY u.ord"
    )
}
/// Types of its parameters.
pub(crate) const MARKS_TYPES: [Type; 2] = [Type::TEXT_ARRAY, Type::TEXT_ARRAY];

/// A reference to nothing, and what is known of the rows that have it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Orphaned {
    /// The values that are referred to.
    pub reference: Reference,
    /// Whether one of the rows was last written by a transaction that is not an applier's.
    pub local: bool,
    /// Whether one of the rows was last written by this transaction. Who wrote it before is then unknown.
    pub overwritten: bool,
    /// Whether the server no longer knows who wrote one of the rows.
    pub forgotten: bool,
}

/// A row that refers to nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrphanRow {
    /// The index of its reference among those asked for.
    pub at: usize,
    /// The table that holds it, by schema and name.
    pub table: (String, String),
    /// Its values in the columns asked for.
    pub values: Texts,
}

impl Transaction<'_> {
    /// Returns those of these references that rows have and that refer to nothing. Rows of shards that the cell does not serve
    /// do not count: a move writes and deletes them in any order.
    ///
    /// # Errors
    /// What the server says.
    pub async fn orphaned(&mut self, key: &ForeignKey, references: &[Reference]) -> Result<Vec<Orphaned>> {
        let found = self.orphaned_among(key, references, "true").await?;
        if !found.is_empty()
            && let Some(served) = self.served(key).await?
        {
            return self.orphaned_among(key, references, &served).await;
        }
        Ok(found)
    }

    /// The condition that the cell serves the row `c`. `None` if it serves all rows of the referring table.
    async fn served(&mut self, key: &ForeignKey) -> Result<Option<String>> {
        let doing = Error::doing("read which shards the cell serves");
        let (client, mut served) = (self.enter().await?, None);
        let exists = "SELECT WHERE to_regproc('synapse.spell_served') IS NOT NULL";
        if !client.query_typed(exists, &[]).await.map_err(doing)?.is_empty() {
            let table = [(&key.child.schema as _, Type::TEXT), (&key.child.name as _, Type::TEXT)];
            let row = client
                .query_typed_one("SELECT synapse.spell_served($1, $2)", &table)
                .await;
            served = row.and_then(|row| row.try_get(0)).map_err(doing)?;
        }
        self.leave();
        Ok(served)
    }

    async fn orphaned_among(
        &mut self,
        key: &ForeignKey,
        references: &[Reference],
        among: &str,
    ) -> Result<Vec<Orphaned>> {
        // References to existing rows are left out first, because millions of rows may have them.
        let sql = format!(
            "WITH gone AS MATERIALIZED (SELECT u.* FROM {sent} WHERE NOT EXISTS (SELECT FROM {parent} AS p WHERE {is})) \
             SELECT u.ord, bool_or(c.xmin <> own.xid AND w.roident <> ALL (${ours})), \
             bool_or(c.xmin <> own.xid AND w.roident IS NULL), bool_or(c.xmin = own.xid) \
             FROM (SELECT pg_current_xact_id()::xid AS xid) AS own, gone AS u JOIN {child} AS c ON {refers} \
             CROSS JOIN LATERAL pg_xact_commit_timestamp_origin(c.xmin) AS w WHERE {among} GROUP BY u.ord ORDER BY u.ord",
            ours = key.columns.len() + 1,
            sent = key.sent(1),
            child = key.child.rows(),
            refers = key.child_refers_to_sent(),
            parent = key.parent.rows(),
            is = key.parent_is_sent(),
        );
        let doing = Error::doing("look for rows whose foreign key refers to nothing");
        let client = self.enter().await?;
        client.batch_execute(ANY_PLAN).await.map_err(doing)?;
        let mut found = Vec::new();
        for chunk in references.chunks(CHUNK) {
            let arrays = arrays(key, chunk);
            let mut parameters = typed(&arrays, Type::TEXT_ARRAY);
            parameters.push((&*self.guard.ours, Type::OID_ARRAY));
            for row in client.query_typed(&sql, &parameters).await.map_err(doing)? {
                let number: i64 = row.try_get(0).map_err(doing)?;
                found.push(Orphaned {
                    reference: chunk[place(number, chunk.len())].clone(),
                    local: row.try_get::<_, Option<bool>>(1).map_err(doing)?.unwrap_or(false),
                    forgotten: row.try_get::<_, Option<bool>>(2).map_err(doing)?.unwrap_or(false),
                    overwritten: row.try_get::<_, Option<bool>>(3).map_err(doing)?.unwrap_or(false),
                });
            }
        }
        client.batch_execute(OWN_PLANS).await.map_err(doing)?;
        self.leave();
        Ok(found)
    }

    /// Returns the marks of those of these tables that have one. A session that creates a foreign key waits for all
    /// transactions that have written the table it refers to, and they wait for it. So a mark that is read after the
    /// table's rows were written stays the same until the commit.
    ///
    /// # Errors
    /// What the server says.
    pub async fn marks(&mut self, tables: &[(String, String)]) -> Result<Marks> {
        let doing = Error::doing("read the marks of foreign keys");
        let client = self.enter().await?;
        let statement = self.session.statements.marks(&client).await?;
        let schemas: Vec<&str> = tables.iter().map(|(schema, _)| schema.as_str()).collect();
        let names: Vec<&str> = tables.iter().map(|(_, name)| name.as_str()).collect();
        let rows = client.query(&statement, &[&schemas, &names]).await.map_err(doing)?;
        self.leave();
        let read = |row: &Row| Ok((tables[place(row.try_get(0)?, tables.len())].clone(), row.try_get(1)?));
        rows.iter().map(|row| read(row).map_err(doing)).collect()
    }

    /// Returns every reference to nothing. Reads the whole referencing table.
    ///
    /// # Errors
    /// What the server says.
    pub async fn dangling(&mut self, key: &ForeignKey) -> Result<Vec<Reference>> {
        let served = self.served(key).await?.unwrap_or_else(|| "true".to_owned());
        let sql = format!(
            "SELECT DISTINCT {} FROM {} AS c WHERE {served} AND {} AND NOT EXISTS (SELECT FROM {} AS p WHERE {})",
            key.child_texts().join(", "),
            key.child.rows(),
            key.child_refers(),
            key.parent.rows(),
            key.child_refers_to_parent()
        );
        let doing = Error::doing("look through a table for foreign keys that refer to nothing");
        let client = self.enter().await?;
        client.batch_execute(ANY_PLAN).await.map_err(doing)?;
        let rows = client.query_typed(&sql, &[]).await.map_err(doing)?;
        client.batch_execute(OWN_PLANS).await.map_err(doing)?;
        self.leave();
        let read = |row| read_texts(row, 0..key.columns.len()).map_err(doing);
        rows.iter().map(read).collect()
    }

    /// Rows that have one of these references, with their values in `columns`: [`REFERRING_MAX`] at most.
    ///
    /// # Errors
    /// What the server says.
    pub async fn referring(
        &mut self,
        key: &ForeignKey,
        references: &[Reference],
        columns: &[String],
    ) -> Result<Vec<OrphanRow>> {
        let wanted = columns.iter().map(|name| crate::foreign_key::text_of("c", name));
        let sql = format!(
            "SELECT u.ord, n.nspname::text, r.relname::text, {} FROM {} \
             JOIN pg_class r ON r.oid = c.tableoid JOIN pg_namespace n ON n.oid = r.relnamespace LIMIT {REFERRING_MAX}",
            commas(wanted),
            key.sent_with_children()
        );
        let doing = Error::doing("read rows whose foreign key refers to nothing");
        let arrays = arrays(key, references);
        let parameters = typed(&arrays, Type::TEXT_ARRAY);
        let client = self.enter().await?;
        client.batch_execute(ANY_PLAN).await.map_err(doing)?;
        let rows = client.query_typed(&sql, &parameters).await.map_err(doing)?;
        client.batch_execute(OWN_PLANS).await.map_err(doing)?;
        self.leave();
        let read = |row: &Row| {
            Ok(OrphanRow {
                at: place(row.try_get(0)?, references.len()),
                table: (row.try_get(1)?, row.try_get(2)?),
                values: read_texts(row, 3..3 + columns.len())?,
            })
        };
        rows.iter().map(|row| read(row).map_err(doing)).collect()
    }
}

/// One parameter for each column.
fn arrays<'a>(key: &ForeignKey, references: &'a [Reference]) -> Vec<TextArray<'a>> {
    let array = |at: usize| TextArray(references.iter().map(|reference| reference[at].as_deref()).collect());
    (0..key.columns.len()).map(array).collect()
}

/// The SQL expression for the values of a sent row, as `synapse.orphans` has them.
fn refs(key: &ForeignKey) -> String {
    let values = (0..key.columns.len()).map(|at| format!("u.c{at}"));
    format!("jsonb_build_array({})", commas(values))
}

/// The parameters of a statement on `synapse.orphans`: the references, then the names of both tables and of the key.
fn with_names<'p>(arrays: &'p [TextArray<'_>], key: &'p ForeignKey) -> Vec<Typed<'p>> {
    let (parent, child) = (&key.parent, &key.child);
    let names = [&parent.schema, &parent.name, &child.schema, &child.name, &key.name];
    let mut parameters = typed(arrays, Type::TEXT_ARRAY);
    parameters.extend(names.map(|name| (name as _, Type::TEXT)));
    parameters
}
