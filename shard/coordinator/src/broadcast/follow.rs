//! Brings the changes of `main` to the other cells. `engine/setup/sql/shard/broadcast.sql` is the servers' side.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use ring::digest::{SHA256, digest};
use synapse_engine_identity::CellName;
use synapse_shard_relay::sequences;
use synapse_shard_router::Schema;
use synapse_shard_twophase::WriterRequest;

use crate::branches::ask::{Asker, Failure, all_or_worst};
use crate::branches::join::Opening;
use crate::branches::{Branches, turn_on};
use crate::distributed::sync;
use crate::distributed::sync::Begin;
use crate::port::{Cells, Connection, Host, Node, WriterAnswer};

/// When changes are taken from `main`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Round {
    /// After a statement.
    Statement,
    /// Before the commit, with what deferred triggers change.
    Commit,
}

/// The cells in a list of `synapse.other_cells`.
pub(crate) fn cells_in(list: Option<&Option<String>>) -> Vec<CellName> {
    let names = list.and_then(Option::as_deref).unwrap_or_default().split(' ');
    names.filter_map(|name| name.parse().ok()).collect()
}

/// Broadcasts the remaining changes, then those that deferred triggers make.
pub(crate) async fn before_commit(branches: &mut Branches<'_, impl Cells>) -> Result<(), Failure> {
    if branches.distributed().broadcasting.is_due() {
        changes(branches, Round::Statement).await?;
    }
    changes(branches, Round::Commit).await
}

/// Has the other cells follow one batch after the other. Afterwards `main` is the active branch.
pub(super) async fn changes(branches: &mut Branches<'_, impl Cells>, round: Round) -> Result<(), Failure> {
    branches.connections.activate(CellName::MAIN);
    loop {
        let sql = [
            sync::catch_up(&mut branches.turn()),
            branches.distributed().broadcasting.take(round),
        ]
        .join("; ");
        let taken = branches.ask(&sql).await.map_err(|failure| match round {
            Round::Statement => failure.in_cell(CellName::MAIN),
            Round::Commit => failure,
        });
        let is_hex = |batch: &String| batch.bytes().all(|byte| byte.is_ascii_hexdigit());
        let Some(row) = taken?
            .pop()
            .filter(|row| row.len() >= 3 && row[0].as_ref().is_some_and(is_hex))
        else {
            return Ok(());
        };
        let has_new_meanings = row.get(3).is_some_and(|note| note.iter().any(|what| !what.is_empty()));
        branches.distributed().broadcasting.has_new_meanings |= has_new_meanings;
        batch(branches, row[0].as_deref().unwrap_or_default(), &cells_in(row.get(1))).await?;
        if row[2].as_deref() != Some("t") {
            return Ok(());
        }
    }
}

async fn batch(branches: &mut Branches<'_, impl Cells>, batch: &str, cells: &[CellName]) -> Result<(), Failure> {
    branches.read_first(Begin::Plain).await?;
    let followers = BTreeSet::from_iter(cells.iter().copied());
    branches
        .join_each(&followers, Opening::Branch)
        .await
        .map_err(|(cell, why)| why.in_cell(cell))?;
    for cell in followers.iter().copied().chain([CellName::MAIN]) {
        branches.distributed().writes_in(cell);
    }
    branches.distributed().claiming.followed(&followers);
    let mut sum = [0; 32];
    sum.copy_from_slice(digest(&SHA256, batch.as_bytes()).as_ref());
    branches.ledger.batches.push(sum);
    let (asker, mut asked) = (branches.asker(), Vec::new());
    for branch in branches.connections.parked.iter_mut() {
        if followers.contains(&branch.node().cell()) {
            let turn = &mut turn_on(branches.cells, branch);
            // The cell moves a new or changed sequence to its own numbers, and `currval` would show that.
            if turn.distributed().broadcasting.schema() == Schema::Changed {
                sequences::disown(&mut turn.binding);
            }
            let [before, after] = sync::catch_up_around(turn);
            asked.push(follow_in(
                &asker,
                branch,
                format!("{before}; SELECT synapse.follow('{batch}'); {after}"),
                sum,
            ));
        }
    }
    let outcomes = join_all(asked).await;
    asker.finish(branches.relay());
    all_or_worst(outcomes).map(drop)
}

/// The cell's writer has to admit the batch with this digest first.
async fn follow_in(
    asker: &Asker<'_, impl Host>,
    branch: &mut impl Connection,
    sql: String,
    sum: [u8; 32],
) -> Result<(), Failure> {
    if branch.node().ask(WriterRequest::Admit(sum, branch.pid())).await != Some(WriterAnswer::Whether(true)) {
        return Err(Failure::Lost);
    }
    let followed = asker.ask_or_cancel(branch, &[&sql]).await;
    followed
        .map(drop)
        .map_err(|failure| failure.in_cell(branch.node().cell()))
}
