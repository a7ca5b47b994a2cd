use synapse_engine_identity::Origin;
use synapse_engine_local::error::Error;
use synapse_engine_local::heard_drops;
use synapse_engine_local::messages::{Answer, Dropped};
use synapse_engine_local::shared::Shared;
use synapse_engine_local::sql;
use synapse_wal_types::Xid;

/// When a table of that name, or columns of it, were dropped here. Empty if an earlier version set up the database,
/// because it did not record drops.
pub(super) async fn drops(shared: &Shared, schema: &str, table: &str) -> Result<Vec<Dropped>, Error> {
    let client = sql::connect(shared, "drops").await?;
    let noted = client
        .query_one("SELECT to_regclass('synapse.dropped') IS NOT NULL", &[])
        .await?;
    if !noted.try_get(0)? {
        return Ok(Vec::new());
    }
    let sql = "SELECT column_name, lsn::text, (xid & 4294967295)::oid FROM synapse.dropped \
                WHERE schema_name = $1 AND table_name = $2 ORDER BY id";
    let rows = client.query(sql, &[&schema, &table]).await?;
    let dropped = rows.iter().map(|row| {
        let lsn: String = row.try_get(1)?;
        Ok(Dropped {
            column: row.try_get(0)?,
            lsn: lsn
                .parse()
                .map_err(|_| Error::Broken(format!("{lsn:?} is not a WAL position")))?,
            xid: Xid(row.try_get(2)?),
        })
    });
    dropped.collect()
}

/// What `origin` has told this node about the drops of a table.
pub(super) fn heard(shared: &Shared, origin: Origin, schema: &str, table: &str) -> Result<Answer, Error> {
    heard_drops::recall(&shared.config.node.data_dir, origin, (schema, table)).map(Answer::HeardDrops)
}
