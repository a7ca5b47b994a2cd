//! The writer of another cell than `main` answers its sessions that need numbers, and keeps its spare ones.

mod host;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synapse_engine_cluster::LeaseName;
use synapse_engine_context::idle::{Changes, next_tick};
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_context::sql;
use synapse_engine_identity::CellName;
use synapse_engine_writer::Tenure;
use synapse_shard_map::{Block, Borrower, Need, Pace, Reached, Recall, Returned, Want};
use synapse_wal_retry::Failures;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Row};

use self::host::Host;
use super::lender::{block, spare};
use crate::error::Error;
use crate::node::Node;

const RETRY_DELAY: Duration = Duration::from_millis(250);
/// How often it looks whether the spare numbers are due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// They are compared with those of `main` at least so often.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);
/// After a failure `main` is not asked for so long, so that statements do not wait for it each time.
const PAUSE: Duration = Duration::from_secs(1);
/// A sequence that has had no loan for so long is slow again.
const PACE_KEPT_FOR: Duration = Duration::from_secs(10);
/// Changes with the sequences that should have spare numbers.
const SEQUENCES: &str = "SELECT concat_ws(' ', count(*), sum(sequence::oid::int8), (SELECT count(*) FROM synapse.kinds), \
    (SELECT count(*) FROM synapse.nameless_spares)) FROM synapse.reserved WHERE state = 'borrowed'";

/// The loans of one term.
#[derive(Debug)]
pub(crate) struct CellBorrower {
    node: Arc<Node>,
    tenure: Tenure,
    rules: Borrower<String>,
    spares_due: Notify,
    /// When `main` has last failed to lend, and why. It is cleared when `main` answers.
    failure: Mutex<Option<(Instant, String)>>,
}

/// For each sequence: its pace, and when and where it stood at its last loan.
type Paces = HashMap<String, (Pace, Instant, i64)>;

impl CellBorrower {
    pub(crate) fn new(node: Arc<Node>, tenure: Tenure) -> Self {
        CellBorrower {
            node,
            tenure,
            rules: Borrower::default(),
            spares_due: Notify::new(),
            failure: Mutex::default(),
        }
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let (_, why) = self.failure.lock().expect(UNPOISONED).clone()?;
        Some(format!(
            "this cell gives its spare ids, because main does not lend any; inserts wait when these are used up: {why}"
        ))
    }

    pub(crate) async fn run(&self) {
        while !self.borrows() {
            next_tick(RETRY_DELAY).await;
        }
        let serve = async {
            let mut failures = Failures::to("get the numbers of sequences from main").if_lasting();
            loop {
                failures.note(self.serve().await);
                sleep(RETRY_DELAY).await;
            }
        };
        tokio::join!(serve, self.keep_spares());
    }

    fn borrows(&self) -> bool {
        self.node.writer.loans.are_made() && !self.node.shared.cell().is_main()
    }

    /// A term may be asked before the node has noticed that.
    async fn surely_borrows(&self) -> Result<bool, Error> {
        Ok(!self.node.shared.cell().is_main() && super::lends(&self.node).await? == Some(true))
    }

    pub(crate) async fn give_back(&self, recalls: &[Recall<String>]) -> Result<Vec<Returned>, Error> {
        let returned = self.rules.give_back(&Host::of(self), recalls).await;
        self.spares_due.notify_one();
        returned
    }

    pub(crate) async fn before_giving(&self) -> Result<(), Error> {
        if !self.surely_borrows().await? {
            return Ok(());
        }
        self.rules.before_giving(&Host::of(self)).await
    }

    pub(crate) async fn before_taking(&self) -> Result<(), Error> {
        if !self.surely_borrows().await? {
            return Ok(());
        }
        let done = self.rules.before_taking(&Host::of(self)).await;
        self.spares_due.notify_one();
        done
    }

    /// Runs until a session fails.
    async fn serve(&self) -> Result<(), Error> {
        let (bell, mut paces) = (sql::connect(&self.node.shared, "loans").await?, Paces::new());
        let session = self.node.session().await?;
        // A new term takes no block over, so these commits need not last.
        session.batch_execute("SET synchronous_commit = off").await?;
        let (wait, read) = (
            bell.prepare("SELECT synapse.await_borrowers()").await?,
            session.prepare("SELECT * FROM synapse.loan_requests()").await?,
        );
        loop {
            let ticket: Option<i64> = match bell.query_one(&wait, &[]).await {
                Err(error) if error.code() == Some(&SqlState::QUERY_CANCELED) => continue,
                row => row?.try_get(0)?,
            };
            paces.retain(|_, (_, at, _)| at.elapsed() < PACE_KEPT_FOR);
            if let Some(ticket) = ticket {
                let requests = self
                    .node
                    .briefly(async { Ok(session.query(&read, &[]).await?) })
                    .await?;
                self.answer(&session, ticket, &requests, &mut paces).await?;
            }
        }
    }

    async fn answer(&self, session: &Client, ticket: i64, requests: &[Row], paces: &mut Paces) -> Result<(), Error> {
        let since: Option<&str> = requests.first().map(|row| row.try_get("asked_at")).transpose()?;
        let (mut needs, mut with_snapshot) = (Vec::new(), None);
        for row in requests {
            needs.extend(need(row, paces)?);
            if let Some(of_main) = row.try_get::<_, Option<bool>>("with_snapshot")? {
                with_snapshot = Some((row.try_get::<_, &str>("name")?, of_main));
            }
        }
        let host = Host {
            serving: since.map(|since| (session, since)),
            ..Host::of(self)
        };
        if let Reached::No(error) = self.rules.serve(&host, needs).await? {
            tracing::debug!(%error, "main does not lend numbers");
            self.spares_due.notify_one();
        }
        let (name, of_main) = with_snapshot.unzip();
        let parameters = [
            (&ticket as _, Type::INT8),
            (&name as _, Type::TEXT),
            (&of_main as _, Type::BOOL),
            (&since as _, Type::TEXT),
        ];
        let sql = "SELECT synapse.answer_borrowers($1, $2, $3, $4::timestamptz)";
        session.execute_typed(sql, &parameters).await?;
        Ok(())
    }

    /// They are due after a recall, a schema change, a move, and a new term in `main`.
    async fn keep_spares(&self) {
        let mut failures = Failures::to("get spare numbers of sequences from main").if_lasting();
        let (mut changes, mut sequences) = (Changes::default(), String::new());
        let (mut renewed, mut renewed_at) = (None, Instant::now());
        loop {
            let renew = async {
                if changes.are_possible(&self.node.shared) {
                    sequences = self.node.value(SEQUENCES, &[]).await?;
                }
                let agreed = self.node.membership.state().unwrap_or_default();
                let lender = agreed.lease(&LeaseName::writer(CellName::MAIN)).map(|it| it.epoch);
                let now = Some((lender, sequences.clone()));
                if renewed.take() != now || renewed_at.elapsed() > RENEWAL_INTERVAL {
                    while !self.rules.renew_spares(&Host::of(self)).await? {}
                    self.failure.lock().expect(UNPOISONED).take();
                    renewed_at = Instant::now();
                }
                renewed = now;
                Ok::<_, Error>(())
            };
            if failures.note(renew.await).is_none() {
                changes.expect();
                sleep(RETRY_DELAY).await;
                continue;
            }
            tokio::select! {
                () = self.spares_due.notified() => renewed = None,
                () = next_tick(POLL_INTERVAL) => {}
            }
        }
    }

    /// Why `main` is not to be asked now.
    fn recent_failure(&self) -> Option<String> {
        let failure = self.failure.lock().expect(UNPOISONED).clone();
        failure.filter(|(at, _)| at.elapsed() < PAUSE).map(|(_, why)| why)
    }
}

/// `None` if the present block has enough.
fn need(row: &Row, paces: &mut Paces) -> Result<Option<Need<String>>, Error> {
    let number = |name| row.try_get::<_, i64>(name);
    let (name, step, at): (String, _, _) = (row.try_get("name")?, number("step")?, number("at")?);
    let (needed, drawn, floor) = (
        number("count")?,
        number("drawn")?,
        row.try_get::<_, Option<i64>>("floor")?,
    );
    let (held, is_exact) = (block(row, 6)?, row.try_get::<_, bool>("is_exact")?);
    let of_main = row.try_get::<_, Option<i64>>("of_main")?;
    let ahead = |count: i64| at.saturating_add((count - drawn).max(0).saturating_mul(step));
    // A session that has drawn before this block has to draw again.
    let has_enough = held.is_some_and(|held| at.saturating_add(needed.saturating_mul(step)) <= held.upto);
    if has_enough && of_main.is_none() && row.try_get("is_fresh")? {
        return Ok(None);
    }
    let mut count = needed;
    if !is_exact && of_main.is_none() {
        let (pace, last, from) = paces
            .entry(name.clone())
            .or_insert_with(|| (Pace::default(), Instant::now(), at));
        let used = held.map_or(0, |held| at.min(held.upto).saturating_sub(held.after.max(*from)) / step);
        let paced = pace.count(needed.unsigned_abs(), used.max(0).unsigned_abs(), last.elapsed());
        (count, *last) = (i64::try_from(paced).unwrap_or(i64::MAX), Instant::now());
        *from = held.map_or(i64::MIN, |held| at.min(held.upto));
    }
    let extension = held.map(|held| Block {
        after: held.upto,
        upto: ahead(count).max(held.upto),
    });
    Ok(Some(Need {
        want: Want {
            name,
            count,
            extension,
            floor: floor.filter(|floor| *floor > i64::MIN),
        },
        step,
        is_exact,
        spare: spare(row, 10)?,
        of_main: of_main.unwrap_or(0),
        given: row.try_get("given")?,
    }))
}
