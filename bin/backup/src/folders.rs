//! The store that the nodes of a cluster share. It is no archive: each node has one in a folder of it.

use std::fmt::Write;

use anyhow::{Context, anyhow};
use serde::Deserialize;
use synapse_backup_catalog::target::Moment;
use synapse_backup_store::{Store, StoreUrl};
use synapse_wal_types::PgTimestamp;

/// A node's archive, by what its daemon has stored in `nodes/`.
#[derive(Debug, Deserialize)]
pub struct Folder {
    #[serde(rename = "folder")]
    name: String,
    cell: String,
    outline: Outline,
    /// When the node has become the writer, each time in microseconds since 1970.
    terms: Vec<i64>,
}

#[derive(Debug, Deserialize)]
struct Outline {
    cluster: String,
}

impl Folder {
    /// All that a store has. There are none in the archive of one server.
    ///
    /// # Errors
    /// When the store fails, or what a daemon has stored is damaged.
    pub async fn all(store: &Store) -> anyhow::Result<Vec<Folder>> {
        let mut all = Vec::new();
        for entry in store.list("nodes/").await? {
            let read = serde_json::from_slice::<Folder>(&store.get(&entry.path).await?);
            all.push(read.with_context(|| format!("{} in {} is damaged", entry.path, store.url()))?);
        }
        all.retain(|it| !it.name.is_empty());
        Ok(all)
    }

    /// The one that has every commit up to a moment, if it reaches that: the writer's of that time. `None` if there are
    /// several and that is not known, or if they are of several clusters or cells.
    #[must_use]
    pub fn to_restore(all: &[Folder], at: Option<Moment>) -> Option<&Folder> {
        let (first, others) = all.split_first()?;
        if others.is_empty() {
            return Some(first);
        }
        let until = at?.0.unix_micros();
        let term = |it: &Folder| it.terms.iter().copied().filter(|term| *term <= until).max();
        let is_alike = |it: &Folder| it.cell == first.cell && it.outline.cluster == first.outline.cluster;
        let writer = all.iter().max_by_key(|it| term(it))?;
        (others.iter().all(is_alike) && term(writer).is_some()).then_some(writer)
    }

    /// Its address, in the store that has it.
    #[must_use]
    pub fn url(&self, shared: &StoreUrl) -> StoreUrl {
        shared.below(&self.name)
    }

    /// Whose it is.
    #[must_use]
    pub fn owner(&self) -> String {
        let term = self
            .terms
            .iter()
            .max()
            .map(|it| Moment(PgTimestamp::from_unix_micros(*it)));
        let writer = term.map_or(String::new(), |it| format!(", last became its writer at {it}"));
        format!("a node of cluster {}, cell {}{writer}", self.outline.cluster, self.cell)
    }
}

/// The error of a command that needs one of them.
pub(crate) fn name_one(shared: &StoreUrl, all: &[Folder]) -> anyhow::Error {
    let mut list = String::new();
    for it in all {
        write!(list, "\n  {}  {}", it.url(shared), it.owner()).expect("a string takes all");
    }
    anyhow!(
        "{shared} has an archive for each node; hint: give one of them as --store. That of a cell's writer has all its commits:{list}"
    )
}
