//! Whether this node's server can take clients.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use synapse_engine_failover::{GIVE_UP, Server};
use synapse_engine_local::config::endpoint::Quorum;
use synapse_engine_local::error::Error;
use synapse_engine_local::server::Phase;
use synapse_engine_local::sql;
use synapse_engine_local::stream::lock;
use synapse_engine_setup::WAITS_FOR_ALL_STANDBYS;
use synapse_shard_gate::Gate;
use synapse_wal_types::Lsn;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::Row;

use crate::Writer;
use crate::read_only::READ_ONLY;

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
/// So many prepared transactions are named in each report to an endpoint.
const PREPARED_MAX: usize = 256;
pub(crate) const FROZEN: &str =
    "its server does not answer; hint: see whether its processes are stopped, or its machine is overloaded";
pub(crate) const NOT_SYNCHRONOUS: &str = "[endpoint] quorum is on, and commits cannot wait for it; hint: set synchronous_commit = local and synchronous_standby_names = '\"synapsed capture\"' on its server; with further names it must wait for all of them, like FIRST 2 (\"synapsed capture\", archive). A server of two clusters names both daemons: FIRST 2 (\"synapsed capture\", \"synapsed capture\")";

pub(crate) const LACKS_STANDBY: &str = "its commits wait for a standby that is not connected; hint: compare pg_stat_replication with synchronous_standby_names on its server, and start that standby or remove its name";
/// A standby that restarts is back within this time.
const STANDBY_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub(crate) enum Health {
    /// The server has answered at this moment.
    Up(Instant),
    Down(String),
}

impl Health {
    /// Whether the server has missed a few pings. It may be frozen.
    pub(crate) fn is_silent(&self, failover_after: Duration) -> bool {
        matches!(self, Health::Up(at) if at.elapsed() > failover_after / 3)
    }
}

impl Writer {
    /// Keeps the general gate open as long as the server answers and is being captured.
    pub(crate) async fn watch_server(&self, unusable: &(dyn Fn() -> Option<String> + Send + Sync)) {
        loop {
            let (why, is_of_logins) = tokio::select! {
                Err(why) = self.ping(unusable) => (why.to_string(), false),
                why = self.until_no_logins() => (why, true),
            };
            self.state().health = Health::Down(why.clone());
            self.shut_gates();
            if is_of_logins {
                tracing::warn!(why, "this node takes no clients of endpoints");
                while self.why_no_logins().await.is_some() {
                    sleep(self.config.failover_after).await;
                }
            }
            sleep(self.tick()).await;
        }
    }

    async fn ping(
        &self,
        unusable: &(dyn Fn() -> Option<String> + Send + Sync),
    ) -> Result<std::convert::Infallible, Error> {
        let shared = &self.shared;
        let kernel = || {
            shared
                .stream
                .kernel()
                .filter(|_| shared.server.phase() == Phase::Streaming)
        };
        let not_captured = || Error::TryAgain(unusable().unwrap_or_else(|| "it starts".to_owned()));
        let is_whole = || self.membership.lacks().map_or(Ok(()), |why| Err(Error::TryAgain(why)));
        kernel().ok_or_else(not_captured)?;
        self.state().has_streamed = true;
        is_whole()?;
        // As long as this session lives, the server has not restarted.
        let client = sql::connect(shared, "quorum 0/0").await?;
        let server_run = match sql::server_run(&client).await? {
            0 => return Err(Error::Refused("the daemon's role lacks pg_monitor".to_owned())),
            run if run != self.server_run() => return Err(not_captured()),
            run => run,
        };
        // No gate opens before the endpoints can know that they have to route.
        self.look_at_placement(&client).await?;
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
            let row = timeout(
                self.config.failover_after * GIVE_UP,
                client.query_opt(&ping, &[&slot, &name]),
            )
            .await;
            if let Some(row) = row.map_err(|_| Error::TryAgain(FROZEN.to_owned()))?? {
                self.note_ping(&row)?;
            }
            self.answered(server_run, unusable());
            sleep(self.tick()).await;
        }
    }

    fn note_ping(&self, row: &Row) -> Result<(), Error> {
        let is_synchronous = row.try_get(0)?;
        self.shared.stream.synchronous.store(is_synchronous, Ordering::Relaxed);
        self.note_prepared(&row.try_get::<_, Vec<String>>(1)?);
        let (lacks, mut state) = (is_synchronous && row.try_get(3)?, self.state());
        state.lacks_standby = lacks.then(|| state.lacks_standby.unwrap_or_else(Instant::now));
        Ok(())
    }

    fn answered(&self, server_run: u64, unusable: Option<String>) {
        let mut state = self.state();
        // A gate that is open is closed in order, by `Writer::empty`.
        if state.general.is_none() {
            if let Some(why) = unusable.or_else(|| state.leaving.then(|| "it is drained".to_owned())) {
                state.health = Health::Down(why);
                return;
            }
            state.general = Some(self.general_gate(server_run));
            self.announce();
        }
        let is_closing = |gate: &&Arc<Gate>| gate.state().is_some_and(|it| it.closing);
        if let Some(gate) = state.general.as_ref().filter(is_closing)
            && !state.leaving
            && !self.shared.is_in_doubt()
        {
            gate.set_closing(false);
            self.announce();
        }
        state.health = Health::Up(Instant::now());
    }

    /// It admits no reader while the database may show a void commit.
    pub(crate) fn general_gate(&self, server_run: u64) -> Arc<Gate> {
        let gate = Gate::new(rand::random(), server_run);
        gate.set_closing(self.shared.is_in_doubt());
        gate
    }

    pub(crate) fn note_prepared(&self, names: &[String]) {
        let is_applications = |name: &&String| synapse_shard_span::Part::named(name).is_none();
        let names = Vec::from_iter(names.iter().filter(is_applications).cloned());
        self.state().prepared = (names.len() <= PREPARED_MAX).then_some(names);
    }

    /// Why this node cannot go on as the writer.
    pub(crate) fn unable(&self) -> Option<String> {
        let waits = self.config.quorum == Quorum::Off || self.shared.stream.synchronous.load(Ordering::Relaxed);
        match &self.state().health {
            _ if self.shared.config.endpoint.is_none() => Some("its configuration has no [endpoint]".to_owned()),
            Health::Down(why) => Some(why.clone()),
            Health::Up(_) => (!waits).then(|| NOT_SYNCHRONOUS.to_owned()),
        }
    }

    /// A node whose term is still open may become the writer: that ends the term.
    fn cannot_rewind(&self) -> Option<String> {
        let (term, fates) = (self.shared.state().term?, self.shared.fates.borrow());
        fates.terms().end(self.shared.me, term.epoch)?;
        fates
            .rewinding
            .as_ref()
            .map(|why| format!("it cannot undo its void commits: {why}"))
    }

    /// Why this node should not become the writer.
    pub(crate) fn unfit(&self) -> Option<String> {
        let leaving = self.state().leaving;
        let stopped = self
            .shared
            .peers()
            .iter()
            .find(|(_, peer)| peer.stop.is_some())
            .map(|(node, _)| *node);
        leaving
            .then(|| "it is drained".to_owned())
            .or_else(|| self.is_silent().then(|| "its server does not answer".to_owned()))
            .or_else(|| (self.shared.server.phase() != Phase::Streaming).then(|| "it starts".to_owned()))
            .or_else(|| self.cannot_rewind())
            .or_else(|| stopped.map(|node| format!("it cannot apply a transaction of {node}")))
            // It comes last, so it says that the node is well otherwise.
            .or_else(|| (self.config.priority == 0).then(|| "its [endpoint] priority is 0".to_owned()))
    }

    /// Why writes on this node fail or wait.
    pub(crate) fn impaired(&self) -> Option<String> {
        let state = self.state();
        let limit = self.config.failover_after * GIVE_UP;
        let is_stalled = state.stall.as_ref().is_some_and(|stall| stall.has_outlasted(limit));
        let why = [
            (state.is_read_only, READ_ONLY),
            (
                self.shared.logs.journal.space().is_full(),
                "the disk of its journal is full",
            ),
            (
                state
                    .lacks_standby
                    .is_some_and(|since| since.elapsed() > limit.max(STANDBY_TIMEOUT)),
                LACKS_STANDBY,
            ),
            (is_stalled, "its commits wait for capture, which does not move"),
        ];
        let gave_way = state
            .gave_way
            .as_ref()
            .filter(|(at, _)| at.elapsed() < limit.max(STANDBY_TIMEOUT));
        let found = why.into_iter().find_map(|(holds, why)| holds.then(|| why.to_owned()));
        found.or_else(|| gave_way.map(|(_, why)| why.clone()))
    }
}
