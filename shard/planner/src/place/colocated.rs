//! Which split relations a cell needs only its own rows of: those that are co-located with the anchor, or with one that is.

use synapse_shard_sql::{JoinOperand, KeyType, are_colocated};

use super::{Freedom, Meeting, Placed, Placer, ShardKey, Site};
use crate::facts::RelationFacts;
use crate::model::{Column, Conjunct, ItemId, QueryId, Seat, Source};
use crate::refusal::{Refusal, Result};

/// The relations whose rows lie in the cell that answers, and their shard keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct Colocated {
    pub(crate) items: Vec<ItemId>,
    keys: Vec<(Column, ShardKey)>,
}

impl Colocated {
    pub(crate) fn key(&self, column: Column) -> Option<ShardKey> {
        self.keys.iter().find(|(own, _)| *own == column).map(|(_, key)| *key)
    }
}

/// A relation of a join, as the server has described it.
struct Operand<'a> {
    item: ItemId,
    table: Option<&'a RelationFacts>,
    keys: Vec<(Column, KeyType)>,
}

impl<'a> JoinOperand<'a> for Operand<'a> {
    type Column = Column;

    fn shard_keys(&self) -> impl Iterator<Item = (Column, KeyType)> {
        self.keys.iter().copied()
    }

    fn table(&self) -> Option<(&'a str, &'a str)> {
        self.table.map(|table| (table.schema.as_str(), table.name.as_str()))
    }

    fn column(&self, name: &'a str) -> Option<Column> {
        let at = self.table?.columns.iter().position(|column| column.name == name)?;
        Some(Column { item: self.item, at })
    }
}

impl<'m, 'a> Placer<'m, 'a> {
    pub(crate) fn add_colocated(&self, item: ItemId, placed: Placed, meeting: &mut Meeting) {
        let is_nullable = self.model[item].seat != Seat::Trunk;
        let key = |(at, key): (usize, ShardKey)| {
            let is_weak = key.is_weak || is_nullable;
            (Column { item, at }, ShardKey { is_weak, ..key })
        };
        meeting.colocated.items.push(item);
        meeting.colocated.keys.extend(placed.keys.into_iter().map(key));
        meeting.needs.add(placed.needs);
    }

    /// Co-locates as many of these items as it can.
    pub(crate) fn colocate(&self, id: QueryId, items: &[ItemId], meeting: &mut Meeting) -> Result<()> {
        let mut has_grown = true;
        while std::mem::take(&mut has_grown) {
            for &item in items {
                if meeting.colocated.items.contains(&item) {
                    continue;
                }
                self.step()?;
                let conjuncts = self.model[id]
                    .conjuncts
                    .iter()
                    .filter(|conjunct| conjunct.restricts.contains(&item));
                let joined = self
                    .item(item)
                    .ok()
                    .filter(|placed| self.is_joined(item, placed, conjuncts, &meeting.colocated));
                let placed = joined.or_else(|| match self.model[item].source {
                    Source::Query(query) if self.is_lateral(item) => self.beside(query, &meeting.colocated).ok(),
                    Source::Query(_) | Source::Table(_) | Source::Cte(_) | Source::Function => None,
                });
                has_grown |= placed.map(|placed| self.add_colocated(item, placed, meeting)).is_some();
            }
        }
        Ok(())
    }

    pub(super) fn colocate_all(&self, id: QueryId, items: &[ItemId], mut meeting: Meeting) -> Result<Meeting> {
        self.colocate(id, items, &mut meeting)?;
        let Some(&loose) = items.iter().find(|item| !meeting.colocated.items.contains(item)) else {
            return Ok(meeting);
        };
        self.item(loose)?;
        let other = meeting
            .colocated
            .items
            .last()
            .map_or("the outer query", |item| self.label(*item));
        Err(Refusal::new(format!(
            "{other} and {} are not joined on their shard keys",
            self.label(loose)
        )))
    }

    /// Whether these conjuncts join a split item with a co-located one, by their shard keys or along a foreign key.
    pub(crate) fn is_joined(
        &self,
        item: ItemId,
        placed: &Placed,
        conjuncts: impl Iterator<Item = &'m Conjunct<'a>>,
        colocated: &Colocated,
    ) -> bool {
        let pairs = self.pairs(item, conjuncts);
        let own = self.operand(item, placed.keys.iter().map(|&(at, key)| (Column { item, at }, key)));
        let is_colocated = |&other: &ItemId| {
            let other = self.operand(
                other,
                colocated
                    .keys
                    .iter()
                    .copied()
                    .filter(|(column, _)| column.item == other),
            );
            are_colocated(self.tables, [&own, &other], |own, its| pairs.contains(&[own, its]))
        };
        placed.site == Site::Split && colocated.items.iter().any(is_colocated)
    }

    fn operand(&self, item: ItemId, keys: impl Iterator<Item = (Column, ShardKey)>) -> Operand<'a> {
        let table = self.model[item].table();
        let keys = keys.map(|(column, key)| (column, key.key_type)).collect();
        Operand { item, table, keys }
    }

    /// The columns of an item that these conjuncts say are equal to one of another item.
    pub(crate) fn pairs(&self, item: ItemId, conjuncts: impl Iterator<Item = &'m Conjunct<'a>>) -> Vec<[Column; 2]> {
        let equalities = conjuncts.filter_map(|conjunct| self.model.equality(&conjunct.test));
        let both_ways = equalities.flat_map(|[one, other]| [[one, other], [other, one]]);
        both_ways
            .filter(|[own, other]| own.item == item && other.item != item)
            .collect()
    }

    /// A subquery that the cell of an outer row can answer for that row, whatever it does with what it finds.
    pub(super) fn beside(&self, id: QueryId, outer: &Colocated) -> Result<Placed> {
        let query = &self.model[id];
        let mut meeting = self.from(id, Some(outer))?;
        self.level_runs(id, &mut meeting, Freedom::None)?;
        for &arm in &query.arms {
            let alone = self.query(arm).ok().filter(|placed| placed.site == Site::Anywhere);
            match alone {
                Some(placed) => meeting.needs.add(placed.needs),
                None if self.model[arm].outer.is_empty() => {
                    return Err(Refusal::new("a side of a set operation is not tied"));
                }
                None => meeting.needs.add(self.beside(arm, outer)?.needs),
            }
        }
        meeting.needs.ctes.retain(|cte| !query.ctes.contains(cte));
        Ok(Placed {
            site: Site::Split,
            keys: Vec::new(),
            needs: meeting.needs,
        })
    }
}
