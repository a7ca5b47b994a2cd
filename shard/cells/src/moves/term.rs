//! Gives the protocol of moves this cell's servers, for one term of its writer. Nothing is decided here.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use synapse_engine_compare::wait::applied_everywhere;
use synapse_engine_identity::CellName;
use synapse_engine_writer::Tenure;
use synapse_shard_map::{Error as MoveError, Host, Placement, Reply, Request, ShardSet, Stage, Version};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::loans::borrower::CellBorrower;
use crate::members::{Awaited, settle};
use crate::messages::OfWriter;
use crate::moves::stream::Stream;
use crate::moves::window::Window;
use crate::node::Node;
use crate::placement;
use crate::status::Progress;
use crate::tables::changes::Rows;
use crate::tables::{Tables, rows};

/// Outside of a pause, a member first waits this long, and then for as long as all waits before. In between the status says for what.
const WAIT_MIN: Duration = Duration::from_secs(1);
/// No wait begins after this time.
const WAITS_MAX: Duration = Duration::from_secs(300);
/// A digest reads whole tables. The link to a node that is lost ends much sooner.
const STEP_MAX: Duration = Duration::from_secs(24 * 3_600);
/// How long the other cell may take to say how far it has come.
const STAGE_MAX: Duration = Duration::from_secs(10);
/// How long a move waits for a writer to end its branches. That takes milliseconds if their deciding cells answer.
const INHERITED_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
const OPEN_BRANCHES: &str = "SELECT id FROM synapse.distributed_transactions WHERE coalesce(id = ANY ($1), true)";
/// One transaction deletes so many rows. The cell's other commits wait while capture reads it.
const DELETE_ROWS: u32 = 500;
/// It looks for them on so many pages, because it holds a snapshot and a lock on the placement.
const DELETE_PAGES: u32 = 8_192;
/// After so many transactions of a copy or a deletion, peers get this long to apply them.
const PACE: (u32, Duration) = (128, Duration::from_secs(2));

/// Why a step of a move has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StepError {
    #[error(transparent)]
    Refused(#[from] MoveError),
    /// A server or a link has failed. What was asked for may still happen.
    #[error("in cell {0}: {1}")]
    InCell(CellName, Box<Error>),
}

impl StepError {
    pub(super) fn naming_cell(self) -> Error {
        match self {
            StepError::Refused(why) => Error::Move(why),
            StepError::InCell(cell, error) => Error::InCell(cell, error),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Term {
    pub(super) node: Arc<Node>,
    pub(super) tenure: Tenure,
    borrower: Arc<CellBorrower>,
    pub(super) progress: watch::Sender<Progress>,
    /// Since when shards of this cell take no writes.
    pub(super) closed: watch::Sender<Option<Instant>>,
    /// The tables of the move that this cell receives, and how many pieces of its copy it has written.
    receiving: Mutex<Option<(Version, Tables, u32)>>,
    /// That of the move that this cell sends, and when its copy began.
    sending: watch::Sender<(Window, Instant)>,
}

impl Term {
    pub(crate) fn new(node: Arc<Node>, tenure: Tenure, borrower: Arc<CellBorrower>) -> Self {
        Term {
            node,
            tenure,
            borrower,
            progress: watch::Sender::default(),
            closed: watch::Sender::default(),
            receiving: Mutex::default(),
            sending: watch::Sender::new((Window::new(Duration::ZERO), Instant::now())),
        }
    }

    fn here<T>(&self, outcome: Result<T, Error>) -> Result<T, StepError> {
        outcome.map_err(|error| StepError::InCell(self.node.shared.cell(), Box::new(error)))
    }

    fn doing(&self, what: &str) {
        self.progress
            .send_modify(|progress| progress.doing = Some(what.to_owned()));
    }

    /// Waits for as long as transactions may reasonably take.
    async fn settle(&self, awaited: Awaited) -> Result<(), Error> {
        let began = Instant::now();
        loop {
            let what = settle(&self.node, awaited, began.elapsed().max(WAIT_MIN)).await?;
            self.progress.send_modify(|progress| {
                if let Some(what) = what.as_ref().filter(|_| what != progress.waits_for) {
                    tracing::info!("a move of shards waits for {what}");
                }
                progress.waits_for.clone_from(&what);
            });
            match what {
                None => return Ok(()),
                Some(what) if began.elapsed() > WAITS_MAX => {
                    return Err(Error::WaitedTooLong(what));
                }
                Some(_) => tokio::time::sleep(WAIT_MIN).await,
            }
        }
    }

    /// A transaction that keeps the placement at this version, and the shards that move.
    async fn begin(&self, version: Version) -> Result<(Client, ShardSet), Error> {
        let session = self.node.session().await?;
        let mark = synapse_engine_context::feeds::mark_move(&self.node.shared);
        session.batch_execute(&format!("BEGIN; {mark}")).await?;
        let shards = placement::hold(&session, version).await?;
        let over = || Error::Move(MoveError::Over(self.node.shared.cell()));
        Ok((session, shards.ok_or_else(over)?))
    }

    async fn commit(&self, session: Client) -> Result<(), Error> {
        self.tenure.commit(&session).await?;
        self.node.keep(session);
        Ok(())
    }

    /// A peer that is down does not hold it up for long: the next step that needs every member finds that.
    async fn pace(&self, transactions: &mut u32) {
        *transactions += 1;
        if transactions.is_multiple_of(PACE.0) {
            applied_everywhere(&self.node.shared, self.node.shared.me.node, PACE.1).await;
        }
    }

    async fn replace_placement(&self, version: Version, new: &Placement) -> Result<bool, Error> {
        let session = self.node.session().await?;
        session.batch_execute("BEGIN").await?;
        if !placement::replace(&session, version, new).await? {
            return Ok(false);
        }
        let (began, stage) = (Instant::now(), new.moving.map(|(_, stage)| stage));
        self.commit(session).await?;
        self.node.writer.cell.note_placement(*new);
        match stage {
            _ if new.version == version => {}
            Some(Stage::Closed) => drop(self.closed.send_replace(Some(began))),
            Some(Stage::Given | Stage::Receiving) => {}
            Some(Stage::Sending) => drop(self.closed.send_replace(None)),
            Some(Stage::Discarding) | None => {
                let clear = |progress: &mut Progress| {
                    (progress.doing, progress.waits_for, progress.problem) = (None, None, None)
                };
                self.progress.send_modify(clear);
            }
        }
        Ok(true)
    }

    async fn ask_other(&self, cell: CellName, request: Request<Rows>) -> Result<Reply, Error> {
        let (compares, patience) = match request {
            Request::Begin(_) | Request::Verify(..) => (true, STEP_MAX),
            Request::Write(..) => (false, STEP_MAX),
            Request::Take(_) | Request::Stage(_) => (false, STAGE_MAX),
        };
        let definitions = match compares {
            true => Some(Tables::of_cell(&self.node, ShardSet::ALL).await?.definitions()),
            false => None,
        };
        let is_copy = matches!(&request, Request::Write(_, rows) if rows.is_copy);
        let (pieces, sent) = (self.sending.borrow().0.pieces, Instant::now());
        let step = OfWriter::Step(request, definitions);
        let reply = self.node.ask_writer(cell, step, patience).await?;
        if is_copy {
            self.sending
                .send_modify(|(window, _)| window.note(pieces, sent.elapsed()));
        }
        Ok(reply)
    }

    /// A cell without regions gets one piece at a time, as version 0.2.0 expects.
    async fn begin_copy(&self) -> Result<(), StepError> {
        let (membership, now) = (&self.node.membership, self.placement().await?);
        let (state, target) = (
            membership.state().unwrap_or_default(),
            now.moving.map(|(it, _)| it.target),
        );
        let members = state.origins().filter(|it| state.cell_of(it.node) == target);
        let farthest = members.filter_map(|it| membership.round_trips.to(it.node)).max();
        self.sending
            .send_replace((Window::new(farthest.unwrap_or_default()), Instant::now()));
        self.doing("copying");
        Ok(())
    }

    async fn catch_up(&self, stream: &mut Stream) -> Result<(), Error> {
        // A pause would not outlast a member that lags, or a long transaction. So these are awaited before it.
        if self.closed.borrow().is_none() {
            self.doing("catching up");
            let now = placement::read(&self.node).await?;
            let shards = now.moving.map_or(ShardSet::EMPTY, |(ongoing, _)| ongoing.shards);
            self.settle(Awaited::Writers(shards, Version(0))).await?;
        }
        stream.extend(&self.node).await
    }

    async fn write_rows(&self, version: Version, rows: Rows) -> Result<(), Error> {
        let mut receiving = self.receiving.lock().await;
        if let Some((.., pieces)) = receiving.as_mut().filter(|(of, ..)| *of == version && rows.is_copy) {
            self.pace(pieces).await;
        }
        let (session, shards) = self.begin(version).await?;
        let known = match receiving.take().filter(|(of, ..)| *of == version) {
            Some(known) => known,
            None => (version, Tables::of_cell(&self.node, shards).await?, 0),
        };
        let ((_, tables, _), is_copy) = (receiving.insert(known), rows.is_copy);
        rows::write(&session, tables, rows).await?;
        // The next piece of a copy is written while this one waits for its quorum.
        let _in_order = (!is_copy).then_some(receiving);
        self.commit(session).await
    }

    async fn digest_rows(&self, shards: ShardSet) -> Result<u128, Error> {
        let (tables, session) = (Tables::of_cell(&self.node, shards).await?, self.node.session().await?);
        session.batch_execute("BEGIN READ ONLY").await?;
        tables.digest(&session).await
    }

    /// One pass over all tables.
    async fn delete_rows(&self, version: Version, shards: ShardSet) -> Result<bool, Error> {
        self.doing("deleting rows");
        // A source that has missed the target's last answer has not failed.
        self.progress.send_modify(|progress| progress.failure = None);
        let (mut has_found, mut transactions) = (false, 0);
        for table in Tables::of_cell(&self.node, shards).await?.0.values() {
            let pages = table.pages(&self.node).await?;
            has_found |= pages.is_some();
            let mut page = 0;
            while page < pages.unwrap_or(0) {
                let (session, _) = self.begin(version).await?;
                let next = page..page.saturating_add(DELETE_PAGES);
                page = table.rows.delete_on(&session, next, DELETE_ROWS).await?;
                self.commit(session).await?;
                self.pace(&mut transactions).await;
            }
        }
        Ok(has_found)
    }
}

fn note_wait_for(branches: usize) {
    if branches > 0 {
        tracing::info!(parts = branches, "a move waits for an open part");
    }
}

impl Host for Term {
    type Error = StepError;
    type Rows = Rows;
    type Stream = Stream;

    async fn placement(&self) -> Result<Placement, StepError> {
        self.here(placement::read(&self.node).await)
    }

    async fn replace(&self, version: Version, new: &Placement) -> Result<(), StepError> {
        let replaced = self.here(self.replace_placement(version, new).await)?;
        replaced.then_some(()).ok_or(MoveError::Over(new.cell).into())
    }

    async fn ask(&self, cell: CellName, request: Request<Rows>) -> Result<Reply, StepError> {
        let reply = self.ask_other(cell, request).await;
        reply.map_err(|error| StepError::InCell(cell, Box::new(error)))
    }

    fn round_trip(&self) -> Duration {
        self.node.membership.round_trips.longest()
    }

    fn has_room(&self, on_the_way: usize, next: &Rows) -> bool {
        self.sending.borrow().0.has_room(on_the_way, next.bytes)
    }

    async fn await_inherited_branches(&self) -> Result<(), StepError> {
        if self.tenure.until_open().now_or_never().is_none() {
            let open = self
                .node
                .read(OPEN_BRANCHES, &[(&None::<Vec<i64>>, Type::INT8_ARRAY)])
                .await;
            note_wait_for(self.here(open)?.len());
        }
        let opened = timeout(INHERITED_MAX, self.tenure.until_open()).await;
        self.here(opened.map_err(|_| Error::InheritedBranch))
    }

    async fn await_open_branches(&self) -> Result<(), StepError> {
        let ended = async {
            let mut open = None::<Vec<i64>>;
            while open.as_ref().is_none_or(|ids| !ids.is_empty()) {
                if open.is_some() {
                    sleep(POLL_INTERVAL).await;
                }
                let rows = self.node.read(OPEN_BRANCHES, &[(&open, Type::INT8_ARRAY)]).await?;
                if open.is_none() {
                    note_wait_for(rows.len());
                }
                open = Some(rows.iter().map(|row| row.get(0)).collect());
            }
            Ok(())
        };
        self.here(timeout(INHERITED_MAX, ended).await.unwrap_or(Err(Error::BranchOpen)))
    }

    async fn await_readers(&self) -> Result<(), StepError> {
        let version = self.placement().await?.version;
        self.here(self.settle(Awaited::Readers(version)).await)
    }

    async fn drain(&self, version: Version, shards: ShardSet, limit: Duration) -> Result<bool, StepError> {
        self.doing("switching");
        let what = self.here(settle(&self.node, Awaited::Writers(shards, version), limit).await)?;
        if let Some(what) = &what {
            tracing::info!("shards take writes again, because the move has to wait for {what}");
        }
        Ok(what.is_none())
    }

    async fn skip_ids(&self) -> Result<(), StepError> {
        self.here(crate::loans::skip_own_ids(&self.node).await)
    }

    async fn report_ids(&self) -> Result<(), StepError> {
        self.here(self.borrower.before_giving().await)
    }

    async fn renew_ids(&self) -> Result<(), StepError> {
        self.here(self.borrower.before_taking().await)
    }

    /// A schema change that has begun before the move is among the readers.
    async fn open(&self, shards: ShardSet) -> Result<Stream, StepError> {
        self.await_readers().await?;
        self.doing("waiting for open transactions, to take a snapshot");
        let stream = self.here(Stream::open(&self.node, shards).await)?;
        self.begin_copy().await?;
        Ok(stream)
    }

    async fn read(&self, stream: &mut Stream) -> Result<Option<Rows>, StepError> {
        let rows = self.here(stream.read().await)?;
        let bytes = rows.as_ref().map_or(0, |rows| rows.bytes as u64);
        self.progress.send_modify(|progress| progress.bytes += bytes);
        Ok(rows)
    }

    async fn extend(&self, stream: &mut Stream) -> Result<(), StepError> {
        self.here(self.catch_up(stream).await)
    }

    async fn extend_with_digest(&self, stream: &mut Stream) -> Result<u128, StepError> {
        let ((window, began), bytes) = (*self.sending.borrow(), self.progress.borrow().bytes);
        let (took_ms, pieces_at_once) = (began.elapsed().as_millis(), window.widest);
        tracing::info!(bytes, took_ms, pieces_at_once, "a move has copied its rows");
        stream.fit_changes(window.pieces);
        self.doing("verifying");
        self.here(stream.extend_with_digest(&self.node).await)
    }

    async fn write(&self, version: Version, rows: Rows) -> Result<(), StepError> {
        self.here(self.write_rows(version, rows).await)
    }

    async fn digest(&self, shards: ShardSet) -> Result<u128, StepError> {
        self.here(self.digest_rows(shards).await)
    }

    async fn delete(&self, version: Version, shards: ShardSet) -> Result<bool, StepError> {
        self.here(self.delete_rows(version, shards).await)
    }
}
