//! Runs `ALTER SYSTEM` on this node's server.

use std::collections::BTreeMap;

use synapse_engine_context::config::endpoint::Quorum;
use synapse_engine_context::sql;
use tokio_postgres::types::Type;

use super::plan::Change;
use crate::error::Error;
use crate::local::Local;

/// The name by which the server knows capture, unless the connection string has another.
const CAPTURE: &str = "synapsed capture";

/// Makes the changes, and has the server load its files if `reloads`. Returns those that it has refused, with the reason.
pub(super) async fn alter(local: &Local, changes: &[Change], reloads: bool) -> Result<BTreeMap<String, String>, Error> {
    let (session, mut refused) = (sql::connect(&local.shared, "settings").await?, BTreeMap::new());
    let (key, mut lent) = (local.key(&session).await?, Vec::new());
    for (name, value) in changes {
        let altered = async {
            let parameters = [
                (&key as _, Type::BYTEA),
                (name as _, Type::TEXT),
                (value as _, Type::TEXT),
            ];
            let planned = session.query_typed_one("SELECT synapse.plan_setting($1, $2, $3)", &parameters);
            let planned = planned.await?;
            lent.push(name);
            session.batch_execute(planned.try_get(0)?).await
        };
        match altered.await {
            // The value may be a secret.
            Ok(()) => tracing::info!(name, "changed a setting of the server"),
            Err(error) => match error.as_db_error().filter(|_| !session.is_closed()) {
                Some(why) => drop(refused.insert(name.clone(), why.message().to_owned())),
                None => return Err(error.into()),
            },
        }
    }
    let parameters = [
        (&key as _, Type::BYTEA),
        (&lent as _, Type::TEXT_ARRAY),
        (&reloads as _, Type::BOOL),
    ];
    let ended = session.query_typed("SELECT synapse.end_settings($1, $2, $3)", &parameters);
    ended.await?;
    Ok(refused)
}

/// Lets the commits of a server without synchronous standbys wait for the quorum. Only those wait that ask for it, as
/// the endpoints and `synapse.commit_as_writer` do: a commit that holds a lock on the catalogue would wait for ever.
pub(super) async fn require_quorum(local: &Local) -> Result<(), Error> {
    let has_none: bool = local
        .value("SELECT current_setting('synchronous_standby_names') = ''")
        .await?;
    if local.config.quorum == Quorum::Off || !has_none {
        return Ok(());
    }
    let name = local.shared.config.postgres.dsn.application_name().unwrap_or(CAPTURE);
    let names = format!("\"{}\"", name.replace('"', "\"\""));
    let changes = [("synchronous_commit", "local"), ("synchronous_standby_names", &names)];
    let changes = changes.map(|(name, value)| (name.to_owned(), Some(value.to_owned())));
    match alter(local, &changes, true).await?.pop_first() {
        Some((name, why)) => Err(Error::Unusable(format!("cannot set {name} for quorum commit: {why}"))),
        None => Ok(()),
    }
}
