//! What the proof says of a relation or a query: which cells have its rows, and what they need first.

use std::collections::BTreeSet;

use synapse_shard_sql::KeyType;

use super::Colocated;
use crate::model::{ItemId, QueryId};

/// Which cells answer a fragment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Site {
    /// Any, and all give the same answer.
    #[default]
    Anywhere,
    /// Any one.
    One,
    /// The cell `main`.
    Main,
    /// The cell of a tenant's shard.
    Shard(u8),
    /// Each for the shards that it serves.
    Split,
    /// The server of the session. The fragment reads only other fragments.
    Session,
}

impl Site {
    /// Where two things meet that are not split, or one that is and one that lies anywhere.
    pub(crate) fn and(self, other: Site) -> Option<Site> {
        match (self, other) {
            (Site::Anywhere, site) | (site, Site::Anywhere) => Some(site),
            (Site::Split, _) | (_, Site::Split) => None,
            (Site::One, site) | (site, Site::One) => Some(site),
            _ => (self == other).then_some(self),
        }
    }
}

/// A column whose value says which cell has its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ShardKey {
    pub(crate) key_type: KeyType,
    /// An outer join can make the key NULL, and NULLs lie in all cells. Such a key may join, but not group.
    pub(crate) is_weak: bool,
}

/// What has to be done before a piece of the text can go to a cell.
#[derive(Clone, Debug, Default)]
pub(crate) struct Needs {
    /// These subqueries are answered first, and the cell gets their rows.
    pub(crate) fed: BTreeSet<QueryId>,
    /// The piece names these `WITH` queries, which stand outside of it.
    pub(crate) ctes: BTreeSet<QueryId>,
    /// These tables must hide their strays.
    pub(crate) anchors: BTreeSet<ItemId>,
    /// For people.
    pub(crate) tables: BTreeSet<String>,
}

impl Needs {
    pub(crate) fn add(&mut self, other: Needs) {
        self.fed.extend(other.fed);
        self.ctes.extend(other.ctes);
        self.anchors.extend(other.anchors);
        self.tables.extend(other.tables);
    }
}

/// Where the rows of a relation or a query are.
#[derive(Clone, Debug, Default)]
pub(crate) struct Placed {
    pub(crate) site: Site,
    /// By the place of their column.
    pub(crate) keys: Vec<(usize, ShardKey)>,
    pub(crate) needs: Needs,
}

/// Where some relations meet, and what has been found to run there.
#[derive(Clone, Debug, Default)]
pub(crate) struct Meeting {
    pub(crate) site: Site,
    pub(crate) anchor: Option<ItemId>,
    pub(crate) colocated: Colocated,
    pub(crate) needs: Needs,
}
