//! The server's own port takes writes only while this node is the writer. `engine/setup/sql/one_writer.sql` is the server's side.
//!
//! For the protocol that port is one more connection through the writer's gate: a switchover waits for it. And the law
//! **no void commit is acknowledged** holds for it, because no commit is released between the end of a term and the end
//! of the sessions that have written in it.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use serde_json::json;
use synapse_engine_context::config::endpoint::Quorum;
use synapse_engine_context::idle::next_tick;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_context::sql;
use synapse_engine_context::tables::exclusions;
use synapse_engine_context::writers::Writers;
use synapse_engine_failover::{DISK_TIMEOUT, quorum};
use synapse_engine_identity::advisory;
use synapse_engine_membership::own_address;
use synapse_engine_setup::{Pattern, guard_tables};
use synapse_shard_control::Gate;
use synapse_wal_retry::Failures;
use tokio::time::sleep;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::host::FailoverHost;
use crate::local::Local;

const OPEN: &str = concat!("SELECT pg_advisory_lock(", advisory!(lock takes_writes), ")");
const CLOSE: &str = concat!("SELECT pg_advisory_unlock(", advisory!(lock takes_writes), ")");
/// It waits for the open transactions. Between two attempts the gate is looked at.
const PAUSE: &str = concat!(
    "SET lock_timeout = '500ms'; SELECT pg_advisory_lock(",
    advisory!(lock own_write),
    ")"
);
const RESUME: &str = concat!("SELECT pg_advisory_unlock(", advisory!(lock own_write), ")");
const DESCRIBE: &str = "INSERT INTO synapse.one_writer \
    SELECT true, has_peers, commit_level, endpoint, excluded FROM jsonb_populate_record(NULL::synapse.one_writer, $1::jsonb) \
    ON CONFLICT (only_row) DO UPDATE SET (has_peers, commit_level, endpoint, excluded) \
        = (excluded.has_peers, excluded.commit_level, excluded.endpoint, excluded.excluded)";

/// What the sessions of the server's own port may be doing.
#[derive(Debug, Default)]
enum State {
    /// They may have written while the daemon last ran.
    #[default]
    Unknown,
    /// They write in the term of this gate, and count as one of its connections unless they are paused.
    Open { gate: Arc<Gate>, is_paused: bool },
    /// None has a write open.
    Closed,
}

/// Opens and closes the server's own port for writes.
#[derive(Debug, Default)]
pub(crate) struct OwnPort {
    state: Mutex<State>,
    trouble: Mutex<Option<String>>,
}

impl OwnPort {
    /// Whether a session may wait for a commit that it must not be told of.
    pub(crate) fn holds_commits_back(&self) -> bool {
        match &*self.state.lock().expect(UNPOISONED) {
            State::Unknown => true,
            State::Open { gate, .. } => gate.state().is_none(),
            State::Closed => false,
        }
    }

    /// How many of the writer's connections stand for this port.
    pub(crate) fn connections(&self) -> usize {
        let state = self.state.lock().expect(UNPOISONED);
        usize::from(matches!(*state, State::Open { is_paused: false, .. }))
    }

    pub(crate) fn problem(&self) -> Option<String> {
        let trouble = self.trouble.lock().expect(UNPOISONED).clone()?;
        Some(format!(
            "this node's server may take writes beside the writer: {trouble}"
        ))
    }

    pub(crate) async fn run(&self, host: &FailoverHost) {
        let mut failures = Failures::to("keep the writes of the server's own port to the writer").if_lasting();
        loop {
            let Err(error) = self.follow(host, &mut failures).await;
            let is_outdated = matches!(error, Error::OlderSchema) && host.local.shared.config.writers == Writers::One;
            *self.trouble.lock().expect(UNPOISONED) = is_outdated.then(|| error.to_string());
            if !matches!(error, Error::OlderSchema) {
                failures.add(&error);
            }
            sleep(host.local.tick()).await;
        }
    }

    async fn follow(&self, host: &FailoverHost, failures: &mut Failures) -> Result<Infallible, Error> {
        let (local, mut described) = (&*host.local, None);
        if !sql::has_table(&*local.session().await?, "synapse.one_writer").await? {
            self.enter(host, State::Closed);
            return Err(Error::OlderSchema);
        }
        let mut changed = local.gates.changed.subscribe();
        loop {
            self.close(host).await?;
            describe(local, &mut described).await?;
            *self.trouble.lock().expect(UNPOISONED) = None;
            failures.reset();
            if local.shared.config.writers == Writers::Many {
                return std::future::pending().await;
            } else if let Some(gate) = local.gates.writer().filter(|gate| gate.state().is_some()) {
                self.serve(host, gate, &mut described).await?;
                continue;
            }
            tokio::select! {
                _ = changed.changed() => {}
                () = next_tick(5 * local.tick()) => {}
            }
        }
    }

    /// Lets sessions write until the gate shuts.
    async fn serve(&self, host: &FailoverHost, gate: Arc<Gate>, described: &mut Option<String>) -> Result<(), Error> {
        let local = &*host.local;
        let (session, mut changed) = (
            sql::connect(&local.shared, "own port").await?,
            local.gates.changed.subscribe(),
        );
        let open = |is_paused| State::Open {
            gate: Arc::clone(&gate),
            is_paused,
        };
        // The lock ends with a daemon that is frozen.
        let idle_ms = (2 * (DISK_TIMEOUT + local.config.failover_after)).as_millis();
        let begin = format!("SET idle_session_timeout = {idle_ms}");
        session.batch_execute(&begin).await?;
        let (mut admitted, mut admit) = (None, OPEN);
        while let Some(state) = gate.state() {
            if admitted.is_none() && !state.closing {
                admitted = Arc::clone(&gate).admit_commit();
                if admitted.is_some() {
                    self.enter(host, open(false));
                    session.batch_execute(std::mem::replace(&mut admit, RESUME)).await?;
                }
            } else if admitted.is_some() && state.closing {
                if !pause(&session).await? {
                    continue;
                }
                self.enter(host, open(true));
                admitted = None;
            }
            tokio::select! {
                () = gate.until_shut() => {}
                _ = changed.changed() => {}
                () = next_tick(5 * local.tick()) => {
                    session.batch_execute("").await?;
                    describe(local, described).await?;
                }
            }
        }
        session.batch_execute(CLOSE).await?;
        // Sessions that wait for the end of a pause are refused afterwards, and need not be ended.
        self.close(host).await
    }

    /// Ends what a term has left.
    async fn close(&self, host: &FailoverHost) -> Result<(), Error> {
        if self.holds_commits_back() {
            let session = sql::connect(&host.local.shared, "own port").await?;
            let key = [(&host.local.key(&session).await? as _, Type::BYTEA)];
            let ended = session.query_typed_one("SELECT synapse.end_own_writes($1)", &key);
            let sessions: i32 = ended.await?.try_get(0)?;
            if sessions > 0 {
                tracing::warn!(
                    sessions,
                    "ended sessions that were writing on the server's own port, because this node is not the writer"
                );
            }
            self.enter(host, State::Closed);
        }
        Ok(())
    }

    fn enter(&self, host: &FailoverHost, state: State) {
        *self.state.lock().expect(UNPOISONED) = state;
        quorum::count(host, |_| {});
    }
}

/// Returns whether all open writes have ended. New ones wait from then on.
async fn pause(session: &Client) -> Result<bool, Error> {
    match session.batch_execute(PAUSE).await {
        Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => Ok(false),
        paused => Ok(paused.map(|()| true)?),
    }
}

/// Tells the server what has changed since `described`.
async fn describe(local: &Local, described: &mut Option<String>) -> Result<(), Error> {
    let shared = &local.shared;
    let row = json!({
        "has_peers": local.has_peers(),
        "commit_level": match local.config.quorum {
            Quorum::Off => None,
            Quorum::Durable => Some("remote_write"),
            Quorum::Applied => Some("remote_apply"),
        },
        "endpoint": endpoint_address(local),
        "excluded": Vec::from_iter(exclusions(shared).iter().map(Pattern::for_like)),
    });
    let row = row.to_string();
    if described.as_ref() == Some(&row) {
        return Ok(());
    }
    let session = sql::connect(shared, "own port").await?;
    match shared.config.writers {
        Writers::One => {
            session.query_typed(DESCRIBE, &[(&row, Type::TEXT)]).await?;
            // Those that are locked get their triggers with the next regular attempt.
            guard_tables(&session).await?;
        }
        Writers::Many => session.batch_execute("DELETE FROM synapse.one_writer").await?,
    }
    *described = Some(row);
    Ok(())
}

/// The writer port, under the name by which peers reach this machine if it listens on all addresses.
fn endpoint_address(local: &Local) -> Option<String> {
    let (listen, link) = (local.config.listen?, own_address(&local.shared.config));
    let host = link.as_deref().and_then(|link| link.rsplit_once(':'));
    Some(match host.filter(|_| listen.ip().is_unspecified()) {
        Some((host, _)) => format!("{host}:{}", listen.port()),
        None => listen.to_string(),
    })
}
