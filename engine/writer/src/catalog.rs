//! Reads what endpoints need to know of functions, views and types.

pub(crate) mod announce;
mod locators;
mod policies;
mod reach;
mod routes;
mod routines;
pub(crate) mod versions;

use std::sync::{Arc, Mutex};

use futures_util::future::{self, BoxFuture, FutureExt};
use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_context::sql;
use synapse_engine_setup::LeftOut;
use synapse_shard_classify::{ANSWERING_RULE, Catalog, Code, Effect, Function, Use};
use synapse_shard_oids::{Form, Type, Types};
use tokio_postgres::Client;

use crate::catalog::policies::Printed;
use crate::digest::digest;
use crate::error::Error;
use crate::host::FailoverHost;
use crate::local::Local;

/// A domain has the `typsend` of its base type. The name of an array's own type may differ between nodes.
const TYPES: &str = "SELECT t.oid, hashtextextended(format('%I.%I', nspname, coalesce(e.typname, t.typname)) COLLATE \"C\", (e.oid IS NULL)::int), \
        t.typsend = 'pg_catalog.array_send'::regproc, t.typsend = 'pg_catalog.record_send'::regproc \
    FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace LEFT JOIN pg_type e ON e.oid = t.typelem AND e.typarray = t.oid \
    WHERE t.oid >= 16384 AND nspname !~ '^pg_'";

const FUNCTIONS: &str = "SELECT proname::text, bool_and(provolatile <> 'v') FROM pg_proc \
    WHERE NOT pg_is_other_temp_schema(pronamespace) GROUP BY 1 HAVING bool_and(provolatile <> 'v' OR oid < 16384)";

/// True: a view that calls a volatile function. False: each node has its own content.
const RELATIONS: &str = r"
    WITH RECURSIVE special (oid, writes) AS (
        SELECT oid, false FROM pg_class WHERE relkind IN ('S', 'f', 'm') OR relkind = 'r' AND relpersistence = 'u'
        UNION SELECT ev_class, true FROM pg_rewrite r, regexp_matches(ev_action::text, ':funcid (\d+)', 'g') m, pg_proc p
               WHERE r.oid >= 16384 AND p.oid = m[1]::oid AND provolatile = 'v'
        UNION SELECT ev_class, writes FROM special s, pg_depend d, pg_rewrite r
               WHERE refclassid = 'pg_class'::regclass AND refobjid = s.oid AND classid = 'pg_rewrite'::regclass AND objid = r.oid)
    SELECT relname::text, bool_or(writes) FROM special JOIN pg_class USING (oid) WHERE relpersistence <> 't' GROUP BY 1";

/// Names, and what a `SELECT` of them runs: a source, or else a name that they use.
const READERS: &str = r"
    WITH users (classid, objid, name) AS (
        SELECT r.tableoid, r.oid, relname FROM pg_rewrite r JOIN pg_class c ON c.oid = ev_class
         WHERE r.oid >= 16384 AND ev_type = '1' AND relpersistence <> 't'
        UNION ALL SELECT p.tableoid, p.oid, relname FROM pg_policy p JOIN pg_class c ON c.oid = polrelid WHERE polcmd IN ('r', '*') AND relpersistence <> 't'
        UNION ALL SELECT tableoid, oid, proname FROM pg_proc WHERE oid >= 16384 AND provolatile <> 'v' AND NOT pg_is_other_temp_schema(pronamespace)),
    used (refclassid, refobjid, name) AS (SELECT tableoid, oid, relname FROM pg_class UNION ALL SELECT tableoid, oid, proname FROM pg_proc)
    SELECT proname::text, prosrc, NULL FROM pg_proc WHERE oid >= 16384 AND provolatile <> 'v' AND probin IS NULL AND NOT pg_is_other_temp_schema(pronamespace)
    UNION SELECT users.name, NULL, CASE WHEN refobjsubid < 0 THEN 'ctid' ELSE used.name::text END
            FROM users JOIN pg_depend USING (classid, objid) JOIN used USING (refclassid, refobjid)
    UNION SELECT p.relname, NULL, c.relname::text FROM pg_inherits JOIN pg_class p ON p.oid = inhparent JOIN pg_class c ON c.oid = inhrelid
           WHERE c.relkind IN ('r', 'p', 'f') AND c.relpersistence <> 't'";

/// Relations with a rule that answers a write with rows. The server sends those only in the simple protocol, so the text has to go as it came.
fn answering() -> String {
    format!(
        "SELECT relname::text FROM pg_rewrite r JOIN pg_class c ON c.oid = ev_class WHERE {ANSWERING_RULE} \
         AND (relpersistence <> 't' OR NOT EXISTS (SELECT FROM pg_class o WHERE o.relname = c.relname AND o.relpersistence <> 't'))"
    )
}

/// One reading of the catalogue, for all endpoints, with a digest of what the server had just before. It outlasts a
/// question that has timed out.
type Reading = future::Shared<BoxFuture<'static, Result<(u64, Catalog), Arc<Error>>>>;

/// Reads the catalogue once for each of its versions.
#[derive(Debug, Default)]
pub(crate) struct CatalogReader {
    /// The last reading, with a digest of the versions that it was begun for.
    last: Mutex<Option<(u64, Reading)>>,
    printed: Arc<Mutex<Printed>>,
}

impl CatalogReader {
    pub(crate) async fn catalog(&self, host: &FailoverHost) -> Result<Catalog, Error> {
        let shared = Arc::clone(&host.local.shared);
        let printed = host.cell.report().map(|_| Arc::clone(&self.printed));
        let versions = [versions::of_code(host).await?, versions::of_objects(&host.local).await?];
        let wanted = digest(&(versions, shared.directory().fingerprint));
        let reading = {
            let mut last = self.last.lock().expect(UNPOISONED);
            let before = last.take_if(|(of, reading)| *of != wanted || matches!(reading.peek(), Some(Err(_))));
            let before = before.and_then(|(_, reading)| reading.peek()?.clone().ok());
            let new = async move {
                renew(&shared, printed.as_deref(), versions, before)
                    .await
                    .map_err(Arc::new)
            };
            last.get_or_insert_with(|| (wanted, new.boxed().shared())).1.clone()
        };
        reading.await.map(|(_, catalog)| catalog).map_err(Error::Catalog)
    }
}

/// The daemon's own list of tables follows a change late, and must not cause a second reading.
async fn renew(
    shared: &Arc<Shared>,
    printed: Option<&Mutex<Printed>>,
    versions: [u64; 2],
    before: Option<(u64, Catalog)>,
) -> Result<(u64, Catalog), Error> {
    let tables = synapse_engine_context::tables::catalog(shared).await?;
    let now = digest(&(versions, tables.fingerprint()));
    match before {
        Some((then, catalog)) if then == now => Ok((now, catalog)),
        Some(_) | None => Ok((now, read(shared, printed, tables.why_not_replicated).await?)),
    }
}

/// [`Tables::refused_code`](synapse_shard_sql::Tables::refused_code), by the kinds that this session sees.
pub fn refused_code(session: &Client) -> BoxFuture<'_, Result<Vec<String>, Error>> {
    Box::pin(async move {
        session.batch_execute("SET jit = off").await?;
        let [code, _] = reach::rows(session).await?;
        let printed = Printed::default().renewed(session).await?;
        Ok(routes::read(session, code, Vec::new(), &printed).await?.refused_code())
    })
}

pub(crate) async fn types(local: &Local) -> Result<Types, Error> {
    let mut types = Types::default();
    for row in local.session().await?.query(TYPES, &[]).await? {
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

/// The reading takes seconds with ten thousand tables. So it has its own session, and logins do not wait for it.
/// Routes are read only with `printed`, which a cluster of one cell lacks.
async fn read(
    shared: &Arc<Shared>,
    printed: Option<&Mutex<Printed>>,
    left_out: Vec<LeftOut>,
) -> Result<Catalog, Error> {
    let (session, mut catalog) = (sql::connect(shared, "catalogue").await?, Catalog::default());
    for row in session.query(FUNCTIONS, &[]).await? {
        let function = if row.try_get(1)? {
            Function::Stable
        } else {
            Function::BuiltIn
        };
        catalog.functions.insert(row.try_get(0)?, function);
    }
    catalog
        .relations
        .extend(left_out.into_iter().map(|table| (table.name, Effect::Local)));
    for row in session.query(RELATIONS, &[]).await? {
        catalog.relations.insert(
            row.try_get(0)?,
            if row.try_get(1)? { Effect::Write } else { Effect::Local },
        );
    }
    let [code, temporary] = reach::rows(&session).await?;
    if let Some(printed) = printed {
        let before = printed.lock().expect(UNPOISONED).clone();
        let now = before.renewed(&session).await?;
        *printed.lock().expect(UNPOISONED) = now.clone();
        catalog.tables = Some(routes::read(&session, code.clone(), temporary, &now).await?);
    }
    catalog.set_reach(reach::read(&session, code).await?);
    let mut readers = Vec::new();
    for row in session.query(READERS, &[]).await? {
        let used: Option<&str> = row.try_get(2)?;
        let code = used.map_or_else(
            || Code::scan(row.try_get(1).unwrap_or("execute")),
            |name| Code::using(Use::Read, name),
        );
        readers.push((row.try_get(0)?, code));
    }
    catalog.follow_local(&readers);
    for row in session.query(&answering(), &[]).await? {
        catalog.relations.insert(row.try_get(0)?, Effect::Utility);
    }
    Ok(catalog)
}
