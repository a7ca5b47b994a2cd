//! Reads what endpoints need to know to find the cell of a statement.

use std::collections::HashMap;
use std::sync::Arc;

use synapse_shard_classify::{Code, Sources, Use};
use synapse_shard_sql::{
    Argument, CheckedKey, CheckedKeys, Distribution, Events, ForeignKey, Generated, KeyType, Loans, LooseKey, Numbered,
    Relation, Sharded, Shards, Tables, UniqueKey,
};
use tokio_postgres::{Client, Row};

use crate::catalog::policies::Printed;
use crate::catalog::{locators, reach, routines};
use crate::error::Error;
use crate::sequences::lender::LENDS;

/// Changes with the names of relations, and with sharded tables.
pub(crate) const VERSION: &str = "SELECT coalesce(sum(hashtext(version))::int8, 0) FROM (\
    SELECT concat(oid, relname, relnamespace::regnamespace) FROM pg_class WHERE oid >= 16384 AND relkind NOT IN ('i', 'I', 't') AND relpersistence <> 't' \
    UNION ALL SELECT to_jsonb(n) ->> 'lends' FROM synapse.node n \
    UNION ALL SELECT concat(k.xmin, a.xmin) FROM synapse.kinds k JOIN pg_attribute a ON attrelid = relation AND attnum > 0 \
    UNION ALL SELECT concat(d.xmin, a.xmin) FROM pg_attrdef d JOIN pg_attribute a ON attrelid = adrelid AND attnum > 0 \
               WHERE d.adbin::text ~ ':funcid (1299|2647) |SQLVALUEFUNCTION' AND EXISTS (SELECT FROM synapse.kinds) \
    UNION ALL SELECT tgname FROM pg_trigger WHERE starts_with(tgname, 'synapse_shard_key_') \
    UNION ALL SELECT concat(relowner, relacl, relrowsecurity, relhassubclass, p.xmin) FROM synapse.kinds JOIN pg_class c ON c.oid = relation \
               LEFT JOIN pg_policy p ON polrelid = relation \
    UNION ALL SELECT x.xmin::text FROM synapse.kinds JOIN pg_index x ON indrelid = relation \
    UNION ALL SELECT seqrelid::text FROM pg_sequence WHERE seqincrement < 0 OR seqcache > 1 OR seqcycle \
    UNION ALL SELECT c.xmin::text FROM synapse.kinds JOIN pg_constraint c ON conrelid = relation AND contype = 'f') all_rows (version)";

const RELATIONS: &str = "SELECT c.oid, relname::text, nspname::text, c.relkind = 'v', shard_key::text, key_type, \
        (SELECT count(*) FROM pg_attribute WHERE attrelid = relation AND attnum BETWEEN 1 AND key - 1 AND NOT attisdropped), \
        kind = 'reference' IS TRUE, tenant IS NOT NULL, is_nullable IS TRUE, 'synapse.' || guard || '_shard' \
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace LEFT JOIN synapse.all_kinds ON relation = c.oid \
    WHERE c.oid >= 16384 AND c.relkind NOT IN ('i', 'I', 't', 'c') AND nspname !~ '^pg_|^synapse$'";
const FOREIGN_KEYS: &str = "SELECT conrelid, nspname::text, relname::text, array_agg(own.attname::text), array_agg(its.attname::text) \
    FROM pg_constraint f JOIN synapse.kinds ON (relation, kind) = (confrelid, 'sharded') JOIN pg_class c ON c.oid = confrelid \
    JOIN pg_namespace n ON n.oid = relnamespace, unnest(conkey, confkey) AS pair (own, its), pg_attribute own, pg_attribute its \
    WHERE contype = 'f' AND convalidated AND (own.attrelid, own.attnum, its.attrelid, its.attnum) = (conrelid, pair.own, confrelid, pair.its) \
    GROUP BY f.oid, 1, 2, 3";
/// The rows that a foreign key to a sharded table joins lie in one cell.
const KEYS_OF_CELLS: &str = "SELECT indrelid, relname::text, array_agg(attname::text), array_agg((SELECT count(*) FROM pg_attribute b \
        WHERE b.attrelid = indrelid AND b.attnum BETWEEN 1 AND a.attnum - 1 AND NOT b.attisdropped)) \
    FROM synapse.kinds k JOIN pg_index ON indrelid = relation AND indisunique JOIN pg_class x ON x.oid = indexrelid \
    JOIN pg_attribute a ON attrelid = indrelid AND attnum = ANY (indkey[:indnkeyatts - 1]) \
    WHERE NOT per_cell AND key <> ALL (indkey[:indnkeyatts - 1]) AND NOT EXISTS ( \
        SELECT FROM pg_constraint f JOIN synapse.kinds p ON (p.relation, p.kind) = (confrelid, 'sharded') \
         WHERE conrelid = indrelid AND conkey <@ (indkey[:indnkeyatts - 1])::int2[] \
           AND (to_jsonb(f) -> 'conenforced') IS DISTINCT FROM 'false') GROUP BY 1, 2";
/// With its schema, a type means the same in all sessions.
const NUMBERED: &str = "SELECT DISTINCT relname::text, nspname::text, attname::text, format('%s.%I', typnamespace::regnamespace, typname), \
        (SELECT count(*) FROM pg_attribute b WHERE attrelid = relation AND b.attnum BETWEEN 1 AND s.attnum - 1 AND NOT attisdropped) \
    FROM synapse.numbered_shards s JOIN pg_class c ON c.oid = relation JOIN pg_namespace n ON n.oid = relnamespace \
    JOIN pg_type t ON t.oid = (SELECT atttypid FROM pg_attribute a WHERE (attrelid, a.attnum) = (relation, s.attnum)) \
    WHERE NOT is_key ORDER BY 1, 2, 5";
/// If roles have rights to single columns, the endpoint has to ask for each.
const TIMED: &str = r"
    SELECT relname::text, array_agg(nspname::text), CASE WHEN has_grants THEN '{}' ELSE names END, defaults
      FROM (SELECT relname, relnamespace, array_agg(attname::text ORDER BY attnum) AS names,
                   array_agg(CASE WHEN is_timed THEN pg_get_expr(tree, 0) END ORDER BY attnum) AS defaults,
                   bool_or(attacl::text ~ '=[^/]*a') AS has_grants
              FROM pg_class c JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped
              JOIN pg_type t ON t.oid = atttypid LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum),
                   coalesce(adbin, typdefaultbin) AS tree, synapse.is_timed(tree::text)
             WHERE c.oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence <> 't'
             GROUP BY c.oid, 1, 2 HAVING bool_or(is_timed)) AS timed
      JOIN pg_namespace n ON n.oid = relnamespace AND nspname <> 'synapse' GROUP BY 1, 3, 4";
/// The key of one partition counts for the tables above it. A trigger in PL/pgSQL is believed if its source gives none of the key's columns a value.
/// `pg_partition_tree` would wait for the locks of a migration.
const CHECKED_KEYS: &str = r"
    SELECT DISTINCT relname::text, columns::text[], a.attname::text,
           (SELECT count(*) FROM pg_attribute b WHERE attrelid = root AND b.attnum BETWEEN 1 AND drawn - 1 AND NOT attisdropped),
           EXISTS (SELECT FROM pg_attribute WHERE attrelid = relation AND attname = ANY (columns) AND attgenerated <> '')
           OR EXISTS (SELECT FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid JOIN pg_language l ON l.oid = prolang
                       WHERE tgrelid = ANY (ARRAY(WITH RECURSIVE below (member) AS (SELECT relation::oid UNION SELECT inhrelid
                                                    FROM pg_inherits JOIN below ON inhparent = member) TABLE below))
                         AND tgtype & 3 = 3 AND NOT tgisinternal
                         AND (lanname <> 'plpgsql' AND proname <> 'moddatetime'
                              OR prosrc ~* '\minto\s+(strict\s+)?new\M|\mnew\s*:?=|\mreturn\s+(?!(new|old|null)\s*;)\S'
                              OR EXISTS (SELECT FROM regexp_matches(prosrc, '(?:;|\mbegin|\mthen|\melse|\mloop|\n)\s*new\W{1,3}(\w+)\W?\s*:?=', 'gi') m
                                          WHERE lower(m[1]) IN (SELECT lower(it) FROM unnest(columns) AS it)))),
           atttypid = 'uuid'::regtype OR never_repeats, (SELECT relname::text FROM pg_class WHERE oid = sequence)
      FROM synapse.checked_keys LEFT JOIN pg_attribute a ON (attrelid, attnum) = (root, drawn)
      LEFT JOIN synapse.id_columns i (of_table, of_column, _, sequence) ON (of_table, of_column) = (root, drawn)
      JOIN pg_class c ON c.oid = ANY (relation || ARRAY(SELECT pg_partition_ancestors(relation)::oid))";
const TRANSITIONS: &str = "SELECT relname::text, proname::text FROM synapse.kinds JOIN pg_trigger ON tgrelid = relation \
    JOIN pg_class c ON c.oid = tgrelid JOIN pg_proc p ON p.oid = tgfoid \
    WHERE key IS NOT NULL AND coalesce(tgoldtable, tgnewtable) IS NOT NULL";
/// For each name: whether it can be written as a column, and what all its functions have declared in the same way.
const FUNCTIONS: &str = r"
    WITH own AS (
        SELECT proname, (SELECT typtype IN ('c', 'p') FROM pg_type WHERE oid = proargtypes[0]) AND pronargs - pronargdefaults <= 1
                        AND NOT pg_is_other_temp_schema(pronamespace) AS takes_row,
               said IS NOT NULL AS is_declared, said[1] AS argument, place,
               (SELECT CASE WHEN typoutput = ANY ('{int2out, int4out, int8out}'::regproc[]) THEN 'bigint' WHEN typoutput = 'uuid_out'::regproc THEN 'uuid'
                            WHEN typoutput = ANY ('{textout, varcharout}'::regproc[]) THEN 'text' END
                  FROM pg_type WHERE oid = proargtypes[place] AND NOT coalesce(proargmodes[:place + 1] && '{o, v, t}', false)) AS key_type
          FROM pg_proc p, regexp_match(prosrc, '--\s*synapse: one shard(?: by (\w+))?[ \t\r]*$', 'n') AS said,
               LATERAL (SELECT array_position(proargnames, said[1]) - 1) AS its (place)
         WHERE oid >= 16384 AND pronamespace <> 'synapse'::regnamespace AND NOT (pg_is_other_temp_schema(pronamespace)
               AND EXISTS (SELECT FROM pg_proc o WHERE o.proname = p.proname AND NOT pg_is_other_temp_schema(o.pronamespace))))
    SELECT proname::text, bool_or(takes_row) IS TRUE, bool_and(is_declared) AND count(DISTINCT concat(argument, place, key_type)) = 1,
           min(argument), min(place), min(key_type) FROM own GROUP BY 1";
const HAS_CASCADING_KEYS: &str = "SELECT EXISTS (SELECT FROM synapse.kinds JOIN pg_constraint ON conrelid = relation \
    WHERE contype = 'f' AND confdeltype IN ('n', 'd') AND key = ANY (conkey))";
const HAS_OWN_EQUALITY: &str = "SELECT EXISTS (SELECT FROM pg_operator o JOIN pg_type l ON l.oid = oprleft JOIN pg_type r ON r.oid = oprright \
    WHERE o.oid >= 16384 AND oprname = '=' AND NOT pg_is_other_temp_schema(oprnamespace) AND l.typcategory = r.typcategory \
      AND ARRAY[l.typoutput, r.typoutput] <@ '{int2out, int4out, int8out, textout, varcharout, uuid_out}'::regproc[] \
      AND (l.oid < 16384 OR l.typtype = 'd') AND (r.oid < 16384 OR r.typtype = 'd'))";

/// `code` and `temporary` have the rows of [`reach::rows`].
pub(super) async fn read(
    session: &Client,
    code: Vec<Row>,
    temporary: Vec<Row>,
    printed: &Printed,
) -> Result<Tables, Error> {
    let (mut tables, mut sources) = (relations(session).await?, Sources::default());
    tables.has_own_equality = session.query_one(HAS_OWN_EQUALITY, &[]).await?.try_get(0)?;
    tables.has_cascading_keys = session.query_one(HAS_CASCADING_KEYS, &[]).await?.try_get(0)?;
    tables.loans = loans(session).await?;
    tables.checked_keys = Some(checked_keys(session).await?);
    tables.locators = locators::read(session, printed).await?;
    tables.skipping = routines::skipping(session).await?;
    for row in session.query(TIMED, &[]).await? {
        let (names, defaults): (Vec<String>, Vec<Option<String>>) = (row.try_get(2)?, row.try_get(3)?);
        let form = (row.try_get(1)?, Arc::new(names.into_iter().zip(defaults).collect()));
        tables.timed.0.entry(row.try_get(0)?).or_default().push(form);
    }
    for row in session.query(TRANSITIONS, &[]).await? {
        sources.transitions.push((row.try_get(0)?, row.try_get(1)?));
    }
    for row in session.query(FUNCTIONS, &[]).await? {
        let function: String = row.try_get(0)?;
        tables
            .row_functions
            .extend(row.try_get::<_, bool>(1)?.then(|| function.clone()));
        let position = row
            .try_get::<_, Option<i32>>(4)?
            .and_then(|place| usize::try_from(place).ok());
        match (
            row.try_get(2)?,
            row.try_get(3)?,
            position.zip(key_type(row.try_get(5)?)),
        ) {
            (true, None, _) => drop(sources.declared.insert(function)),
            (true, Some(name), Some((position, key_type))) => {
                tables.arguments.insert(
                    function,
                    Argument {
                        name,
                        position,
                        key_type,
                    },
                );
            }
            _ => {}
        }
    }
    let (routines, early) = (routines::read(session, printed).await?, routines::early(session).await?);
    sources.deferred = routines::deferred(session).await?;
    sources.forwardable = routines::forwardable(session).await?;
    let parse = move || add(&mut sources, &code, &tables).map(|()| (sources, tables));
    let (mut sources, mut tables) = reach::off_thread(parse).await??;
    if !sources.forwardable.is_empty() {
        sources.settings = reach::custom_settings(session, &sources.code).await?;
        sources.settings.retain(|name| !name.starts_with("synapse."));
    }
    reach::off_thread(move || {
        sources.note_proven_footprints(&routines, &mut tables);
        for (table, function) in early {
            let uses_shard = tables.calls.get(&function).is_some_and(|it| it.shards != Shards::None);
            tables.early_code.extend(uses_shard.then_some(table));
        }
        if !temporary.is_empty() {
            place_temporary(&mut tables, sources, &temporary)?;
        }
        Ok(tables)
    })
    .await?
}

async fn checked_keys(session: &Client) -> Result<CheckedKeys, Error> {
    let mut all = CheckedKeys::new();
    for row in session.query(CHECKED_KEYS, &[]).await? {
        let position = usize::try_from(row.try_get::<_, i64>(3)?).unwrap_or_default();
        let (may_repeat, sequence) = (row.try_get::<_, Option<bool>>(5)? != Some(true), row.try_get(6)?);
        all.entry(row.try_get(0)?).or_default().push(CheckedKey {
            columns: row.try_get(1)?,
            drawn: row.try_get::<_, Option<String>>(2)?.map(|column| Generated {
                column,
                position,
                sequence,
                may_repeat,
            }),
            is_computed: row.try_get(4)?,
        });
    }
    Ok(all)
}

async fn loans(session: &Client) -> Result<Option<Loans>, Error> {
    if session.query_one(LENDS, &[]).await?.try_get::<_, Option<bool>>(0)? != Some(true) {
        return Ok(None);
    }
    let mut loans = Loans::default();
    for row in session.query(NUMBERED, &[]).await? {
        let column = Numbered {
            name: row.try_get(2)?,
            of_type: row.try_get(3)?,
            position: usize::try_from(row.try_get::<_, i64>(4)?).unwrap_or_default(),
        };
        let (tables, schema) = (loans.numbered.entry(row.try_get(0)?).or_default(), row.try_get(1)?);
        match tables.last_mut().filter(|(last, _)| *last == schema) {
            Some((_, columns)) => columns.push(column),
            None => tables.push((schema, vec![column])),
        }
    }
    Ok(Some(loans))
}

fn add(sources: &mut Sources, rows: &[Row], tables: &Tables) -> Result<(), Error> {
    let mut relations = tables.relations.values().flatten();
    let has_shards = relations.any(|it| !matches!(it.distribution, Distribution::Main | Distribution::View));
    for row in rows {
        match (row.try_get("how")?, row.try_get("kind")?) {
            (how, kind) if let (Some(cause), Some(events)) = (reach::events(how), reach::events(kind)) => {
                let cascade = [(row.try_get("name")?, cause), (row.try_get("what")?, events)];
                sources.cascades.push(cascade);
            }
            // The policies of a table count as a function that it calls, so that they can have a proof.
            (clause @ ("using" | "with_check"), _) => {
                let (how, table, code) = reach::code(row)?;
                let function = routines::of_policies(&table, clause);
                let call = Code::using(Use::Call, &function).on(reach::events(clause).unwrap_or_default());
                sources
                    .code
                    .extend([(how, table, call), (Use::Call, function, code.on(Events::ALL))]);
            }
            // A function takes or returns a table's row.
            ("call", "read") if tables.relations.contains_key(row.try_get::<_, &str>("what")?) => {}
            ("call", "source") if has_shards => {
                let (how, name, code) = reach::code(row)?;
                sources
                    .code
                    .push((how, name, code.parsed(row.try_get("what").unwrap_or_default())));
            }
            _ => sources.code.push(reach::code(row)?),
        }
    }
    Ok(())
}

/// Only the temporary names get a place. Any word of a lasting function could be such a name, and any role can create one.
fn place_temporary(tables: &mut Tables, mut sources: Sources, temporary: &[Row]) -> Result<(), Error> {
    let mut all = tables.clone();
    add(&mut sources, temporary, tables)?;
    sources.note_footprints(&mut all);
    for row in temporary {
        let name: &str = row.try_get("name")?;
        tables.unread.extend(all.unread.take(name));
        match reach::way(row.try_get("how")?) {
            Use::Call => {
                tables.calls.extend(all.calls.remove_entry(name));
                tables.seeds.calls.extend(all.seeds.calls.remove_entry(name));
            }
            Use::Read => {
                tables.reads.extend(all.reads.remove_entry(name));
                tables.seeds.reads.extend(all.seeds.reads.remove_entry(name));
            }
            Use::Write => {
                tables.writes.extend(all.writes.remove_entry(name));
                tables.seeds.writes.extend(all.seeds.writes.remove_entry(name));
            }
            Use::Implicit | Use::Login => {}
        }
    }
    tables.arguments.retain(|name, _| {
        let is_temporary = |row: &Row| row.try_get("name").is_ok_and(|found: &str| found == name);
        all.arguments.contains_key(name) || !temporary.iter().any(is_temporary)
    });
    Ok(())
}

async fn relations(session: &Client) -> Result<Tables, Error> {
    let (mut tables, mut foreign_keys) = (Tables::default(), HashMap::<u32, Vec<_>>::new());
    for row in session.query(FOREIGN_KEYS, &[]).await? {
        let [own, its]: [Vec<String>; 2] = [row.try_get(3)?, row.try_get(4)?];
        foreign_keys.entry(row.try_get(0)?).or_default().push(ForeignKey {
            table: (row.try_get(1)?, row.try_get(2)?),
            columns: own.into_iter().zip(its).collect(),
        });
    }
    let mut keys_of_cells = HashMap::<u32, Vec<_>>::new();
    for row in session.query(KEYS_OF_CELLS, &[]).await? {
        let (names, places): (Vec<String>, Vec<i64>) = (row.try_get(2)?, row.try_get(3)?);
        let places = places
            .into_iter()
            .map(|place| usize::try_from(place).unwrap_or_default());
        keys_of_cells.entry(row.try_get(0)?).or_default().push(UniqueKey {
            name: row.try_get(1)?,
            columns: names.into_iter().zip(places).collect(),
        });
    }
    for row in session.query(RELATIONS, &[]).await? {
        let distribution = match (row.try_get(3)?, row.try_get(4)?, key_type(row.try_get(5)?)) {
            (true, ..) => Distribution::View,
            (false, Some(key), Some(key_type)) => Distribution::Sharded(Sharded {
                key: note_loose_key(&mut tables, &row, key)?,
                key_type,
                position: usize::try_from(row.try_get::<_, i64>(6)?).unwrap_or_default(),
                foreign_keys: foreign_keys.remove(&row.try_get(0)?).unwrap_or_default(),
                keys_of_cells: keys_of_cells.remove(&row.try_get(0)?).unwrap_or_default(),
            }),
            (false, ..) if row.try_get(7)? => Distribution::Reference,
            (false, ..) if row.try_get(8)? => Distribution::Tenant,
            (false, ..) => Distribution::Main,
        };
        let (name, schema) = (row.try_get(1)?, row.try_get(2)?);
        tables
            .relations
            .entry(name)
            .or_default()
            .push(Relation { schema, distribution });
    }
    Ok(tables)
}

/// Returns [`Sharded::key`].
fn note_loose_key(tables: &mut Tables, row: &Row, column: String) -> Result<String, Error> {
    let (is_nullable, parent_shard): (bool, Option<String>) = (row.try_get(9)?, row.try_get(10)?);
    let key = if parent_shard.is_some() {
        String::new()
    } else {
        column.clone()
    };
    if is_nullable || parent_shard.is_some() {
        let loose = LooseKey {
            column,
            is_nullable,
            parent_shard,
        };
        tables
            .loose_keys
            .entry(row.try_get(1)?)
            .or_default()
            .push((row.try_get(2)?, loose));
    }
    Ok(key)
}

pub(super) fn key_type(name: Option<&str>) -> Option<KeyType> {
    match name? {
        "bigint" => Some(KeyType::Integer),
        "text" => Some(KeyType::Text),
        "uuid" => Some(KeyType::Uuid),
        _ => None,
    }
}
