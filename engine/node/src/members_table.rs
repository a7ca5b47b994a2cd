//! Keeps `synapse.members` as the members are, for those who ask in SQL. It is written only when something has changed, so that
//! an idle cluster writes nothing.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use synapse_engine_context::error::Error;
use synapse_engine_context::idle::next_tick;
use synapse_engine_context::sql;
use synapse_engine_membership::View;
use synapse_wal_retry::Failures;
use tokio::time::Instant;
use tokio_postgres::Client;

use crate::daemon::Daemon;

/// How soon a change is seen in SQL.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// On an overloaded machine members are suspected again and again. A new session for each time would add to that load.
const KEPT_FOR: Duration = Duration::from_secs(5);

/// Rows that are as they should be are not touched.
const WRITE: &str = "
    WITH now AS (SELECT * FROM jsonb_to_recordset($1::text::jsonb)
                   AS m (node text, incarnation bigint, address text, place integer, state text, drained boolean, leads boolean)),
         gone AS (DELETE FROM synapse.members m WHERE NOT EXISTS (SELECT FROM now WHERE now.node = m.node))
    INSERT INTO synapse.members AS m (node, incarnation, address, place, state, drained, leads)
    SELECT node, incarnation, address, place, state, drained, leads FROM now
    ON CONFLICT (node) DO UPDATE
       SET incarnation = excluded.incarnation, address = excluded.address, place = excluded.place, state = excluded.state,
           drained = excluded.drained, leads = excluded.leads
     WHERE (m.incarnation, m.address, m.place, m.state, m.drained, m.leads) IS DISTINCT FROM
           (excluded.incarnation, excluded.address, excluded.place, excluded.state, excluded.drained, excluded.leads)";

/// Writes until the daemon stops.
pub(crate) async fn run(daemon: Arc<Daemon>) -> Result<(), Error> {
    daemon.shared.shutdown.run_until_cancelled(keep(&daemon)).await;
    Ok(())
}

async fn keep(daemon: &Daemon) {
    let (mut written, mut kept) = (None, None);
    let mut failures = Failures::to("write the members into synapse.members").if_lasting();
    loop {
        let members = rows(&daemon.membership.view());
        if written.as_ref() != Some(&members) && failures.note(write(daemon, &members, &mut kept).await).is_some() {
            written = Some(members);
        }
        kept.take_if(|(_, used)| used.elapsed() > KEPT_FOR);
        next_tick(POLL_INTERVAL).await;
    }
}

/// As JSON. The members of other cells are not among them.
fn rows(view: &View) -> String {
    let members = view.members.iter().map(|member| {
        json!({
            "node": member.node,
            "incarnation": member.incarnation,
            "address": member.address,
            "place": member.place,
            "state": member.state,
            "drained": member.drained,
            "leads": view.leader == Some(member.node),
        })
    });
    let left = view.left.iter().map(|(node, incarnation)| {
        json!({ "node": node, "incarnation": incarnation, "state": "left", "drained": false, "leads": false })
    });
    serde_json::Value::from_iter(members.chain(left)).to_string()
}

async fn write(daemon: &Daemon, members: &str, kept: &mut Option<(Client, Instant)>) -> Result<(), Error> {
    let client = match kept.take() {
        Some((client, _)) => client,
        None => sql::connect(&daemon.shared, "members").await?,
    };
    // After an upgrade an administrator may run the script of this version later. `status` asks for it.
    while !sql::has_table(&client, "synapse.members").await? {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    client.execute(WRITE, &[&members]).await?;
    *kept = Some((client, Instant::now()));
    Ok(())
}
