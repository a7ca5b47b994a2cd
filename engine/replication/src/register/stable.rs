//! Drops writes from a register once every member has applied them.

use smallvec::SmallVec;
use synapse_engine_identity::ColumnSet;

use super::{Author, Register};
use crate::entry::{Entry, Existence};
use crate::rules::Book;

/// Writes that [`Entry::is_like`] cannot tell apart. A hot counter has thousands of writes, of a few kinds.
struct Kind {
    /// The index of the first of them.
    first: usize,
    /// Whether at least one of them is kept.
    there: bool,
    /// Whether all of them are kept.
    stays: bool,
}

impl Register {
    /// Drops stable writes as [`Self::drop_stable`] does, but drops nothing while the register holds an unstable
    /// delete: a concurrent update may bring back the values that it deleted.
    pub(crate) fn prune(&mut self, book: &Book<'_>, stable: impl Fn(Author) -> bool) {
        if self
            .entries
            .iter()
            .any(|e| e.existence == Existence::Dead && !stable(e.author()))
        {
            return;
        }
        self.drop_stable(book, stable);
    }

    /// Drops the stable writes that are not decided together with unstable ones. Writes that did not see each other are
    /// decided together, and stay until all of them are stable.
    pub(crate) fn drop_stable(&mut self, book: &Book<'_>, stable: impl Fn(Author) -> bool) {
        if self.entries.iter().all(|e| stable(e.author())) {
            self.entries.clear();
            return;
        }
        let mut kinds: SmallVec<Kind, 4> = SmallVec::new();
        let mut kind_of: SmallVec<usize, 8> = SmallVec::with_capacity(self.entries.len());
        for (at, entry) in self.entries.iter().enumerate() {
            let known = kinds.iter().position(|kind| self.entries[kind.first].is_like(entry));
            let kind = known.unwrap_or_else(|| {
                let (first, there, stays) = (at, false, false);
                kinds.push(Kind { first, there, stays });
                kinds.len() - 1
            });
            kinds[kind].there |= !stable(entry.author());
            kind_of.push(kind);
        }
        let counters = added_to(self.entries.iter(), book);
        let stays = |kind: &Kind, kinds: &[Kind]| {
            let mut others = kinds.iter().filter(|other| other.there);
            others.any(|other| stays_with(&self.entries[kind.first], &self.entries[other.first], &counters))
        };
        while let Some(at) =
            (0..kinds.len()).find(|at| !kinds[*at].stays && stays(&kinds[*at], &kinds) && !mutant!(DroppedApart))
        {
            (kinds[at].there, kinds[at].stays) = (true, true);
        }
        let mut kind_of = kind_of.into_iter();
        self.entries.retain(|e| {
            let kind = kind_of.next().expect("each has its kind");
            kinds[kind].stays || !stable(e.author())
        });
    }
}

/// Whether `one` is needed as long as `other` is. That is so if they are decided together; if `one` adds to a counter
/// for which `other` says the value; or if `one` says, under a later policy, that the addition of `other` does not
/// count. The answer depends only on what [`Entry::is_like`] compares.
fn stays_with(one: &Entry, other: &Entry, counters: &ColumnSet) -> bool {
    let both_say = one.existence != Existence::Overruled && other.existence != Existence::Overruled;
    let says = |e: &Entry| {
        let carries = counters.iter().any(|c| e.carried().contains(c));
        !counters.is_empty() && (e.existence == Existence::Dead || carries)
    };
    let overrules = one.author().epoch > other.author().epoch && other.adds() && says(one);
    both_say || !one.carried().and(&other.carried()).is_none() || (one.adds() && says(other)) || overrules
}

/// The counter columns that some write added to.
fn added_to<'a>(entries: impl Iterator<Item = &'a Entry>, book: &Book<'_>) -> ColumnSet {
    let adding = entries.filter(|e| e.adds());
    adding.fold(ColumnSet::new(), |columns, e| {
        columns.union(&book.at(e.author().epoch).counters)
    })
}

#[cfg(test)]
mod tests;
