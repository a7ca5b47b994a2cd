//! What a verdict needs of the server's catalogue.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};

use crate::{Effect, Leaves};

/// Functions and relations by their bare names. Of several with one name the worst counts, so `search_path` does not matter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// A function that is missing here may do anything.
    pub functions: HashMap<String, Function>,
    /// Relations for which a `SELECT` is more than a read: views that call volatile functions, and what only one node has.
    pub relations: HashMap<String, Effect>,
    /// What a function, a view, or the triggers of a table may leave in a session. Most leave nothing.
    pub leaves: HashMap<String, Leaves>,
}

/// What the functions of one name do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Function {
    /// `STABLE` or `IMMUTABLE`.
    Stable,
    /// Volatile, and part of PostgreSQL.
    BuiltIn,
}
