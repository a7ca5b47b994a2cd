//! `insert`.

use std::collections::{BTreeMap, BTreeSet};

use postgres_protocol::escape::escape_identifier;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_wal_client::{Parameter, RowsMax};

use crate::Error;
use crate::database::Database;
use crate::value::Exact;

/// The protocol counts them in 16 bits.
const VALUES_MAX: usize = 32_767;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Insert {
    /// Its name as SQL has it, like public.notes
    table: String,
    /// Each row has values by column. A column that is left out gets its default
    rows: Vec<BTreeMap<String, Exact>>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Inserted {
    /// How many rows are committed
    #[schemars(with = "i64")]
    inserted: usize,
}

impl Insert {
    pub(crate) async fn run(&self, database: &Database) -> Result<Inserted, Error> {
        let (rest, values) = self.values();
        let rows = database.limits.rows;
        if self.rows.is_empty() || self.rows.len() > rows || values.len() > VALUES_MAX {
            return Err(Error::Refused(format!(
                "an insert takes 1 to {rows} rows, with at most {VALUES_MAX} values"
            )));
        }
        let mut transaction = database.write().await?;
        let table = transaction.table(&self.table).await?.name;
        let rest = match rest {
            Some(rest) => rest,
            None => format!("VALUES {}", vec!["(DEFAULT)"; self.rows.len()].join(", ")),
        };
        let none = RowsMax { rows: 0, bytes: 0 };
        let done = transaction
            .0
            .execute(&format!("INSERT INTO {table} {rest}"), &values, none)
            .await?;
        match transaction.0.query("COMMIT").await.map_err(Error::from) {
            Ok(_) => transaction.end().await,
            Err(error) if error.code().is_some() && !error.passes() => return Err(error),
            Err(error) => return Err(Error::Unknown(error.to_string())),
        }
        let count = done.tag.rsplit(' ').next().and_then(|it| it.parse().ok());
        Ok(Inserted {
            inserted: count.ok_or_else(|| Error::Unknown(format!("the server has answered {}", done.tag)))?,
        })
    }

    /// The statement after the table's name, unless no row names a column.
    fn values(&self) -> (Option<String>, Vec<Parameter>) {
        let (columns, mut values) = (
            BTreeSet::from_iter(self.rows.iter().flat_map(BTreeMap::keys)),
            Vec::new(),
        );
        let mut tuple = |row: &BTreeMap<String, Exact>| {
            let places = columns.iter().map(|column| match row.get(*column) {
                Some(Exact(value)) => {
                    values.push(value.clone());
                    format!("${}", values.len())
                }
                None => "DEFAULT".to_owned(),
            });
            format!("({})", Vec::from_iter(places).join(", "))
        };
        let tuples = Vec::from_iter(self.rows.iter().map(&mut tuple)).join(", ");
        let names = Vec::from_iter(columns.iter().map(|it| escape_identifier(it))).join(", ");
        (
            (!names.is_empty()).then(|| format!("({names}) VALUES {tuples}")),
            values,
        )
    }
}
