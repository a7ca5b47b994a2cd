//! Asks cells for rows, without making the transaction one of several cells. A cell with a branch of the transaction answers there,
//! so it shows that branch's rows. Any other one lends a connection.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use synapse_engine_identity::CellName;
use synapse_shard_map::ShardSet;
use synapse_shard_relay::{Bound, InternalExchange, Keep, Problem, Row, internal};

use crate::branches::ask::{Asker, Cancel, Failure, Until, all_or_worst, refusal};
use crate::branches::{Branches, turn_on};
use crate::distributed::sync;
use crate::multi_cell::snapshots::{believe_map, serving};
use crate::port::{Cells, Connection, Host, Node};

/// After this a cell lacks no commit that another one shows already.
const AWAIT_PARTS: &str = "SELECT synapse.await_all_parts() WHERE EXISTS (SELECT FROM pg_catalog.pg_prepared_xact())";
/// No search for deadlocks sees a lent connection, so it waits for no schema change.
const LENT: [&str; 3] = [
    "BEGIN ISOLATION LEVEL READ COMMITTED",
    AWAIT_PARTS,
    "SET LOCAL lock_timeout = '50ms'",
];

/// A statement that each connection prepares once.
pub(crate) fn kept(sql: &str, values: &[&[u8]]) -> Bound {
    let id = blake3::hash(sql.as_bytes()).as_bytes().first_chunk().copied();
    Bound::of(sql, values).kept_as(id.map(u128::from_le_bytes))
}

/// Where the relay has stopped for a task that leaves it in its branch.
pub(crate) struct Stop {
    cell: CellName,
    was_alone: bool,
}

impl Stop {
    pub(crate) fn park(branches: &mut Branches<'_, impl Cells>) -> Self {
        let stop = Stop {
            cell: branches.connections.active_cell(),
            was_alone: branches.state().first_branch().is_none(),
        };
        branches.park();
        stop
    }

    /// Returns the error that the client has to get.
    pub(crate) fn resume(
        self,
        branches: &mut Branches<'_, impl Cells>,
        outcome: Result<(), Failure>,
    ) -> Result<Option<Problem>, Failure> {
        let refusal = refusal(outcome)?;
        branches.connections.activate(self.cell);
        branches.resume();
        if self.was_alone && branches.connections.parked.is_empty() {
            sync::stay_alone(&mut branches.turn());
        }
        Ok(refusal)
    }
}

/// The cells with shards, besides the one in use.
pub(crate) fn with_shards(branches: &mut Branches<'_, impl Cells>) -> BTreeSet<CellName> {
    let mut others = BTreeSet::from_iter(serving(&believe_map(branches), ShardSet::ALL));
    others.remove(&branches.connections.active_cell());
    others
}

/// The row that each cell gives for a query. A cell of version 0.2.0 gives none, nor a lent connection that lacks the transaction's
/// role or locks.
pub(crate) async fn ask(
    branches: &mut Branches<'_, impl Cells>,
    cells: &BTreeSet<CellName>,
    query: &Bound,
) -> Result<BTreeMap<CellName, Row>, Failure> {
    let lent = cells - &branches.connections.cells();
    let rows = ask_all(branches, query, (cells.clone(), &lent)).await;
    branches.give_back(&lent);
    rows
}

async fn ask_all(
    branches: &mut Branches<'_, impl Cells>,
    query: &Bound,
    (mut cells, lent): (BTreeSet<CellName>, &BTreeSet<CellName>),
) -> Result<BTreeMap<CellName, Row>, Failure> {
    branches.lend(lent).await?;
    let own = |sql: &str| kept(sql, &[]);
    for cell in cells.clone() {
        let connection = branches.connections.get(cell)?;
        if !connection.node().proves_order() {
            cells.remove(&cell);
        } else if lent.contains(&cell) {
            let binding = &mut turn_on(branches.cells, connection).binding;
            for statement in LENT.map(own).iter().chain([query, &own("ROLLBACK")]) {
                internal::run(binding, statement);
            }
        } else {
            branches.put(cell, &own(AWAIT_PARTS))?;
            branches.put(cell, query)?;
        }
    }
    let (asker, mut asked) = (branches.asker(), Vec::new());
    for connection in branches.connections.all_mut() {
        let cell = connection.node().cell();
        if cells.contains(&cell) {
            asked.push(answer(&asker, connection, lent.contains(&cell)));
        }
    }
    let answers = join_all(asked).await;
    asker.finish(branches.relay());
    Ok(all_or_worst(answers)?.into_iter().flatten().collect())
}

async fn answer(
    asker: &Asker<'_, impl Host>,
    connection: &mut impl Connection,
    is_lent: bool,
) -> Result<Option<(CellName, Row)>, Failure> {
    connection.backend().ask("");
    let exchange = InternalExchange::keeping(Keep::Values);
    match asker
        .go_on(connection, exchange, Until::Answered, Cancel::Allowed)
        .await
    {
        Ok(mut exchange) => Ok(exchange.rows.pop().map(|row| (connection.node().cell(), row))),
        Err(Failure::Refused(problem)) => {
            connection.backend().outdate_statements();
            match is_lent {
                true if asker.end(connection, "ROLLBACK").await.is_some() => Err(Failure::Lost),
                true if problem.code == "55P03" || problem.code.starts_with("42") => Ok(None),
                true | false => Err(Failure::Refused(problem)),
            }
        }
        Err(failure) => Err(failure),
    }
}
