//! The rules of a proposal. They do no IO.
//!
//! A table with the tenant's column is sharded by it, and one that refers to a sharded table goes with that. What all of these refer
//! to must be in every cell, and so must all that such a table refers to.

use std::collections::{BTreeMap, BTreeSet};

use super::Proposal;
use crate::{Kind, TableKind};

#[derive(Debug, Default)]
pub(super) struct Schema {
    pub(super) tables: BTreeMap<String, Table>,
    /// Without those of a table to itself.
    pub(super) foreign_keys: Vec<ForeignKey>,
}

#[derive(Debug)]
pub(super) struct Table {
    pub(super) tenants: Tenants,
    /// `None` while it is unsharded.
    pub(super) kind: Option<TableKind>,
}

/// Which rows of a table name their tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tenants {
    /// It lacks the column.
    Unnamed,
    /// The column may be NULL, and there are no rows yet.
    Unknown,
    SomeRows,
    AllRows,
}

#[derive(Debug)]
pub(super) struct ForeignKey {
    pub(super) from: String,
    pub(super) to: String,
    /// Each column, with the one that it refers to.
    pub(super) columns: Vec<(String, String)>,
    pub(super) is_required: bool,
    pub(super) cascades: bool,
    /// Whether its columns have types of shard keys.
    pub(super) can_be_key: bool,
}

/// By the names of their tables: kinds, and their reasons.
type Chosen<'a> = BTreeMap<&'a str, (TableKind, String)>;

impl Schema {
    pub(super) fn propose(&self, key: &str) -> Proposal {
        let mut shared = self.shared_by_tenants(key);
        let sharded = loop {
            let sharded = self.sharded(key, &shared);
            let Some((table, why)) = self.next_shared(&sharded, &shared) else {
                break sharded;
            };
            shared.insert(table, (TableKind::of(table, Kind::Reference), why));
        };
        let mut proposal = Proposal::default();
        for (name, table) in &self.tables {
            let why = match (&table.kind, sharded.get(name.as_str()).or(shared.get(name.as_str()))) {
                (Some(kind), _) => format!("it is {kind} already"),
                (None, Some((kind, why))) => {
                    proposal.tables.push(kind.clone());
                    why.clone()
                }
                (None, None) => format!("it lacks {key}, and no foreign key ties it to a sharded table"),
            };
            proposal.reasons.insert(name.clone(), why);
        }
        proposal
    }

    /// The tables that cannot be sharded, because rows of several tenants may refer to one of theirs.
    fn shared_by_tenants(&self, key: &str) -> Chosen<'_> {
        let (mut shared, tenants) = (self.present(Kind::Reference), self.tables_of_tenants(key));
        for from in self.foreign_keys.iter().filter(|it| self.has_key(&it.from)) {
            let is_open = |table: &&Table| table.kind.is_none() && !tenants.contains_key(from.to.as_str());
            let belongs = |own: &ForeignKey| own.from == from.to && own.is_required && self.leads_to_tenant(own, key);
            let why = match self.tables.get(&from.to).filter(is_open).map(|table| table.tenants) {
                Some(Tenants::SomeRows) if from.columns.iter().all(|(_, its)| its != key) => {
                    format!("{} refers to it, and some of its rows have no {key}", from.from)
                }
                Some(Tenants::Unnamed) if !self.foreign_keys.iter().any(belongs) => {
                    format!("{} refers to it, and it lacks {key}", from.from)
                }
                Some(Tenants::AllRows | Tenants::SomeRows | Tenants::Unknown | Tenants::Unnamed) | None => continue,
            };
            shared
                .entry(&from.to)
                .or_insert((TableKind::of(&from.to, Kind::Reference), why));
        }
        shared
    }

    /// Whether required foreign keys lead from this one to a table with the column, or to that of the tenants.
    fn leads_to_tenant(&self, first: &ForeignKey, key: &str) -> bool {
        let (mut open, mut seen) = (vec![first.to.as_str()], BTreeSet::new());
        let tenants = self.tables_of_tenants(key);
        while let Some(table) = open.pop() {
            if self.has_key(table) || tenants.contains_key(table) {
                return true;
            } else if seen.insert(table) {
                let next = self.foreign_keys.iter().filter(|it| it.from == table && it.is_required);
                open.extend(next.map(|it| it.to.as_str()));
            }
        }
        false
    }

    fn sharded<'a>(&'a self, key: &str, shared: &Chosen<'a>) -> Chosen<'a> {
        let mut sharded = self.present(Kind::Sharded);
        let is_open = |sharded: &Chosen<'_>, table: &str| {
            self.tables.contains_key(table) && !sharded.contains_key(table) && !shared.contains_key(table)
        };
        for (table, column) in self.tables_of_tenants(key) {
            if is_open(&sharded, table) {
                sharded.insert(
                    table,
                    (TableKind::sharded(table, column), format!("{key} refers to it")),
                );
            }
        }
        for table in self.tables.keys().filter(|table| self.has_key(table)) {
            if is_open(&sharded, table) && !self.is_better_a_child(table, shared) {
                sharded.insert(table, (TableKind::sharded(table, key), format!("it has {key}")));
            }
        }
        loop {
            let candidates = self
                .foreign_keys
                .iter()
                .filter(|it| it.can_be_key && is_open(&sharded, &it.from));
            let followed = candidates.filter_map(|it| Some((it, follow(it, &sharded.get(it.to.as_str())?.0)?)));
            let best = followed.min_by_key(|(it, kind)| (!it.is_required, kind.follows.is_some(), !it.cascades));
            let Some((foreign_key, kind)) = best else {
                return sharded;
            };
            sharded.insert(&foreign_key.from, (kind, format!("it refers to {}", foreign_key.to)));
        }
    }

    /// A row without a tenant could not refer to a tenant's row, if its table were sharded by that column.
    fn is_better_a_child(&self, table: &str, shared: &Chosen<'_>) -> bool {
        let is_keyed = |name: &str| self.tables.get(name).is_some_and(|it| it.tenants == Tenants::AllRows);
        let mut own = self.foreign_keys.iter().filter(|it| it.from == table);
        !is_keyed(table)
            && own.any(|it| {
                let can_be_followed = it.is_required && it.can_be_key && it.columns.len() == 1;
                can_be_followed && is_keyed(&it.to) && !shared.contains_key(it.to.as_str())
            })
    }

    /// A table that has to be in every cell as well.
    fn next_shared<'a>(&'a self, sharded: &Chosen<'a>, shared: &Chosen<'a>) -> Option<(&'a str, String)> {
        self.foreign_keys.iter().find_map(|ForeignKey { from, to, .. }| {
            let is_open = self.tables.get(to)?.kind.is_none() && !shared.contains_key(to.as_str());
            let why = match (shared.contains_key(from.as_str()), sharded.contains_key(from.as_str())) {
                (true, _) => format!("the reference table {from} refers to it"),
                (false, true) if !sharded.contains_key(to.as_str()) => format!("{from} refers to it"),
                (false, _) => return None,
            };
            is_open.then_some((to.as_str(), why))
        })
    }

    /// The table and the column that the tenant's column most often refers to, in each schema.
    fn tables_of_tenants(&self, key: &str) -> BTreeMap<&str, &str> {
        let mut schemas = BTreeMap::<_, BTreeMap<_, usize>>::new();
        for ForeignKey { from, to, columns, .. } in &self.foreign_keys {
            if let [(own, its)] = &columns[..]
                && own == key
            {
                let counts = schemas.entry(from.split_once('.').map(|it| it.0)).or_default();
                *counts.entry((to.as_str(), its.as_str())).or_default() += 1;
            }
        }
        let most = |counts: BTreeMap<_, usize>| counts.into_iter().max_by_key(|(_, count)| *count);
        schemas.into_values().filter_map(most).map(|(it, _)| it).collect()
    }

    fn has_key(&self, table: &str) -> bool {
        self.tables
            .get(table)
            .is_some_and(|table| table.tenants != Tenants::Unnamed)
    }

    fn present(&self, kind: Kind) -> Chosen<'_> {
        let all = self
            .tables
            .iter()
            .filter_map(|(name, table)| Some((name.as_str(), table.kind.clone()?)));
        let of_kind = all.filter(|(_, its)| its.kind == kind && !its.by_schema);
        of_kind.map(|(name, kind)| (name, (kind, String::new()))).collect()
    }
}

/// The kind by which a table goes with the one that this key refers to.
fn follow(key: &ForeignKey, parent: &TableKind) -> Option<TableKind> {
    let paired = key
        .columns
        .iter()
        .find(|(_, its)| parent.shard_key.as_ref() == Some(its));
    match (paired, &key.columns[..]) {
        (Some((own, _)), _) => Some(TableKind::sharded(&key.from, own)),
        (None, [(own, _)]) => Some(TableKind {
            follows: Some(own.clone()),
            ..TableKind::of(&key.from, Kind::Sharded)
        }),
        (None, _) => None,
    }
}

#[cfg(test)]
mod tests;
