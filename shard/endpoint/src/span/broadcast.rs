//! Brings the changes of `main` to the other cells. `engine/setup/sql/shard/broadcast.sql` is the servers' side.

use std::sync::Arc;

use futures_util::future::join_all;
use ring::digest::{SHA256, digest};
use synapse_engine_identity::CellName;
use synapse_shard_gate::{Answer, NodeRequest, PartRequest};
use synapse_shard_relay::{EachCell, Problem, Row};
use tokio::time::Instant;

use super::Span;
use super::ask::{Asker, Failure};
use crate::deadlocks::Watch;
use crate::node_pools::Access;
use crate::session::{Checkout, Session};

/// It stays set: only `CONCURRENTLY` reads it, and no client of an endpoint sends that to one cell by mistake.
const EACH_CELL: &str = "SET synapse.ddl_each_cell = on";
const OTHER_CELLS: &str = "SELECT pg_catalog.array_to_string(synapse.other_cells(), ' ')";
const INVALID_INDEX: &str = "SELECT CAST(indexrelid AS pg_catalog.regclass) FROM pg_catalog.pg_index \
    JOIN pg_catalog.pg_class c ON c.oid OPERATOR(pg_catalog.=) indexrelid \
    WHERE NOT indisvalid AND relkind OPERATOR(pg_catalog.=) 'i'";

fn cells(names: Option<&Option<String>>) -> Vec<CellName> {
    let names = names.and_then(Option::as_deref).unwrap_or_default().split(' ');
    names.filter_map(|it| it.parse().ok()).collect()
}

fn refusal(outcome: Result<(), Failure>) -> Result<Option<Problem>, Failure> {
    match outcome {
        Err(Failure::Refused(problem)) => Ok(Some(problem)),
        outcome => outcome.map(|()| None),
    }
}

/// The server's own context would show the functions of `synapse`, and all their rows.
fn in_cell(cell: CellName, failure: Failure) -> Failure {
    match failure {
        Failure::Refused(problem) => Failure::Refused(problem.in_context(&format!("cell {cell}"))),
        Failure::Lost | Failure::GivenWay | Failure::Left => failure,
    }
}

impl Session {
    pub(super) async fn broadcast(&mut self, span: &mut Span, active: &mut Checkout) -> Result<(), Failure> {
        let here = active.node_pools.cell;
        self.binding(active).park();
        if active.server.backend.awaits_sync() {
            self.ask(span, active, "").await?;
        }
        let refusal = refusal(self.follow(span, active, false).await)?;
        span.activate(active, here);
        self.resume(active);
        self.binding(active).broadcast_ended(refusal);
        Ok(())
    }

    /// The second round has what deferred triggers change.
    pub(super) async fn broadcast_rest(
        &mut self,
        span: &mut Span,
        active: &mut Checkout,
    ) -> Result<Option<Problem>, Failure> {
        let rounds = async {
            if self.relay.is_broadcast_due() {
                self.follow(span, active, false).await?;
            }
            self.follow(span, active, true).await
        };
        refusal(rounds.await)
    }

    /// No branch is in use.
    async fn follow(&mut self, span: &mut Span, active: &mut Checkout, is_last: bool) -> Result<(), Failure> {
        span.activate(active, CellName::MAIN);
        loop {
            let sql = [self.binding(active).catch_up(), self.relay.take_broadcast(is_last)].join("; ");
            let asker = Asker::new(&self.client, &span.watch);
            let taken = asker.ask_or_cancel(active, &[&sql]).await;
            asker.finish(&mut self.relay);
            let taken = taken.map_err(|it| if is_last { it } else { in_cell(CellName::MAIN, it) });
            let Some(row) = taken?
                .pop()
                .filter(|it| it.len() == 3 && it[0].as_ref().is_some_and(|it| is_hex(it)))
            else {
                return Ok(());
            };
            self.follow_batch(span, active, &row).await?;
            if row[2].as_deref() != Some("t") {
                return Ok(());
            }
        }
    }

    async fn follow_batch(&mut self, span: &mut Span, main: &mut Checkout, row: &Row) -> Result<(), Failure> {
        let (batch, cells) = (row[0].as_deref().unwrap_or_default(), cells(row.get(1)));
        self.read_home(span, main).await?;
        let joined = self.join(span, main, &cells.iter().copied().collect()).await;
        joined.map_err(|(cell, why)| in_cell(cell, why))?;
        cells.iter().for_each(|cell| self.relay.has_written_in(*cell));
        self.relay.has_written_in(CellName::MAIN);
        let mut sum = [0; 32];
        sum.copy_from_slice(digest(&SHA256, batch.as_bytes()).as_ref());
        span.batches.push(sum);
        let client = Arc::clone(&self.client);
        let (asker, mut followers) = (Asker::new(&client, &span.watch), Vec::new());
        for branch in span.parked.iter_mut().filter(|it| cells.contains(&it.node_pools.cell)) {
            let around = self.binding(branch).catch_up_around();
            followers.push(follow_in(&asker, branch, around, (batch, sum)));
        }
        let outcomes = join_all(followers).await;
        asker.finish(&mut self.relay);
        // A lost connection counts first: a rollback to a savepoint would go on without its branch.
        let failures = outcomes.into_iter().filter_map(Result::err);
        failures
            .min_by_key(|it| matches!(it, Failure::Refused(_)))
            .map_or(Ok(()), Err)
    }

    pub(super) async fn run_in_each_cell(&mut self, span: &mut Span, active: &mut Checkout) -> Result<(), Failure> {
        if active.server.backend.awaits_sync() {
            self.ask(span, active, "").await?;
        }
        let rows = self.ask(span, active, &format!("{EACH_CELL}; {OTHER_CELLS}")).await?;
        let work = self.relay.take_for_each_cell();
        for cell in cells(rows.first().and_then(|it| it.first())) {
            let outcome = self
                .run_in(&span.watch, cell, &work)
                .await
                .map_err(|it| in_cell(cell, it));
            if let Some(problem) = refusal(outcome)? {
                self.binding(active).cannot_switch(problem);
                break;
            }
        }
        Ok(())
    }

    /// Its connection is closed afterwards. What an earlier attempt has done is no error, and `main` says what does not exist.
    async fn run_in(&mut self, watch: &Watch, cell: CellName, work: &EachCell) -> Result<(), Failure> {
        let borrowed = self.borrow_in(cell, Access::Write, Instant::now()).await;
        let mut checkout = borrowed.map_err(Failure::Refused)?;
        let handover = self.binding(&mut checkout).lend().ok_or(Failure::Lost)?;
        let asker = Asker::new(&self.client, watch);
        let outcome = async {
            asker.ask(&mut checkout, &[&format!("{handover}; {EACH_CELL}")]).await?;
            if work.reindexes {
                require_no_leftover(cell, &asker.ask(&mut checkout, &[INVALID_INDEX]).await?)?;
            }
            let queries = Vec::from_iter(work.queries.iter().map(String::as_str));
            match asker.ask_or_cancel(&mut checkout, &queries).await {
                Err(Failure::Refused(problem)) => match &*problem.code {
                    "42704" | "42P01" => Ok(()),
                    "42P07" if asker.ask(&mut checkout, &[INVALID_INDEX]).await?.is_empty() => Ok(()),
                    _ => Err(Failure::Refused(problem)),
                },
                outcome => outcome.map(drop),
            }
        };
        let outcome = outcome.await;
        asker.finish(&mut self.relay);
        outcome
    }
}

/// A build that has failed in a cell has never come to `main`. `REINDEX` would make its index hold for some of the rows.
fn require_no_leftover(cell: CellName, invalid: &[Row]) -> Result<(), Failure> {
    let Some(Some(index)) = invalid.first().and_then(|it| it.first()) else {
        return Ok(());
    };
    let what = format!("cell {cell} has the invalid index {index}, which other cells may lack");
    let hint =
        format!("Wait if it is still being built. Otherwise run DROP INDEX IF EXISTS {index}, and create it again.");
    Err(Failure::Refused(Problem::new("55000", what).hint(&hint)))
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|it| it.is_ascii_hexdigit())
}

async fn follow_in(
    asker: &Asker<'_>,
    branch: &mut Checkout,
    [before, after]: [String; 2],
    (batch, sum): (&str, [u8; 32]),
) -> Result<(), Failure> {
    let node_pools = Arc::clone(&branch.node_pools);
    let admitted = node_pools
        .contact
        .ask(NodeRequest::Part(PartRequest::Admit(sum, branch.server.pid())));
    if !matches!(
        node_pools.gone.run_until_cancelled(admitted).await,
        Some(Ok(Answer::Whether(true)))
    ) {
        return Err(Failure::Lost);
    }
    let followed = asker
        .ask_or_cancel(
            branch,
            &[&format!("{before}; SELECT synapse.follow('{batch}'); {after}")],
        )
        .await;
    followed.map(drop).map_err(|it| in_cell(node_pools.cell, it))
}
