//! Policies that are set from SQL. `synapse.set_conflict_policy` sends a request in a non-transactional logical
//! message, and reads the answer from a row of `synapse.answer`. Anybody may write such messages, so the database is
//! asked which request a session is really waiting for (`engine/setup/sql/policy.sql`).

use std::sync::Arc;

use futures_util::future::BoxFuture;
use serde::Deserialize;
use synapse_engine_capture::Heard;
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::set::{PolicyRequest, SetError, set_and_wait};

/// The request of `synapse.set_conflict_policy`.
#[derive(Debug, Deserialize)]
struct Request {
    id: String,
    role: String,
    schema: String,
    table: String,
    policy: String,
}

/// Answers requests until the daemon stops.
///
/// # Errors
/// None. If a request cannot be answered, the session that waits for the answer reports that.
pub fn run(shared: Arc<Shared>, heard: Arc<Heard>) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let answering = async {
            while let Some(text) = heard.requests.next().await {
                if let Err(error) = answer(&shared, &text).await {
                    tracing::warn!(%error, "cannot answer synapse.set_conflict_policy");
                }
            }
        };
        shared.shutdown.run_until_cancelled(answering).await;
        Ok(())
    })
}

async fn answer(shared: &Arc<Shared>, text: &str) -> Result<(), Error> {
    let client = sql::connect(shared, "policy request").await?;
    if !waits(&client, text).await? {
        tracing::debug!("ignored a request for a conflict policy: no session waits for it");
        return Ok(());
    }
    let request: Request = serde_json::from_str(text).map_err(|error| {
        Error::Refused(format!(
            "cannot read the request of synapse.set_conflict_policy: {error}"
        ))
    })?;
    if !take_up(&client, &request.id).await? {
        return Ok(());
    }
    let Request {
        role, schema, table, ..
    } = &request;
    // A session that gives up first withdraws its request and then checks whether it was taken up. So the request is
    // checked again after it was taken up.
    if !waits(&client, text).await? {
        let withdrawn = "the request was withdrawn before it was taken up: nothing has changed on any node";
        return failed(&client, &request.id, (withdrawn, None), &SqlState::QUERY_CANCELED).await;
    }
    tracing::info!(
        role,
        schema,
        table,
        policy = request.policy,
        "setting a conflict policy that a session asked for"
    );
    match set_and_wait(shared, schema, table, PolicyRequest::Policy(request.policy.clone())).await {
        Ok(change) => done(&client, &request.id, &change.to_string()).await,
        Err(error) => failed(&client, &request.id, (&error.to_string(), error.hint()), code(&error)).await,
    }
}

async fn waits(client: &Client, text: &str) -> Result<bool, Error> {
    let row = client.query_one("SELECT synapse.request_waits($1)", &[&text]).await?;
    Ok(row.try_get(0)?)
}

/// Records that the request is being handled. Returns false if that was already recorded.
async fn take_up(client: &Client, id: &str) -> Result<bool, Error> {
    let sql = "INSERT INTO synapse.answer AS a (request) VALUES ($1) ON CONFLICT (only_row) DO UPDATE \
               SET request = excluded.request, done = NULL, error = NULL, hint = NULL, code = NULL \
               WHERE a.request <> excluded.request";
    Ok(client.execute(sql, &[&id]).await? == 1)
}

async fn done(client: &Client, id: &str, done: &str) -> Result<(), Error> {
    let sql = "UPDATE synapse.answer SET done = $2 WHERE request = $1";
    client.execute(sql, &[&id, &done]).await?;
    Ok(())
}

async fn failed(client: &Client, id: &str, (error, hint): (&str, Option<&str>), code: &SqlState) -> Result<(), Error> {
    let sql = "UPDATE synapse.answer SET error = $2, hint = $3, code = $4 WHERE request = $1";
    client.execute(sql, &[&id, &error, &hint, &code.code()]).await?;
    Ok(())
}

/// The SQLSTATE with which `synapse.set_conflict_policy` raises the error.
fn code(error: &SetError) -> &'static SqlState {
    match error {
        SetError::Invalid(_) | SetError::Rule(_) => &SqlState::INVALID_PARAMETER_VALUE,
        SetError::Missing { .. } | SetError::Problems { .. } | SetError::Refused { .. } => {
            &SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE
        }
        SetError::Ask(_) | SetError::Failed(_) => &SqlState::CONNECTION_EXCEPTION,
    }
}
