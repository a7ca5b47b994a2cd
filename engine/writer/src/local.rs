//! This node's server, its gates and its `[endpoint]` section, as each task of this crate uses them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use synapse_engine_context::config::endpoint::{EndpointSection, Quorum};
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_failover::Settings;
use synapse_engine_membership::Membership;
use tokio::sync::Mutex;
use tokio_postgres::types::{FromSqlOwned, ToSql, Type};
use tokio_postgres::{Client, Row};

use crate::error::Error;
use crate::gates::Gates;
use crate::import::Import;
use crate::readings::Readings;

/// The node that this daemon runs.
#[derive(Debug)]
pub(crate) struct Local {
    pub(crate) shared: Arc<Shared>,
    /// The defaults on a node without `[endpoint]`.
    pub(crate) config: EndpointSection,
    pub(crate) membership: Arc<Membership>,
    pub(crate) gates: Gates,
    pub(crate) import: Import,
    session: Mutex<Option<Arc<Client>>>,
    readings: Readings<Vec<Row>>,
}

impl Local {
    pub(crate) fn new(shared: Arc<Shared>, membership: Arc<Membership>) -> Self {
        let config = shared.config.endpoint.clone().unwrap_or_default();
        Local {
            gates: Gates::new(&shared, config.failover_after),
            import: Import::default(),
            session: Mutex::default(),
            readings: Readings::default(),
            shared,
            config,
            membership,
        }
    }

    pub(crate) fn has_endpoint(&self) -> bool {
        self.shared.config.endpoint.is_some()
    }

    pub(crate) fn has_peers(&self) -> bool {
        self.shared.peers_expected() > 0
    }

    /// The parameter for a function that only the daemon may call. The database learns the key at its first use.
    pub(crate) async fn key(&self, session: &Client) -> Result<&[u8], Error> {
        let key = &self.shared.schema.key[..];
        let parameters = [(&key as _, Type::BYTEA)];
        let accepts = session.query_typed_one("SELECT synapse.accepts_key($1)", &parameters);
        accepts
            .await?
            .try_get::<_, bool>(0)?
            .then_some(key)
            .ok_or(Error::OlderSchema)
    }

    pub(crate) fn settings(&self) -> Settings {
        Settings {
            failover_after: self.config.failover_after,
            quorum_size: self.config.quorum_size.map_or(0, |size| size.get().into()),
            awaits_applied: self.config.quorum == Quorum::Applied,
            degrade_after: self.config.quorum_degrade_after,
            priority: self.config.priority,
            return_after: self.config.return_after,
        }
    }

    pub(crate) fn tick(&self) -> Duration {
        self.settings().tick()
    }

    pub(crate) fn server_run(&self) -> u64 {
        self.shared.stream.server_run.load(Ordering::SeqCst)
    }

    /// Whether the server's commits wait for capture.
    pub(crate) fn is_synchronous(&self) -> bool {
        self.shared.stream.synchronous.load(Ordering::Relaxed)
    }

    /// The session for short questions to the server.
    pub(crate) async fn session(&self) -> Result<Arc<Client>, Error> {
        let mut session = self.session.lock().await;
        if let Some(open) = session.as_ref().filter(|client| !client.is_closed()) {
            return Ok(Arc::clone(open));
        }
        Ok(Arc::clone(
            session.insert(Arc::new(sql::connect(&self.shared, "endpoint").await?)),
        ))
    }

    /// The rows of a short question.
    pub(crate) async fn rows(&self, sql: &str, parameters: &[(&(dyn ToSql + Sync), Type)]) -> Result<Vec<Row>, Error> {
        Ok(self.session().await?.query_typed(sql, parameters).await?)
    }

    /// The same for a question that all endpoints may ask at once.
    pub(crate) async fn shared_rows(&self, sql: &'static str) -> Result<Vec<Row>, Error> {
        self.readings.read(sql, self.rows(sql, &[])).await
    }

    /// The answer to a short question that has one value.
    pub(crate) async fn value<T: FromSqlOwned>(&self, sql: &str) -> Result<T, Error> {
        Ok(self.session().await?.query_typed_one(sql, &[]).await?.try_get(0)?)
    }
}
