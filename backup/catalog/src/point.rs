use serde::{Deserialize, Serialize};
use synapse_wal_types::PgTimestamp;

use crate::Object;

/// A restore point at which all cells of a cluster fit together. It is stored once the archives of all have its WAL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// Its name in the WAL of each of these nodes.
    pub target: String,
    /// When it was made.
    pub time: PgTimestamp,
    /// The name that a user has given it.
    pub name: Option<String>,
    /// The nodes whose archives have it.
    pub nodes: Vec<String>,
}

impl Point {
    /// Where it is stored.
    #[must_use]
    pub fn object(&self) -> Object {
        Object::Point {
            time: self.time,
            is_named: self.name.is_some(),
        }
    }
}
