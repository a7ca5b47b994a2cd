//! Tests whether a conflict function obeys the laws that a `custom` policy relies on. The function is called with rows
//! of the table, and with rows made from them. A test that finds no violation is not a proof.

mod cases;
mod example;
mod laws;
mod rows;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use schemars::JsonSchema;
use serde::Serialize;
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_context::tables::catalog;
use synapse_engine_replication::{InvalidPolicy, Policy};
use tokio::time::Instant;
use tokio_postgres::IsolationLevel;

use super::check::{of_function, of_table};
pub(crate) use example::Counterexample;
use laws::{LAWS, Trial};
use rows::Shape;

/// How long to try cases, because a person is waiting. Cases that are left after this time are not tried.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(20);
/// The time limit for one statement, which makes a few dozen calls.
const STATEMENT_TIMEOUT: &str = "SET LOCAL statement_timeout = '5s'";

/// What was tried, and the results.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Checked {
    table: String,
    function: String,
    /// The number of sampled rows of the table, from which others were made.
    rows: usize,
    /// Whether no law was broken.
    holds: bool,
    /// Whether there was enough time to try all cases.
    complete: bool,
    laws: Vec<Outcome>,
}

/// The result for one law.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Outcome {
    pub(crate) law: &'static str,
    /// In how many cases it was tried.
    pub tried: usize,
    pub holds: bool,
    /// The first case that broke it.
    pub(crate) counterexample: Option<Counterexample>,
}

/// Why nothing was tried.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// The text is not the name of a function.
    #[error(transparent)]
    Invalid(#[from] InvalidPolicy),
    /// There is no such table, or it is not replicated.
    #[error("there is no replicated table {schema}.{table}")]
    Unknown {
        /// Its schema.
        schema: String,
        /// Its name.
        table: String,
    },
    /// The function or the table cannot be used in a `custom` policy.
    #[error("{}", .0.join("; "))]
    Problems(Vec<String>),
    /// The server cannot be asked, or did not answer in time.
    #[error(transparent)]
    Failed(#[from] Error),
}

impl From<tokio_postgres::Error> for CheckError {
    fn from(error: tokio_postgres::Error) -> Self {
        CheckError::Failed(error.into())
    }
}

/// Tries `function` on rows of a table. Nothing is written: everything runs in a read-only transaction that is rolled
/// back.
pub fn check<'a>(
    shared: &'a Arc<Shared>,
    schema: &'a str,
    table: &'a str,
    function: &'a str,
) -> BoxFuture<'a, Result<Checked, CheckError>> {
    Box::pin(async move {
        let policy: Policy = format!("custom({function})").parse()?;
        let catalog = catalog(shared).await?;
        let unknown = || CheckError::Unknown {
            schema: schema.to_owned(),
            table: table.to_owned(),
        };
        let found = catalog.find(schema, table).ok_or_else(unknown)?;
        let mut client = sql::connect(shared, "conflict check").await?;
        let mut problems = of_table(found, &policy);
        problems.extend(of_function(&client, function).await?);
        if !problems.is_empty() {
            return Err(CheckError::Problems(problems));
        }
        let transaction = client
            .build_transaction()
            .read_only(true)
            .isolation_level(IsolationLevel::RepeatableRead)
            .start();
        let mut transaction = transaction.await?;
        transaction.batch_execute(STATEMENT_TIMEOUT).await?;
        let shape = Shape::read(&transaction, found).await?;
        let sampled = rows::sample(&transaction, &shape).await?;
        let values = rows::values(&mut transaction, &shape).await?;
        let families = cases::families(&sampled, &values, shape.key());
        let families = rows::permitted(&mut transaction, &shape, families).await?;
        let names: Vec<String> = shared.nodes().iter().map(ToString::to_string).collect();
        let stamps = rows::stamps(&transaction, &names).await?;
        let mut trial = Trial::new(&shape, function, stamps, Instant::now() + TRIAL_TIMEOUT);
        for law in LAWS {
            trial.run(&mut transaction, law, &families).await?;
        }
        transaction.rollback().await?;
        let complete = trial.complete();
        let laws = trial.outcomes();
        Ok(Checked {
            table: format!("{schema}.{table}"),
            function: function.to_owned(),
            rows: sampled.len(),
            holds: laws.iter().all(|outcome| outcome.holds),
            complete,
            laws,
        })
    })
}
