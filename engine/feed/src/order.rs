//! Runs the sequencer on the writer of `main`, for one term. Nothing is decided here.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use synapse_engine_context::clock;
use synapse_engine_context::idle::next_tick;
use synapse_engine_identity::{CellName, Origin, VersionVector};
use synapse_engine_writer::Tenure;
use synapse_shard_feed::{Host, Look, Round, Sequencer, Summaries};
use synapse_wal_retry::Failures;
use synapse_wal_types::Lsn;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::error::Error;
use crate::member::{Question, Range};
use crate::node::{ANSWER_MAX, Node};
use crate::store::Store;

/// The pause between two rounds while a consumer reads. Each round is a commit.
const PAUSE: Duration = Duration::from_millis(50);
/// The pause otherwise. Rounds go on, so that lag is known, and so that a cell is read before it can be removed.
const PAUSE_UNREAD: Duration = Duration::from_secs(1);
/// A new feed waits so long for the rounds to have what has committed.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);
/// Numbering begins at the time in microseconds, times this. So a consumer's old position lies before a new feed, also after a restore.
const POSITIONS_PER_MICROSECOND: u64 = 16;

#[derive(Debug)]
pub(crate) struct Order {
    node: Arc<Node>,
    tenure: Tenure,
    running: Mutex<Option<(Store, Sequencer)>>,
    /// The end of the last round that a quorum has. Each sender subscribes.
    pub(crate) head: watch::Sender<Lsn>,
    /// Since when no round could be made, and why.
    pub(crate) failure: watch::Sender<Option<(Instant, String)>>,
}

struct Rounds<'a>(&'a Order, &'a Store);

impl Order {
    pub(crate) fn new(node: &Arc<Node>, tenure: &Tenure) -> Self {
        Order {
            node: Arc::clone(node),
            tenure: tenure.clone(),
            running: Mutex::default(),
            head: watch::Sender::default(),
            failure: watch::Sender::default(),
        }
    }

    pub(crate) async fn run(&self) {
        let mut failures = Failures::to("put the changes of the feeds in order").if_lasting();
        loop {
            let (feeds, began) = (self.node.holds().floors, Instant::now());
            let advanced = match feeds.is_empty() {
                true => self.rest().await,
                false => self.advance(|it| it.is_behind().then_some(())).await,
            };
            if let Err(error) = &advanced
                && error.is_loss()
            {
                for feed in feeds.keys() {
                    failures.note(self.node.lose(feed, &error.to_string()).await);
                }
            }
            let since = self.failure.borrow().as_ref().map_or(began, |it| it.0);
            self.failure
                .send_replace(advanced.as_ref().err().map(|error| (since, error.to_string())));
            match failures.note(advanced) {
                // A backlog is read without pauses.
                Some(Some(())) if began.elapsed() > PAUSE => {}
                Some(_) if self.head.receiver_count() > 0 => sleep(PAUSE).await,
                None if self.head.receiver_count() > 0 => sleep(PAUSE * 4).await,
                Some(_) | None => next_tick(PAUSE_UNREAD).await,
            }
        }
    }

    async fn rest<T>(&self) -> Result<Option<T>, Error> {
        Ok(self.running.lock().await.take().and(None))
    }

    /// Makes a round if there is anything new, and then asks the sequencer.
    async fn advance<T>(&self, ask: impl FnOnce(&Sequencer) -> Option<T>) -> Result<Option<T>, Error> {
        let mut running = self.running.lock().await;
        let (store, sequencer) = match running.take() {
            Some(running) => running,
            None => {
                let store = Store::open(&self.node).await?;
                let Some(last) = store.round_before(Lsn::MAX).await? else {
                    return Ok(None);
                };
                // An earlier attempt may have left a round that is not certain.
                self.node.writer.positions.until_quorum_has_all().await?;
                self.head.send_replace(last.end);
                (store, Sequencer::after(last))
            }
        };
        let sequencer = sequencer.advance(&Rounds(self, &store)).await?;
        self.head
            .send_if_modified(|head| std::mem::replace(head, sequencer.end()) != sequencer.end());
        Ok(ask(&running.insert((store, sequencer)).1))
    }

    /// All that has committed in any cell.
    async fn ends(&self) -> Result<VersionVector, Error> {
        let looks = try_join_all(self.node.cells().into_iter().map(|cell| self.look(cell, true))).await?;
        Ok(looks.iter().flat_map(|look| look.ends.iter()).collect())
    }

    async fn look(&self, cell: CellName, is_thorough: bool) -> Result<Look, Error> {
        let looked = self.node.ask_writer(cell, Question::Look { is_thorough }, ANSWER_MAX);
        looked.await.map_err(|error| Error::Cell(cell, Box::new(error)))
    }

    /// Returns a position after all that has committed.
    pub(crate) async fn catch_up(&self) -> Result<Lsn, Error> {
        let caught_up = async {
            let ends = self.ends().await?;
            loop {
                if let Some(end) = self.advance(|it| it.covers(&ends).then_some(it.end())).await? {
                    return Ok(end);
                }
                sleep(PAUSE / 5).await;
            }
        };
        let late = || synapse_engine_context::error::Error::TryAgain("the feeds are far behind".to_owned());
        timeout(CATCH_UP_MAX, caught_up).await.map_err(|_| late())?
    }

    /// Begins the rounds, for the first feed. `write` stores it, with its position.
    pub(crate) async fn begin<F: Future<Output = Result<(), Error>>>(
        &self,
        store: &Store,
        write: impl FnOnce(Lsn) -> F,
    ) -> Result<(), Error> {
        let mut running = self.running.lock().await;
        *running = None;
        let last = store.round_before(Lsn::MAX).await?.map_or(Lsn::ZERO, |it| it.end);
        let first = Lsn(clock::now_hlc().0 * POSITIONS_PER_MICROSECOND).max(last);
        let mut base = Round::base(first, self.ends().await?);
        base.reach.published = store.last_version().await?;
        let written = async {
            store.insert(&base).await?;
            write(base.end).await?;
            store.trim().await
        };
        store.commit(&self.tenure, written).await?;
        self.head.send_replace(base.end);
        Ok(())
    }
}

impl Host for Rounds<'_> {
    type Error = Error;

    fn cells(&self) -> Vec<CellName> {
        self.0.node.cells()
    }

    async fn look(&self, cell: CellName, is_thorough: bool) -> Result<Look, Error> {
        self.0.look(cell, is_thorough).await
    }

    async fn read(&self, cell: CellName, origin: Origin, after: Lsn, until: Lsn) -> Result<Summaries, Error> {
        let range = Range { origin, after, until };
        self.0.node.read(cell, range, Question::Summaries).await
    }

    async fn store(&self, round: &Round) -> Result<(), Error> {
        self.1.commit(&self.0.tenure, self.1.insert(round)).await
    }
}
