use postgres_protocol::escape::escape_identifier;
use tokio_postgres::Client;

use crate::act::qualified;
use crate::advice::LARGE_OBJECTS;
use crate::session::holds;
use crate::{Catalog, Error, Finding, Reason, Result, SetupOptions, Table, catalog, sql};

/// How many names a finding lists.
const NAMES_MAX: usize = 10;
/// The check warns about a sequence that has fewer values left for each node.
const REMAINING_MIN: i64 = 1_000_000;
/// With fewer values for each node a sequence is not divided (`synapse.own_window`).
const DIVIDED_MIN: i64 = 100;

/// Reports limits of tables, in one finding for each kind.
pub(crate) async fn judge_tables(
    client: &mut Client,
    wanted: &SetupOptions,
    findings: &mut Vec<Finding>,
) -> Result<()> {
    let catalog = catalog(client, &wanted.exclude).await?;
    let mut warn = |names: Vec<String>, what: &str| warn_of(&names, what, findings);
    let names = |wants: &dyn Fn(&Table) -> bool| -> Vec<String> {
        catalog
            .tables
            .iter()
            .filter(|table| wants(table))
            .map(|table| qualified(&table.schema, &table.name))
            .collect()
    };
    warn(
        names(&|table| table.key().is_none()),
        "tables without a key: INSERT and TRUNCATE converge, concurrent UPDATE and DELETE need not",
    );
    warn(
        names(&has_deferrable),
        "tables with a deferrable unique or exclusion constraint, which is not enforced on applied rows",
    );
    warn(
        names(&|table| key_columns(table).any(|column| !column.deterministic)),
        "tables whose key has a nondeterministic collation: equal keys may differ in their bytes",
    );
    warn(
        left_out(&catalog, &Reason::Unlogged),
        "unlogged tables are not replicated",
    );
    warn(
        left_out(&catalog, &Reason::ForeignPartition),
        "foreign partitions of replicated tables are not replicated",
    );
    warn(
        names(&|table| !table.apply_triggers.is_empty() && table.schema != "synapse"),
        "tables with triggers ENABLE ALWAYS or REPLICA, which fire on applied rows too",
    );
    let hashed = client.query(&sql::hashed_enums(), &[]).await;
    let hashed = hashed.map_err(Error::doing("look for hash partitions"))?;
    warn(
        hashed.iter().map(|row| row.get(0)).collect(),
        "tables partitioned by the hash of an enum, whose rows a new node cannot take until they are partitioned by list",
    );
    let large = "SELECT EXISTS (SELECT FROM pg_catalog.pg_largeobject_metadata)";
    if holds(client, "look for large objects", large).await? {
        findings.push(Finding::warning(LARGE_OBJECTS));
    }
    judge_code(client, findings).await
}

/// Reports functions in constraints, indexes and generated columns that can take this role's rights. That matters if
/// the owners of the functions lack these rights.
async fn judge_code(client: &Client, findings: &mut Vec<Finding>) -> Result<()> {
    let sql = "SELECT DISTINCT r.rolname::text, current_user::text, me.rolsuper \
                 FROM pg_depend d JOIN pg_proc p ON p.oid = d.refobjid JOIN pg_roles r ON r.oid = p.proowner \
                 JOIN pg_roles me ON me.rolname = current_user \
                WHERE d.refclassid = 'pg_proc'::regclass AND p.oid >= 16384 AND p.pronamespace IS DISTINCT FROM to_regnamespace('synapse') \
                  AND d.classid IN ('pg_constraint'::regclass, 'pg_class'::regclass, 'pg_attrdef'::regclass) \
                  AND NOT r.rolsuper AND r.oid <> me.oid \
                  AND (me.rolsuper OR EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
                                               WHERE c.relkind IN ('r', 'p') AND n.nspname !~ '^pg_' \
                                                 AND n.nspname NOT IN ('synapse', 'information_schema') \
                                                 AND NOT pg_has_role(r.oid, c.relowner, 'USAGE'))) \
                ORDER BY 1";
    let rows = client.query(sql, &[]).await;
    let rows = rows.map_err(Error::doing("look whose functions tables call"))?;
    if let Some(first) = rows.first() {
        let owners: Vec<String> = rows.iter().map(|row| escape_identifier(row.get(0))).collect();
        let (name, superuser): (&str, bool) = (first.get(1), first.get(2));
        let reach = match superuser {
            true => "they may do anything on this server",
            false => "they may read and write the tables of others, too",
        };
        findings.push(Finding::warning(format!(
            "tables call functions of {}, which run in sessions of {} when rows of other nodes come, and can take its role: {reach}",
            listed(&owners),
            escape_identifier(name)
        )));
    }
    Ok(())
}

/// Reports sequences that cannot be made disjoint, that run short when they are, or that look like copies of sequences
/// altered by version 0.1.0.
pub(crate) async fn judge_sequences(client: &Client, wanted: &SetupOptions, findings: &mut Vec<Finding>) -> Result<()> {
    let doing = "read the sequences";
    let noted = holds(client, doing, "SELECT to_regclass('synapse.sequences') IS NOT NULL").await?;
    let original = if noted {
        "synapse.sequences"
    } else {
        "(SELECT NULL::regclass, 0, 0, 0, 0 WHERE false)"
    };
    let query = format!(
        "SELECT nspname::text, relname::text, left_over::int8, all_of_it::int8, \
                as_owned AND increment > 1 AND EXISTS (SELECT FROM generate_series(1, 4) AS p WHERE increment = power($1::int4, p)) \
           FROM (SELECT n.nspname, c.relname, o.sequence IS NULL AS as_owned, s.seqincrement AS increment, \
                        div(CASE WHEN s.seqincrement > 0 THEN s.seqmax::numeric - at.last ELSE at.last - s.seqmin::numeric END, \
                            abs(coalesce(o.increment, s.seqincrement)::numeric) * $1::int4) AS left_over, \
                        div(s.seqmax::numeric - s.seqmin + 1, abs(coalesce(o.increment, s.seqincrement)::numeric) * $1::int4) \
                            AS all_of_it \
                   FROM pg_sequence s JOIN pg_class c ON c.oid = s.seqrelid JOIN pg_namespace n ON n.oid = c.relnamespace \
                   LEFT JOIN {original} AS o(sequence, increment, start, min, max) ON o.sequence = s.seqrelid, \
                        LATERAL (SELECT coalesce(CASE WHEN has_sequence_privilege(s.seqrelid, 'SELECT, USAGE') \
                                                      THEN pg_sequence_last_value(s.seqrelid) END, s.seqstart)::numeric AS last) at \
                  WHERE c.relpersistence = 'p' AND s.seqrelid >= 16384 AND n.nspname !~ '^pg_' \
                    AND n.nspname NOT IN ('synapse', 'information_schema')) q ORDER BY 1, 2"
    );
    let nodes = wanted.share.nodes();
    let rows = client.query(&query, &[&i32::from(nodes)]).await;
    let (mut short, mut narrow, mut copied) = (Vec::new(), Vec::new(), Vec::new());
    for row in rows.map_err(Error::doing(doing))? {
        let name = qualified(row.get(0), row.get(1));
        let (left, all): (i64, i64) = (row.get(2), row.get(3));
        if row.get(4) {
            copied.push(name.clone());
        }
        if all < DIVIDED_MIN {
            narrow.push(name);
        } else if left < REMAINING_MIN {
            short.push(format!("{name} ({left} left)"));
        }
    }
    let mut warn = |names: Vec<String>, what: &str| warn_of(&names, what, findings);
    let few = format!("sequences with few values left for each of {nodes} nodes");
    warn(short, &few);
    warn(
        narrow,
        "sequences that cannot be made disjoint, because they have too few values for all nodes",
    );
    warn(
        copied,
        "sequences that seem to be copied from a node of version 0.1.0, which multiplied INCREMENT by max-nodes; \
         ALTER SEQUENCE … INCREMENT BY 1 gives such a one its own step back",
    );
    Ok(())
}

fn has_deferrable(table: &Table) -> bool {
    table.primary_key.as_ref().is_some_and(|key| key.deferrable)
        || table.unique_indexes.iter().any(|index| index.deferrable)
        || table.exclusions.iter().any(|exclusion| exclusion.deferrable)
}

fn key_columns(table: &Table) -> impl Iterator<Item = &crate::Column> {
    table
        .key()
        .into_iter()
        .flat_map(|key| &key.columns)
        .filter_map(|name| table.column(name))
}

fn left_out(catalog: &Catalog, reason: &Reason) -> Vec<String> {
    let of_kind = catalog.why_not_replicated.iter().filter(|left| left.reason == *reason);
    of_kind.map(|left| qualified(&left.schema, &left.name)).collect()
}

/// Adds one warning about all these names, if there are any.
fn warn_of(names: &[String], what: &str, findings: &mut Vec<Finding>) {
    if !names.is_empty() {
        findings.push(Finding::warning(format!("{what}: {}", listed(names))));
    }
}

fn listed(names: &[String]) -> String {
    let shown = names[..names.len().min(NAMES_MAX)].join(", ");
    match names.len().saturating_sub(NAMES_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}
