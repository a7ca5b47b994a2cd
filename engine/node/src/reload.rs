//! SIGHUP.

use std::sync::Arc;

use synapse_engine_transport::Keys;
use synapse_shard_endpoint::Endpoint;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

pub(crate) async fn reload_files(
    keys: Arc<Keys>,
    endpoint: Option<Arc<Endpoint>>,
    reload: Arc<Notify>,
    shutdown: CancellationToken,
) {
    while shutdown.run_until_cancelled(reload.notified()).await.is_some() {
        match keys.reload() {
            Ok(()) => tracing::info!("loaded the new certificate, key and authority"),
            Err(error) => {
                tracing::error!(%error, "cannot load the new certificate, key and authority; keeping those in use")
            }
        }
        match endpoint.as_ref().map(|it| it.reload()) {
            Some(Ok(pending)) => tracing::info!(needs_restart = ?pending, "reloaded the configuration of the endpoint"),
            Some(Err(why)) => tracing::error!(%why, "the endpoint keeps the configuration that it has"),
            None => {}
        }
    }
}
