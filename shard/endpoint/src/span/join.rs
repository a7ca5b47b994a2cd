//! Gets a transaction its connections to further cells.
//!
//! Two full pools can wait for each other. So a transaction that waits long for a place gives its own back, and its repeat takes
//! all its places first, in the order of the cells. It does the same for a writer that hands over: that waits for its open
//! transactions, and one of them may wait for a lock of this one.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::join_all;
use synapse_engine_identity::CellName;
use synapse_shard_relay::{Problem, Row};
use tokio::time::{Instant, sleep, timeout_at};

use super::Span;
use super::ask::{Asker, Failure, interrupted};
use crate::cells::Cells;
use crate::clients::Activity;
use crate::lock;
use crate::node_pools::Access;
use crate::plan::Plan;
use crate::session::{Checkout, Connection, Session};

const PLACE_MAX: Duration = Duration::from_secs(1);
/// Several such waits can follow each other, and all have to fit into the patience of a handover.
const HANDOVER_MAX: Duration = Duration::from_millis(250);
/// A pool's idle connections may all be dead, and a used one may not take the session's settings.
const ATTEMPTS_MAX: usize = 3;

/// Connections that are taken before any of them is used, as a repeat does. The unused ones go back to their pools.
#[derive(Default)]
pub(crate) struct Reserved {
    cells: BTreeSet<CellName>,
    taken: Vec<Checkout>,
}

impl Reserved {
    pub(crate) fn take(&mut self, cell: CellName) -> Option<Checkout> {
        self.taken.extract_if(.., |it| it.node_pools.cell == cell).next()
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        for checkout in self.taken.drain(..) {
            checkout.permit.give_back(checkout.server, Instant::now());
        }
    }
}

impl Session {
    /// Afterwards the transaction has a branch in each of these cells. A failure names its cell.
    ///
    /// The connections are taken in the order of the cells, and then begin at once. So any number of cells costs one round trip.
    pub(super) async fn join(
        &mut self,
        span: &mut Span,
        active: &mut Checkout,
        cells: &BTreeSet<CellName>,
    ) -> Result<(), (CellName, Failure)> {
        let (mut all, mut outcome) = (cells.clone(), Ok(()));
        all.extend(span.parked.iter().chain([&*active]).map(|it| it.node_pools.cell));
        for attempt in 0..ATTEMPTS_MAX {
            let mut missing = Reserved::default();
            missing
                .cells
                .extend(cells.iter().filter(|it| span.branch(active, **it).is_none()));
            if missing.cells.is_empty() {
                break;
            }
            let kind = if attempt == 0 { self.next } else { Connection::New };
            let before = std::mem::replace(&mut self.next, kind);
            let taken = self.take_all(active, &mut missing, &all).await;
            self.next = before;
            taken?;
            outcome = self.begin_all(span, std::mem::take(&mut missing.taken)).await;
        }
        outcome
    }

    async fn take_all(
        &mut self,
        active: &mut Checkout,
        missing: &mut Reserved,
        all: &BTreeSet<CellName>,
    ) -> Result<(), (CellName, Failure)> {
        for &cell in &missing.cells {
            let branch = match self.reserved.as_mut().and_then(|it| it.take(cell)) {
                Some(branch) => branch,
                None => self.further(active, cell, all).await.map_err(|why| (cell, why))?,
            };
            missing.taken.push(branch);
        }
        Ok(())
    }

    /// Parks those that are up to date afterwards, and closes the others.
    async fn begin_all(&mut self, span: &mut Span, branches: Vec<Checkout>) -> Result<(), (CellName, Failure)> {
        let client = Arc::clone(&self.client);
        let (asker, mut asked) = (&Asker::new(&client, &span.watch), Vec::new());
        for mut branch in branches {
            self.note_route(&mut branch);
            branch.server.backend.follow_catalog(self.endpoint.catalog.version());
            let queries = self.binding(&mut branch).open_branch();
            asked.push(async move { (begin(asker, &mut branch, queries).await, branch) });
        }
        let mut outcome = Ok(());
        for (answer, branch) in join_all(asked).await {
            let cell = branch.node_pools.cell;
            match answer {
                Ok(rows) => {
                    span.note_begin((cell, branch.server.pid()), &rows);
                    span.snapshots.clear();
                    span.parked.push(branch);
                }
                Err(why) => outcome = outcome.and(Err((cell, why))),
            }
        }
        outcome
    }

    /// `all` are the cells whose places a repeat takes first.
    async fn further(
        &mut self,
        active: &mut Checkout,
        cell: CellName,
        all: &BTreeSet<CellName>,
    ) -> Result<Checkout, Failure> {
        let (client, access) = (Arc::clone(&self.client), active.access);
        let is_full = async {
            sleep(PLACE_MAX).await;
            while !matches!(lock(&client.activity).0, Activity::Waiting(Some(_))) {
                sleep(PLACE_MAX).await;
            }
        };
        let endpoint = Arc::clone(&self.endpoint);
        let hands_over = async {
            sleep(HANDOVER_MAX).await;
            let is_closing = |cells: &mut Cells| cells.of(cell).gates_of_writers().find(|it| it.is_closing());
            endpoint.watch(is_closing).await;
        };
        let asked = Instant::now();
        tokio::select! {
            branch = self.borrow_in(cell, access, asked) => return branch.map_err(Failure::Refused),
            () = is_full => {}
            () = hands_over => {}
        }
        if access == Access::Write && self.binding(active).gives_way() {
            let mut cells = all.clone();
            cells.extend(self.reserved.iter().flat_map(|it| &it.cells));
            self.reserved = Some(Box::new(Reserved {
                cells,
                taken: Vec::new(),
            }));
            self.endpoint.metrics.rerouted.add(1);
            return Err(Failure::GivenWay);
        }
        self.borrow_in(cell, access, asked).await.map_err(Failure::Refused)
    }

    /// Takes the places for a repeat. Returns false if the transaction has failed instead.
    pub(crate) async fn reserve(&mut self) -> bool {
        let (asked, Some(mut reserved)) = (Instant::now(), self.reserved.take()) else {
            return true;
        };
        for cell in reserved.cells.clone() {
            match self.borrow_in(cell, Access::Write, asked).await {
                Ok(checkout) => reserved.taken.push(checkout),
                Err(problem) => {
                    self.relay.fail(problem);
                    return false;
                }
            }
        }
        self.reserved = Some(reserved);
        true
    }

    pub(super) async fn borrow_in(
        &mut self,
        cell: CellName,
        access: Access,
        asked: Instant,
    ) -> Result<Checkout, Problem> {
        let plan = match (access, self.client.who.port) {
            (Access::Write, _) => Plan::Write,
            (Access::Read, Access::Write) => Plan::Read,
            (Access::Read, Access::Read) => self.plan(),
        };
        let (client, deadline, mut failure) = (
            Arc::clone(&self.client),
            asked + self.endpoint.config().wait_timeout,
            None,
        );
        let borrowed = tokio::select! {
            biased;
            problem = poll_fn(|_| interrupted(&client).map_or(Poll::Pending, Poll::Ready)) => {
                client.cancel_done();
                return Err(problem);
            }
            borrowed = timeout_at(deadline, self.wait(Some(cell), plan, asked, &mut failure)) => borrowed,
        };
        borrowed.unwrap_or_else(|_| Err(self.timed_out(Some(cell), failure)))
    }
}

/// There are no queries for a connection that does not suit the session.
async fn begin(asker: &Asker<'_>, branch: &mut Checkout, queries: Option<[String; 2]>) -> Result<Vec<Row>, Failure> {
    let [handover, begin] = queries.ok_or(Failure::Lost)?;
    if !handover.is_empty() {
        asker.ask(branch, &[&handover]).await?;
    }
    asker.ask(branch, &[&begin]).await
}
