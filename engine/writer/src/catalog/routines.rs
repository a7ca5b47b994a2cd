//! Reads the functions whose bodies may prove that they keep to some shard keys, and the forms of triggers.

use std::collections::HashSet;

use synapse_shard_classify::{Forwardable, Input, Routine};
use tokio_postgres::Client;

use crate::catalog::policies::{PRINTED, Printed};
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
/// Each clause with a query or a function becomes a statement that reads a row with the key `$1`. In a subquery the server prints each
/// column with its table, but for those of a `FULL JOIN … USING`.
const POLICIES: &str = r"
    SELECT relname::text, clause, nspname::text, shard_key::text,
           string_agg(format('SELECT FROM %I.%I WHERE %I = $1 AND %s', nspname, relname, shard_key, condition), ';' ORDER BY polname)
      FROM pg_policy y JOIN synapse.all_kinds ON relation = polrelid JOIN pg_class c ON c.oid = polrelid
      JOIN pg_namespace n ON n.oid = relnamespace,
           LATERAL (VALUES ('using', polqual), ('with_check', polwithcheck)) AS clauses (clause, tree),
           jsonb_extract_path_text({printed}, polrelid::text, clause, y.oid::text) AS condition
     WHERE shard_key IS NOT NULL AND NOT follows AND tree::text ~ 'SUBLINK|:(funcid|resulttype) \d{5}'
       AND NOT EXISTS (SELECT FROM pg_policy p JOIN pg_class o ON o.oid = p.polrelid WHERE o.relname = c.relname AND o.oid <> c.oid)
       AND NOT EXISTS (SELECT FROM pg_proc WHERE proname::text = concat(relname, '_policy_', clause))
     GROUP BY 1, 2, 3, 4 HAVING bool_and(tree::text !~ ':jointype 2 ' AND condition IS NOT NULL)";
/// `BEFORE INSERT` triggers, defaults, checks and policies, each with all tables through which it gets rows.
const EARLY: &str = "SELECT DISTINCT relname::text, function FROM synapse.kinds \
    JOIN pg_class c ON c.oid = ANY (relation::oid || ARRAY(SELECT pg_partition_ancestors(relation)::oid)), LATERAL (\
        SELECT proname::text FROM pg_proc p JOIN pg_depend ON (refclassid, refobjid) = (p.tableoid, p.oid) WHERE (classid, objid) IN (\
            SELECT tableoid, oid FROM pg_trigger WHERE tgrelid = relation AND tgtype & 6 = 6 AND NOT tgisinternal \
            UNION ALL SELECT tableoid, oid FROM pg_attrdef WHERE adrelid = relation \
            UNION ALL SELECT tableoid, oid FROM pg_constraint WHERE conrelid = relation) \
        UNION ALL SELECT relname || '_policy_' || unnest('{using, with_check}'::text[]) WHERE relrowsecurity) AS its (function) \
    WHERE key IS NOT NULL";
/// A trigger in PL/pgSQL is believed if it returns nothing but `NEW`. Those of PostgreSQL and its extensions skip no new row.
const SKIPPING: &str = r"
    SELECT DISTINCT relname::text FROM synapse.kinds JOIN pg_trigger ON tgrelid = relation AND tgtype & 7 = 7 AND NOT tgisinternal
      JOIN pg_proc p ON p.oid = tgfoid JOIN pg_language l ON l.oid = prolang
      JOIN pg_class c ON c.oid = ANY (relation::oid || ARRAY(SELECT pg_partition_ancestors(relation)::oid))
     WHERE key IS NOT NULL AND lanispl AND pronamespace <> 'synapse'::regnamespace
       AND (lanname <> 'plpgsql' OR prosrc ~* '\mreturn\M(?!\s*new\s*;)|\mnew\s*:?=|\minto\s+(strict\s+)?new\M(?![.])')";
/// They run when the statement's check is over.
const DEFERRED: &str = "SELECT DISTINCT proname::text FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid WHERE tgdeferrable AND NOT tgisinternal";
/// Code is known by bare names, so all triggers of sharded tables with these names must have the form.
const FORWARDABLE: &str = "SELECT relname::text, proname::text, min(label), bool_and(is_of_row) \
    FROM pg_trigger t JOIN synapse.kinds ON (relation, kind) = (tgrelid, 'sharded') JOIN pg_class c ON c.oid = tgrelid \
    JOIN pg_proc p ON p.oid = tgfoid LEFT JOIN synapse.forwardable ON trigger = t.oid \
    WHERE NOT tgisinternal AND tgtype & 28 <> 0 GROUP BY 1, 2 HAVING count(label) = count(*)";

pub(super) async fn read(session: &Client, printed: &Printed) -> Result<Vec<Routine>, Error> {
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
            key_of_policy: None,
        });
    }
    for row in session
        .query(&POLICIES.replace("{printed}", PRINTED), &[&printed.json()])
        .await?
    {
        let Ok(source) = row.try_get(4) else { continue };
        all.push(Routine {
            name: of_policies(row.try_get(0)?, row.try_get(1)?),
            source,
            inputs: Vec::new(),
            tables: vec![(row.try_get(2)?, row.try_get(0)?)],
            key_of_policy: row.try_get(3)?,
        });
    }
    Ok(all)
}

/// The name under which one clause of all policies of a table counts as a function.
pub(super) fn of_policies(table: &str, clause: &str) -> String {
    format!("{table}_policy_{clause}")
}

/// The functions of the triggers that can be deferred.
pub(super) async fn deferred(session: &Client) -> Result<Vec<String>, Error> {
    let rows = session.query(DEFERRED, &[]).await?;
    Ok(rows.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?)
}

pub(super) async fn skipping(session: &Client) -> Result<HashSet<String>, Error> {
    let rows = session.query(SKIPPING, &[]).await?;
    Ok(rows.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?)
}

pub(super) async fn forwardable(session: &Client) -> Result<Vec<Forwardable>, Error> {
    let mut all = Vec::new();
    for row in session.query(FORWARDABLE, &[]).await? {
        all.push(Forwardable {
            table: row.try_get(0)?,
            function: row.try_get(1)?,
            label: row.try_get(2)?,
            is_of_rows: row.try_get(3)?,
        });
    }
    Ok(all)
}

/// Sharded tables, each with a function that runs for a new row before its conflicts are found.
pub(super) async fn early(session: &Client) -> Result<Vec<(String, String)>, Error> {
    let rows = session.query(EARLY, &[]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}
