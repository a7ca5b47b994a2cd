//! Applies one transaction piece by piece: a large one, or one that changes the schema.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use synapse_engine_change::Part;
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_context::stream::lock;
use synapse_engine_context::tables::{TableCatalog, exclusions};
use synapse_engine_plan::{Path, Span, Tables};
use synapse_engine_replication::{Decided, MarkerKind};
use synapse_engine_statements::{Replayed, Session, Transaction};
use tokio_util::sync::CancellationToken;

use super::pieces::{Cutter, Piece};
use super::{BatchOptions, BatchResult, Failure, orphans, tables_to_lock};
use crate::applier::Applier;
use crate::feed::{Feed, Next};

/// The state of one attempt. What it has told other tasks ends with it.
struct Attempt<'n> {
    shared: Arc<Shared>,
    first: &'n Next,
    span: Span,
    path: Path,
    result: BatchResult,
    /// Of the rows before the first statement.
    looked: orphans::Looked,
    /// Read when it is first needed.
    ahead: Option<Ahead>,
    jobs: u64,
    refreshes: Refreshes,
}

/// Where a transaction's `REFRESH` statements run. One may read the view of another, so all run in the same way.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Refreshes {
    None,
    InPlace,
    AsJobs,
}

/// What has to be known of a whole transaction.
#[derive(Default)]
struct Ahead {
    /// The statements of CREATE TABLE AS that have not run yet.
    tables: VecDeque<Option<Replayed>>,
    has_statements: bool,
    /// The bodies of its `REFRESH` statements.
    refreshes: Vec<Vec<u8>>,
    /// Schema and name of the tables that it writes after the first of them.
    written_later: BTreeSet<(String, String)>,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        *self.shared.schema.uncommitted.write().expect(UNPOISONED) = None;
        self.shared.schema.work.send_modify(|work| {
            work.replaying = None;
            work.left += self.jobs;
            if self.refreshes == Refreshes::AsJobs {
                work.refresh.add(Instant::now());
            }
        });
    }
}

impl Applier {
    /// Applies the transaction that begins with `first`, in one transaction of the applier.
    pub(super) async fn parts(
        &mut self,
        session: &mut Session,
        first: &Next,
        path: Path,
        decided: &Decided,
        span: Span,
    ) -> Result<(), Failure> {
        let begin = self.begin(MarkerKind::Batch, span, Some(first), decided);
        let mut attempt = Attempt {
            shared: Arc::clone(&self.shared),
            first,
            span,
            path,
            result: BatchResult::default(),
            looked: orphans::Looked::default(),
            ahead: None,
            jobs: 0,
            refreshes: Refreshes::None,
        };
        let mut transaction = session.begin(begin).await?;
        self.keep(&mut transaction, span.origin).await?;
        let copied = self.shared.joining.copied();
        let has_schema = copied.is_some_and(|copied| copied.contain(first.stamp().txn));
        let (mut part, mut cutter) = (first.clone(), Cutter::default());
        loop {
            for piece in cutter.cut(&part, &self.shared.numbers)? {
                if !has_schema || matches!(piece, Piece::Rows(_) | Piece::Settle(_)) {
                    self.piece(&mut transaction, &mut attempt, piece).await?;
                }
            }
            if !matches!(part.part(), Part::Middle(_)) {
                break;
            }
            let feed = self.feed(span.origin);
            part = feed.next_part().await?.ok_or(Failure::PartsEnded)?;
            feed.pass();
        }
        if self.unchanged_keys.is_some() {
            transaction.lower_fences().await?;
        }
        let result = std::mem::take(&mut attempt.result);
        self.commit(
            transaction,
            std::slice::from_ref(first),
            (span.origin, decided.at),
            result,
        )
        .await?;
        self.tell_orphans(attempt.looked);
        Ok(())
    }

    async fn piece(
        &mut self,
        transaction: &mut Transaction<'_>,
        attempt: &mut Attempt<'_>,
        piece: Piece,
    ) -> Result<(), Failure> {
        if matches!(piece, Piece::Ahead | Piece::Refresh(_)) && attempt.ahead.is_none() {
            attempt.ahead = Some(self.read_ahead(attempt.span).await?);
        }
        if let (Piece::Refresh(_), Refreshes::None, Some(ahead)) = (&piece, attempt.refreshes, &attempt.ahead) {
            let is_bound =
                ahead.has_statements || transaction.views_read(&ahead.refreshes, &ahead.written_later).await?;
            attempt.refreshes = if is_bound {
                Refreshes::InPlace
            } else {
                Refreshes::AsJobs
            };
        }
        let ahead = attempt.ahead.as_mut();
        let statement = match piece {
            Piece::Rows(rows) => return self.rows(transaction, attempt, &rows).await,
            Piece::Roles(changes) => return self.roles(transaction, &changes).await,
            Piece::Refresh(refresh) if attempt.refreshes == Refreshes::InPlace => Some(refresh),
            Piece::Job(job) | Piece::Refresh(job) => {
                attempt.jobs = 1;
                let kind = "later".to_owned();
                return self.replay(transaction, &Replayed { kind, ..job }).await;
            }
            Piece::Statement(statement) => Some(statement),
            Piece::Ahead => ahead.and_then(|ahead| ahead.tables.pop_front()).flatten(),
            Piece::Behind(_) => None,
            Piece::Settle(table) => {
                lock(&self.kernel).registers_mut().settle(table);
                None
            }
        };
        let Some(statement) = statement else { return Ok(()) };
        if self.unchanged_keys.is_none() {
            let (gone, first) = (std::mem::take(&mut attempt.result.gone), attempt.first);
            let last = (attempt.span.origin, &first.stamp());
            attempt.looked = self
                .look_for_orphans(transaction, last, std::slice::from_ref(first), gone)
                .await?;
            // Nobody else has written to a fenced table, so its foreign keys have no orphans.
            let fenced = transaction.take_over_gates().await?;
            self.unchanged_keys = Some(Arc::new(self.applying.orphans.keys().apart_from(&fenced)));
            if self.locks_first {
                // This locks their tables. Others see the fences until the commit.
                transaction.lower_fences().await?;
            }
        }
        self.replay(transaction, &statement).await
    }

    async fn replay(&self, transaction: &mut Transaction<'_>, statement: &Replayed) -> Result<(), Failure> {
        let schema = &self.shared.schema;
        schema
            .work
            .send_modify(|work| work.replaying = Some(statement.summary.clone()));
        *schema.uncommitted.write().expect(UNPOISONED) = None;
        Ok(transaction.replay(&schema.key, statement).await?)
    }

    async fn roles(&self, transaction: &mut Transaction<'_>, changes: &Replayed) -> Result<(), Failure> {
        let (key, endpoint) = (&self.shared.schema.key, self.shared.config.endpoint.as_ref());
        let with_passwords = endpoint.is_none_or(|it| it.follow_passwords);
        for why in transaction.replay_roles(key, changes, with_passwords).await? {
            tracing::warn!(
                why,
                hint = "synapsectl schema diff",
                "this node has not taken a peer's change of roles"
            );
        }
        Ok(())
    }

    async fn rows(
        &mut self,
        transaction: &mut Transaction<'_>,
        attempt: &mut Attempt<'_>,
        rows: &Next,
    ) -> Result<(), Failure> {
        if self.unchanged_keys.is_some() {
            self.read_uncommitted(transaction, rows).await?;
        }
        let one = std::slice::from_ref(rows);
        let truncates = tables_to_lock(one, &*self.shared.applier_directory());
        if !truncates.is_empty() {
            transaction.lock_tables(&truncates).await?;
            self.wait_for_barrier().await?;
        }
        let batch = self.plan(one, attempt.path)?;
        let carry = BatchOptions {
            logged: attempt.result.met.logged,
            ..BatchOptions::of(one)
        };
        attempt
            .result
            .and(self.carry_out(transaction, &batch, attempt.span, carry).await?);
        Ok(())
    }

    /// Reads the tables of these rows as the transaction has made them, unless they are known.
    async fn read_uncommitted(&self, transaction: &mut Transaction<'_>, rows: &Next) -> Result<(), Failure> {
        let (shared, relations) = (&self.shared, rows.block.changes.parts().0);
        let known = shared.schema.uncommitted.read().expect(UNPOISONED).clone();
        if known.is_some_and(|known| relations.iter().all(|relation| known.find(relation).is_some())) {
            return Ok(());
        }
        let names: Vec<&str> = relations.iter().map(|relation| relation.name.as_str()).collect();
        let client = transaction.catalog_reader().await?;
        let read = async {
            client
                .batch_execute("SET LOCAL enable_seqscan = on; SET LOCAL enable_hashjoin = on")
                .await?;
            let catalog = synapse_engine_setup::catalog_of(&*client, Some(&names), &exclusions(shared)).await?;
            client
                .batch_execute("RESET enable_seqscan; RESET enable_hashjoin")
                .await?;
            Ok::<_, Error>(TableCatalog::new(catalog, &shared.numbers))
        };
        let directory = Arc::new(read.await?);
        *shared.schema.uncommitted.write().expect(UNPOISONED) = Some(directory);
        Ok(())
    }

    async fn read_ahead(&self, span: Span) -> Result<Ahead, Failure> {
        let after = lock(&self.kernel).frontier().get(span.origin);
        let stop = CancellationToken::new();
        let mut feed = Feed::start(&self.applying, span.origin, after, stop.clone());
        let _stop = stop.drop_guard();
        let (mut cutter, mut ahead) = (Cutter::default(), Ahead::default());
        loop {
            let part = feed.next_part().await?.ok_or(Failure::PartsEnded)?;
            feed.pass();
            if part.stamp().txn.lsn < span.last {
                continue;
            }
            for piece in cutter.cut(&part, &self.shared.numbers)? {
                ahead.has_statements |= matches!(piece, Piece::Statement(_) | Piece::Behind(Some(_)));
                match piece {
                    Piece::Behind(statement) => ahead.tables.push_back(statement),
                    Piece::Refresh(refresh) => ahead.refreshes.push(refresh.body),
                    Piece::Rows(rows) if !ahead.refreshes.is_empty() => {
                        let tables = rows.block.changes_of(rows.at).map(|change| change.relation());
                        ahead
                            .written_later
                            .extend(tables.map(|it| (it.schema.clone(), it.name.clone())));
                    }
                    Piece::Rows(_)
                    | Piece::Settle(_)
                    | Piece::Statement(_)
                    | Piece::Roles(_)
                    | Piece::Job(_)
                    | Piece::Ahead => {}
                }
            }
            if !matches!(part.part(), Part::Middle(_)) {
                return Ok(ahead);
            }
        }
    }
}
