//! Reads the functions whose bodies may prove that they keep to some shard keys.

use synapse_shard_classify::{Input, Routine};
use tokio_postgres::Client;

use crate::catalog::routes::key_type;
use crate::error::Error;

/// A call names no schema and no types, so a name with two functions proves nothing. Nor does a body without a default's code.
const ROUTINES: &str = r"
    WITH own AS (
        SELECT p.*, count(*) OVER (PARTITION BY proname) AS copies FROM pg_proc p
         WHERE oid >= 16384 AND pronamespace <> 'synapse'::regnamespace AND NOT pg_is_other_temp_schema(pronamespace)),
    columns AS (SELECT attname::text FROM pg_attribute JOIN pg_class c ON c.oid = attrelid WHERE c.oid >= 16384 AND relkind NOT IN ('i', 'I', 't'))
    SELECT proname::text, prosrc, inputs.*, triggers.*
      FROM own JOIN pg_language l ON l.oid = prolang,
           LATERAL (SELECT coalesce(array_agg(name ORDER BY at), '{}'), coalesce(array_agg(name IN (TABLE columns) ORDER BY at), '{}'),
                           coalesce(array_agg(CASE WHEN typoutput = ANY ('{int2out, int4out, int8out}'::regproc[]) THEN 'bigint'
                                                   WHEN typoutput = 'uuid_out'::regproc THEN 'uuid'
                                                   WHEN t.oid IN (25, 1043) THEN 'text' ELSE '' END ORDER BY at), '{}')
                      FROM generate_series(1, pronargs) AS at, coalesce(proargnames[at], '') AS name, pg_type t
                     WHERE t.oid = proargtypes[at - 1] AND NOT coalesce(proargmodes[:at] && '{o, v, t}', false)) AS inputs,
           LATERAL (SELECT coalesce(array_agg(nspname::text), '{}'), coalesce(array_agg(relname::text), '{}')
                      FROM pg_trigger JOIN pg_class c ON c.oid = tgrelid JOIN pg_namespace n ON n.oid = relnamespace
                     WHERE tgfoid = own.oid AND tgparentid = 0) AS triggers
     WHERE copies = 1 AND lanname IN ('sql', 'plpgsql') AND prosqlbody IS NULL AND concat(proargdefaults) !~ ':funcid \d{5}'
       AND EXISTS (SELECT FROM synapse.kinds)";
/// They run when the statement's check is over.
const DEFERRED: &str = "SELECT DISTINCT proname::text FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid WHERE tgdeferrable AND NOT tgisinternal";

pub(super) async fn read(session: &Client) -> Result<Vec<Routine>, Error> {
    let mut all = Vec::new();
    for row in session.query(ROUTINES, &[]).await? {
        // A database in SQL_ASCII may hold bytes that are no UTF-8.
        let Ok(source) = row.try_get(1) else { continue };
        let (names, are_columns, types): (Vec<String>, Vec<bool>, Vec<&str>) =
            (row.try_get(2)?, row.try_get(3)?, row.try_get(4)?);
        let inputs = names.into_iter().zip(are_columns).zip(types);
        let (schemas, tables): (Vec<String>, Vec<String>) = (row.try_get(5)?, row.try_get(6)?);
        all.push(Routine {
            name: row.try_get(0)?,
            source,
            inputs: Vec::from_iter(inputs.map(|((name, is_column), of_type)| Input {
                name,
                key_type: key_type(Some(of_type)),
                is_column,
            })),
            tables: schemas.into_iter().zip(tables).collect(),
        });
    }
    Ok(all)
}

/// The functions of the triggers that can be deferred.
pub(super) async fn deferred(session: &Client) -> Result<Vec<String>, Error> {
    let rows = session.query(DEFERRED, &[]).await?;
    Ok(rows.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?)
}
