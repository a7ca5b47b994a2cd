//! Reads what endpoints need to know of functions, views and types.

use std::time::Duration;

use synapse_engine_local::error::Error;
use synapse_shard_route::{Catalog, Code, Effect, Function};
use synapse_shard_types::{Form, Type, Types};

use crate::Writer;
use crate::failing::Failing;
use crate::roles::digest;

/// How soon a changed function is noticed. A new one counts as a write until then.
const LOOK_EVERY: Duration = Duration::from_secs(1);

const VERSION: &str = "SELECT coalesce(sum(hashtext(xmin::text))::int8, 0) FROM (\
    SELECT xmin FROM pg_proc WHERE oid >= 16384 UNION ALL SELECT xmin FROM pg_rewrite WHERE oid >= 16384 \
    UNION ALL SELECT xmin FROM pg_trigger WHERE NOT tgisinternal UNION ALL SELECT xmin FROM pg_policy \
    UNION ALL SELECT xmin FROM pg_namespace WHERE nspname !~ '^pg_' \
    UNION ALL SELECT t.xmin FROM pg_type t JOIN pg_namespace n ON n.oid = typnamespace WHERE t.oid >= 16384 AND nspname !~ '^pg_') all_rows";

/// A domain has the `typsend` of its base type. The name of an array's own type may differ between nodes.
const TYPES: &str = "SELECT t.oid, hashtextextended(format('%I.%I', nspname, coalesce(e.typname, t.typname)) COLLATE \"C\", (e.oid IS NULL)::int), \
        t.typsend = 'pg_catalog.array_send'::regproc, t.typsend = 'pg_catalog.record_send'::regproc \
    FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace LEFT JOIN pg_type e ON e.oid = t.typelem AND e.typarray = t.oid \
    WHERE t.oid >= 16384 AND nspname !~ '^pg_'";

const FUNCTIONS: &str = "SELECT proname::text, bool_and(provolatile <> 'v') FROM pg_proc GROUP BY 1 \
    HAVING bool_and(provolatile <> 'v' OR oid < 16384)";

/// Names, their code, and whether they are views. Only trees that call `set_config` are printed, because that locks their tables.
const CODE: &str = r"
    WITH trees (name, tree, is_view, oid) AS (
        SELECT proname, prosqlbody::text, false, oid FROM pg_proc WHERE oid >= 16384 AND prosqlbody IS NOT NULL
        UNION ALL SELECT relname, ev_action::text, true, c.oid FROM pg_rewrite r JOIN pg_class c ON c.oid = ev_class WHERE r.oid >= 16384)
    SELECT proname::text, prosrc, false FROM pg_proc WHERE oid >= 16384 AND pronamespace <> 'synapse'::regnamespace
    UNION SELECT relname, proname::text, false FROM pg_trigger JOIN pg_class c ON c.oid = tgrelid JOIN pg_proc p ON p.oid = tgfoid WHERE NOT tgisinternal
    UNION SELECT name, CASE WHEN proname <> 'set_config' THEN proname::text WHEN is_view THEN pg_get_viewdef(t.oid) ELSE pg_get_function_sqlbody(t.oid) END, is_view
            FROM trees t, regexp_matches(tree, ':funcid (\d+)', 'g') m JOIN pg_proc p ON p.oid = m[1]::oid
    UNION SELECT name, relname::text, is_view FROM trees, regexp_matches(tree, ':relid (\d+)', 'g') m JOIN pg_class c ON c.oid = m[1]::oid
           WHERE relkind = 'v' OR NOT is_view";

/// True: a view that calls a volatile function. False: each node has its own content.
const RELATIONS: &str = r"
    WITH RECURSIVE special (oid, writes) AS (
        SELECT oid, false FROM pg_class WHERE relkind IN ('S', 'f', 'm') OR relkind = 'r' AND relpersistence = 'u'
        UNION SELECT ev_class, true FROM pg_rewrite r, regexp_matches(ev_action::text, ':funcid (\d+)', 'g') m, pg_proc p
               WHERE r.oid >= 16384 AND p.oid = m[1]::oid AND provolatile = 'v'
        UNION SELECT ev_class, writes FROM special s, pg_depend d, pg_rewrite r
               WHERE refclassid = 'pg_class'::regclass AND refobjid = s.oid AND classid = 'pg_rewrite'::regclass AND objid = r.oid)
    SELECT relname::text, bool_or(writes) FROM special JOIN pg_class USING (oid) GROUP BY 1";

/// Names, and what a `SELECT` of them runs: a source, or else a name that they use.
const READERS: &str = r"
    WITH users (classid, objid, name) AS (
        SELECT r.tableoid, r.oid, relname FROM pg_rewrite r JOIN pg_class c ON c.oid = ev_class WHERE r.oid >= 16384 AND ev_type = '1'
        UNION ALL SELECT p.tableoid, p.oid, relname FROM pg_policy p JOIN pg_class c ON c.oid = polrelid WHERE polcmd IN ('r', '*')
        UNION ALL SELECT tableoid, oid, proname FROM pg_proc WHERE oid >= 16384 AND provolatile <> 'v'),
    used (refclassid, refobjid, name) AS (SELECT tableoid, oid, relname FROM pg_class UNION ALL SELECT tableoid, oid, proname FROM pg_proc)
    SELECT proname::text, prosrc, NULL FROM pg_proc WHERE oid >= 16384 AND provolatile <> 'v' AND probin IS NULL
    UNION SELECT users.name, NULL, CASE WHEN refobjsubid < 0 THEN 'ctid' ELSE used.name::text END
            FROM users JOIN pg_depend USING (classid, objid) JOIN used USING (refclassid, refobjid)
    UNION SELECT p.relname, NULL, c.relname::text FROM pg_inherits JOIN pg_class p ON p.oid = inhparent JOIN pg_class c ON c.oid = inhrelid
           WHERE c.relkind IN ('r', 'p', 'f')";

/// Relations with a rule that answers a write with rows. The server sends those only in the simple protocol, so the text has to go as it came.
const ANSWERING: &str = r"SELECT relname::text FROM pg_rewrite r JOIN pg_class c ON c.oid = ev_class
    WHERE r.oid >= 16384 AND ev_type <> '1' AND ev_action::text ~ '(^\(|\} )\{QUERY :commandType 1 '";

impl Writer {
    pub(crate) async fn watch_catalog(&self) {
        let version = async || Ok::<i64, Error>(self.session().await?.query_one(VERSION, &[]).await?.try_get(0)?);
        let mut failing = Failing::default();
        loop {
            if let Some(version) = failing.note("look for changed functions", version().await) {
                self.state().catalog = digest(&(version, self.shared.directory().fingerprint));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    pub(crate) async fn types(&self) -> Result<Types, Error> {
        let mut types = Types::default();
        for row in self.session().await?.query(TYPES, &[]).await? {
            let form = match (row.try_get(2)?, row.try_get(3)?) {
                (true, _) => Form::Array,
                (_, true) => Form::Row,
                _ => Form::Plain,
            };
            let name = row.try_get(1)?;
            types.0.insert(row.try_get(0)?, Type { name, form });
        }
        Ok(types)
    }

    pub(crate) async fn catalog(&self) -> Result<Catalog, Error> {
        let (session, mut catalog) = (self.session().await?, Catalog::default());
        session.batch_execute("SET jit = off").await?;
        for row in session.query(FUNCTIONS, &[]).await? {
            let function = if row.try_get(1)? {
                Function::Stable
            } else {
                Function::BuiltIn
            };
            catalog.functions.insert(row.try_get(0)?, function);
        }
        let left_out = synapse_engine_local::tables::catalog(&self.shared)
            .await?
            .why_not_replicated;
        catalog
            .relations
            .extend(left_out.into_iter().map(|table| (table.name, Effect::Local)));
        for row in session.query(RELATIONS, &[]).await? {
            catalog.relations.insert(
                row.try_get(0)?,
                if row.try_get(1)? { Effect::Write } else { Effect::Local },
            );
        }
        let (mut code, mut views) = (Vec::new(), Vec::<String>::new());
        for row in session.query(CODE, &[]).await? {
            // A database in SQL_ASCII may hold bytes that are no UTF-8. Such a source may do anything.
            code.push((row.try_get(0)?, Code::scan(row.try_get(1).unwrap_or("set_config"))));
            views.extend(row.try_get::<_, bool>(2)?.then_some(row.try_get(0)?));
        }
        catalog.leaves = Code::resolve(&code);
        views.retain(|view| catalog.leaves.contains_key(&view.to_lowercase()));
        catalog
            .relations
            .extend(views.into_iter().map(|view| (view, Effect::Write)));
        let mut readers = Vec::new();
        for row in session.query(READERS, &[]).await? {
            let used: Option<&str> = row.try_get(2)?;
            let code = used.map_or_else(|| Code::scan(row.try_get(1).unwrap_or("execute")), Code::using);
            readers.push((row.try_get(0)?, code));
        }
        catalog.follow_local(&readers);
        for row in session.query(ANSWERING, &[]).await? {
            catalog.relations.insert(row.try_get(0)?, Effect::Utility);
        }
        Ok(catalog)
    }
}
