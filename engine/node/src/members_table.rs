//! Keeps `synapse.members`, `synapse.lags` and `synapse.shards_at_home` true, for those who ask in SQL. They are written only when
//! something has changed, so that an idle cluster writes nothing.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join3;
use serde_json::json;
use synapse_engine_context::error::Error;
use synapse_engine_context::idle::next_tick;
use synapse_engine_context::sql;
use synapse_engine_membership::View;
use synapse_wal_retry::Failures;
use tokio::time::Instant;
use tokio_postgres::Client;

use crate::daemon::Daemon;
use crate::status::{self, PeerState, PeerStatus};

/// How soon a change is seen in SQL.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const LAGS_INTERVAL: Duration = Duration::from_secs(2);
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

const WRITE_LAGS: &str = "
    WITH now AS (SELECT * FROM jsonb_to_recordset($1::text::jsonb) AS l (node text, is_writer boolean, lag_bytes bigint)),
         gone AS (DELETE FROM synapse.lags WHERE node NOT IN (SELECT node FROM now))
    INSERT INTO synapse.lags TABLE now ON CONFLICT (node) DO UPDATE SET is_writer = excluded.is_writer, lag_bytes = excluded.lag_bytes";

const WRITE_HOMES: &str = "
    WITH now AS (SELECT key::integer AS shard, value FROM jsonb_each_text($1::text::jsonb)),
         gone AS (DELETE FROM synapse.shards_at_home WHERE shard NOT IN (SELECT shard FROM now))
    INSERT INTO synapse.shards_at_home TABLE now ON CONFLICT (shard) DO UPDATE SET home = excluded.home";

/// Writes until the daemon stops.
pub(crate) async fn run(daemon: Arc<Daemon>) -> Result<(), Error> {
    let members = keep(&daemon, ("synapse.members", WRITE), POLL_INTERVAL, || {
        rows(&daemon.membership.view())
    });
    let lags = keep(&daemon, ("synapse.lags", WRITE_LAGS), LAGS_INTERVAL, || lags(&daemon));
    let homes = async {
        while !daemon.moves.has_cells() {
            next_tick(POLL_INTERVAL).await;
        }
        let at_home = || json!(daemon.membership.state().unwrap_or_default().residency().at_home()).to_string();
        keep(&daemon, ("synapse.shards_at_home", WRITE_HOMES), POLL_INTERVAL, at_home).await;
    };
    daemon
        .shared
        .shutdown
        .run_until_cancelled(join3(members, lags, homes))
        .await;
    Ok(())
}

async fn keep(daemon: &Daemon, statement: (&str, &str), every: Duration, rows: impl Fn() -> String) {
    let (mut written, mut kept) = (None, None);
    let mut failures = Failures::to("show the members in SQL").if_lasting();
    loop {
        // A server that has crashed has emptied the lags.
        let now = (rows(), daemon.shared.stream.server_run.load(Ordering::SeqCst));
        if written.as_ref() != Some(&now)
            && failures
                .note(write(daemon, statement, &now.0, &mut kept).await)
                .is_some()
        {
            written = Some(now);
        }
        kept.take_if(|(_, used)| used.elapsed() > KEPT_FOR);
        next_tick(every).await;
    }
}

/// As JSON. A node's lag is the most that it lacks of one other. That of a silent peer is not known.
fn lags(daemon: &Daemon) -> String {
    let (me, writer) = (daemon.shared.me.node, daemon.writer.status().and_then(|it| it.node));
    let peers = tokio::task::block_in_place(|| status::peers(&daemon.shared, &daemon.membership));
    let own = (
        me.to_string(),
        Some(peers.iter().map(|it| it.lag_bytes).max().unwrap_or(0)),
    );
    let lag = |it: &PeerStatus| {
        it.lacks_bytes
            .values()
            .copied()
            .max()
            .filter(|_| it.state != PeerState::Connecting)
    };
    let all = peers.iter().map(|it| (it.node.clone(), lag(it))).chain([own]);
    let is_writer = |node: &str| writer.is_some_and(|it| it.as_str() == node);
    let row = |(node, lag): (String, _)| json!({ "is_writer": is_writer(&node), "node": node, "lag_bytes": lag });
    serde_json::Value::from_iter(all.map(row)).to_string()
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

async fn write(
    daemon: &Daemon,
    (table, statement): (&str, &str),
    rows: &str,
    kept: &mut Option<(Client, Instant)>,
) -> Result<(), Error> {
    let client = match kept.take() {
        Some((client, _)) => client,
        None => sql::connect(&daemon.shared, "members").await?,
    };
    // After an upgrade an administrator may run the script of this version later. `status` asks for it.
    while !sql::has_table(&client, table).await? {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    client.execute(statement, &[&rows]).await?;
    *kept = Some((client, Instant::now()));
    Ok(())
}
