//! Gives the search for claimed values its servers. Nothing is decided here.
//!
//! A cell with a branch of the transaction searches there, so it sees that branch's rows. Any other one lends a connection.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use synapse_engine_identity::CellName;
use synapse_shard_map::{LoanRole, Searching, SearchingIds, Shard, ShardSet, Sighting, find_claimed, find_explicit_id};
use synapse_shard_relay::{InternalSql, Row};

use crate::admission::admit;
use crate::branches::ask::{Asker, Cancel, Failure, all_or_worst};
use crate::branches::{Branches, note_begin};
use crate::broadcast::follow::cells_in;
use crate::claims::OnConflict;
use crate::distributed::sync::{Begin, TRANSACTION};
use crate::each_cell::OTHER_CELLS;
use crate::multi_cell::snapshots::{believe_map, serving};
use crate::others;
use crate::port::{Cells, Connection, Host, Node};
use crate::routing::shards_have_moved;

const SEARCH: &str = "SELECT * FROM synapse.search_claims($1, $2, $3, $4)";
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE";
const PAUSE: Duration = Duration::from_millis(10);

/// Some claims of one cell.
pub(super) struct Batch {
    pub(super) cell: CellName,
    pub(super) claims: String,
    /// The shards that their cell serves.
    pub(super) own: ShardSet,
    pub(super) has_more: bool,
    pub(super) ids: Ids,
    /// Whether the session's role may not see them, because a `SECURITY DEFINER` function has made them.
    pub(super) is_hidden: bool,
}

/// Whether some claims are ids of a sequence that the cells share.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ids {
    None,
    /// `main` lends none of them to their own cell any more.
    Passed,
    Ahead,
}

pub(super) struct Search<'s, 'a, C: Cells> {
    pub(super) branches: &'s mut Branches<'a, C>,
    batch: &'s Batch,
    on_conflict: OnConflict,
    /// Whether it is the victim of any circle of waits.
    pub(super) yields: bool,
    /// When it has first lacked a shard.
    paused: Option<Duration>,
}

/// Where a cell searches.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Branch,
    Lent,
}

impl<'s, 'a, C: Cells> Search<'s, 'a, C> {
    pub(super) fn new(branches: &'s mut Branches<'a, C>, batch: &'s Batch, on_conflict: OnConflict) -> Self {
        Search {
            branches,
            batch,
            on_conflict,
            yields: true,
            paused: None,
        }
    }

    /// The shard that has one of the values.
    pub(super) async fn find(&mut self) -> Result<Option<Shard>, Failure> {
        match self.batch.ids {
            Ids::Passed | Ids::Ahead => find_explicit_id(self, self.batch.own).await,
            Ids::None => find_claimed(self, self.batch.own).await,
        }
    }

    async fn ask(&mut self, shards: ShardSet, cells: BTreeSet<CellName>) -> Result<Vec<Sighting>, Failure> {
        let lent = &cells - &self.branches.connections.cells();
        let found = self.ask_twice(shards, cells, &lent).await;
        self.branches.give_back(&lent);
        found
    }

    /// Most searches need not wait. So only the second round is made known to the search for deadlocks.
    async fn ask_twice(
        &mut self,
        shards: ShardSet,
        mut cells: BTreeSet<CellName>,
        lent: &BTreeSet<CellName>,
    ) -> Result<Vec<Sighting>, Failure> {
        self.branches.lend(lent).await?;
        // A server of version 0.2.0 checks no key.
        let (mut all, believed) = (Vec::new(), believe_map(self.branches));
        for cell in cells.clone() {
            if !self.branches.connections.get(cell)?.node().proves_order() {
                cells.remove(&cell);
                all.extend(believed.get(&cell).map(|(serves, _)| Sighting::Free(*serves)));
            }
        }
        // A branch fails at the client's savepoint, and shows no row that was rolled back.
        for cell in &cells - lent {
            self.branches.turn_in(cell)?;
        }
        // A lent connection begins its transaction by itself only in the second round, and an admission needs that.
        for waits in [false, true].into_iter().skip(self.batch.is_hidden.into()) {
            if waits && !cells.is_empty() {
                self.branches.read_first(Begin::Plain).await?;
            }
            let reports = self.on_conflict != OnConflict::Fails;
            let values = [
                self.batch.claims.clone(),
                shards.bits(),
                waits.to_string(),
                reports.to_string(),
            ];
            let search = InternalSql::Kept(SEARCH.to_owned(), values.into());
            let hidden = self.batch.is_hidden.then_some(self.batch.claims.as_str());
            let (host, asker, mut asked) = (self.branches.host, self.branches.asker(), Vec::new());
            for connection in self.branches.connections.all_mut() {
                let cell = connection.node().cell();
                let place = if lent.contains(&cell) {
                    Place::Lent
                } else {
                    Place::Branch
                };
                if cells.contains(&cell) {
                    asked.push(search_on(
                        (host, &asker),
                        connection,
                        (place, waits),
                        (search.clone(), hidden),
                    ));
                }
            }
            host.yields(waits && self.yields);
            let answers = join_all(asked).await;
            host.yields(false);
            asker.finish(self.branches.relay());
            for (cell, sighting) in all_or_worst(answers)?.into_iter().flatten() {
                cells.remove(&cell);
                all.push(sighting);
            }
        }
        Ok(all)
    }
}

impl<C: Cells> Searching for Search<'_, '_, C> {
    type Error = Failure;

    async fn search(&mut self, shards: ShardSet) -> Result<Vec<Sighting>, Failure> {
        let cells = BTreeSet::from_iter(serving(&believe_map(self.branches), shards));
        self.ask(shards, cells).await
    }

    async fn pause(&mut self) -> Result<(), Failure> {
        let host = self.branches.host;
        let since = *self.paused.get_or_insert(host.now());
        if let Some(problem) = host.interruption() {
            host.cancel_done();
            return Err(Failure::Refused(problem));
        } else if host.now() - since > host.limits().wait {
            return Err(Failure::Refused(shards_have_moved()));
        }
        host.sleep(PAUSE).await;
        Ok(())
    }
}

impl<C: Cells> SearchingIds for Search<'_, '_, C> {
    async fn search_in(&mut self, role: LoanRole, shards: ShardSet) -> Result<Vec<Sighting>, Failure> {
        let done = (self.batch.ids == Ids::Passed).then_some(self.batch.cell);
        let is_asked = |cell: &CellName| Some(*cell) != done && cell.is_main() == (role == LoanRole::Lends);
        self.branches.cells.follow_map();
        let all = self.branches.state().map.iter().flat_map(|map| map.placements());
        let mut cells = BTreeSet::from_iter(all.map(|placement| placement.cell).filter(is_asked));
        let with_shards = BTreeSet::from_iter(serving(&believe_map(self.branches), ShardSet::ALL));
        // A cell that has not been added, or was removed, borrows nothing. It may lack the table, or be gone.
        if role == LoanRole::Borrows && !cells.is_subset(&with_shards) {
            let rows = others::ask(self.branches, &[CellName::MAIN].into(), &others::kept(OTHER_CELLS, &[])).await?;
            let added = rows.get(&CellName::MAIN).map(|row| cells_in(row.first()));
            cells.retain(|cell| added.as_ref().is_none_or(|added| added.contains(cell)));
        }
        self.ask(shards, cells).await
    }
}

/// `None` if it would have had to wait. Afterwards a lent connection has no transaction, and a branch that has waited is as it was.
async fn search_on<H: Host>(
    (host, asker): (&H, &Asker<'_, H>),
    connection: &mut impl Connection,
    (place, waits): (Place, bool),
    (search, hidden): (InternalSql, Option<&str>),
) -> Result<Option<(CellName, Sighting)>, Failure> {
    let (cell, kept) = (connection.node().cell(), InternalSql::kept);
    let (queries, end) = match (place, waits) {
        (Place::Lent, false) => (vec![kept(BEGIN), search, kept("ROLLBACK")], None),
        (Place::Branch, false) => (vec![search], None),
        (Place::Lent, true) => {
            let began = asker
                .ask_all(connection, &[BEGIN, TRANSACTION].map(kept), Cancel::Never)
                .await;
            note_begin(host, connection, began.as_deref().unwrap_or_default());
            (vec![search], Some("ROLLBACK"))
        }
        (Place::Branch, true) => {
            asker.ask(connection, &["SAVEPOINT synapse_search"]).await?;
            (vec![search], Some("ROLLBACK TO synapse_search; RELEASE synapse_search"))
        }
    };
    if let Some(claims) = hidden {
        admit(connection, claims).await?;
    }
    let answer = asker.ask_all(connection, &queries, Cancel::Allowed).await;
    let end = end.or((place == Place::Lent && answer.is_err()).then_some("ROLLBACK"));
    if let Some(sql) = end.filter(|_| !matches!(answer, Err(Failure::Lost)))
        && asker.end(connection, sql).await.is_some()
    {
        return Err(Failure::Lost);
    }
    let row = answer.map_err(|failure| failure.in_cell(cell))?.pop();
    Ok(sighting(&row.ok_or(Failure::Lost)?).map(|sighting| (cell, sighting)))
}

fn sighting(row: &Row) -> Option<Sighting> {
    let shard = row.get(1)?.as_ref().and_then(|shard| shard.parse().ok());
    let searched = ShardSet::of_bits(row.first()?.as_ref()?);
    Some(shard.map_or(Sighting::Free(searched), |shard| Sighting::Taken(Shard(shard))))
}
