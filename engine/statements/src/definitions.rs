//! Checks that the tables a transaction wrote still have the definition that its statements were made for.
//!
//! A statement is made from an earlier reading of the catalogue, and an ALTER TABLE may have come since. An INSERT
//! would then leave out a column that is written now, or a cast would cut a value to the old length, and neither is an
//! error. The statements hold their tables' locks until the transaction ends. So a definition that is right at the last
//! statement was right at each of them.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use postgres_types::Type;
use synapse_engine_identity::TableId;
use synapse_engine_plan::Table;
use tokio_postgres::{Client, Statement};

use crate::array::bound;
use crate::error::{Error, Result};
use crate::sentinels::{Parsed, Sentinels};

/// Types of the statement's parameters: schemas, names and versions.
pub(crate) const TYPES: [Type; 3] = [Type::TEXT_ARRAY; 3];

/// The statement that fails if a table's version differs from the one given. `version` is an expression over `rel`, a
/// row of `pg_class`. It fails through an invalid cast, which the planner cannot evaluate beforehand.
pub(crate) fn sql(version: &str) -> String {
    format!(
        "SELECT CASE count(*) WHEN 0 THEN 0 ELSE ('altered: ' || min(u.schema || '.' || u.name))::integer END \
         FROM unnest($1, $2, $3) AS u(schema, name, version) WHERE u.version IS DISTINCT FROM (\
           SELECT {version} FROM pg_class rel JOIN pg_namespace n ON n.oid = rel.relnamespace \
            WHERE n.nspname = u.schema AND rel.relname = u.name)"
    )
}

/// The tables that a transaction has written, with the definitions that its statements were made for.
#[derive(Debug, Default)]
pub(crate) struct Written {
    tables: HashMap<usize, Arc<Table>>,
    /// The tables whose sentinel was sent. The lock is held from then on, so once is enough.
    pub(crate) asked: HashSet<TableId>,
    /// What their sentinels have answered.
    pub(crate) parsed: Vec<Parsed>,
}

impl Written {
    /// Notes that a statement of the transaction depends on this definition.
    pub(crate) fn add(&mut self, table: &Arc<Table>) {
        if table.version.is_some() {
            self.tables
                .entry(Arc::as_ptr(table).addr())
                .or_insert_with(|| Arc::clone(table));
        }
    }

    /// The parameters of the statement. `None` if there is nothing to check.
    pub(crate) fn parameters(&self, sentinels: &Sentinels) -> Option<[Vec<String>; 3]> {
        let vouched = self.parsed.iter().filter(|parsed| sentinels.vouch(parsed));
        let vouched: HashSet<_> = vouched.map(|parsed| Arc::as_ptr(&parsed.table)).collect();
        let mut columns: [Vec<String>; 3] = Default::default();
        for table in self
            .tables
            .values()
            .filter(|table| !vouched.contains(&Arc::as_ptr(table)))
        {
            let version = table.version.as_deref()?;
            for (column, text) in columns.iter_mut().zip([&table.schema, &table.name, version]) {
                column.push(text.to_owned());
            }
        }
        (!columns[0].is_empty()).then_some(columns)
    }
}

/// Fails with [`Error::Altered`] if one of the tables has another definition now.
pub(crate) async fn check(client: Arc<Client>, statement: Statement, written: [Vec<String>; 3]) -> Result<()> {
    let doing = Error::doing("look whether tables were altered");
    match client.execute(&statement, &bound(&written)).await.map_err(doing) {
        Ok(_) => Ok(()),
        Err(Error::Refused { refusal, .. }) if refusal.code() == "22P02" => Err(Error::Altered),
        Err(error) => Err(error),
    }
}
