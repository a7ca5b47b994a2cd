//! The checks of `[checks]`. Their results outlast a restart, so that neither the schedule nor an alert begins anew.

mod trial;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_compare::verify::tell::{Event, Tell};
use synapse_engine_compare::verify::{VerifyRequest, verify};
use synapse_engine_context::clock::now;
use synapse_engine_context::error::Error;
use synapse_engine_context::idle::next_tick;
use synapse_engine_context::server::Phase;
use synapse_engine_context::shared::UNPOISONED;
use synapse_wal_retry::Failures;

use crate::daemon::Daemon;

const TICK: Duration = Duration::from_secs(1);
/// A check that has not passed is repeated after this time, unless its schedule is shorter.
const AGAIN_AFTER: Duration = Duration::from_secs(3_600);
/// So many tables are named.
const NAMED_MAX: usize = 10;

/// How a check has ended last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Checked {
    pub(crate) check: Check,
    /// When, in seconds since 1970.
    ended: i64,
    /// Whether it is repeated at once.
    is_due: bool,
    /// Whether it has found rows that differ.
    pub(crate) differs: bool,
    /// Why it has not passed.
    pub(crate) failure: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, strum::Display)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub(crate) enum Check {
    /// The rows of this cell's nodes are compared.
    Verify,
    /// This node's archive is restored.
    Restore,
}

/// The last trial restore. The last comparison is in the metadata log, because the writer changes.
#[derive(Debug, Default)]
pub(crate) struct Checks(Mutex<Option<Checked>>);

#[derive(Deserialize)]
struct Table {
    table: String,
    equal: bool,
}

impl Checked {
    fn now(check: Check, outcome: Result<Option<String>, String>) -> Self {
        Checked {
            check,
            ended: now().unix_micros() / 1_000_000,
            is_due: false,
            differs: matches!(outcome, Ok(Some(_))),
            failure: outcome.unwrap_or_else(Some),
        }
    }

    pub(crate) fn age(&self) -> Duration {
        Duration::from_secs(u64::try_from(now().unix_micros() / 1_000_000 - self.ended).unwrap_or(0))
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let why = self.failure.as_ref()?;
        Some(match (self.check, self.differs) {
            (Check::Verify, true) => format!("the scheduled comparison has found that {why}"),
            (Check::Verify, false) => format!("the scheduled comparison has failed: {why}"),
            (Check::Restore, _) => format!("the trial restore has failed: {why}"),
        })
    }
}

/// Those of the checks that have a schedule, and have run.
pub(crate) fn results(daemon: &Daemon) -> Vec<Checked> {
    let (agreed, section) = (daemon.membership.state(), &daemon.shared.config.checks);
    let verified = section
        .verify_every
        .and_then(|_| serde_json::from_str(agreed?.setting(&setting(daemon))?).ok());
    let restored = daemon.checks.0.lock().expect(UNPOISONED).clone();
    verified.into_iter().chain(restored).collect()
}

fn setting(daemon: &Daemon) -> String {
    format!("verified/{}", daemon.shared.cell())
}

/// An operator who has repaired the rows need not wait for the schedule.
pub(crate) async fn repeat_failed_comparison(daemon: &Daemon) -> Result<(), Error> {
    match results(daemon)
        .into_iter()
        .find(|it| it.check == Check::Verify && it.failure.is_some())
    {
        Some(last) => put(daemon, &Checked { is_due: true, ..last }).await,
        None => Ok(()),
    }
}

async fn put(daemon: &Daemon, checked: &Checked) -> Result<(), Error> {
    let text = serde_json::to_string(checked).expect("plain data");
    daemon.membership.put(&setting(daemon), Some(&text)).await?;
    daemon.membership.catch_up().await
}

pub(crate) async fn run(daemon: Arc<Daemon>) -> Result<(), Error> {
    let both = async { tokio::join!(compare(&daemon), restore(&daemon)) };
    daemon.shared.shutdown.run_until_cancelled(both).await;
    Ok(())
}

async fn until_due(daemon: &Daemon, check: Check, every: Duration, may_run: impl Fn() -> bool) {
    loop {
        next_tick(TICK).await;
        let last = results(daemon).into_iter().find(|it| it.check == check);
        let is_due = last
            .is_none_or(|it| it.is_due || it.age() >= it.failure.as_ref().map_or(every, |_| every.min(AGAIN_AFTER)));
        if is_due && matches!(daemon.shared.server.phase(), Phase::Streaming) && may_run() {
            return;
        }
    }
}

async fn compare(daemon: &Daemon) {
    let Some(every) = daemon.shared.config.checks.verify_every else {
        return;
    };
    // Without writers it is the turn of the first member.
    let is_turn = || {
        let (shared, writer) = (&daemon.shared, daemon.writer.status());
        let chosen = writer.map_or_else(|| shared.nodes().first().copied(), |it| it.node);
        chosen == Some(shared.me.node) && daemon.membership.view().leader.is_some()
    };
    let mut failures = Failures::to("note the result of the scheduled comparison");
    loop {
        until_due(daemon, Check::Verify, every, is_turn).await;
        let checked = Checked::now(Check::Verify, differences(daemon).await);
        if let Some(warning) = checked.warning() {
            tracing::warn!("{warning}");
        }
        failures.note(put(daemon, &checked).await);
    }
}

/// In words that have no values of rows.
async fn differences(daemon: &Daemon) -> Result<Option<String>, String> {
    let ((tell, mut events), mut tables) = (Tell::channel(), Vec::new());
    let compared = async move { verify(&daemon.shared, &VerifyRequest::default(), &tell).await };
    let gathered = async {
        while let Some(event) = events.recv().await {
            let Event::Table(table) = event else { continue };
            let table = serde_json::from_str::<Table>(table.get()).ok();
            tables.extend(table.filter(|it| !it.equal).map(|it| it.table));
        }
    };
    if !tokio::join!(compared, gathered).0.map_err(|error| error.to_string())? {
        tables.truncate(NAMED_MAX);
        return Ok(Some(format!(
            "the nodes differ in {}; hint: synapsectl verify",
            tables.join(", ")
        )));
    }
    if !daemon.shared.cell().is_main() || daemon.moves.names().len() < 2 {
        return Ok(None);
    }
    let audit = daemon.moves.audit().await.map_err(|error| error.to_string())?;
    Ok((!audit.findings.is_empty()).then(|| "the cells do not fit together; hint: synapsectl cell verify".to_owned()))
}

async fn restore(daemon: &Daemon) {
    let config = &daemon.shared.config;
    let Some((every, archive)) = config.checks.restore_every.zip(config.archive.as_ref()) else {
        return;
    };
    let file = config.node.data_dir.join("trial.json");
    let stored = std::fs::read(&file)
        .ok()
        .and_then(|text| serde_json::from_slice(&text).ok());
    *daemon.checks.0.lock().expect(UNPOISONED) = stored;
    let mut failures = Failures::to("note the result of the trial restore");
    loop {
        until_due(daemon, Check::Restore, every, || {
            daemon.backups.status().age_seconds.is_some()
        })
        .await;
        let checked = Checked::now(Check::Restore, trial::run(config, archive).await.map(|()| None));
        match checked.warning() {
            Some(warning) => tracing::warn!("{warning}"),
            None => tracing::info!("a trial restore of the archive has passed"),
        }
        failures.note(std::fs::write(&file, serde_json::to_vec(&checked).expect("plain data")));
        *daemon.checks.0.lock().expect(UNPOISONED) = Some(checked);
    }
}
