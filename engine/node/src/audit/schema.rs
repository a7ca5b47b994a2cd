//! Changes of the schema and of roles. Their transactions leave rows in `synapse.unaudited`, so none is lost while the daemon is
//! down. A kill between the entry and the row's deletion records it twice.

use std::time::Duration;

use futures_util::future::try_join_all;
use synapse_engine_audit::{Act, Outcome, Seal};
use synapse_engine_context::error::Error;
use synapse_engine_context::sql;

use super::Auditor;

/// Each look costs the server a connection. `audit list` does not wait for the next.
pub(super) const TAKE_INTERVAL: Duration = Duration::from_secs(15);
/// Without the key the rows could not be deleted. An earlier version has no `client` and no `process`.
const OLDEST: &str = "SELECT id::text, role::text, coalesce(host(address), 'local'), what, \
    (detail || jsonb_build_object('at', to_char(at AT TIME ZONE 'UTC', 'YYYY-MM-DD\"T\"HH24:MI:SS.US\"Z\"')))::text, \
    to_jsonb(it) ->> 'client', (to_jsonb(it) ->> 'process')::oid \
    FROM synapse.unaudited it WHERE (SELECT synapse.accepts_key($1)) ORDER BY at LIMIT 200";

pub(super) async fn take(auditor: &Auditor) -> Result<(), Error> {
    let _taking = auditor.taking.lock().await;
    let (client, key) = (
        sql::connect(&auditor.shared, "audit").await?,
        &auditor.shared.schema.key[..],
    );
    if !sql::has_table(&client, "synapse.unaudited").await? {
        return Ok(());
    }
    let seal = Seal::of(&auditor.shared.schema.key);
    loop {
        let rows = client.query(OLDEST, &[&key]).await?;
        if rows.is_empty() {
            return Ok(());
        }
        let recorded = rows.iter().map(|row| {
            let stamp = row.get::<_, Option<&str>>(5).zip(row.get(6));
            let client = stamp.and_then(|(stamp, process)| seal.address(stamp, process));
            auditor.log.record(Act {
                who: format!("role:{}", row.get::<_, &str>(1)),
                from: client.or(row.get(2)).map(String::from),
                what: row.get(3),
                detail: row.get::<_, &str>(4).parse().unwrap_or_default(),
                outcome: Outcome::Done,
            })
        });
        try_join_all(recorded)
            .await
            .map_err(|error| Error::TryAgain(error.to_string()))?;
        let ids = Vec::from_iter(rows.iter().map(|row| row.get::<_, &str>(0)));
        client.execute("SELECT synapse.audited($1, $2)", &[&key, &ids]).await?;
    }
}
