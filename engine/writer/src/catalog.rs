//! Reads what endpoints need to know of functions, views and types.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{self, BoxFuture, FutureExt};
use synapse_engine_failover::Server;
use synapse_engine_local::error::Error;
use synapse_engine_local::shared::Shared;
use synapse_engine_local::sql;
use synapse_shard_classify::{Catalog, Code, Effect, Function, Use};
use synapse_shard_oids::{Form, Type, Types};
use tokio::time::{Instant, sleep_until};

use crate::announce::Announcer;
use crate::failing::Failing;
use crate::roles::digest;
use crate::{Writer, reach, routes};

/// How soon any change is noticed. New code is announced before it commits.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Changes with the functions, and with what calls them.
const CODE_VERSION: &str = "SELECT coalesce(sum(hashtext(version))::int8, 0) FROM (\
    SELECT xmin::text FROM pg_proc WHERE oid >= 16384 UNION ALL SELECT xmin::text FROM pg_rewrite WHERE oid >= 16384 \
    UNION ALL SELECT concat(xmin, tgrelid::regclass) FROM pg_trigger WHERE NOT tgisinternal \
    UNION ALL SELECT concat(way.xmin, target) FROM (SELECT xmin, inhrelid FROM pg_inherits \
        UNION ALL SELECT xmin, conrelid FROM pg_constraint WHERE contype = 'f') way (xmin, target) \
        WHERE target IN (SELECT tgrelid FROM pg_trigger WHERE NOT tgisinternal) \
    UNION ALL SELECT concat(xmin, polrelid::regclass) FROM pg_policy \
    UNION ALL SELECT xmin::text FROM pg_depend WHERE refclassid = 'pg_proc'::regclass AND refobjid >= 16384) all_rows (version)";
/// Changes with the code that writing a table runs otherwise. It is read only when [`VERSION`] has changed.
const EXPRESSIONS_VERSION: &str = "SELECT coalesce(sum(hashtext(concat(xmin, relation::regclass)))::int8, 0) FROM (\
    SELECT xmin, adrelid FROM pg_attrdef WHERE adbin::text ~ ':funcid (2078|[0-9]{5,}) ' \
    UNION ALL SELECT xmin, conrelid FROM pg_constraint WHERE oid >= 16384 AND conbin::text ~ ':funcid (2078|[0-9]{5,}) ' \
    UNION ALL SELECT xmin, objid FROM pg_depend WHERE (classid, refclassid) = ('pg_class'::regclass, 'pg_type'::regclass) AND refobjid IN (\
        SELECT unnest(ARRAY[t.oid, typarray]) FROM pg_type t JOIN pg_constraint ON contypid = t.oid \
         WHERE conbin::text ~ ':funcid (2078|[0-9]{5,}) ')) all_rows (xmin, relation)";
/// Changes with all else that endpoints know. Temporary tables do not count.
const VERSION: &str = "WITH kept AS (SELECT oid, xmin FROM pg_namespace WHERE nspname !~ '^pg_') \
    SELECT coalesce(sum(hashtext(xmin::text))::int8, 0) FROM (SELECT xmin FROM kept \
    UNION ALL SELECT xmin FROM pg_type WHERE oid >= 16384 AND typnamespace IN (SELECT oid FROM kept) \
    UNION ALL SELECT xmin FROM pg_constraint WHERE oid >= 16384 AND connamespace IN (SELECT oid FROM kept) \
    UNION ALL SELECT d.xmin FROM pg_attrdef d JOIN pg_class c ON c.oid = adrelid WHERE relpersistence <> 't' \
    UNION ALL SELECT s.xmin FROM pg_sequence s JOIN pg_class c ON c.oid = seqrelid WHERE relpersistence <> 't' \
    UNION ALL SELECT xmin FROM pg_inherits) all_rows";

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
const ANSWERING: &str = r"SELECT relname::text FROM pg_rewrite r JOIN pg_class c ON c.oid = ev_class
    WHERE r.oid >= 16384 AND ev_type <> '1' AND ev_action::text ~ '(^\(|\} )\{QUERY :commandType 1 '
      AND (relpersistence <> 't' OR NOT EXISTS (SELECT FROM pg_class o WHERE o.relname = c.relname AND o.relpersistence <> 't'))";

/// One reading of the catalogue, for all endpoints. It outlasts a question that has timed out.
pub(crate) type Reading = future::Shared<BoxFuture<'static, Result<Catalog, String>>>;

impl Writer {
    async fn version(&self, sql: &str) -> Result<u64, Error> {
        let sum: i64 = self.session().await?.query_typed_one(sql, &[]).await?.try_get(0)?;
        Ok(digest(&sum))
    }

    /// With several cells no statement has a route until the endpoint knows of a changed table.
    async fn version_of_code(&self) -> Result<u64, Error> {
        let code = self.version(CODE_VERSION).await?;
        Ok(match self.cells_report() {
            Some(_) => digest(&(code, self.version(routes::VERSION).await?)),
            None => code,
        })
    }

    async fn version_of_rest(&self) -> Result<u64, Error> {
        Ok(digest(&(
            self.version(VERSION).await?,
            self.shared.directory().fingerprint,
        )))
    }

    pub(crate) async fn watch_catalog(&self) {
        let (mut failing, mut due) = (Failing::default(), Instant::now());
        let (mut announcer, mut rest) = (None::<Announcer>, (0, 0));
        loop {
            let looked = async {
                if announcer.is_none() {
                    announcer = Announcer::connect(self).await?;
                }
                let has_changed = match &mut announcer {
                    Some(announcer) => announcer.step(self).await?,
                    None => false,
                };
                if has_changed || Instant::now() >= due {
                    due = Instant::now() + POLL_INTERVAL;
                    self.read_versions(&mut rest).await?;
                }
                if announcer.as_ref().is_none_or(Announcer::holds_lock) {
                    self.end_announcement();
                }
                Ok::<_, Error>(())
            };
            // Without the lock, code commits unannounced.
            if failing.note("look for changed functions", looked.await).is_none() {
                if announcer.is_some() {
                    self.announce_code().await;
                }
                (announcer, due) = (None, Instant::now() + RETRY_DELAY);
            }
            if announcer.is_none() {
                sleep_until(due).await;
            }
        }
    }

    /// `rest` keeps [`Self::version_of_rest`] and [`EXPRESSIONS_VERSION`] from one call to the next.
    async fn read_versions(&self, rest: &mut (u64, u64)) -> Result<(), Error> {
        let now = self.version_of_rest().await?;
        if now != rest.0 {
            *rest = (now, self.version(EXPRESSIONS_VERSION).await?);
        }
        if self.knows_other_cells() {
            self.look_at_placement(&*self.session().await?).await?;
        }
        let code = digest(&(self.version_of_code().await?, rest.1));
        let mut state = self.state();
        state.catalog = digest(&(code, now));
        if std::mem::replace(&mut state.code, code) != code {
            self.announce();
        }
        Ok(())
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
        let version = [self.version_of_code().await?, self.version_of_rest().await?];
        let has_cells = self.cells_report().is_some();
        let reading = {
            let (mut state, shared) = (self.state(), Arc::clone(&self.shared));
            state
                .reading
                .take_if(|(of, reading)| *of != version || matches!(reading.peek(), Some(Err(_))));
            let new = async move { read(&shared, has_cells).await.map_err(|error| error.to_string()) };
            state
                .reading
                .get_or_insert_with(|| (version, new.boxed().shared()))
                .1
                .clone()
        };
        reading.await.map_err(Error::TryAgain)
    }
}

/// It takes seconds with ten thousand tables. So it has its own session, and logins do not wait for it.
async fn read(shared: &Arc<Shared>, has_cells: bool) -> Result<Catalog, Error> {
    let (session, mut catalog) = (sql::connect(shared, "catalogue").await?, Catalog::default());
    session.batch_execute("SET jit = off").await?;
    for row in session.query(FUNCTIONS, &[]).await? {
        let function = if row.try_get(1)? {
            Function::Stable
        } else {
            Function::BuiltIn
        };
        catalog.functions.insert(row.try_get(0)?, function);
    }
    let left_out = synapse_engine_local::tables::catalog(shared).await?.why_not_replicated;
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
    if has_cells {
        catalog.tables = Some(routes::read(&session, code.clone(), temporary).await?);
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
    for row in session.query(ANSWERING, &[]).await? {
        catalog.relations.insert(row.try_get(0)?, Effect::Utility);
    }
    Ok(catalog)
}
