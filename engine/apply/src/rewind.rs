//! A node whose term as the writer has ended takes back its void commits (`docs/internals/decisions/0023-void-commits.md`).

mod orphans;
mod rows;
mod slices;
mod tail;

use std::sync::Arc;
use std::time::Duration;

use synapse_engine_change::Part;
use synapse_engine_context::error::Error;
use synapse_engine_context::provisional::{OwnTerm, UndoStep, Voided, committing};
use synapse_engine_context::shared::Shared;
use synapse_engine_context::stream::lock;
use synapse_engine_context::{captured, parts};
use synapse_engine_identity::{KeyHash, RowId};
use synapse_engine_plan::Span;
use synapse_engine_plan::undo::Undo;
use synapse_engine_replication::{Decided, MarkerKind};
use synapse_engine_statements::{Begin, Session, Transaction};
use synapse_wal_retry::{Failures, Schedule};
use synapse_wal_types::{Lsn, Xid};
use tokio::time::{Instant, sleep, timeout};

use crate::applier::Applier;
use crate::batch::{Failure, as_json};
use crate::orphans::Keys;
use orphans::Suspects;
use slices::Slices;
use tail::{Survey, Tail, impossible};

/// Whether the rows were taken back before a crash. And an id far ahead, which lets every row pass the guard.
const BEFORE: &str = "SELECT EXISTS (SELECT FROM synapse.voided WHERE origin = $1 AND lsn = $2::text::pg_lsn), \
    greatest((pg_snapshot_xmax(pg_current_snapshot())::text::int8 + 1000000) % 4294967296, 3)::oid";
/// The rivals of a discarded row stay until the applier has looked at them.
const DISCARDED: &str = "SELECT table_schema, table_name, encode(row_id, 'hex') FROM synapse.rivals \
    EXCEPT SELECT table_schema, table_name, encode(row_id, 'hex') FROM synapse.displaced";
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long a step may wait before `status` says why.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

impl Applier {
    /// Waits until the database shows no row of a void commit. Returns whether rows were taken back: the registers are
    /// outdated then.
    pub(crate) async fn leave_doubt(&mut self) -> Result<bool, Error> {
        let (shared, began, mut rewound) = (Arc::clone(&self.shared), Instant::now(), false);
        let say = |why| say(&shared, why);
        let mut failures = Failures::to("undo void commits");
        while let Some(term) = shared.state().term.filter(|_| shared.is_in_doubt()) {
            let step = {
                let fates = shared.fates.borrow();
                term.next(fates.epoch, fates.terms().end(shared.me, term.epoch))
            };
            let done = match step {
                UndoStep::Wait => {
                    say((began.elapsed() > STEP_TIMEOUT)
                        .then(|| "it waits for a quorum or a new writer to decide on them".to_owned()));
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
                UndoStep::Close => self.close_term(term.epoch).await.map(|()| false).map_err(Failure::from),
                UndoStep::Undo(end) => self.end_term(term.epoch, end).await,
            };
            match done {
                Ok(any) => rewound = any,
                Err(failure) if self.catalog.is_closed() || self.sessions.values().any(Session::is_closed) => {
                    return Err(failure.into_error());
                }
                Err(failure) => {
                    say(Some(failure.to_string()));
                    failures.add(&failure);
                    sleep(RETRY_DELAY).await;
                }
            }
        }
        say(None);
        shared.wake_applier();
        Ok(rewound)
    }

    /// Notes that no row is ahead of this node any more.
    pub(crate) fn pass_fetched(&self) -> Result<(), Error> {
        let fetched = self.shared.state().fetched_up_to.clone();
        if fetched.is_some_and(|position| lock(&self.kernel).has_applied(&position)) {
            self.shared.change_state(|state| state.fetched_up_to = None)?;
        }
        Ok(())
    }

    async fn close_term(&self, epoch: u64) -> Result<(), Error> {
        self.until_committed().await?;
        parts::roll_back_all(&self.shared, &self.catalog).await?;
        self.until_journalled().await?;
        self.shared
            .change_state(|state| state.term = Some(OwnTerm { epoch, marks: false }))
    }

    async fn end_term(&mut self, epoch: u64, end: Lsn) -> Result<bool, Failure> {
        let shared = Arc::clone(&self.shared);
        self.until_journalled().await?;
        // The last member has the only rows that there are.
        let stands_until = if shared.members().count() > 1 { end } else { Lsn::MAX };
        parts::end_carried(
            &shared,
            &self.catalog,
            &tail::void_ids(&shared, epoch, stands_until).await?,
        )
        .await?;
        self.applying.refresh(&mut self.catalog).await?;
        let survey = Survey::of(self.tail(epoch, end).await?).await?;
        let Some((first, last)) = survey.span.filter(|_| shared.members().count() > 1) else {
            shared.change_state(|state| state.term = None)?;
            return Ok(false);
        };
        let void = Voided {
            origin: shared.me,
            epoch,
            first,
            last,
        };
        let through = self.sessions.keys().next().copied().unwrap_or(shared.me);
        let mut session = self.take_session(through)?;
        session.forget_tables();
        let done = self.take_back(&mut session, void, end, &survey).await;
        self.sessions.insert(through, session);
        done.inspect_err(|failure| _ = self.pauses_domain_checks(failure))?;
        captured::flush(&self.catalog).await?;
        shared.note_void(void)?;
        tracing::warn!(
            commits = survey.commits,
            epoch,
            "undid commits that had reached no quorum; synapse.voided has them"
        );
        Ok(true)
    }

    async fn tail(&self, epoch: u64, end: Lsn) -> Result<Tail<'_>, Error> {
        let carried = parts::carried(&self.catalog).await?.into_values().collect();
        Tail::new(&self.shared, epoch, end, carried)
    }

    /// The gate is shut, but a commit may have passed it before.
    async fn until_committed(&self) -> Result<(), Error> {
        let mut schedule = Schedule::every(POLL_INTERVAL).within(STEP_TIMEOUT);
        while let Some(pid) = committing(&self.catalog).await? {
            if !schedule.wait().await {
                return Err(Error::TryAgain(format!(
                    "process {pid} is still committing; hint: SELECT pg_terminate_backend({pid})"
                )));
            }
        }
        Ok(())
    }

    /// Waits until all that has committed is in the journal, and is not read from the stream again.
    async fn until_journalled(&self) -> Result<(), Error> {
        let (at, mut confirmed) = (
            captured::flush(&self.catalog).await?,
            self.shared.stream.confirmed.subscribe(),
        );
        match timeout(STEP_TIMEOUT, confirmed.wait_for(|confirmed| *confirmed >= at)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(Error::TryAgain("capture is behind, or the journal is full".to_owned())),
        }
    }

    async fn take_back(&self, session: &mut Session, void: Voided, end: Lsn, survey: &Survey) -> Result<(), Failure> {
        let (shared, origin, first, last) = (&self.shared, void.origin, void.first, void.last);
        let before = self
            .catalog
            .query_one(BEFORE, &[&origin.to_string(), &first.to_string()])
            .await
            .map_err(Error::from)?;
        if before.get(0) {
            return Ok(());
        }
        let decided = {
            let kernel = lock(&self.kernel);
            let state = kernel.stamper().state();
            Decided {
                at: state.captured,
                horizon: Some(Xid(before.get(1))),
                epoch: state.epoch,
            }
        };
        // The marker of a re-check keeps the transaction from the peers, and moves no position.
        let kind = MarkerKind::Recheck { of: Lsn::ZERO };
        let begin = Begin {
            commit_ts: synapse_engine_context::clock::now(),
            ..self.begin(kind, Span { origin, first, last }, None, &decided)
        };
        let tables = Vec::from_iter(survey.tables.values().cloned());
        let mut transaction = session.begin(begin).await?;
        transaction.lock_tables(&tables).await?;
        // Others may have written these rows until now.
        self.until_journalled().await?;
        let (mut tail, mut slices) = (self.tail(void.epoch, end).await?, Slices::new(shared, survey));
        while let Some((next, is_void)) = tail.next().await? {
            if is_void && matches!(next.part(), Part::Whole | Part::Middle(0)) {
                let at = next.block.transactions[next.at].commit_ts;
                transaction.void(next.stamp().txn, at, &as_json(&next)).await?;
            }
            slices.push(&next, is_void)?;
        }
        self.undo(&mut transaction, &mut slices).await?;
        transaction.commit().await?;
        if slices.later > 0 {
            tracing::warn!(
                changes = slices.later,
                "later changes on this node may rest on rows that were undone; when it has caught up, run `synapsectl verify` and `synapsectl conflict list`"
            );
        }
        self.applying.orphans.noted();
        Ok(())
    }

    /// Writes what the rows are without the void commits.
    async fn undo(&self, transaction: &mut Transaction<'_>, slices: &mut Slices<'_>) -> Result<(), Failure> {
        // Only a later write can have left an orphan.
        let keys = match slices.later {
            0 => Keys::default(),
            _ => crate::orphans::read(&self.catalog).await?,
        };
        let (mut suspects, count) = (Suspects::new(&keys), slices.count());
        let (discarded, position) = (self.discarded().await?, lock(&self.kernel).position_for_undo());
        let progress = |done: u32| {
            let percent = 50 * u64::from(done) / u64::from(count);
            if count > 1 {
                say(
                    &self.shared,
                    Some(format!("it has undone {percent} % of a large commit")),
                );
            }
        };
        for index in 0..count {
            progress(index);
            let undo = slices.undo(index, &self.kernel).await?;
            require_none_of(&discarded, &undo)?;
            for touched in undo.tables.values() {
                suspects.referred_to(transaction, touched).await?;
                rows::clear(transaction, touched).await?;
            }
        }
        for index in 0..count {
            progress(count + index);
            let undo = slices.undo(index, &self.kernel).await?;
            for touched in undo.tables.values() {
                rows::restore(transaction, touched, &self.shared, &position).await?;
                suspects.referring(transaction, touched).await?;
            }
        }
        suspects.note(transaction).await
    }

    /// The displaced rows that were discarded, and whose rivals are still noted.
    async fn discarded(&self) -> Result<Vec<RowId>, Error> {
        let (directory, found) = (self.shared.directory(), self.catalog.query(DISCARDED, &[]).await?);
        let row = |found: &tokio_postgres::Row| {
            let table = directory.get(found.get(0), found.get(1))?.id;
            let key = KeyHash::from_hex(found.get(2))?;
            Some(RowId { table, key })
        };
        Ok(found.iter().filter_map(row).collect())
    }
}

/// The journal has the delete of a displaced row as an ordinary one, and nothing of its place among its rivals.
fn require_none_of(discarded: &[RowId], undo: &Undo) -> Result<(), Error> {
    let is_touched = |row: &RowId| undo.tables.get(&row.table).is_some_and(|it| it.rows.contains_key(row));
    if discarded.iter().any(is_touched) {
        return Err(impossible("one of them has changed or truncated synapse.displaced"));
    }
    Ok(())
}

/// Tells `status` why this node applies nothing.
fn say(shared: &Shared, why: Option<String>) {
    let fates = &shared.fates;
    fates.send_if_modified(|fates| std::mem::replace(&mut fates.rewinding, why) != fates.rewinding);
}
