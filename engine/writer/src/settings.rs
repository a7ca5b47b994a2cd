//! The settings of all servers follow those of the writer of `main`. `engine/setup/sql/settings.sql` is the server's side.
//!
//! The writer puts what its configuration files say into the metadata log, and the other nodes alter theirs to match. So
//! it does not matter how a setting was changed, or whether a node was down or not yet a member then.

mod alter;
mod jobs;
mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use synapse_engine_context::error::Error as LocalError;
use synapse_engine_context::idle::next_tick;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_context::sql;
use synapse_engine_context::writers::Writers;
use synapse_wal_retry::Failures;
use tokio::time::Instant;
use tokio_postgres::error::SqlState;

use crate::error::Error;
use crate::local::Local;
use alter::{alter, require_quorum};
use plan::{Agreed, Change, Entry, Known, Server};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A value that the server has refused is tried again after this time. An operator may have installed what it lacked.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// The name of the settings in the metadata log.
const NAME: &str = "settings";
/// pg_cron starts its jobs on each server that has them, unless this is off.
const RUNS_JOBS: &str = "cron.launch_active_jobs";

/// This node's part in that.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    round: tokio::sync::Mutex<Round>,
    /// The cell's settings that this server does not take, each with the reason.
    refused: std::sync::Mutex<BTreeMap<String, String>>,
    /// The libraries that run jobs, and that this server has yet to load.
    unloaded: std::sync::Mutex<Vec<String>>,
    /// What is wrong with the server's own files.
    problems: std::sync::Mutex<Vec<String>>,
}

/// What one look at the settings leaves for the next.
#[derive(Debug, Default)]
struct Round {
    server: Server,
    /// When the server had last loaded its files.
    loaded_at: String,
    /// The epoch for which this node has taken the settings over as the writer.
    epoch: Option<u64>,
    /// What clients have changed on this new writer before that.
    fresh: BTreeSet<String>,
    /// Whether this daemon has changed files that the server has yet to load.
    owes_reload: bool,
    /// The last changes that were tried, and when.
    tried: Option<(Vec<Change>, Instant)>,
    /// Whether the node's copy of the metadata log has been current since the start.
    is_current: bool,
}

impl Settings {
    /// The settings of the cell that this server lacks, in words.
    pub(crate) fn refused(&self) -> Vec<String> {
        let refused = self.refused.lock().expect(UNPOISONED);
        let mut all = Vec::from_iter(refused.iter().map(|(name, why)| {
            format!(
                "its server does not take the writer's value of {name}: {why}; hint: install what it lacks, or add the \
                 name to [replication] local-settings"
            )
        }));
        let unloaded = self.unloaded.lock().expect(UNPOISONED);
        let say = |name| format!("its server has not loaded {name}, and would run no jobs; hint: restart it");
        all.extend(unloaded.iter().map(say));
        all
    }

    pub(crate) fn problems(&self) -> Vec<String> {
        self.problems.lock().expect(UNPOISONED).clone()
    }

    /// Reads the server's files, and notes what is wrong with them. Returns whether it has loaded them since the last time.
    async fn read(&self, local: &Local, round: &mut Round) -> Result<bool, Error> {
        let (before, read) = (round.server.files.clone(), round.read(local).await);
        let problems = match &read {
            Err(Error::Local(LocalError::Sql(error)))
                if let Some(error) = error.as_db_error()
                    && *error.code() == SqlState::CONFIG_FILE_ERROR =>
            {
                vec![format!(
                    "{}; hint: correct that line, until then no setting follows the writer",
                    error.message()
                )]
            }
            Ok(_) if round.server.files != before || !self.problems().is_empty() => {
                let lost: Vec<String> = local.value("SELECT synapse.lost_at_restart()").await?;
                let say = |line| {
                    format!("the daemon would not work after the server's next start; hint: ALTER SYSTEM SET {line}")
                };
                lost.iter().map(say).collect()
            }
            Ok(_) | Err(_) => return read,
        };
        *self.problems.lock().expect(UNPOISONED) = problems;
        read
    }

    pub(crate) async fn run(&self, local: &Local) {
        let mut failures = Failures::to("keep the server's settings like those of the writer").if_lasting();
        let (mut is_set_up, mut gates) = (false, local.gates.changed.subscribe());
        loop {
            let round = async {
                if !is_set_up && sql::has_table(&*local.session().await?, "synapse.one_writer").await? {
                    require_quorum(local).await?;
                    is_set_up = true;
                }
                if is_set_up { self.follow(local).await } else { Ok(()) }
            };
            failures.note(round.await);
            let (states, writes) = (local.membership.states(), local.gates.writer().is_some());
            let before = states.as_ref().map(|it| stored(&it.borrow()));
            let is_agreed_anew = async {
                states?.wait_for(|state| Some(stored(state)) != before).await.ok()?;
                Some(())
            };
            tokio::select! {
                Some(()) = is_agreed_anew => {}
                _ = gates.wait_for(|()| local.gates.writer().is_some() != writes) => {}
                () = next_tick(POLL_INTERVAL) => {}
            }
        }
    }

    /// Brings the metadata log up to date on the writer, and the server on any other node.
    pub(crate) async fn follow(&self, local: &Local) -> Result<(), Error> {
        if local.shared.config.writers == Writers::Many || !local.shared.members_are_agreed() {
            return Ok(());
        }
        let round = &mut *self.round.lock().await;
        // The role is read after the files, so what a writer's client has changed is never taken for a peer's difference.
        let before = round.server.clone();
        let (has_reloaded, me) = (self.read(local, round).await?, local.shared.me.to_string());
        let epoch = local.gates.memory.lock().epoch();
        let epoch = local.gates.writer().and(local.shared.cell().is_main().then_some(epoch));
        let takes_over = epoch.is_some() && round.epoch != epoch;
        if takes_over {
            round.fresh.extend(round.server.changed_since(&before));
        }
        if takes_over || !round.is_current {
            local.membership.catch_up().await?;
            round.is_current = true;
        }
        let agreed = local.membership.state().and_then(|state| stored(&state));
        let agreed = agreed.map(|text| serde_json::from_str::<Agreed>(&text)).transpose();
        let agreed = agreed.map_err(|error| Error::Unusable(format!("cannot read the cell's settings: {error}")))?;
        if let Some(agreed) = agreed.as_ref().filter(|_| epoch.is_none() || takes_over) {
            // The files of the last writer are ahead of the log, if they differ.
            let mut changes = match agreed.by == me {
                true => Vec::new(),
                false => round.server.changes(agreed),
            };
            changes.retain(|(name, _)| !round.fresh.contains(name));
            let mut reloads = agreed.is_loaded;
            if local.has_peers() && round.server.known.contains_key(RUNS_JOBS) {
                changes.retain(|(name, _)| name != RUNS_JOBS);
                let wanted = epoch.map_or(Some("off".to_owned()), |_| {
                    agreed.values.get(RUNS_JOBS).cloned().flatten()
                });
                changes.extend(round.server.change(RUNS_JOBS, wanted).inspect(|_| reloads = true));
            }
            let names = Vec::from_iter(changes.iter().map(|(name, _)| name.clone()));
            self.change(local, round, changes, reloads).await?;
            // What a client of this new writer has changed meanwhile is left for the next round to find.
            if !names.is_empty() {
                round.server.take_lines(&names, files(local).await?);
            }
        }
        let mut now = epoch.map(|_| round.server.publish(&me, agreed.as_ref(), has_reloaded));
        if let Some(now) = &mut now {
            round.server.publish_also(now, &round.fresh, has_reloaded);
        }
        if let Some(now) = now.filter(|now| Some(now) != agreed.as_ref()) {
            let text = serde_json::to_string(&now).expect("its keys are strings");
            local.membership.put(NAME, Some(&text)).await?;
            local.membership.catch_up().await?;
        }
        if takes_over {
            jobs::take_over(local).await?;
        }
        if has_reloaded {
            let unloaded = local.value("SELECT synapse.unloaded_workers()").await?;
            *self.unloaded.lock().expect(UNPOISONED) = unloaded;
        }
        (round.epoch, round.fresh) = (epoch, BTreeSet::new());
        Ok(())
    }

    async fn change(&self, local: &Local, round: &mut Round, changes: Vec<Change>, reloads: bool) -> Result<(), Error> {
        let is_tried = |(tried, at): &(Vec<Change>, Instant)| *tried == changes && at.elapsed() < RETRY_DELAY;
        let is_refused = |(name, _): &Change| self.refused.lock().expect(UNPOISONED).contains_key(name);
        if changes.is_empty() {
            self.refused.lock().expect(UNPOISONED).clear();
        } else if !(round.tried.as_ref().is_some_and(is_tried) && changes.iter().all(is_refused)) {
            let refused = alter(local, &changes, false).await?;
            round.owes_reload |= refused.len() < changes.len();
            *self.refused.lock().expect(UNPOISONED) = refused;
            round.tried = Some((changes, Instant::now()));
        }
        if reloads && round.owes_reload {
            alter(local, &[], true).await?;
            round.owes_reload = false;
        }
        Ok(())
    }
}

impl Round {
    /// Reads the server's files. Returns whether it has loaded them since the last time.
    async fn read(&mut self, local: &Local) -> Result<bool, Error> {
        let loaded_at: String = local.value("SELECT pg_conf_load_time()::text").await?;
        let has_reloaded = loaded_at != self.loaded_at;
        self.server.files = files(local).await?;
        if has_reloaded {
            self.server.known.clear();
            for row in local.rows("SELECT * FROM synapse.cell_settings()", &[]).await? {
                let known = Known {
                    needs_restart: row.try_get(1)?,
                    built_in: row.try_get(2)?,
                };
                self.server.known.insert(row.try_get(0)?, known);
            }
            let declared = local.shared.config.replication.local_settings.iter();
            self.server.local = declared.map(|name| name.to_lowercase()).collect();
        }
        self.loaded_at = loaded_at;
        Ok(has_reloaded)
    }
}

/// What the server's configuration files say.
async fn files(local: &Local) -> Result<BTreeMap<String, Entry>, Error> {
    let mut files = BTreeMap::new();
    for row in local.rows("SELECT * FROM synapse.file_settings()", &[]).await? {
        let (value, is_altered) = (row.try_get(1)?, row.try_get(2)?);
        files.insert(row.try_get(0)?, Entry { value, is_altered });
    }
    Ok(files)
}

fn stored(state: &synapse_engine_cluster::State) -> Option<String> {
    state.setting(NAME).map(str::to_owned)
}
