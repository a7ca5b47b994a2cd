//! A statement that lacks a shard key, and names its rows in another way: by a unique key, a foreign key or a policy. A server can
//! say in which shards these rows are, and the statement then needs no others.

use std::collections::HashMap;
use std::sync::Arc;

use pg_raw_parse::Node;
use serde::{Deserialize, Serialize};

use crate::{Broadcast, Key, KeyType, Origin, Route};

/// The ways to the rows of sharded tables, by their bare names.
pub type Locators = HashMap<String, Vec<Locator>>;

/// One way to a table's rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Locator {
    /// The table's schema.
    pub schema: String,
    /// What leads to the rows.
    pub by: By,
    /// Gives one shard for each value that has a row. For a key it ends with the column, and a comparison has to follow.
    pub query: String,
    /// Whether a transaction's own rows can lie elsewhere until it commits.
    pub is_deferrable: bool,
}

/// What keeps some rows of a table in one shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum By {
    /// No two rows of any cells have one value in this column.
    UniqueKey(String, KeyType),
    /// This column refers to such a one.
    ForeignKey(String, KeyType),
    /// The table's policies compare its shard key with a setting.
    Policy,
}

/// How a statement runs once its rows are found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Located {
    /// What it needs besides their shards.
    pub route: Arc<Route>,
    /// What has to be looked up.
    pub sought: Vec<Sought>,
    /// What the statement does with those rows.
    pub usage: Usage,
}

/// The values that one table is compared with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sought {
    /// [`Locator::query`].
    pub query: String,
    /// None for a policy.
    pub keys: Vec<Key>,
    /// [`Locator::is_deferrable`].
    pub is_deferrable: bool,
}

/// What a statement does with the rows that it names. A later one asks more of their lookup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Usage {
    /// It writes or locks them. On one server too it misses a row that is deleted while it runs.
    #[default]
    Takes,
    /// It only reads some, and has to show them as of its snapshot.
    Reads,
}

/// What the conditions of a statement have given so far.
#[derive(Debug, Default)]
pub(crate) struct Seeking {
    pub(crate) sought: Vec<Sought>,
    pub(crate) usage: Usage,
    /// Whether the statement writes. It then takes its snapshot when it runs, and no check can follow that.
    pub(crate) writes: bool,
}

impl Sought {
    /// Whether the values can be more than one.
    #[must_use]
    pub fn is_list(&self) -> bool {
        self.keys.len() > 1 || self.keys.iter().any(|key| key.origin == Origin::Array)
    }
}

impl Seeking {
    /// Whether a lone statement of this kind can be located.
    pub(crate) fn suits(statement: Node<'_>) -> bool {
        match statement {
            Node::ExplainStmt(explain) => Seeking::suits(explain.query()),
            Node::SelectStmt(_) | Node::InsertStmt(_) | Node::UpdateStmt(_) | Node::DeleteStmt(_) => true,
            _ => false,
        }
    }

    pub(crate) fn add(&mut self, locator: &Locator, keys: Vec<Key>, is_taken: bool) {
        self.usage = self.usage.max(match locator.by {
            By::UniqueKey(..) | By::ForeignKey(..) if !is_taken => Usage::Reads,
            By::UniqueKey(..) | By::ForeignKey(..) | By::Policy => Usage::Takes,
        });
        let (query, is_deferrable) = (locator.query.clone(), locator.is_deferrable);
        self.sought.push(Sought {
            query,
            keys,
            is_deferrable,
        });
    }

    /// `route` counts the sought tables as restricted.
    pub(crate) fn located(self, route: Route) -> Option<Located> {
        let is_plain = route.obstacle.is_none() && route.broadcast == Broadcast::None && route.tenants.names.is_empty();
        let is_checked = !(self.writes && self.usage == Usage::Reads);
        (is_plain && is_checked && !self.sought.is_empty()).then(|| Located {
            route: Arc::new(route),
            sought: self.sought,
            usage: self.usage,
        })
    }
}
