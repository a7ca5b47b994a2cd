//! The tasks for schema changes, and what they report.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_context::error::Error;
use synapse_engine_context::schema::Mode;
use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_context::sql;
use synapse_engine_identity::NodeId;
use synapse_engine_membership::Membership;
use synapse_wal_retry::{Failures, any_error, retry};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_postgres::Client;

use crate::fences::Fences;

/// The pause before something is tried again.
pub(crate) const PAUSE: Duration = Duration::from_millis(250);
/// A turn or a fence that lasts longer is worth a warning.
const LONG: Duration = Duration::from_secs(10);

/// This node's part in schema changes.
#[derive(Debug)]
pub struct Changes {
    pub(crate) shared: Arc<Shared>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) fences: Fences,
    /// A peer has asked about its claim.
    pub(crate) claimed: Notify,
    /// Locked while this node's record of its turn is changed.
    pub(crate) recording: tokio::sync::Mutex<()>,
    pub(crate) asked_to_commit: Notify,
    notes: Mutex<Notes>,
    /// The session for short statements.
    session: Mutex<Option<Arc<Client>>>,
}

/// What the tasks have to tell an operator.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    /// Why the mode is not the wanted one, or how a node that has joined differs.
    pub(crate) mode: Option<String>,
    /// The local transaction that has the turn.
    pub(crate) turn: Option<(Instant, i64)>,
    /// Since when each peer has not answered a turn of this node.
    pub(crate) away: BTreeMap<NodeId, Instant>,
    /// The index that is being built.
    pub(crate) job: Option<(Instant, String)>,
    /// The view that is being refreshed.
    pub(crate) refresh: Option<(Instant, String)>,
    /// What is fenced.
    pub(crate) fenced: Option<(Instant, String)>,
    /// Why that cannot end.
    pub(crate) stuck: Option<String>,
    /// A warning for each view whose contents may differ from a peer's.
    pub(crate) stale: Vec<String>,
    /// Whether the database refuses this daemon's key.
    pub(crate) wrong_key: bool,
    /// The statements that would let the event triggers fire in every session again.
    pub(crate) triggers_off: Option<String>,
}

impl Changes {
    /// With no task running.
    #[must_use]
    pub fn new(shared: Arc<Shared>, membership: Arc<Membership>) -> Self {
        Changes {
            shared,
            membership,
            fences: Fences::default(),
            claimed: Notify::new(),
            recording: tokio::sync::Mutex::default(),
            asked_to_commit: Notify::new(),
            notes: Mutex::default(),
            session: Mutex::default(),
        }
    }

    /// Does this node's part until the daemon stops. Failures are retried.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            tokio::select! {
                () = self.shared.shutdown.cancelled() => {}
                () = keep_running("follow the mode of schema changes", || self.follow_mode()) => {}
                () = keep_running("leave the key in the database", || self.leave_key()) => {}
                () = keep_running("serve schema changes", || self.serve()) => {}
                () = keep_running("settle the turns of peers", || self.settle_turns()) => {}
                () = keep_running("record the end of a turn", || self.end_records()) => {}
                () = keep_running("lower fences", || self.lower_fences()) => {}
                () = keep_running("check the event triggers", || self.watch_triggers()) => {}
                () = keep_running("build the indexes of peers", || self.run_jobs()) => {}
                () = keep_running("refresh views", || self.run_refreshes()) => {}
            }
            self.fences.open_gates().await;
            Ok(())
        })
    }

    /// What is blocked.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        let notes = self.notes();
        let stuck = notes.fenced.as_ref().zip(notes.stuck.as_ref());
        let stuck = stuck.map(|((_, what), why)| format!("{what}, and takes no writes: {why}"));
        let key = notes.wrong_key.then(|| crate::obstacle::WRONG_KEY.to_owned());
        let off = notes.triggers_off.iter().map(|remedy| {
            format!("event triggers are turned off, so schema changes are not replicated; hint: as a superuser run {remedy} Then compare the nodes with `synapsectl schema diff`")
        });
        stuck.into_iter().chain(key).chain(off).collect()
    }

    /// What an operator should know.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let notes = self.notes();
        let turn = notes.turn.filter(|(since, _)| since.elapsed() > LONG).map(|(since, xid)| {
            let seconds = since.elapsed().as_secs();
            format!("transaction {xid} has been changing the schema for {seconds} s, and other schema changes wait; hint: look for it in pg_stat_activity.backend_xid, or in pg_prepared_xacts")
        });
        let fenced = notes
            .fenced
            .as_ref()
            .filter(|(since, _)| since.elapsed() > LONG && notes.stuck.is_none());
        let fenced =
            fenced.map(|(since, what)| format!("{what}: applications have waited for {} s", since.elapsed().as_secs()));
        let job = notes.job.iter().chain(&notes.refresh).filter(|(since, _)| since.elapsed() > LONG).map(|(since, job)| {
            let seconds = since.elapsed().as_secs();
            format!("a peer's `{job}` has run here for {seconds} s, and schema changes wait; hint: to see what blocks it: \
                 SELECT pg_blocking_pids(pid) FROM pg_stat_activity WHERE application_name = 'synapsed job'")
        });
        notes
            .mode
            .iter()
            .chain(&notes.stale)
            .cloned()
            .chain(job)
            .chain(turn)
            .chain(fenced)
            .collect()
    }

    /// Why applications should not begin yet.
    #[must_use]
    pub fn not_ready(&self) -> Option<String> {
        let undecided = self.shared.schema.mode.borrow().is_none();
        undecided.then(|| "the nodes have not agreed yet whether schema changes are replicated".to_owned())
    }

    pub(crate) fn notes(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock().expect(UNPOISONED)
    }

    /// A session that all tasks share. It is not kept in manual mode, where it is seldom needed.
    pub(crate) async fn session(&self) -> Result<Arc<Client>, Error> {
        let kept = self.session.lock().expect(UNPOISONED).clone();
        if let Some(client) = kept.filter(|client| !client.is_closed()) {
            return Ok(client);
        }
        let client = Arc::new(sql::connect(&self.shared, "schema").await?);
        *self.session.lock().expect(UNPOISONED) = Some(Arc::clone(&client));
        self.release_session();
        Ok(client)
    }

    /// In manual mode, the shared session ends with its last user.
    pub(crate) fn release_session(&self) {
        if *self.shared.schema.mode.borrow() == Some(Mode::Manual) {
            *self.session.lock().expect(UNPOISONED) = None;
        }
    }
}

/// Whether the database has the objects for schema changes. After an upgrade an administrator may install them later.
pub(crate) async fn is_installed(client: &Client) -> Result<bool, Error> {
    let sql = "SELECT EXISTS (SELECT FROM pg_event_trigger WHERE evtname = '_synapse_2')";
    Ok(client.query_one(sql, &[]).await?.try_get(0)?)
}

/// A task returns when there may be more to do, so only a failure is followed by a pause.
async fn keep_running<F: Future<Output = Result<(), Error>>>(what: &'static str, task: impl Fn() -> F) {
    loop {
        retry(Failures::to(what), PAUSE, any_error, &task).await.ok();
    }
}
