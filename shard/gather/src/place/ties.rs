//! Which split relations a cell needs only its own rows of.
//!
//! `key = tied key` is never true for a row of another cell, nor for the NULLs that an outer join puts in its place. So it ties a
//! relation wherever it removes that relation's rows.

use super::{Freedom, Key, Meeting, Placed, Placer, Site};
use crate::facts::Relation;
use crate::model::{Column, Conjunct, ItemId, QueryId, Seat, Source};
use crate::refusal::{Refusal, Result};

/// The relations whose rows lie in the cell that answers, and their shard keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tied {
    pub(crate) items: Vec<ItemId>,
    keys: Vec<(Column, Key)>,
}

impl Tied {
    pub(crate) fn key(&self, column: Column) -> Option<Key> {
        self.keys.iter().find(|(it, _)| *it == column).map(|(_, it)| *it)
    }
}

impl<'a> Placer<'_, 'a> {
    pub(crate) fn add_tied(&self, item: ItemId, placed: Placed, meeting: &mut Meeting) {
        let is_nullable = self.model[item].seat != Seat::Trunk;
        let key = |(at, key): (usize, Key)| {
            let is_weak = key.is_weak || is_nullable;
            (Column { item, at }, Key { is_weak, ..key })
        };
        meeting.tied.items.push(item);
        meeting.tied.keys.extend(placed.keys.into_iter().map(key));
        meeting.needs.add(placed.needs);
    }

    /// Ties as many of these items as it can.
    pub(crate) fn tie(&self, id: QueryId, items: &[ItemId], meeting: &mut Meeting) -> Result<()> {
        let mut has_grown = true;
        while std::mem::take(&mut has_grown) {
            for &item in items {
                if meeting.tied.items.contains(&item) {
                    continue;
                }
                self.step()?;
                let conjuncts = self.model[id]
                    .conjuncts
                    .iter()
                    .filter(|it| it.restricts.contains(&item));
                let joined = self
                    .item(item)
                    .ok()
                    .filter(|it| self.is_joined(item, it, conjuncts, &meeting.tied));
                let placed = joined.or_else(|| match self.model[item].source {
                    Source::Query(query) if self.is_lateral(item) => self.beside(query, &meeting.tied).ok(),
                    Source::Query(_) | Source::Table(_) | Source::Cte(_) | Source::Function => None,
                });
                has_grown |= placed.map(|it| self.add_tied(item, it, meeting)).is_some();
            }
        }
        Ok(())
    }

    pub(super) fn tie_all(&self, id: QueryId, items: &[ItemId], mut meeting: Meeting) -> Result<Meeting> {
        self.tie(id, items, &mut meeting)?;
        let Some(&loose) = items.iter().find(|it| !meeting.tied.items.contains(it)) else {
            return Ok(meeting);
        };
        self.item(loose)?;
        let other = meeting
            .tied
            .items
            .last()
            .map_or("the outer query", |it| self.label(*it));
        Err(Refusal::new(format!(
            "{other} and {} are not joined on their shard keys",
            self.label(loose)
        )))
    }

    /// Whether these conjuncts join a split item with a tied one, by their shard keys or along a foreign key.
    pub(crate) fn is_joined<'c>(
        &self,
        item: ItemId,
        placed: &Placed,
        conjuncts: impl Iterator<Item = &'c Conjunct<'a>>,
        tied: &Tied,
    ) -> bool
    where
        'a: 'c,
    {
        let pairs = self.pairs(item, conjuncts);
        let are_keys = |[own, other]: &[Column; 2]| {
            let own = placed.keys.iter().find(|(at, _)| *at == own.at);
            own.zip(tied.key(*other))
                .is_some_and(|((_, own), other)| own.key_type == other.key_type)
        };
        let refers = |other: &ItemId| {
            let forward = Vec::from_iter(pairs.iter().copied().filter(|[_, it]| it.item == *other));
            let backward = Vec::from_iter(forward.iter().map(|[own, other]| [*other, *own]));
            self.have_foreign_key(&forward) || self.have_foreign_key(&backward)
        };
        placed.site == Site::Split
            && !self.tables.has_own_equality
            && (pairs.iter().any(are_keys) || tied.items.iter().any(refers))
    }

    /// The columns of an item that these conjuncts say are equal to one of another item.
    pub(crate) fn pairs<'c>(&self, item: ItemId, conjuncts: impl Iterator<Item = &'c Conjunct<'a>>) -> Vec<[Column; 2]>
    where
        'a: 'c,
    {
        let equalities = conjuncts.filter_map(|it| self.model.equality(&it.test));
        let both_ways = equalities.flat_map(|[one, other]| [[one, other], [other, one]]);
        both_ways
            .filter(|[own, other]| own.item == item && other.item != item)
            .collect()
    }

    /// Whether these pairs of two tables' columns have all those of a foreign key.
    fn have_foreign_key(&self, pairs: &[[Column; 2]]) -> bool {
        let table = |column: &Column| match self.model[column.item].source {
            Source::Table(table) => Some(table),
            Source::Query(_) | Source::Cte(_) | Source::Function => None,
        };
        let Some((from, to)) = pairs.first().and_then(|[from, to]| table(from).zip(table(to))) else {
            return false;
        };
        let is = |table: &Relation, column: &Column, name: &String| table.columns[column.at].name == *name;
        let has = |(own, its): &(String, String)| {
            pairs
                .iter()
                .any(|[one, other]| is(from, one, own) && is(to, other, its))
        };
        let known = self.tables.relations.get(&from.name).into_iter().flatten();
        let sharded = known
            .filter(|it| it.schema == from.schema)
            .filter_map(|it| it.kind.sharded());
        let mut keys = sharded.flat_map(|it| &it.foreign_keys);
        keys.any(|it| (&it.table.0, &it.table.1) == (&to.schema, &to.name) && it.columns.iter().all(has))
    }

    /// A subquery that the cell of an outer row can answer for that row, whatever it does with what it finds.
    pub(super) fn beside(&self, id: QueryId, outer: &Tied) -> Result<Placed> {
        let query = &self.model[id];
        let mut meeting = self.from(id, Some(outer))?;
        self.level_runs(id, &mut meeting, Freedom::None)?;
        for &arm in &query.arms {
            let alone = self.query(arm).ok().filter(|it| it.site == Site::Anywhere);
            match alone {
                Some(placed) => meeting.needs.add(placed.needs),
                None if self.model[arm].outer.is_empty() => {
                    return Err(Refusal::new("a side of a set operation is not tied"));
                }
                None => meeting.needs.add(self.beside(arm, outer)?.needs),
            }
        }
        meeting.needs.ctes.retain(|it| !query.ctes.contains(it));
        Ok(Placed {
            site: Site::Split,
            keys: Vec::new(),
            needs: meeting.needs,
        })
    }
}
