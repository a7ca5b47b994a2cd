//! Copies rows that are about to be deleted into `synapse.orphans`.

use postgres_types::Type;
use tokio_postgres::Client;

use super::{CHUNK, Reference, arrays, refs, with_names};
use crate::array::typed;
use crate::error::{Error, Result};
use crate::foreign_key::ForeignKey;
use crate::transaction::Transaction;

/// How many levels of rows that a kept row refers to are kept with it.
const ANCESTORS_MAX: usize = 100;

impl Transaction<'_> {
    /// Notes that rows which are about to be deleted are referred to through `key`. Keeps each row as it is, and the
    /// rows that it refers to in turn. Must run before the batch's steps. `gone_by` is the stamp of the write that
    /// deletes the rows, as JSON. An entry that exists already is renewed if its row exists, and left alone if not. A
    /// row that does not exist is noted without an image.
    ///
    /// # Errors
    /// What the server says.
    pub async fn keep(
        &mut self,
        key: &ForeignKey,
        all: &[ForeignKey],
        references: &[Reference],
        gone_by: &str,
    ) -> Result<()> {
        let client = self.enter().await?;
        for chunk in references.chunks(CHUNK) {
            keep_rows(&client, key, chunk, gone_by).await?;
        }
        let mut tables = vec![&key.parent];
        for _ in 0..ANCESTORS_MAX {
            let mut next = Vec::new();
            for table in tables {
                for above in all.iter().filter(|above| above.child.is(table)) {
                    if keep_above(&client, above).await? > 0 {
                        next.push(&above.parent);
                    }
                }
            }
            if next.is_empty() {
                break;
            }
            tables = next;
        }
        self.leave();
        Ok(())
    }
}

async fn keep_rows(client: &Client, key: &ForeignKey, references: &[Reference], gone_by: &str) -> Result<()> {
    let doing = Error::doing("keep a row that is referred to");
    let lock = format!("SELECT FROM {} FOR UPDATE OF p", key.sent_with_parents());
    let arrays = arrays(key, references);
    let after = key.columns.len();
    let refs = refs(key);
    let [schema, table, child_schema, child_table, name, by] =
        std::array::from_fn(|at| format!("${}::text", after + at + 1));
    let (sent, parent, is) = (key.sent(1), key.parent.rows(), key.parent_is_sent());
    let image = key.parent.image("p");
    // Locks the entries that exist already, because they are not inserted again below. No other session can mend and
    // delete them until this transaction ends.
    let hold = format!(
        "SELECT FROM synapse.orphans o JOIN {sent} ON o.refs = {refs} WHERE o.child_schema = {child_schema} \
         AND o.child_table = {child_table} AND o.foreign_key = {name} AND o.schema_name = {schema} AND o.table_name = {table} \
         FOR UPDATE OF o"
    );
    // If a row came back after it was noted, and is deleted again, its entry gets the row as it is now.
    let again = format!(
        "UPDATE synapse.orphans o SET kept_with = DEFAULT, kept_at = DEFAULT, displaced = DEFAULT, image = {image}, gone_by = {by}::jsonb, \
         state = DEFAULT, problem = NULL FROM {sent} JOIN {parent} AS p ON {is} \
         WHERE o.child_schema = {child_schema} AND o.child_table = {child_table} AND o.foreign_key = {name} \
         AND o.refs = {refs} AND o.schema_name = {schema} AND o.table_name = {table}"
    );
    let keep = format!(
        "INSERT INTO synapse.orphans (schema_name, table_name, image, child_schema, child_table, foreign_key, refs, gone_by) \
         SELECT {schema}, {table}, CASE WHEN p.tableoid IS NOT NULL THEN {image} END, {child_schema}, {child_table}, {name}, \
         {refs}, {by}::jsonb FROM {sent} LEFT JOIN {parent} AS p ON {is} \
         WHERE NOT EXISTS (SELECT FROM synapse.orphans o WHERE o.child_schema = {child_schema} \
         AND o.child_table = {child_table} AND o.foreign_key = {name} AND o.refs = {refs})"
    );
    let mut parameters = with_names(&arrays, key);
    // Entries are locked before rows, which is also the order of the session that mends orphans.
    client.query_typed(&hold, &parameters).await.map_err(doing)?;
    let rows = typed(&arrays, Type::TEXT_ARRAY);
    client.query_typed(&lock, &rows).await.map_err(doing)?;
    parameters.push((&gone_by, Type::TEXT));
    for sql in [again, keep] {
        client.execute_typed(&sql, &parameters).await.map_err(doing)?;
    }
    Ok(())
}

/// Keeps the rows that are referred to by those rows of `key.child` that this transaction has kept. If such a row does
/// not exist any more, the image that an earlier transaction kept is copied, because that earlier entry is deleted as
/// soon as this row is gone too. Returns the number of new entries.
async fn keep_above(client: &Client, key: &ForeignKey) -> Result<u64> {
    let doing = Error::doing("keep what a kept row refers to");
    let sql = format!(
        "INSERT INTO synapse.orphans (schema_name, table_name, image) \
         SELECT DISTINCT $1::text, $2::text, i.image FROM synapse.orphans o, LATERAL ({child}) AS c, LATERAL ( \
             (SELECT {image} AS image FROM {parent} AS p WHERE {refers}) UNION ALL \
             (SELECT k.image FROM synapse.orphans k, LATERAL ({kept}) AS p WHERE k.schema_name = $1::text \
              AND k.table_name = $2::text AND k.image IS NOT NULL AND k.kept_with <> o.kept_with AND {refers} \
              AND NOT EXISTS (SELECT FROM {parent} AS p WHERE {refers}) ORDER BY k.id DESC LIMIT 1)) AS i \
         WHERE o.kept_with = pg_current_xact_id()::text::bigint AND o.schema_name = $3::text AND o.table_name = $4::text \
         AND o.image IS NOT NULL AND NOT EXISTS (SELECT FROM synapse.orphans x WHERE x.kept_with = o.kept_with \
         AND x.schema_name = $1::text AND x.table_name = $2::text AND x.image = i.image)",
        child = key.child.of_image("o.image"),
        image = key.parent.image("p"),
        parent = key.parent.rows(),
        refers = key.child_refers_to_parent(),
        kept = key.parent.of_image("k.image"),
    );
    let names = [&key.parent.schema, &key.parent.name, &key.child.schema, &key.child.name];
    let parameters = names.map(|name| (name as _, Type::TEXT));
    client.execute_typed(&sql, &parameters).await.map_err(doing)
}
