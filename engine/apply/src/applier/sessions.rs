//! The sessions that apply, one for each origin.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_identity::Origin;
use synapse_engine_statements::{Options, Session, SynchronousCommit, Ways};

/// Opens a session for every origin that was ever applied here. An old backend that is still writing holds its
/// replication origin, and is waited for.
pub fn take_origins<'a>(shared: &'a Shared) -> BoxFuture<'a, Result<BTreeMap<Origin, Session>, Error>> {
    Box::pin(async move {
        let mut sessions = BTreeMap::new();
        for origin in shared
            .logs
            .journal
            .origins()
            .into_iter()
            .filter(|origin| *origin != shared.me)
        {
            sessions.insert(origin, session(shared, origin).await?);
        }
        Ok(sessions)
    })
}

/// A session that applies `origin`.
pub(crate) async fn session(shared: &Shared, origin: Origin) -> Result<Session, Error> {
    // The replication origin is recorded as ours, so that a detach removes it.
    synapse_engine_setup::ensure_origin(&mut sql::connect(shared, "setup").await?, &origin).await?;
    let sql::Server { config, tls } = sql::Server::of(&shared.config.postgres.dsn)?;
    let options = Options {
        written: Arc::clone(&shared.stream.written),
        ..sql::options(&format!("apply {}", origin.node), SynchronousCommit::Off)
    };
    let ways = Ways {
        prefix: &shared.prefix,
        table_version: synapse_engine_setup::TABLE_VERSION,
    };
    Ok(Session::connect(&config, tls, &options, origin, ways).await?)
}
