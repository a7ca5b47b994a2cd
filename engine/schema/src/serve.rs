//! Takes the requests of local transactions (`setup/sql/ddl/turn.sql`), and answers them.

use std::sync::atomic::Ordering;
use std::time::Duration;

use synapse_engine_context::error::Error;
use synapse_engine_context::schema::{Fenced, Mode, Obstacle, Role, Turn};
use synapse_engine_context::sql;
use synapse_engine_identity::advisory;
use synapse_engine_membership::Held;
use tokio::time::{Instant, sleep};
use tokio_postgres::Client;

use crate::changes::Changes;
use crate::obstacle;

/// The lock tells transactions that somebody listens. The timeout takes it from a daemon that hangs.
const LISTEN: &str = concat!(
    "SET idle_session_timeout = '10s'; SET synchronous_commit = off; SELECT pg_advisory_lock_shared(",
    advisory!(lock ddl_listener),
    ")"
);
/// This session sees the names from before the transaction. They are those that peers have.
const REQUEST: &str = "SELECT digest, pid, xid, first, \
    (SELECT coalesce(json_agg(json_build_object('name', c.oid::regclass, 'readers', c.oid = ANY (readers) IS TRUE) ORDER BY relispartition, c.oid DESC), '[]')::text \
       FROM pg_class c WHERE c.oid = ANY (writers || readers) AND relnamespace <> 'synapse'::regnamespace), \
    (SELECT coalesce(json_agg(json_build_object('digest', role::int8, 'name', rolname, \
                     'statement', 'CREATE ROLE ' || quote_ident(rolname) || CASE WHEN rolcanlogin THEN ' LOGIN;' ELSE ';' END)), '[]')::text \
       FROM unnest(roles) AS role LEFT JOIN pg_roles ON synapse.role_digest(rolname) = role), \
    to_regclass('synapse.kinds') = ANY (writers) IS TRUE, 'synapse.ddl_count'::regclass = ANY (writers) IS TRUE, \
    to_regclass('synapse.changed_keys') = ANY (writers) IS TRUE FROM synapse.ddl_request() WHERE xid IS NOT NULL";
/// Whether the request still waits, and whether a session of the daemon waits for it, also by way of others.
/// Two waits mean nothing: a gate's anchor waits for all sessions of the daemon, and a turn does not wait for a job's last step.
const WATCH: &str = "WITH RECURSIVE waiting AS ( \
        SELECT pid, application_name AS name FROM pg_stat_activity WHERE wait_event_type = 'Lock' \
           AND (application_name, wait_event) <> ('synapsed gate', 'advisory') \
           AND ((application_name, wait_event) <> ('synapsed job', 'virtualxid') OR (SELECT count(*) FROM synapse.ddl_jobs) > 1)), \
    awaited(pid) AS ( \
        SELECT pid FROM waiting WHERE name LIKE 'synapsed %' \
        UNION SELECT unnest(pg_blocking_pids(pid)) FROM awaited JOIN waiting USING (pid)) \
    SELECT pid IN (TABLE awaited) FROM synapse.ddl_request() WHERE digest = $1";
const WATCH_INTERVAL: Duration = Duration::from_millis(100);
/// A transaction gives way when the daemon has waited for it this long.
const BLOCKING_MAX: Duration = Duration::from_secs(1);
/// A peer's daemon restarts within this time.
const UNLINKED_MAX: Duration = Duration::from_secs(3);

/// What a transaction asks for.
pub(crate) struct Wanted {
    digest: i64,
    pid: i32,
    pub(crate) turn: Turn,
    /// Whether it does not have the turn yet.
    pub(crate) first: bool,
    pub(crate) tables: Vec<Fenced>,
    pub(crate) roles: Vec<Role>,
    /// Whether it changes the kind of a table.
    pub(crate) shards: bool,
    /// Whether it gives a table a kind that version 0.2.0 does not know.
    pub(crate) children: bool,
    /// Whether it asks to commit. The tables are those that it has written.
    pub(crate) commits: bool,
}

impl Changes {
    /// Serves as long as schema changes travel.
    pub(crate) async fn serve(&self) -> Result<(), Error> {
        let schema = &self.shared.schema;
        self.notes().turn = None;
        let mut modes = schema.mode.subscribe();
        modes
            .wait_for(|mode| *mode == Some(Mode::Replicate))
            .await
            .map(drop)
            .map_err(|_| Error::Stopping)?;
        let client = sql::connect(&self.shared, "turn").await?;
        client.batch_execute(LISTEN).await?;
        let request = client.prepare(REQUEST).await?;
        let pause = client
            .prepare("SELECT synapse.accepts_key($1), synapse.await_ddl($2)")
            .await?;
        let mut open: Option<i64> = client
            .query_one("SELECT claim FROM synapse.ddl_state", &[])
            .await?
            .try_get(0)?;
        // A claim of an earlier run may not have been granted.
        let (mut lease, mut granted): (Option<Held>, _) = (None, None);
        self.notes().turn = open.map(|xid| (Instant::now(), xid));
        while schema.replicates() || open.is_some() {
            let row = client.query_one(&pause, &[&&schema.key[..], &open]).await?;
            self.notes().wrong_key = !row.try_get(0)?;
            if open.is_some() && !row.try_get::<_, bool>(1)? {
                (open, lease, self.notes().turn) = (None, None, None);
                schema.changed.store(true, Ordering::Release);
            }
            let Some(row) = client.query_opt(&request, &[]).await? else {
                continue;
            };
            let mut wanted = self.read(&row)?;
            // A rollback to a savepoint makes a transaction forget that it has the turn.
            wanted.first &= granted != Some(wanted.turn.xid);
            let verdict = tokio::select! {
                verdict = self.negotiate(&wanted, &mut lease) => verdict,
                obstacle = self.watch(&client, &wanted) => Err(obstacle?),
            };
            if wanted.first && verdict.is_ok() {
                // The last turn may have ended unseen.
                schema.changed.fetch_or(open.is_some(), Ordering::AcqRel);
                (open, self.notes().turn) = (Some(wanted.turn.xid), Some((Instant::now(), wanted.turn.xid)));
                granted = open;
            } else if wanted.first {
                lease = None;
                self.give_up_claim(wanted.turn).await?;
            }
            tell(&client, &wanted, verdict).await?;
        }
        Ok(())
    }

    fn read(&self, row: &tokio_postgres::Row) -> Result<Wanted, Error> {
        let unreadable = |error: serde_json::Error| Error::Refused(format!("a request cannot be read: {error}"));
        Ok(Wanted {
            digest: row.try_get(0)?,
            pid: row.try_get(1)?,
            turn: Turn {
                holder: self.shared.me,
                xid: row.try_get(2)?,
            },
            first: row.try_get(3)?,
            tables: serde_json::from_str(row.try_get(4)?).map_err(unreadable)?,
            roles: serde_json::from_str(row.try_get(5)?).map_err(unreadable)?,
            shards: row.try_get(6)?,
            commits: row.try_get(7)?,
            children: row.try_get(8)?,
        })
    }

    /// Returns when there is no point in waiting for the other nodes.
    async fn watch(&self, client: &Client, wanted: &Wanted) -> Result<Obstacle, Error> {
        let (mut blocking, mut linked) = (Duration::ZERO, Instant::now());
        loop {
            sleep(WATCH_INTERVAL).await;
            let Some(row) = client.query_opt(WATCH, &[&wanted.digest]).await? else {
                return Ok(obstacle::unfit(self.shared.me.node, "the statement was cancelled"));
            };
            if wanted.commits {
                // That needs the metadata log only.
                continue;
            }
            if row.try_get(0)? {
                blocking += WATCH_INTERVAL;
            }
            let (mut unlinked, me) = (self.shared.nodes(), self.shared.me.node);
            let members = unlinked.len();
            unlinked.retain(|node| *node != me && self.shared.peers().get(node).is_none_or(|peer| peer.link.is_none()));
            // A majority's turn may leave nodes out. Fences keep applications waiting, so they do not wait long for a node.
            let is_needed =
                |node: &_| 2 * unlinked.len() >= members || !wanted.first && !self.notes().away.contains_key(node);
            match unlinked.iter().copied().find(is_needed) {
                _ if blocking >= BLOCKING_MAX => return Ok(obstacle::in_its_own_way()),
                Some(node) if linked.elapsed() > UNLINKED_MAX => {
                    return Ok(obstacle::down(node, "there is no link to it"));
                }
                Some(_) => {}
                None => linked = Instant::now(),
            }
        }
    }
}

async fn tell(client: &Client, wanted: &Wanted, verdict: Result<(), Obstacle>) -> Result<(), Error> {
    let mut answer = wanted.digest;
    if let Err(Obstacle { code, why, hint }) = verdict {
        tracing::info!(pid = wanted.pid, why, "refused a schema change");
        let refusal = serde_json::json!({ "digest": answer, "code": code, "why": why, "hint": hint });
        client
            .execute(
                "UPDATE synapse.ddl_state SET refusal = $1::text::jsonb",
                &[&refusal.to_string()],
            )
            .await?;
        answer = -answer;
    }
    client
        .execute("SELECT setval('synapse.ddl_answered', $1)", &[&answer])
        .await?;
    Ok(())
}
