//! Reads how the rows of sharded tables can be found without their shard key.

use synapse_shard_sql::{By, Locator, Locators};
use tokio_postgres::Client;

use crate::catalog::policies::{PRINTED, Printed};
use crate::catalog::routes::key_type;
use crate::error::Error;

/// A lookup runs as the client. So it reads only what any role may read that can run the statement, and no policy hides its row.
const LOCATORS: &str = "
    WITH sharded AS (
        SELECT c.oid, relname, nspname, relowner, relacl, relrowsecurity, shard_key, key_type, is_nullable, guard
          FROM synapse.all_kinds JOIN pg_class c ON c.oid = relation JOIN pg_namespace n ON n.oid = relnamespace
         WHERE shard_key IS NOT NULL AND key_type IS NOT NULL AND (c.relkind = 'p' OR NOT relhassubclass)),
    columns AS (
        SELECT t.*, attnum, attname, attcollation,
               CASE WHEN typoutput = ANY ('{int2out, int4out, int8out}'::regproc[]) THEN 'bigint'
                    WHEN typoutput = 'uuid_out'::regproc THEN 'uuid'
                    WHEN typoutput = ANY ('{textout, varcharout}'::regproc[]) AND (y.oid < 16384 OR typbasetype IN (25, 1043))
                         AND (SELECT collisdeterministic FROM pg_collation WHERE oid = attcollation) THEN 'text' END AS of_type
          FROM sharded t JOIN pg_attribute ON attrelid = t.oid AND attnum > 0 JOIN pg_type y ON y.oid = atttypid
         WHERE NOT relrowsecurity AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = t.oid AND attacl IS NOT NULL)),
    own AS (
        SELECT DISTINCT c.oid, relname, nspname, relowner, relacl::text, attnum, attname, of_type,
               format(CASE WHEN guard IS NOT NULL THEN 'SELECT synapse_shard FROM %3$I.%4$I, synapse.%6$s_shard(%1$I::%2$s, true) '
                                                       'AS synapse_shard WHERE synapse_shard IS NOT NULL AND %5$I'
                           WHEN is_nullable THEN 'SELECT coalesce(synapse.shard_of(%I::%s), 0) FROM %I.%I WHERE %I'
                           ELSE 'SELECT synapse.shard_of(%I::%s) FROM %I.%I WHERE %I' END,
                      shard_key, key_type, nspname, relname, attname, guard) AS query
          FROM synapse.checked_keys k JOIN pg_index ON indexrelid = k.index JOIN columns c ON (c.oid, attnum) = (indrelid, indkey[0])
         WHERE indnkeyatts = 1 AND indpred IS NULL AND indisvalid AND indclass[0] < 16384 AND indcollation[0] = attcollation
           AND of_type IS NOT NULL)
    SELECT relname::text, nspname::text, attname::text, of_type, query, false AS is_foreign, false AS is_deferrable FROM own
    UNION ALL
    SELECT c.relname::text, c.nspname::text, c.attname::text, c.of_type, query, true, condeferrable
      FROM pg_constraint, unnest(conkey, confkey) AS pair (referring, referred), columns c, own p
     WHERE contype = 'f' AND convalidated AND conparentid = 0
       AND (c.oid, c.attnum, p.oid, p.attnum) = (conrelid, referring, confrelid, referred)
       AND (c.of_type, c.nspname, c.relowner, c.relacl::text) IS NOT DISTINCT FROM (p.of_type, p.nspname, p.relowner, p.relacl)
       AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = conrelid AND attnum = ANY (conkey) AND attnum <> referring AND NOT attnotnull)
    UNION ALL
    SELECT relname::text, nspname::text, NULL, NULL,
           format('SELECT synapse.shard_of((%1$s)::%2$s) WHERE pg_catalog.row_security_active(%3$L::pg_catalog.regclass) '
                  'AND synapse.key_of_policies(%3$L, %4$L) OPERATOR(pg_catalog.=) %1$L',
                  value, key_type, format('%I.%I', nspname, relname), shard_key), false, false
      FROM sharded, jsonb_extract_path_text({printed}, oid::text, 'key') AS value
     WHERE relrowsecurity AND value IS NOT NULL AND guard IS NULL
    ORDER BY 1, 2, 6, 7, 3";

/// A table's own keys come before its foreign keys.
pub(super) async fn read(session: &Client, printed: &Printed) -> Result<Locators, Error> {
    let mut all = Locators::new();
    for row in session
        .query(&LOCATORS.replace("{printed}", PRINTED), &[&printed.json()])
        .await?
    {
        let by = match (row.try_get(2)?, key_type(row.try_get(3)?), row.try_get("is_foreign")?) {
            (Some(column), Some(of_type), false) => By::UniqueKey(column, of_type),
            (Some(column), Some(of_type), true) => By::ForeignKey(column, of_type),
            _ => By::Policy,
        };
        let (schema, query, is_deferrable) = (row.try_get(1)?, row.try_get(4)?, row.try_get(6)?);
        all.entry(row.try_get(0)?).or_default().push(Locator {
            schema,
            by,
            query,
            is_deferrable,
        });
    }
    Ok(all)
}
