//! Reads what endpoints need to know of functions and views.

use std::time::Duration;

use synapse_engine_local::error::Error;
use synapse_shard_route::{Catalog, Effect, Function};

use crate::Writer;
use crate::roles::digest;

/// How soon a changed function is noticed. A new one counts as a write until then.
const LOOK_EVERY: Duration = Duration::from_secs(1);

const VERSION: &str = "SELECT coalesce(sum(hashtext(xmin::text))::int8, 0) FROM (\
    SELECT xmin FROM pg_proc WHERE oid >= 16384 UNION ALL SELECT xmin FROM pg_rewrite WHERE oid >= 16384) all_rows";

/// The patterns are guesses. A wrong hit costs a round trip; after a miss the state is cleaned away.
const FUNCTIONS: &str = r"
    SELECT proname::text, bool_and(provolatile <> 'v'), bool_and(provolatile <> 'v' OR p.oid < 16384),
           bool_or(p.oid >= 16384 AND prosrc ~* 'advisory_(un)?lock|\mtemp(orary)?\s+(table|view)|\mlisten\M|with\s+hold'),
           array_remove(array_agg(DISTINCT lower(m[1])), NULL)
      FROM pg_proc p LEFT JOIN regexp_matches(CASE WHEN p.oid >= 16384 AND pronamespace <> 'synapse'::regnamespace THEN prosrc END,
           '(?:set_config\s*\(\s*''|\mset\s+(?:session\s+)?)([a-z_]\w*\.[\w.]+|search_path|role)\M', 'gi') m ON true
     GROUP BY 1";

/// True: a view that calls a volatile function. False: each node has its own content.
const RELATIONS: &str = r"
    WITH RECURSIVE special (oid, writes) AS (
        SELECT oid, false FROM pg_class WHERE relkind IN ('S', 'f') OR relkind = 'r' AND relpersistence = 'u'
        UNION SELECT ev_class, true FROM pg_rewrite r, regexp_matches(ev_action::text, ':funcid (\d+)', 'g') m, pg_proc p
               WHERE r.oid >= 16384 AND p.oid = m[1]::oid AND provolatile = 'v'
        UNION SELECT ev_class, writes FROM special s, pg_depend d, pg_rewrite r
               WHERE refclassid = 'pg_class'::regclass AND refobjid = s.oid AND classid = 'pg_rewrite'::regclass AND objid = r.oid)
    SELECT relname::text, bool_or(writes) FROM special JOIN pg_class USING (oid) GROUP BY 1";

impl Writer {
    pub(crate) async fn watch_catalog(&self) {
        let version = async || Ok::<i64, Error>(self.session().await?.query_one(VERSION, &[]).await?.try_get(0)?);
        loop {
            match version().await {
                Ok(version) => self.state().catalog = digest(&(version, self.shared.directory().fingerprint)),
                Err(error) => tracing::debug!(%error, "cannot look for changed functions"),
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    pub(crate) async fn catalog(&self) -> Result<Catalog, Error> {
        let (session, mut catalog) = (self.session().await?, Catalog::default());
        session.batch_execute("SET jit = off").await?;
        for row in session.query(FUNCTIONS, &[]).await? {
            let settings: Vec<String> = row.try_get(4)?;
            let function = match (row.try_get(1)?, row.try_get(2)?) {
                _ if row.try_get(3)? || !settings.is_empty() => Function::Stateful { settings },
                (true, _) => Function::Stable,
                (false, true) => Function::BuiltIn,
                (false, false) => continue,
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
        Ok(catalog)
    }
}
