//! `POST /v1/conflicts/check`: tries a conflict function. It needs the token, because a function may do anything.

use std::sync::Arc;

use axum::Json;
use schemars::JsonSchema;
use serde::Deserialize;
use synapse_engine_context::error::Error;
use synapse_engine_policies::trial::{self, CheckError, Checked};
use tokio_postgres::error::SqlState;

use super::conflicts::schema_and_name;
use super::failure::Failure;
use crate::daemon::Daemon;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Check {
    table: String,
    function: String,
}

/// Tries a function on rows of a table.
pub(crate) async fn check(daemon: Arc<Daemon>, Check { table, function }: Check) -> Result<Json<Checked>, Failure> {
    let (schema, name) = schema_and_name(&daemon.shared, &table).await?;
    Ok(Json(trial::check(&daemon.shared, &schema, &name, &function).await?))
}

impl From<CheckError> for Failure {
    fn from(error: CheckError) -> Self {
        match error {
            CheckError::Invalid(error) => Failure::usage(error),
            CheckError::Unknown { .. } => Failure::unknown(error).hint("`synapsectl table list` names the tables"),
            CheckError::Problems(_) => Failure::refused(error),
            CheckError::Failed(Error::Sql(sql)) if sql.code() == Some(&SqlState::QUERY_CANCELED) => {
                Failure::timed_out("the server took more than 5 s for one statement of a few dozen calls")
                    .hint("a conflict function is called while rows are locked: make it faster")
            }
            CheckError::Failed(error) => error.into(),
        }
    }
}
