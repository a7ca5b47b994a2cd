//! Pings the server, and keeps the general gate open as long as it answers and is being captured.

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;

use synapse_engine_context::idle::next_tick;
use synapse_engine_context::server::Phase;
use synapse_engine_context::sql;
use synapse_engine_context::stream::lock;
use synapse_engine_failover::GIVE_UP;
use synapse_engine_setup::WAITS_FOR_ALL_STANDBYS;
use synapse_wal_retry::poll;
use synapse_wal_types::Lsn;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::Row;

use crate::error::Error;
use crate::gates::Liveness;
use crate::health::{FROZEN, logins};
use crate::host::FailoverHost;
use crate::local::Local;

/// Whether commits wait for capture, the prepared transactions, and whether a standby is missing. It locks no table of the
/// catalogue. The session's name is read by `synapse.applied_by_all`.
const PING: &str = "SELECT w.sync_state IN ('sync', 'quorum') AND {waits for all}, \
    ARRAY(SELECT gid FROM pg_prepared_xact() WHERE dbid = s.datoid ORDER BY prepared), set_config('application_name', $2, false), \
    (SELECT count(*) FROM pg_stat_get_wal_senders() WHERE sync_state IN ('sync', 'quorum')) \
      < cardinality(string_to_array(regexp_replace(current_setting('synchronous_standby_names'), '\"[^\"]*\"', 'x', 'g'), ',')) \
    FROM pg_get_replication_slots() s JOIN pg_stat_get_wal_senders() w ON w.pid = s.active_pid \
    WHERE s.slot_name = $1 AND w.state = 'streaming' AND w.flush_lsn IS NOT NULL";
/// Capture starts again after many a passing error. Clients stay for this long meanwhile.
const RECAPTURE_MAX: Duration = Duration::from_secs(15);

/// What a ping reports may be this old while the server makes progress.
const UNANSWERED_MAX: Duration = Duration::from_secs(60);

/// Says why applications should not use this node.
type Unusable = dyn Fn() -> Option<String> + Send + Sync;

pub(crate) async fn run(host: &FailoverHost, unusable: &Unusable) {
    let local = &*host.local;
    loop {
        let (why, is_of_logins) = tokio::select! {
            Err(why) = ping(host, unusable) => (why.to_string(), false),
            why = logins::until_refused(local, &host.login_wanted) => (why, true),
        };
        local.gates.general().server = Liveness::Down(why.clone());
        local.gates.shut();
        if is_of_logins || why == FROZEN {
            tracing::warn!(why, "this node takes no clients of endpoints");
        }
        if is_of_logins {
            let takes_logins = || async { logins::refusal(local).await.is_none() };
            poll("the server's logins", local.config.failover_after, takes_logins).await;
        }
        sleep(local.tick()).await;
    }
}

async fn ping(host: &FailoverHost, unusable: &Unusable) -> Result<Infallible, Error> {
    let (local, shared) = (&*host.local, &host.local.shared);
    let kernel = || {
        shared
            .stream
            .kernel()
            .filter(|_| shared.server.phase() == Phase::Streaming)
    };
    let not_captured = || Error::Unusable(unusable().unwrap_or_else(|| "it starts".to_owned()));
    let is_whole = || local.membership.lacks().map_or(Ok(()), |why| Err(Error::Unusable(why)));
    kernel().ok_or_else(not_captured)?;
    host.health.note_streaming();
    is_whole()?;
    // As long as this session lives, the server has not restarted.
    let client = sql::connect(shared, "quorum 0/0").await?;
    let server_run = match sql::server_run(&client).await? {
        0 => return Err(Error::NoMonitor),
        run if run != local.server_run() => return Err(not_captured()),
        run => run,
    };
    // No gate opens before the endpoints can know that they have to route.
    host.cell.look_at_placement(&client).await?;
    local.import.look(local).await?;
    client.batch_execute("SET lock_timeout = 0").await?;
    let ping = PING.replace("{waits for all}", WAITS_FOR_ALL_STANDBYS);
    let (ping, slot) = (client.prepare(&ping).await?, shared.server.slot.to_string());
    let (mut captured, mut applied) = (Instant::now(), Lsn::ZERO);
    loop {
        is_whole()?;
        if let Some(kernel) = kernel() {
            (captured, applied) = (
                Instant::now(),
                lock(&kernel).applied_elsewhere(&shared.drained.borrow()),
            );
        } else if captured.elapsed() > RECAPTURE_MAX || matches!(shared.server.phase(), Phase::Stopped(_)) {
            return Err(not_captured());
        }
        let name = format!("synapsed quorum {applied}");
        if let Some(row) = unless_frozen(local, client.query_opt(&ping, &[&slot, &name])).await?? {
            note_ping(host, &row)?;
        }
        local.gates.answered(server_run, unusable());
        next_tick(local.tick()).await;
    }
}

/// Waits for the answer to a ping. A server is slow, and not frozen, while capture gets its changes. The wait is counted in
/// ticks, so a pause of the daemon does not add to it.
async fn unless_frozen<T>(local: &Local, answer: impl Future<Output = T>) -> Result<T, Error> {
    let (shared, mut answer) = (&local.shared, std::pin::pin!(answer));
    let progress = || {
        let (captured, sent) = (*shared.stream.captured.borrow(), *shared.stream.sent.borrow());
        (captured, sent, shared.counters.captured_changes.get())
    };
    let (mut seen, mut silence, began) = (progress(), Duration::ZERO, Instant::now());
    local.gates.asked();
    while silence < local.config.failover_after * GIVE_UP {
        if let Ok(answer) = timeout(local.tick(), &mut answer).await {
            return Ok(answer);
        }
        silence += local.tick();
        if std::mem::replace(&mut seen, progress()) != seen && began.elapsed() < UNANSWERED_MAX {
            silence = Duration::ZERO;
            local.gates.asked();
        }
    }
    Err(Error::Frozen)
}

fn note_ping(host: &FailoverHost, row: &Row) -> Result<(), Error> {
    let is_synchronous = row.try_get(0)?;
    let synchronous = &host.local.shared.stream.synchronous;
    synchronous.store(is_synchronous, Ordering::Relaxed);
    host.prepared.note(&row.try_get::<_, Vec<String>>(1)?);
    let (lacks, mut found) = (is_synchronous && row.try_get(3)?, host.health.impairments());
    found.lacks_standby = lacks.then(|| found.lacks_standby.unwrap_or_else(Instant::now));
    Ok(())
}
