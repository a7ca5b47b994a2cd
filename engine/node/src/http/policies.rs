//! Sets conflict policies, and rules for foreign keys.

use std::sync::Arc;

use axum::Json;
use schemars::JsonSchema;
use serde::Deserialize;
use synapse_engine_policies::PolicyChange;
use synapse_engine_policies::set::{PolicyRequest, SetError, set_and_wait};

use super::conflicts::schema_and_name;
use super::failure::Failure;
use crate::daemon::Daemon;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SetPolicy {
    table: String,
    policy: Option<String>,
    foreign_keys: Option<String>,
}

/// Sets the conflict policy of a table, or the rule for its foreign keys, on all nodes.
pub(crate) async fn set_policy(daemon: Arc<Daemon>, request: SetPolicy) -> Result<Json<PolicyChange>, Failure> {
    let SetPolicy {
        table,
        policy,
        foreign_keys,
    } = request;
    let (schema, name) = schema_and_name(&daemon.shared, &table).await?;
    let wanted = match (policy, foreign_keys) {
        (Some(policy), None) => PolicyRequest::Policy(policy),
        (None, Some(rule)) => PolicyRequest::ForeignKeys(rule),
        (Some(_), Some(_)) | (None, None) => {
            return Err(Failure::usage("expected one of policy and foreign_keys"));
        }
    };
    Ok(Json(set_and_wait(&daemon.shared, &schema, &name, wanted).await?))
}

impl From<SetError> for Failure {
    fn from(error: SetError) -> Self {
        let hint = error.hint().map(str::to_owned);
        let failure = match error {
            SetError::Invalid(error) => Failure::usage(error),
            SetError::Rule(error) => Failure::usage(error),
            SetError::Missing { .. } | SetError::Problems { .. } | SetError::Refused { .. } => Failure::refused(error),
            SetError::Ask(error) => return error.into(),
            SetError::Failed(error) => error.into(),
        };
        match hint {
            Some(hint) => failure.hint(&hint),
            None => failure,
        }
    }
}
