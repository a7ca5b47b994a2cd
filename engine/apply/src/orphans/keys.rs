//! The foreign keys of this node's database, as they were read last.

use std::collections::BTreeMap;
use std::sync::Arc;

use synapse_engine_context::error::Error;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_plan::Table;
use synapse_engine_statements::{ForeignKey, Marks, Related, foreign_key_marks, foreign_keys};
use tokio_postgres::Client;

use crate::applying::Applying;

/// The foreign keys as one reading found them.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Keys {
    all: Vec<ForeignKey>,
    /// Places in `all`, by schema and name of the referenced tables.
    by_parent: BTreeMap<String, BTreeMap<String, Vec<usize>>>,
    marks: Marks,
}

impl Keys {
    fn new(all: Vec<ForeignKey>, marks: Marks) -> Self {
        let mut by_parent: BTreeMap<String, BTreeMap<String, Vec<usize>>> = BTreeMap::new();
        for (at, key) in all.iter().enumerate() {
            for (schema, name) in &key.parent.leaves {
                let names = by_parent.entry(schema.clone()).or_default();
                names.entry(name.clone()).or_default().push(at);
            }
        }
        Keys { all, by_parent, marks }
    }

    /// Those that have none of these tables at either end.
    pub(crate) fn apart_from(&self, tables: &[(String, String)]) -> Keys {
        let is_among = |end: &Related| {
            let root = (end.schema.clone(), end.name.clone());
            end.leaves.iter().chain([&root]).any(|table| tables.contains(table))
        };
        let apart = self
            .all
            .iter()
            .filter(|key| !is_among(&key.child) && !is_among(&key.parent));
        Keys::new(apart.cloned().collect(), Marks::default())
    }

    /// Every foreign key.
    pub fn all(&self) -> &[ForeignKey] {
        &self.all
    }

    /// Whether there are no foreign keys.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether these tables still have the foreign keys that were read. `now` has their present marks.
    pub fn agree(&self, tables: &[(String, String)], now: &Marks) -> bool {
        tables.iter().all(|table| self.marks.get(table) == now.get(table))
    }

    /// Places of the foreign keys that refer to rows of `table`.
    pub(crate) fn referring_to(&self, table: &Table) -> &[usize] {
        let names = self.by_parent.get(&table.schema);
        names
            .and_then(|names| names.get(&table.name))
            .map_or(&[], Vec::as_slice)
    }

    /// Places of the foreign keys through which rows of `table` refer to others.
    pub(crate) fn of_rows_of(&self, table: &Table) -> Vec<usize> {
        let holds = |key: &ForeignKey| {
            let mut leaves = key.child.leaves.iter();
            leaves.any(|(schema, name)| *schema == table.schema && *name == table.name)
        };
        let places = self.all.iter().enumerate().filter(|(_, key)| holds(key));
        places.map(|(place, _)| place).collect()
    }

    /// The one at a place of [`all`](Keys::all).
    pub fn at(&self, place: usize) -> &ForeignKey {
        &self.all[place]
    }

    /// The foreign key of that name.
    pub fn named(&self, schema: &str, table: &str, name: &str) -> Option<&ForeignKey> {
        let is_it = |key: &&ForeignKey| key.name == name && key.child.name == table && key.child.schema == schema;
        self.all.iter().find(is_it)
    }

    /// The foreign keys of `table`, through which its rows refer to others.
    pub fn of<'k>(&'k self, table: &'k Related) -> impl Iterator<Item = &'k ForeignKey> {
        self.all.iter().filter(|key| key.child.is(table))
    }

    /// The foreign keys that may refer to rows of `table`.
    pub(crate) fn to_rows_of<'k>(&'k self, table: &'k Related) -> impl Iterator<Item = &'k ForeignKey> {
        let holds = |key: &&ForeignKey| key.parent.leaves.iter().any(|leaf| table.leaves.contains(leaf));
        self.all.iter().filter(holds)
    }
}

/// Reads the foreign keys.
pub async fn read(client: &Client) -> Result<Keys, Error> {
    // The marks are read first: a change between the two queries then shows as a different mark.
    let marks = foreign_key_marks(client).await?;
    Ok(Keys::new(foreign_keys(client).await?, marks))
}

/// Reads the foreign keys again, for the applier.
pub async fn refresh(applying: &Applying, client: &Client) -> Result<Arc<Keys>, Error> {
    let keys = read(client).await?;
    let mut known = applying.orphans.keys.write().expect(UNPOISONED);
    if **known != keys {
        *known = Arc::new(keys);
    }
    Ok(Arc::clone(&known))
}
