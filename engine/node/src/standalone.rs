//! An endpoint without a server, beside an application. Its clients keep their connections whichever node is lost.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use synapse_engine_audit::Audit;
use synapse_engine_context::config::endpoint::Standalone;
use synapse_engine_context::error::Error;
use synapse_engine_identity::{Incarnation, Origin};
use synapse_engine_membership::{JoinToken, Newcomer, fetch_certificate, keep_certificate};
use synapse_engine_transport::cert::Issued;
use synapse_engine_transport::{Keys, PeerName};
use synapse_shard_endpoint::{Cluster, Endpoint};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::http::monitoring::serve_endpoint;
use crate::identity::{MEMBER_TIMEOUT, load_keys};
use crate::reload::reload_files;
use crate::run::bind;

/// Runs an endpoint until `stop`. With a token it first fetches a certificate, unless it has one.
///
/// # Errors
/// When it has no certificate, or a port is taken.
pub fn run_endpoint(
    config: Standalone,
    token: Option<JoinToken>,
    stop: CancellationToken,
    reload: Arc<Notify>,
) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let Some(keys) = stop.run_until_cancelled(keys(&config, token)).await.transpose()? else {
            return Ok(());
        };
        let shutdown = CancellationToken::new();
        let renewing = keep_certificate(Arc::clone(&keys), config.cluster.join.clone());
        tokio::spawn(shutdown.clone().run_until_cancelled_owned(renewing));
        let endpoint = Endpoint::new(
            config.endpoint,
            Cluster {
                keys: Arc::clone(&keys),
                addresses: config.cluster.join,
                advertised: None,
                own: None,
                file: config.file,
                audit: Audit::of(&config.node.data_dir, config.node.name.as_str()),
                region: config.node.region.clone(),
            },
        );
        tokio::spawn(reload_files(
            Arc::clone(&keys),
            Some(Arc::clone(&endpoint)),
            reload,
            shutdown.clone(),
        ));
        if let Some(api) = config.api {
            tokio::spawn(serve_endpoint(
                Arc::clone(&endpoint),
                keys,
                bind("metrics-listen", api.metrics_listen).await?,
            ));
        }
        let running = Arc::clone(&endpoint).run(shutdown.clone());
        tokio::spawn(async move {
            stop.cancelled().await;
            endpoint.empty().await;
            shutdown.cancel();
        });
        running.await
    })
}

async fn keys(config: &Standalone, token: Option<JoinToken>) -> Result<Arc<Keys>, Error> {
    let (node, dir) = (config.node.name, &config.node.data_dir);
    let issued = Issued::at(dir.join("certificates"));
    if config.tls.is_none() && !issued.exists() {
        let lacks = format!(
            "this endpoint has no certificate; hint: add --token with the token from `synapsectl node add {node}`, or \
             name files in [tls]"
        );
        let token = token.ok_or(Error::Refused(lacks))?;
        std::fs::create_dir_all(dir).map_err(Error::file("create", dir))?;
        let newcomer = Newcomer {
            node: Origin {
                node,
                incarnation: Incarnation(rand::random()),
            },
            places: config.replication.max_nodes,
        };
        fetch_certificate(&token, newcomer, &issued, MEMBER_TIMEOUT)
            .await
            .map_err(|error| Error::Refused(error.to_string()))?;
    }
    let cluster = config.cluster.name.clone();
    load_keys(config.tls.clone(), issued, &PeerName { cluster, node }).map(Arc::new)
}
