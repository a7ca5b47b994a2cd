use synapse_engine_context::error::Error;
use synapse_engine_context::heard_drops;
use synapse_engine_context::messages::{Answer, Dropped};
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_identity::Origin;
use synapse_wal_types::Xid;

/// The tables of the schema `synapse`, each with its columns for the name and the new name.
const NOTES: [(&str, &str); 2] = [
    ("synapse.dropped", "column_name, NULL"),
    ("synapse.renamed", "old_name, new_name"),
];

/// When a table of that name, or columns of it, were dropped or renamed here. An earlier version did not record that.
pub(super) async fn drops(shared: &Shared, schema: &str, table: &str) -> Result<Vec<Dropped>, Error> {
    let (client, mut rows) = (sql::connect(shared, "drops").await?, Vec::new());
    for (notes, names) in NOTES {
        if sql::has_table(&client, notes).await? {
            let sql = format!(
                "SELECT lsn::text, (xid & 4294967295)::oid, {names} FROM {notes} \
                  WHERE schema_name = $1 AND table_name = $2 ORDER BY id"
            );
            rows.extend(client.query(&sql, &[&schema, &table]).await?);
        }
    }
    let dropped = rows.iter().map(|row| {
        let lsn: String = row.try_get(0)?;
        let (old, new): (Option<&str>, Option<&str>) = (row.try_get(2)?, row.try_get(3)?);
        Ok(Dropped {
            column: old.map(|old| new.map_or_else(|| old.to_owned(), |new| format!("{old}\0{new}"))),
            lsn: lsn
                .parse()
                .map_err(|_| Error::Broken(format!("{lsn:?} is not a WAL position")))?,
            xid: Xid(row.try_get(1)?),
        })
    });
    dropped.collect()
}

/// What `origin` has told this node about the drops of a table.
pub(super) fn heard(shared: &Shared, origin: Origin, schema: &str, table: &str) -> Result<Answer, Error> {
    heard_drops::recall(&shared.config.node.data_dir, origin, (schema, table)).map(Answer::HeardDrops)
}
