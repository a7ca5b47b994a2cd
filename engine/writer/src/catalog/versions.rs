//! Notices changes of the catalogue, by digests of its rows.

use std::time::Duration;

use synapse_engine_context::idle::Changes;
use synapse_wal_retry::Failures;
use tokio::time::{Instant, sleep_until};

use crate::catalog::announce::Announcer;
use crate::catalog::routes;
use crate::digest::digest;
use crate::error::Error;
use crate::host::FailoverHost;
use crate::local::Local;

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

async fn version(local: &Local, sql: &'static str) -> Result<u64, Error> {
    let row = local.shared_rows(sql).await?.pop().expect("a sum has one row");
    Ok(digest(&row.try_get::<_, i64>(0)?))
}

/// With several cells no statement has a route until the endpoint knows of a changed table.
pub(super) async fn of_code(host: &FailoverHost) -> Result<u64, Error> {
    let code = version(&host.local, CODE_VERSION).await?;
    Ok(match host.cell.report() {
        Some(_) => digest(&(code, version(&host.local, routes::VERSION).await?)),
        None => code,
    })
}

pub(super) async fn of_objects(local: &Local) -> Result<u64, Error> {
    version(local, VERSION).await
}

async fn of_rest(local: &Local) -> Result<u64, Error> {
    let objects = of_objects(local).await?;
    Ok(digest(&(objects, local.shared.directory().fingerprint)))
}

/// Reads the versions of the catalogue, and has them announced.
pub(crate) async fn run(host: &FailoverHost) {
    let mut failures = Failures::to("look for changed functions").if_lasting();
    let (mut announcer, mut rest, mut due) = (None::<Announcer>, (0, 0), Instant::now());
    let (mut changes, mut known) = (Changes::default(), None);
    loop {
        let looked = async {
            if announcer.is_none() {
                announcer = Announcer::connect(&host.local).await?;
            }
            let has_changed = match &mut announcer {
                Some(announcer) => announcer.step(host).await?,
                None => false,
            };
            if has_changed || Instant::now() >= due {
                due = Instant::now() + POLL_INTERVAL;
                // The versions depend on these too.
                let (shared, has_cells) = (&host.local.shared, host.cell.knows_other_cells());
                let now = Some((shared.directory().fingerprint, has_cells, host.cell.report().is_some()));
                if std::mem::replace(&mut known, now) != now || has_changed {
                    changes.expect();
                }
                if changes.are_possible(shared) {
                    read_versions(host, &mut rest).await?;
                }
            }
            if announcer.as_ref().is_none_or(Announcer::holds_lock) {
                host.announcements.end(&host.local.gates);
            }
            Ok::<_, Error>(())
        };
        // Without the lock, code commits unannounced.
        if failures.note(looked.await).is_none() {
            if announcer.is_some() {
                host.announcements.begin(&host.local.gates).await;
            }
            (announcer, due, known) = (None, Instant::now() + RETRY_DELAY, None);
        }
        if announcer.is_none() {
            sleep_until(due).await;
        }
    }
}

/// `rest` keeps [`of_rest`] and [`EXPRESSIONS_VERSION`] from one call to the next.
async fn read_versions(host: &FailoverHost, rest: &mut (u64, u64)) -> Result<(), Error> {
    let now = of_rest(&host.local).await?;
    if now != rest.0 {
        *rest = (now, version(&host.local, EXPRESSIONS_VERSION).await?);
    }
    if host.cell.knows_other_cells() {
        host.cell.look_at_placement(&*host.local.session().await?).await?;
    }
    let code = digest(&(of_code(host).await?, rest.1));
    host.announcements
        .set_versions(&host.local.gates, digest(&(code, now)), code);
    Ok(())
}
