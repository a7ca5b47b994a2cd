//! Lets a transaction skip the check of [`crate::definitions`], which takes the server longer than a small batch.
//!
//! A *sentinel* is a prepared statement that references one table and returns the time at which it was parsed.
//! PostgreSQL parses a prepared statement again when the definition of such a table changes. The sentinel runs after
//! the first write to the table, while the transaction holds the table's lock. If it returns the same time as at the
//! last successful check, the definition has not changed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::SystemTime;

use postgres_protocol::escape::escape_literal;
use synapse_engine_identity::TableId;
use synapse_engine_plan::Table;
use tokio_postgres::{Client, Statement};

use crate::error::{Error, Result};
use crate::name::relation;

/// Each takes memory in the backend, and a round trip to prepare. Further tables have none, and are always checked.
const SENTINELS_MAX: usize = 256;

/// The sentinels of a session.
#[derive(Debug, Default)]
pub(crate) struct Sentinels(HashMap<TableId, Known>);

#[derive(Debug)]
struct Known {
    sentinel: Sentinel,
    /// Its answer before the last successful check.
    checked: Option<SystemTime>,
}

/// The sentinel for one definition of a table.
#[derive(Clone, Debug)]
pub(crate) struct Sentinel {
    table: Arc<Table>,
    statement: Statement,
}

/// A sentinel's answer.
#[derive(Debug)]
pub(crate) struct Parsed {
    pub(crate) table: Arc<Table>,
    /// `None` in the transaction that has parsed it: a second parsing in there would give the same time.
    at: Option<SystemTime>,
}

impl Sentinels {
    /// The table's sentinel, prepared now if it is not.
    pub(crate) async fn of(&mut self, client: &Client, table: &Arc<Table>) -> Result<Option<Sentinel>> {
        match self.0.get(&table.id) {
            Some(known) if known.is_for(table) => return Ok(Some(known.sentinel.clone())),
            None if self.0.len() >= SENTINELS_MAX || table.version.is_none() => return Ok(None),
            Some(_) | None => {}
        }
        // The parser makes constants of both texts.
        let name = escape_literal(&relation(table));
        let sql = format!("SELECT nullif('now'::timestamptz, now()), {name}::regclass::oid");
        let statement = client.prepare(&sql).await;
        let sentinel = Sentinel {
            table: Arc::clone(table),
            statement: statement.map_err(Error::doing("prepare a statement"))?,
        };
        let known = Known {
            sentinel: sentinel.clone(),
            checked: None,
        };
        self.0.insert(table.id, known);
        Ok(Some(sentinel))
    }

    /// Whether the table is as it was at its last check.
    pub(crate) fn vouch(&self, parsed: &Parsed) -> bool {
        let known = self.0.get(&parsed.table.id);
        parsed.at.is_some() && known.is_some_and(|known| known.is_for(&parsed.table) && known.checked == parsed.at)
    }

    /// Notes that the table has passed the check after this answer.
    pub(crate) fn checked(&mut self, parsed: &Parsed) {
        let known = self.0.get_mut(&parsed.table.id);
        if let Some(known) = known.filter(|known| known.is_for(&parsed.table)) {
            known.checked = parsed.at;
        }
    }
}

impl Known {
    fn is_for(&self, table: &Arc<Table>) -> bool {
        crate::statements::same(&self.sentinel.table, table)
    }
}

impl Sentinel {
    /// Runs it. The transaction must hold the table's lock by then.
    pub(crate) async fn ask(self, client: Arc<Client>) -> Result<Parsed> {
        let doing = Error::doing("look whether a table was altered");
        let row = client.query_one(&self.statement, &[]).await.map_err(doing)?;
        Ok(Parsed {
            table: self.table,
            at: row.try_get(0).map_err(doing)?,
        })
    }
}
