//! The register of one row: the writes that made the row what it is.

mod stable;

use std::sync::Arc;

use smallvec::SmallVec;
use synapse_engine_identity::{ColumnId, ColumnSet, Epoch, Hlc, WriteOp};
use synapse_wal_types::Lsn;

use crate::entry::{Entry, Existence};
use crate::policy::{Deletes, Policy};
use crate::rules::{Book, Rules};

/// This process's number for an origin. It is small because registers hold many of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OriginIndex(pub u8);

/// Identifies a write in a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Author {
    /// The time of its transaction.
    pub hlc: Hlc,
    /// The origin that made it.
    pub origin: OriginIndex,
    /// The position of its transaction at that origin.
    pub lsn: Lsn,
    /// The epoch of the policies that were in force where it was made.
    pub epoch: Epoch,
}

/// The columns whose values a write brought and that no later write has replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Carried {
    /// All but these.
    AllBut(ColumnSet),
    /// Just these.
    Only(ColumnSet),
}

impl Carried {
    /// No column.
    pub const NONE: Carried = Carried::Only(ColumnSet::new());
    /// Every column.
    pub const ALL: Carried = Carried::AllBut(ColumnSet::new());

    /// Whether no column is left.
    #[must_use]
    pub fn is_none(&self) -> bool {
        matches!(self, Carried::Only(set) if set.is_empty())
    }

    /// Whether it is every column.
    #[must_use]
    pub fn is_all(&self) -> bool {
        matches!(self, Carried::AllBut(set) if set.is_empty())
    }

    /// The columns in both.
    #[must_use]
    pub fn and(&self, other: &Carried) -> Carried {
        match (self, other) {
            (Carried::AllBut(a), Carried::AllBut(b)) => Carried::AllBut(a.union(b)),
            (Carried::AllBut(a), Carried::Only(b)) | (Carried::Only(b), Carried::AllBut(a)) => {
                Carried::Only(b.difference(a))
            }
            (Carried::Only(a), Carried::Only(b)) => Carried::Only(a.intersection(b)),
        }
    }

    /// The columns in either.
    #[must_use]
    pub fn or(&self, other: &Carried) -> Carried {
        self.complement().and(&other.complement()).complement()
    }

    /// The columns that are not in it.
    #[must_use]
    pub fn complement(&self) -> Carried {
        match self {
            Carried::AllBut(set) => Carried::Only(set.clone()),
            Carried::Only(set) => Carried::AllBut(set.clone()),
        }
    }

    /// The columns that it lists, whether it means these or all others.
    fn named(&self) -> &ColumnSet {
        match self {
            Carried::AllBut(set) | Carried::Only(set) => set,
        }
    }

    /// Whether `column` is in it.
    #[must_use]
    pub fn contains(&self, column: ColumnId) -> bool {
        match self {
            Carried::AllBut(set) => !set.contains(column),
            Carried::Only(set) => set.contains(column),
        }
    }
}

/// Writes that added to counters, each with the columns for which its addition counts.
pub(crate) type Adding = SmallVec<(Author, ColumnSet), 1>;

/// Columns that a custom function computes, each set with the writes from whose rows it is computed.
pub(crate) type Folds = SmallVec<(SmallVec<Author, 4>, Carried), 1>;

/// The unstable writes of one row, usually a few. See [`Register::observe`] for what is kept.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Register {
    pub(crate) entries: SmallVec<Entry, 1>,
    /// How many of the table's truncates have been merged in.
    pub(crate) truncates: u32,
    /// How many columns the table was known to have when this register was last used.
    pub(crate) width: u16,
}

/// What a row should be, as far as its register knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// The register knows no unstable write: the row stays as it is.
    Untouched,
    /// The row is gone.
    Dead,
    /// The row exists. Each write won the columns listed with it. Columns that no write carries keep their present
    /// values.
    Live(Winners),
}

/// Writes, each with the columns that it won.
pub(crate) type Winners = SmallVec<(Author, Carried), 1>;

impl Register {
    /// Whether no write is known.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The table is now known to have `width` columns. No write in this register has brought a value for the new ones.
    pub(crate) fn widen(&mut self, width: u16) {
        if self.width < width {
            let came = Carried::AllBut((self.width..width).map(ColumnId).collect());
            for entry in self.entries.iter_mut().filter(|entry| !entry.carries_nothing()) {
                entry.set_carried(entry.carried().and(&came));
            }
            self.width = width;
        }
    }

    /// Notes a write. `saw` says which other writes it had seen. Those lose their say on whether the row exists, and
    /// their values in the columns that this write carries. The writes that a delete saw keep their values until the
    /// delete is stable, because a concurrent update may bring the row back. A write that `adds` to counters is kept
    /// for what it added. Noting a write twice changes nothing.
    pub fn observe(&mut self, author: Author, (op, adds): (&WriteOp, bool), saw: impl Fn(Author) -> bool) {
        let own = |e: &Entry| same_txn(e.author(), author);
        for entry in &mut self.entries {
            if !own(entry) && saw(entry.author()) {
                entry.existence = Existence::Overruled;
                match op {
                    WriteOp::Delete => {}
                    // An insert lacks values when its row came by a key change. Those values are found under the old
                    // key. They are never the values of an earlier life of this row.
                    WriteOp::Insert { .. } if mutant!(InsertKeepsValues) => {}
                    WriteOp::Insert { .. } => entry.set_carried(Carried::NONE),
                    WriteOp::Update { .. } if mutant!(UpdateClears) => entry.set_carried(Carried::NONE),
                    WriteOp::Update { missing } => {
                        entry.set_carried(entry.carried().and(&Carried::Only(missing.clone())));
                    }
                }
            }
        }
        self.entries
            .retain(|e| own(e) || e.existence != Existence::Overruled || !e.carries_nothing() || e.adds());
        if let Some(entry) = self.entries.iter_mut().find(|e| own(e)) {
            entry.combine(op, adds);
            return;
        }
        let mut entry = Entry::new(author, Existence::Dead, Carried::NONE);
        entry.combine(op, adds);
        if mutant!(TombstoneForgotten) && entry.existence == Existence::Dead {
            return;
        }
        self.entries.push(entry);
    }

    /// Whether the register holds a write of another transaction that `author` had not seen.
    #[must_use]
    pub fn contested(&self, author: Author, saw: impl Fn(Author) -> bool) -> bool {
        !mutant!(NothingContested) && self.contested_beside(author, saw, |_| false)
    }

    /// As [`Self::contested`], but without the writes for which `known` is true.
    #[must_use]
    pub(crate) fn contested_beside(
        &self,
        author: Author,
        saw: impl Fn(Author) -> bool,
        known: impl Fn(Author) -> bool,
    ) -> bool {
        self.entries
            .iter()
            .any(|e| !same_txn(e.author(), author) && !saw(e.author()) && !known(e.author()))
    }

    /// Whether `origin` wrote the row in the positions (`after`, `up_to`], or may have. The register can lose such a
    /// write: a row that came by a key change without all of its values leaves no trace once an update follows that
    /// does not send those values either.
    #[must_use]
    pub fn written_by(&self, origin: OriginIndex, after: Lsn, up_to: Lsn) -> bool {
        let own = self.entries.iter().filter(|e| e.author().origin == origin);
        let mut own = own.filter(|e| after < e.author().lsn);
        own.any(|e| e.author().lsn <= up_to || !e.carried().is_all())
    }

    /// All writes, or all but those of one transaction.
    fn but(&self, ignoring: Option<Author>) -> impl Iterator<Item = &Entry> + Clone {
        self.entries
            .iter()
            .filter(move |e| ignoring.is_none_or(|author| !same_txn(e.author(), author)))
    }

    /// The rules by which the row is decided: those of the greatest epoch of its writes.
    pub(crate) fn rules<'a>(&self, book: &Book<'a>) -> &'a Arc<Rules> {
        book.deciding(greatest_epoch(self.entries.iter()))
    }

    /// The write that decides whether the row exists.
    fn say(&self, book: &Book<'_>, ignoring: Option<Author>) -> Option<&Entry> {
        let with_a_say = self.but(ignoring).filter(|e| e.existence != Existence::Overruled);
        let rules = book.deciding(greatest_epoch(with_a_say.clone()));
        let preferred = match rules.policy.deletes() {
            Deletes::InOrder => None,
            Deletes::Win if mutant!(DeletesNeverWin) => None,
            Deletes::Win => Some(Existence::Dead),
            Deletes::Lose if mutant!(UpdatesNeverWin) => None,
            Deletes::Lose => Some(Existence::Live),
        };
        let order = |e: &&Entry| (Some(e.existence) == preferred, book.rank(rules, e.author()));
        if mutant!(FlippedComparison) {
            return with_a_say.min_by_key(order);
        }
        with_a_say.max_by_key(order)
    }

    /// The author of the write that decides whether the row exists; `ignoring` as in [`Self::target`].
    pub(crate) fn decisive(&self, book: &Book<'_>, ignoring: Option<Author>) -> Option<Author> {
        self.say(book, ignoring).map(Entry::author)
    }

    /// What the row should be. Of the writes with a say on its existence, the greatest decides. Each column gets the
    /// value of the greatest write that carries it. Writes are compared in the order of the policy that belongs to the
    /// greatest epoch among them. Columns that a function computes from several writes have no winner: see
    /// [`Self::folds`]. `ignoring` leaves one transaction out, as if it had not been noted.
    #[must_use]
    pub(crate) fn target(&self, book: &Book<'_>, ignoring: Option<Author>) -> Target {
        match self.say(book, ignoring).map(|e| e.existence) {
            None => Target::Untouched,
            Some(Existence::Dead) => Target::Dead,
            Some(Existence::Live | Existence::Overruled) => Target::Live(self.winners(book, ignoring)),
        }
    }

    /// The writes that won columns, each with these columns, whether the row exists or not.
    pub(crate) fn winners(&self, book: &Book<'_>, ignoring: Option<Author>) -> Winners {
        let mut winners = Winners::new();
        for (columns, members) in self.sets(ignoring) {
            let rules = book.deciding(greatest(&members));
            if rules.folds() && members.len() > 1 && !mutant!(FoldIgnored) {
                continue;
            }
            let Some(by) = members.into_iter().max_by_key(|by| book.rank(rules, *by)) else {
                continue;
            };
            match winners.iter_mut().find(|(author, _)| same_txn(*author, by)) {
                Some((_, carried)) => *carried = carried.or(&columns),
                None => winners.push((by, columns)),
            }
        }
        winners
    }

    /// Columns that a custom function computes from the rows that several writes left. Each set of columns comes with
    /// those writes, in the order of their time.
    pub(crate) fn folds(&self, book: &Book<'_>, ignoring: Option<Author>) -> Folds {
        let mut folds = Folds::new();
        if mutant!(FoldIgnored) {
            return folds;
        }
        for (columns, mut members) in self.sets(ignoring) {
            if members.len() < 2 || !book.deciding(greatest(&members)).folds() {
                continue;
            }
            members.sort_unstable_by_key(|a| (a.hlc, book.origin(a.origin), a.lsn));
            match folds.iter_mut().find(|(others, _)| *others == members) {
                Some((_, carried)) => *carried = carried.or(&columns),
                None => folds.push((members, columns)),
            }
        }
        folds
    }

    /// Divides the columns into sets, each with the writes that carry it. All columns of a set are carried by the same
    /// writes.
    fn sets(&self, ignoring: Option<Author>) -> SmallVec<(Carried, SmallVec<Author, 4>), 2> {
        let carrying: SmallVec<(Author, Carried), 4> = self
            .but(ignoring)
            .filter(|e| !e.carries_nothing())
            .map(|e| (e.author(), e.carried()))
            .collect();
        // Columns that some write lists are looked at one by one. All other columns are carried by the same writes.
        let mut named: SmallVec<ColumnId, 4> = carrying.iter().flat_map(|(_, c)| c.named().iter()).collect();
        named.sort_unstable();
        named.dedup();
        let members = |carries: &dyn Fn(&Carried) -> bool| {
            let members = carrying.iter().filter(|(_, carried)| carries(carried));
            members.map(|(by, _)| *by).collect::<SmallVec<Author, 4>>()
        };
        let rest = Carried::AllBut(named.iter().copied().collect());
        let mut sets = SmallVec::new();
        sets.push((rest, members(&|carried| matches!(carried, Carried::AllBut(_)))));
        for column in named {
            let set = Carried::Only([column].into_iter().collect());
            sets.push((set, members(&|carried| carried.contains(column))));
        }
        sets
    }

    /// The writes that added to counters, each with the columns for which its addition counts. These are the columns
    /// that are counters under the policy of the greatest epoch among this write and the writes that carry the column.
    pub(crate) fn adding(&self, book: &Book<'_>, ignoring: Option<Author>) -> Adding {
        // Thousands of writes may have added to a counter since a peer was last heard from, so the writes that carry
        // its column are looked up once.
        let mut carried: SmallVec<(ColumnId, Epoch), 4> = SmallVec::new();
        let mut carried_at = |column: ColumnId| {
            let known = carried.iter().find(|(id, _)| *id == column);
            known.map(|(_, epoch)| *epoch).unwrap_or_else(|| {
                let carriers = self.but(ignoring).filter(|e| e.carried().contains(column));
                let epoch = greatest_epoch(carriers);
                carried.push((column, epoch));
                epoch
            })
        };
        let mut counts_in = |author: Author| {
            let counters = book.at(author.epoch).counters.iter();
            let counts = |column: &ColumnId| {
                let epoch = carried_at(*column).max(author.epoch);
                book.deciding(epoch).counters.contains(*column)
            };
            counters.filter(counts).collect::<ColumnSet>()
        };
        let adding = self.but(ignoring).filter(|e| e.adds()).map(Entry::author);
        let adding = adding.map(|author| (author, counts_in(author)));
        adding.filter(|(_, columns)| !columns.is_empty()).collect()
    }

    /// Whether a write that lost may win later, so that the stored row lacks what it wrote. Under every order but that
    /// of time this happens when the write that it lost to is overruled. It also happens where writes of several
    /// policies meet.
    pub(crate) fn may_return(&self, book: &Book<'_>) -> bool {
        if mutant!(WinnerStays) {
            return false;
        }
        let epochs = || self.entries.iter().map(|e| e.author().epoch);
        let (Some(first), Some(last)) = (epochs().min(), epochs().max()) else {
            return false;
        };
        !book.deciding(last).keeps_winners() || book.changed_between(first, last)
    }

    /// Two writes that an operator has to decide between.
    pub(crate) fn undecided(&self, book: &Book<'_>) -> Option<(Author, Author)> {
        if mutant!(NobodyAsked) {
            return None;
        }
        if self.rules(book).policy != Policy::Error {
            return None;
        }
        let with_a_say = self.entries.iter().filter(|e| e.existence != Existence::Overruled);
        let dead = with_a_say.clone().all(|e| e.existence == Existence::Dead);
        let say: SmallVec<Author, 4> = with_a_say.map(Entry::author).collect();
        let sets = self.sets(None).into_iter().map(|(_, members)| members);
        let waits = |set: &SmallVec<Author, 4>| set.len() > 1 && book.deciding(greatest(set)).policy == Policy::Error;
        let set = sets.chain((!dead).then_some(say)).find(waits)?;
        Some((set[set.len() - 1], set[0]))
    }

    /// A write that says that the row exists and that a delete of this epoch had not seen, where an operator has to
    /// decide between the two.
    pub(crate) fn stands_against(&self, epoch: Epoch, book: &Book<'_>, saw: impl Fn(Author) -> bool) -> Option<Author> {
        let living = self.entries.iter().filter(|e| e.existence == Existence::Live);
        let mut unseen = living.map(Entry::author).filter(|author| !saw(*author));
        unseen.find(|author| book.deciding(author.epoch.max(epoch)).policy == Policy::Error)
    }

    /// Whether a write of `origin` says that the row exists.
    pub(crate) fn lives_by(&self, origin: OriginIndex) -> bool {
        let lives = |entry: &Entry| entry.existence == Existence::Live && entry.author().origin == origin;
        self.entries.iter().any(lives)
    }

    /// The writes that are known.
    pub(crate) fn authors(&self) -> impl Iterator<Item = Author> + '_ {
        self.entries.iter().map(Entry::author)
    }

    /// The writes that tell the last counter values of a row that does not exist here: a delete, which found the row,
    /// or the write that brings it back. The first of them that has such values counts.
    pub(crate) fn before(&self, book: &Book<'_>) -> SmallVec<Author, 2> {
        if mutant!(BaseForgotten) {
            return SmallVec::new();
        }
        let dead = self.entries.iter().filter(|e| e.existence == Existence::Dead);
        let mut before: SmallVec<Author, 2> = dead.map(Entry::author).collect();
        before.sort_unstable_by_key(|a| std::cmp::Reverse(book.rank(&Rules::default(), *a)));
        before.extend(self.decisive(book, None));
        before
    }

    /// Lowers the position of each origin in `lowest` to that of its first write known here.
    pub(crate) fn lowest_authors(&self, lowest: &mut std::collections::BTreeMap<OriginIndex, Lsn>) {
        for Author { origin, lsn, .. } in self.authors() {
            lowest
                .entry(origin)
                .and_modify(|low| *low = lsn.min(*low))
                .or_insert(lsn);
        }
    }
}

fn greatest(authors: &[Author]) -> Epoch {
    if mutant!(LeastEpoch) {
        return authors.iter().map(|a| a.epoch).min().unwrap_or_default();
    }
    authors.iter().map(|a| a.epoch).max().unwrap_or_default()
}

fn greatest_epoch<'a>(entries: impl Iterator<Item = &'a Entry>) -> Epoch {
    entries.map(|e| e.author().epoch).max().unwrap_or_default()
}

fn same_txn(a: Author, b: Author) -> bool {
    a.origin == b.origin && a.lsn == b.lsn
}

#[cfg(test)]
mod tests;
