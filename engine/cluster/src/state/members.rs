//! The members of each cell. A name and a place belong to one node of the whole cluster.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use synapse_engine_identity::{CellName, NodeId, Origin};
use synapse_engine_replication::{MemberChange, Members};

use super::{Cell, State};
use crate::terms::Terms;
use crate::{Command, Founding, Refusal};

/// Stands for a cell that has not begun.
static NO_CELL: LazyLock<Cell> = LazyLock::new(Cell::default);

impl State {
    /// The members of one cell.
    #[must_use]
    pub fn members(&self, cell: CellName) -> &Members {
        if cell.is_main() {
            return &self.members;
        }
        &self.cells.get(&cell).unwrap_or(&NO_CELL).members
    }

    /// The terms of one cell's writers.
    #[must_use]
    pub fn terms(&self, cell: CellName) -> &Terms {
        if cell.is_main() {
            return &self.terms;
        }
        &self.cells.get(&cell).unwrap_or(&NO_CELL).terms
    }

    /// The `max-nodes` with which the cluster has begun.
    #[must_use]
    pub fn places(&self) -> u16 {
        self.places
    }

    /// The place in whose windows the writers of a cell draw ids. `main` has the last one, unless a member had that first.
    #[must_use]
    pub fn writers_place(&self, cell: CellName) -> Option<u16> {
        match cell.is_main() {
            true => self.places.checked_sub(1),
            false => self.cells.get(&cell).map(|it| it.place),
        }
    }

    /// All cells with their members, `main` first. One that has ended has none.
    pub fn cells(&self) -> impl Iterator<Item = (CellName, &Members)> {
        let others = self.cells.iter().map(|(name, cell)| (*name, &cell.members));
        [(CellName::MAIN, &self.members)].into_iter().chain(others)
    }

    /// The members of all cells.
    pub fn origins(&self) -> impl Iterator<Item = Origin> {
        self.cells().flat_map(|(_, members)| members.origins())
    }

    /// Their names.
    #[must_use]
    pub fn names(&self) -> BTreeSet<NodeId> {
        self.origins().map(|origin| origin.node).collect()
    }

    /// The cell of a member.
    #[must_use]
    pub fn cell_of(&self, node: NodeId) -> Option<CellName> {
        self.find_cell(|members| members.get(node).is_some())
    }

    /// The cell from which this incarnation was removed.
    #[must_use]
    pub fn removed_from(&self, origin: Origin) -> Option<CellName> {
        self.find_cell(|members| members.was_removed(origin))
    }

    fn find_cell(&self, fits: impl Fn(&Members) -> bool) -> Option<CellName> {
        self.cells().find(|(_, members)| fits(members)).map(|(cell, _)| cell)
    }

    pub(super) fn member(&self, node: NodeId) -> Result<CellName, Refusal> {
        self.cell_of(node).ok_or(Refusal::NotMember(node))
    }

    /// Begins the cell, if it is new.
    pub(super) fn cell_mut(&mut self, cell: CellName) -> (&mut Members, &mut Terms) {
        if cell.is_main() {
            return (&mut self.members, &mut self.terms);
        }
        let Cell { members, terms, .. } = self.cells.entry(cell).or_default();
        (members, terms)
    }

    pub(super) fn found(&mut self, founding: &Founding) -> Result<bool, Refusal> {
        let bad = |why: &str| Err(Refusal::BadFounding(why.to_owned()));
        let list = &founding.members;
        let names: BTreeSet<NodeId> = list.iter().map(|(origin, ..)| origin.node).collect();
        let taken: BTreeSet<u16> = list.iter().map(|(_, place, _)| *place).collect();
        if list.is_empty() {
            return bad("it is empty");
        }
        if names.len() < list.len() {
            return bad("two nodes have the same name");
        }
        if taken.len() < list.len() || taken.iter().any(|place| *place >= founding.places) {
            return bad("each member needs a place of its own, below the number of places");
        }
        let mut members: Members = list.iter().map(|(origin, ..)| *origin).collect();
        for (origin, place, profile) in list {
            members.place(origin.node, *place);
            members.locate(origin.node, &profile.address);
        }
        if self.is_founded() {
            // The proposer may have missed the answer, and asks again.
            let same = self.members.origins().eq(members.origins());
            return if same { Ok(false) } else { Err(Refusal::Founded) };
        }
        let profiles = list.iter().map(|(origin, _, profile)| (origin.node, profile.clone()));
        (self.members, self.places, self.profiles) = (members, founding.places, profiles.collect());
        Ok(true)
    }

    pub(super) fn change_members(&mut self, change: &MemberChange) -> Result<bool, Refusal> {
        match *change {
            MemberChange::Join(origin) => self.join(origin, CellName::MAIN, self.places),
            MemberChange::Remove(origin) => self.remove(origin),
            MemberChange::Count { by, .. } | MemberChange::Hold { by, .. } | MemberChange::Complete { by, .. } => {
                let cell = self.cell_of(by);
                Ok(cell.is_some_and(|cell| self.cell_mut(cell).0.apply(change)))
            }
        }
    }

    /// How many places [`Command::JoinWithoutRange`] can choose from.
    pub(super) fn places_for(&self, cell: CellName) -> u16 {
        let members = self.members(cell);
        let used = BTreeSet::from_iter(members.iter().filter_map(|(_, member)| member.ordinal));
        // A node that replaces another waits for its range.
        let gets_free = (&members.ordinals() - &used)
            .first()
            .is_some_and(|place| *place < self.places);
        // Without a place of their own, the writers of `main` draw in the ranges of their nodes.
        let needs_range = cell.is_main() && (self.cells.is_empty() || used.contains(&(self.places - 1)));
        if gets_free || needs_range {
            self.places
        } else {
            u16::MAX
        }
    }

    pub(super) fn join(&mut self, origin: Origin, cell: CellName, places: u16) -> Result<bool, Refusal> {
        if self.members(cell).contains(origin) {
            return Ok(false);
        }
        self.require_new(origin)?;
        if self.cells.get(&cell).is_some_and(|it| it.members.count() == 0) {
            return Err(Refusal::CellEnded(cell));
        }
        self.add(origin, cell, places)
    }

    /// The cell keeps its terms and the place of its writers. Its former members have left nothing.
    pub(super) fn begin_again(&mut self, origin: Origin, cell: CellName) -> Result<bool, Refusal> {
        if self.members(cell).contains(origin) {
            return Ok(false);
        }
        let mut next = self.clone();
        self.members(cell).origins().for_each(|lost| next.take_out(lost, cell));
        next.require_new(origin)?;
        next.add(origin, cell, next.places_for(cell))?;
        *self = next;
        Ok(true)
    }

    fn require_new(&self, origin: Origin) -> Result<(), Refusal> {
        if self.cell_of(origin.node).is_some() {
            return Err(Refusal::NameTaken(origin.node));
        }
        if self.removed_from(origin).is_some() {
            return Err(Refusal::Removed(origin));
        }
        Ok(())
    }

    fn add(&mut self, origin: Origin, cell: CellName, places: u16) -> Result<bool, Refusal> {
        if !cell.is_main() && self.cells.is_empty() && self.commands() < Command::CELLS {
            return Err(Refusal::CellsUnknown);
        }
        let mut taken: BTreeSet<u16> = self.cells().flat_map(|(_, members)| members.ordinals()).collect();
        if !cell.is_main() || !self.cells.is_empty() {
            taken.extend(self.cells().filter_map(|(cell, _)| self.writers_place(cell)));
        }
        let [mut free, mut beyond] =
            [0..self.places, self.places..places].map(|all| all.filter(|it| !taken.contains(it)));
        let is_new = !cell.is_main() && !self.cells.contains_key(&cell);
        // The last range goes to the cell's writers.
        let of_writers = is_new.then(|| free.next_back().or_else(|| beyond.next())).flatten();
        let place = free.chain(beyond).next().ok_or(Refusal::NoPlace(self.places))?;
        if let Some(place) = of_writers {
            self.cells.entry(cell).or_default().place = place;
        }
        let (members, _) = self.cell_mut(cell);
        members.apply(&MemberChange::Join(origin));
        members.place(origin.node, place);
        self.given_up.retain(|given_up| given_up.node != origin.node);
        Ok(true)
    }

    pub(super) fn remove(&mut self, origin: Origin) -> Result<bool, Refusal> {
        let Some(cell) = self.find_cell(|members| members.contains(origin)) else {
            // The proposer may have missed the answer, and asks again.
            let was_removed = self.removed_from(origin).is_some();
            return was_removed.then_some(false).ok_or(Refusal::NotMember(origin.node));
        };
        if cell.is_main() && self.members.count() == 1 {
            return Err(Refusal::LastMember(origin.node));
        }
        self.take_out(origin, cell);
        Ok(true)
    }

    fn take_out(&mut self, origin: Origin, cell: CellName) {
        let (members, terms) = self.cell_mut(cell);
        members.apply(&MemberChange::Remove(origin));
        terms.remove(origin);
        self.profiles.remove(&origin.node);
        self.drained.remove(&origin.node);
        self.trust.forget(origin.node);
        // The others may have waited for its new certificate only.
        let names = self.names();
        self.trust.retire(&names);
        // It may still act under its leases for a while. Others wait until they have run out, as they do for a dead
        // holder, so the leases stay as they are.
    }
}
