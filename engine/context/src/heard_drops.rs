//! What origins have told this node about the tables and columns that they dropped. It is kept in a file, because a
//! peer may need it when the origin is gone, and this node may have restarted by then.

use std::path::Path;

use serde::{Deserialize, Serialize};
use synapse_engine_identity::Origin;

use crate::error::Error;
use crate::files;
use crate::messages::Dropped;

const NAME: &str = "drops.json";
/// How many pairs of an origin and a table are kept. For one that was forgotten, a peer waits for the origin.
const KEPT_MAX: usize = 4_096;

/// What an origin has said of one table. It stays true, but the origin may have dropped more since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heard {
    /// How often it had dropped the whole table.
    pub times: usize,
    /// The last of these drops, and the columns that were dropped after it. Earlier drops say nothing more.
    pub dropped: Vec<Dropped>,
}

impl Heard {
    /// From all drops of a table, oldest first.
    pub fn of(all: &[Dropped]) -> Self {
        let is_whole = |dropped: &Dropped| dropped.column.is_none();
        Heard {
            times: all.iter().filter(|dropped| is_whole(dropped)).count(),
            dropped: all[all.iter().rposition(is_whole).unwrap_or(0)..].to_vec(),
        }
    }
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    origin: Origin,
    schema: String,
    table: String,
    heard: Heard,
}

impl Entry {
    fn is_of(&self, origin: Origin, (schema, table): (&str, &str)) -> bool {
        self.origin == origin && self.schema == schema && self.table == table
    }
}

/// What `origin` has said of a table, given by schema and name.
///
/// # Errors
/// When the file cannot be read.
pub fn recall(data_dir: &Path, origin: Origin, table: (&str, &str)) -> Result<Option<Heard>, Error> {
    let entries = load(data_dir)?;
    let entry = entries.into_iter().find(|entry| entry.is_of(origin, table));
    Ok(entry.map(|entry| entry.heard))
}

/// Keeps what `origin` has said of a table, durably. Only the applier calls this.
///
/// # Errors
/// When the file cannot be read or written.
pub fn keep(data_dir: &Path, origin: Origin, table: (&str, &str), heard: Heard) -> Result<(), Error> {
    let mut entries = load(data_dir)?;
    let entry = Entry {
        origin,
        schema: table.0.to_owned(),
        table: table.1.to_owned(),
        heard,
    };
    if entry.heard.dropped.is_empty() || entries.contains(&entry) {
        return Ok(());
    }
    entries.retain(|entry| !entry.is_of(origin, table));
    entries.push(entry);
    entries.drain(..entries.len().saturating_sub(KEPT_MAX));
    let bytes = serde_json::to_vec(&entries).expect("plain data");
    files::replace(data_dir, NAME, 0o666, &bytes).map_err(Error::file("write", &data_dir.join(NAME)))
}

fn load(data_dir: &Path) -> Result<Vec<Entry>, Error> {
    let path = data_dir.join(NAME);
    let entries = files::read_json(&path).map_err(Error::file("read", &path))?;
    Ok(entries.unwrap_or_default())
}
