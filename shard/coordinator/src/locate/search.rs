//! Asks the other cells for the rows that the present one lacks. A cell with a branch of the transaction answers there, so it shows
//! that branch's rows. Any other one lends a connection.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use synapse_engine_identity::CellName;
use synapse_shard_map::{Rows, ShardSet};
use synapse_shard_relay::{Bound, InternalExchange, Keep, internal};

use super::wanted::{Seen, Wanted};
use super::{AWAIT_PARTS, searched};
use crate::branches::ask::{Asker, Cancel, Failure, Until, all_or_worst, refusal};
use crate::branches::{Branches, turn_on};
use crate::distributed::sync;
use crate::multi_cell::snapshots::{believe_map, serving};
use crate::port::{Cells, Connection, Host, Node};

/// No search for deadlocks sees a lent connection, so it waits for no schema change.
const LENT: [&str; 3] = [
    "BEGIN ISOLATION LEVEL READ COMMITTED",
    AWAIT_PARTS,
    "SET LOCAL lock_timeout = '50ms'",
];

/// [`Task::Locate`](crate::coordinator::Task::Locate).
pub(crate) async fn run(branches: &mut Branches<'_, impl Cells>, wanted: &Wanted) -> Result<(), Failure> {
    let (here, was_alone) = (
        branches.connections.active_cell(),
        branches.state().first_branch().is_none(),
    );
    branches.park();
    let mut others = BTreeSet::from_iter(serving(&believe_map(branches), ShardSet::ALL));
    others.remove(&here);
    let (lent, mut answers) = (&others - &branches.connections.cells(), Vec::new());
    let outcome = ask_all(branches, wanted, (&others, &lent)).await;
    branches.give_back(&lent);
    let refusal = refusal(outcome.map(|all| answers = all))?;
    branches.connections.activate(here);
    branches.resume();
    if was_alone {
        sync::stay_alone(&mut branches.turn());
    }
    match refusal {
        Some(problem) => branches.turn().refuse(problem),
        None => searched(&mut branches.turn(), answers),
    }
    Ok(())
}

async fn ask_all(
    branches: &mut Branches<'_, impl Cells>,
    wanted: &Wanted,
    (cells, lent): (&BTreeSet<CellName>, &BTreeSet<CellName>),
) -> Result<Vec<Rows>, Failure> {
    branches.lend(lent).await?;
    let (own, lookup) = (|sql: &str| Bound::of(sql, &[]), wanted.lookup());
    // A server of version 0.2.0 has no unique key checked.
    let mut cells = cells.clone();
    for cell in cells.clone() {
        let connection = branches.connections.get(cell)?;
        if !connection.node().proves_order() {
            cells.remove(&cell);
        } else if lent.contains(&cell) {
            let binding = &mut turn_on(branches.cells, connection).binding;
            for statement in LENT.map(own).iter().chain([&lookup, &own("ROLLBACK")]) {
                internal::run(binding, statement);
            }
        } else {
            branches.put(cell, &own(AWAIT_PARTS))?;
            branches.put(cell, &lookup)?;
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

/// A lent connection lacks the transaction's role and locks. Its errors leave the statement to all cells.
async fn answer(
    asker: &Asker<'_, impl Host>,
    connection: &mut impl Connection,
    is_lent: bool,
) -> Result<Option<Rows>, Failure> {
    connection.backend().ask("");
    let exchange = InternalExchange::keeping(Keep::Values);
    match asker
        .go_on(connection, exchange, Until::Answered, Cancel::Allowed)
        .await
    {
        Ok(exchange) => {
            let row = exchange.rows.last().into_iter().flatten();
            Ok(Seen::of(&Vec::from_iter(row.map(Option::as_deref))).map(|seen| seen.rows))
        }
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
