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
use synapse_engine_identity::CellName;
use synapse_shard_cells::{Cell, Overview};
use synapse_shard_map::ShardSet;
use synapse_wal_retry::Failures;

use crate::daemon::Daemon;

const TICK: Duration = Duration::from_secs(1);
/// A check that has not passed is repeated after this time, unless its schedule is shorter.
const AGAIN_AFTER: Duration = Duration::from_secs(3_600);
/// So many tables are named.
const NAMED_MAX: usize = 10;

/// How a check has ended last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ScheduledCheck")]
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
#[schemars(rename = "ScheduledCheckKind")]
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

impl Checks {
    pub(crate) fn has_trial_failed(&self) -> bool {
        self.0
            .lock()
            .expect(UNPOISONED)
            .as_ref()
            .is_some_and(|it| it.failure.is_some())
    }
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
            (Check::Verify, true) => format!("the last comparison has found that {why}"),
            (Check::Verify, false) => format!("the last comparison has failed: {why}"),
            (Check::Restore, _) => {
                format!("the trial restore has failed: {why}; hint: `synapsectl backup take` takes a full backup now")
            }
        })
    }
}

/// Those of the checks that have run. Without a schedule, a comparison is shown only until it has passed.
pub(crate) fn results(daemon: &Daemon) -> Vec<Checked> {
    let is_scheduled = daemon.shared.config.checks.verify_every.is_some();
    let verified = last(daemon, Check::Verify).filter(|it| it.failure.is_some() || (is_scheduled && !it.is_due));
    verified.into_iter().chain(last(daemon, Check::Restore)).collect()
}

fn last(daemon: &Daemon, check: Check) -> Option<Checked> {
    match check {
        Check::Verify => serde_json::from_str(daemon.membership.state()?.setting(&setting(daemon.shared.cell()))?).ok(),
        Check::Restore => daemon.checks.0.lock().expect(UNPOISONED).clone(),
    }
}

fn setting(cell: CellName) -> String {
    format!("verified/{cell}")
}

/// An operator who has repaired the rows need not wait for the schedule.
pub(crate) async fn repeat_failed_comparison(daemon: &Daemon, cell: CellName) {
    let agreed = daemon.membership.state().unwrap_or_default();
    let last = agreed
        .setting(&setting(cell))
        .and_then(|it| serde_json::from_str::<Checked>(it).ok());
    if let Some(last) = last.filter(|it| it.failure.is_some())
        && let Err(error) = put(daemon, cell, &Checked { is_due: true, ..last }).await
    {
        tracing::warn!(%error, "the comparison that has failed is repeated only at its time");
    }
}

/// A restore can bring a unique value back that another cell has taken since. So the cells are compared once all serve again.
pub(crate) async fn compare_after_restore(daemon: &Daemon) -> Result<(), Error> {
    let due = Checked {
        is_due: true,
        ..Checked::now(Check::Verify, Ok(None))
    };
    put(daemon, CellName::MAIN, &due).await
}

async fn put(daemon: &Daemon, cell: CellName, checked: &Checked) -> Result<(), Error> {
    let text = serde_json::to_string(checked).expect("plain data");
    daemon.membership.put(&setting(cell), Some(&text)).await?;
    daemon.membership.catch_up().await
}

pub(crate) async fn run(daemon: Arc<Daemon>) -> Result<(), Error> {
    let both = async { tokio::join!(compare(&daemon), restore(&daemon)) };
    daemon.shared.shutdown.run_until_cancelled(both).await;
    Ok(())
}

async fn until_due(daemon: &Daemon, check: Check, every: Option<Duration>, may_run: impl Fn() -> bool) {
    let is_due = |last: Checked| {
        let pause = every
            .into_iter()
            .chain(last.failure.as_ref().map(|_| AGAIN_AFTER))
            .min();
        match last.is_due {
            true => are_all_shards_served(daemon),
            false => pause.is_some_and(|pause| last.age() >= pause),
        }
    };
    loop {
        next_tick(TICK).await;
        let is_due = last(daemon, check).map_or(every.is_some(), is_due);
        if is_due && matches!(daemon.shared.server.phase(), Phase::Streaming) && may_run() {
            return;
        }
    }
}

fn are_all_shards_served(daemon: &Daemon) -> bool {
    let served = |it: Overview| {
        it.cells
            .iter()
            .filter_map(Cell::counts)
            .map(|(served, _)| served)
            .sum::<usize>()
    };
    match daemon.moves.overview() {
        Some(overview) => served(overview) == ShardSet::ALL.count(),
        None => !daemon.moves.has_cells(),
    }
}

async fn compare(daemon: &Daemon) {
    let every = daemon.shared.config.checks.verify_every;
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
        failures.note(put(daemon, daemon.shared.cell(), &checked).await);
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
        until_due(daemon, Check::Restore, Some(every), || {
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
