//! Gets a transaction its connections to further cells.
//!
//! Two full pools can wait for each other. So a transaction that waits long for a place gives its own back, and its repeat takes
//! all its places first, in the order of the cells. It does the same for a writer that hands over: that waits for its open
//! transactions, and one of them may wait for a lock of this one.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use synapse_engine_identity::CellName;
use synapse_shard_relay::{InternalSql, Problem, Row, handover};

use crate::branches::ask::{Asker, Cancel, Failure};
use crate::branches::{Branches, turn_on};
use crate::distributed::sync;
use crate::port::{Access, Cells, Connection, Counted, Freshness, Host, Node, unless};

/// A pool's idle connections may all be dead, and a used one may not take the session's settings.
const ATTEMPTS_MAX: usize = 3;

/// What a further connection begins with.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Opening {
    /// It becomes a branch of the transaction.
    Branch,
    /// It only gets the session's settings. Each exchange on it is a transaction of its own.
    Connection,
}

/// Connections that are taken before any of them is used, as a repeat does. The unused ones go back to their pools.
pub(crate) struct Reserved<T: Connection> {
    cells: BTreeSet<CellName>,
    taken: Vec<T>,
}

impl<T: Connection> Reserved<T> {
    fn for_cells(cells: BTreeSet<CellName>) -> Self {
        Reserved {
            cells,
            taken: Vec::new(),
        }
    }

    pub(crate) async fn fill(&mut self, cells: &mut impl Cells<Connection = T>) -> Result<(), Problem> {
        let host = cells.host();
        let began = host.now();
        for &cell in &self.cells {
            self.taken.push(
                cells
                    .borrow(cell, Access::Write, Freshness::Usual, host.now() - began)
                    .await?,
            );
        }
        Ok(())
    }

    pub(crate) fn take(&mut self, cell: CellName) -> Option<T> {
        self.taken
            .extract_if(.., |connection| connection.node().cell() == cell)
            .next()
    }
}

impl<T: Connection> Drop for Reserved<T> {
    fn drop(&mut self) {
        for connection in self.taken.drain(..) {
            connection.give_back();
        }
    }
}

impl<C: Cells> Branches<'_, C> {
    /// Afterwards the transaction has a branch in each of these cells.
    pub(crate) async fn join(&mut self, cells: impl Into<BTreeSet<CellName>>) -> Result<(), Failure> {
        self.join_each(&cells.into(), Opening::Branch)
            .await
            .map_err(|(_, why)| why)
    }

    /// Afterwards the session has a connection to each of these cells, on which no transaction is open.
    pub(crate) async fn lend(&mut self, cells: &BTreeSet<CellName>) -> Result<(), Failure> {
        self.join_each(cells, Opening::Connection).await.map_err(|(_, why)| why)
    }

    /// [`Branches::join`], whose failure names its cell.
    ///
    /// The connections are taken in the order of the cells, and then begin at once. So any number of cells costs one round trip.
    pub(crate) async fn join_each(
        &mut self,
        cells: &BTreeSet<CellName>,
        opening: Opening,
    ) -> Result<(), (CellName, Failure)> {
        let (all, mut outcome) = (cells | &self.connections.cells(), Ok(()));
        for attempt in 0..ATTEMPTS_MAX {
            let mut missing = Reserved::for_cells(cells - &self.connections.cells());
            if missing.cells.is_empty() {
                break;
            }
            let freshness = if attempt == 0 { Freshness::Usual } else { Freshness::New };
            for &cell in &missing.cells {
                let branch = match self.attempts.reserved.as_mut().and_then(|reserved| reserved.take(cell)) {
                    Some(branch) => branch,
                    None => self.borrow(cell, freshness, &all).await.map_err(|why| (cell, why))?,
                };
                missing.taken.push(branch);
            }
            outcome = self.begin_all(std::mem::take(&mut missing.taken), opening).await;
        }
        outcome
    }

    /// Parks the connections that are up to date afterwards, and closes the others.
    async fn begin_all(
        &mut self,
        connections: Vec<C::Connection>,
        opening: Opening,
    ) -> Result<(), (CellName, Failure)> {
        let (asker, mut asked) = (&self.asker(), Vec::new());
        for mut branch in connections {
            self.cells.enlist(&mut branch);
            let turn = &mut turn_on(self.cells, &mut branch);
            let queries = handover::lend(&mut turn.binding).map(|handover| match opening {
                Opening::Branch => (handover, sync::open(turn)),
                Opening::Connection => (handover, Vec::new()),
            });
            asked.push(async move { (begin(asker, &mut branch, queries).await, branch) });
        }
        let mut outcome = Ok(());
        for (answer, branch) in join_all(asked).await {
            match answer {
                Ok(rows) => {
                    if opening == Opening::Branch {
                        super::note_begin(self.host, &branch, &rows);
                    }
                    self.ledger.snapshots.clear();
                    self.connections.parked.push(branch);
                }
                Err(why) => outcome = outcome.and(Err((branch.node().cell(), why))),
            }
        }
        outcome
    }

    /// `all` are the cells whose places a repeat takes first.
    async fn borrow(
        &mut self,
        cell: CellName,
        freshness: Freshness,
        all: &BTreeSet<CellName>,
    ) -> Result<C::Connection, Failure> {
        let (access, began) = (self.connections.active.access(), self.host.now());
        let borrowing = self.cells.borrow(cell, access, freshness, Duration::ZERO);
        if let Some(borrowed) = unless(self.host.may_wait_in_circle(cell), borrowing).await {
            return borrowed.map_err(Failure::Refused);
        }
        if access == Access::Write && self.can_release() {
            let released = self.begin_again();
            let mut cells = all.clone();
            cells.extend(self.attempts.reserved.iter().flat_map(|reserved| &reserved.cells));
            self.attempts.reserved = Some(Box::new(Reserved::for_cells(cells)));
            self.host.count(Counted::Rerouted);
            return Err(released);
        }
        let borrowing = self.cells.borrow(cell, access, freshness, self.host.now() - began);
        borrowing.await.map_err(Failure::Refused)
    }
}

/// There are no queries for a connection that does not suit the session.
async fn begin(
    asker: &Asker<'_, impl Host>,
    branch: &mut impl Connection,
    queries: Option<(String, Vec<InternalSql>)>,
) -> Result<Vec<Row>, Failure> {
    let (handover, opening) = queries.ok_or(Failure::Lost)?;
    if !handover.is_empty() {
        asker.ask(branch, &[&handover]).await?;
    }
    match opening.is_empty() {
        true => Ok(Vec::new()),
        false => asker.ask_all(branch, &opening, Cancel::Never).await,
    }
}
