//! The conditions that hide a cell's strays: rows of shards that it holds during a move, and does not serve.

use synapse_shard_sql::KeyType;

use super::Planner;
use crate::facts::Storage;
use crate::model::{Column, ItemId, QueryId, Source};
use crate::place::Needs;
use crate::refusal::{Result, require};
use crate::sql::Bit;

/// True for the rows whose key belongs to a shard that the cell serves. Those without a key count for shard 0.
pub(crate) fn is_served(key: &str, key_type: KeyType) -> String {
    serves(&format!(
        "COALESCE(synapse.shard_of(CAST({key} AS {})), 0)",
        key_type.sql()
    ))
}

fn serves(shard: &str) -> String {
    format!("pg_catalog.get_bit((SELECT synapse.served()), {shard}) OPERATOR(pg_catalog.=) 1")
}

impl Planner<'_, '_> {
    /// Makes the edits that a piece needs in a cell. That comes before it is taken from the text.
    pub(crate) fn provide(&mut self, needs: &Needs) -> Result<()> {
        needs
            .fed
            .iter()
            .try_for_each(|subquery| self.feed(*subquery).map(drop))?;
        for &anchor in &needs.anchors {
            if let Some(filter) = self.filter(anchor)?
                && self.done.anchors.insert(anchor)
            {
                self.add_filter(self.model[anchor].level, &filter)?;
            }
        }
        Ok(())
    }

    pub(crate) fn filter(&self, item: ItemId) -> Result<Option<String>> {
        require(!self.model[item].is_hidden, "the alias of a join hides a shard key")?;
        self.key_filter(item)
    }

    /// What hides the strays of a table or a view, where that has its name. A subquery has an anchor of its own.
    pub(crate) fn key_filter(&self, item: ItemId) -> Result<Option<String>> {
        let Source::Table(table) = self.model[item].source else {
            return Ok(None);
        };
        let of_child = || {
            let Storage::Sharded { key, .. } = &table.storage else {
                return None;
            };
            let at = table.columns.iter().position(|column| column.name == *key)?;
            Some(serves(
                &table.parent_shard(&self.model.name_of(Column { item, at })?, true)?,
            ))
        };
        let keys = self.placer.item(item)?.keys;
        let named = keys
            .iter()
            .filter(|(_, key)| !key.is_weak)
            .find_map(|&(at, key)| Some(is_served(&self.model.name_of(Column { item, at })?, key.key_type)));
        Ok(Some(
            named
                .or_else(of_child)
                .unwrap_or_else(|| "(SELECT synapse.refuse_strays())".to_owned()),
        ))
    }

    fn add_filter(&mut self, id: QueryId, filter: &str) -> Result<()> {
        let clauses = self.clauses(id)?;
        let (span, before, after) = match (clauses.get("where"), self.model[id].select()) {
            (Ok(clause), _) => (clause.content.clone(), " (", format!(") AND {filter} ")),
            (Err(_), Some(_)) => (clauses.get("from")?.content.clone(), "", format!(" WHERE {filter} ")),
            (Err(_), None) => (self.before_returning()?, "", format!(" WHERE {filter} ")),
        };
        self.edits
            .wrap(span, Bit::Strays(before.to_owned()), Bit::Strays(after));
        Ok(())
    }
}
