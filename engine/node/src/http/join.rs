//! Has a node copied from another: when it joins for the first time, or to replace the rows that it holds.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_context::error::{AskError, Error};
use synapse_engine_context::messages::{Answer, Request};
use synapse_engine_context::server::Phase;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_context::state::Join;
use synapse_engine_context::tables::refresh;
use synapse_engine_identity::NodeId;
use synapse_engine_join::{allow_writes, count_rows, refuse_writes, replace};
use synapse_engine_links::peer_rpc::ask_one;
use synapse_wal_retry::poll;

use super::failure::Failure;
use crate::daemon::Daemon;
use crate::source::{Unproven, prove};

/// How long to count the rows that would be lost.
const COUNT_MAX: Duration = Duration::from_secs(10);
/// How long the other node may take to apply what this one has committed. `synapsectl` waits for 30 s.
const SEND_MAX: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct JoinRequest {
    from: NodeId,
    #[serde(default)]
    replace_local: bool,
    #[serde(default)]
    confirm: bool,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Joining {
    from: NodeId,
    replaced: bool,
}

/// Has this node copied from another.
pub(crate) async fn join(daemon: Arc<Daemon>, wanted: JoinRequest) -> Result<Json<Joining>, Failure> {
    let (shared, from) = (&daemon.shared, wanted.from);
    let me = shared.me.node;
    if from == me {
        return Err(Failure::usage(format!("{me} cannot be copied from itself")));
    }
    let all_known = shared.members().unnamed() == 0;
    let is_elsewhere = wanted.replace_local && shared.other_cells.borrow().contains_key(&from);
    if all_known && !is_elsewhere && !shared.peers().contains_key(&from) {
        return Err(Failure::unknown(format!("{from} is not known to {me}")));
    }
    if wanted.replace_local {
        // A stopped node has no links. It knows its peers by what they have sent before.
        let origins = shared.logs.journal.origins();
        let known = shared.peers().contains_key(&from) || origins.iter().any(|origin| origin.node == from);
        if !known && !is_elsewhere && origins.iter().any(|origin| origin.node != me) {
            return Err(Failure::unknown(format!("{from} is not known to {me}")));
        }
        prove(&daemon, from).await?;
        if !wanted.confirm {
            return Err(Failure::refused(loss(shared).await).hint("add --confirm"));
        }
        // A task of its own goes on to its end when the client gives up. Otherwise writes would stay refused.
        let replacing = tokio::spawn(begin_replacing(Arc::clone(&daemon), from));
        replacing.await.expect("replacing a node does not panic")?;
        return Ok(Json(Joining { from, replaced: true }));
    }
    let Join::New { .. } = shared.state().join else {
        return Err(Failure::refused(format!("{me} has begun already"))
            .hint("pass --replace-local to replace its rows with those of the other node"));
    };
    shared.change_state(|state| {
        if let Join::New { from: wanted, .. } = &mut state.join {
            *wanted = Some(from);
        }
    })?;
    Ok(Json(Joining { from, replaced: false }))
}

impl From<Unproven> for Failure {
    fn from(why: Unproven) -> Self {
        let text = format!("nothing was deleted, because the source cannot give a copy: {why}");
        let failure = match why {
            Unproven::Ask(AskError::Unreachable { .. }) => Failure::unreachable(text),
            Unproven::OtherCell(..) => Failure::unknown(text),
            Unproven::Ask(AskError::Failed { .. }) | Unproven::NotJoined(_) => Failure::refused(text),
        };
        failure.hint("name a healthy node of the same cell")
    }
}

/// Has the daemon restart and replace its rows. If that fails, the node goes on as before.
async fn begin_replacing(daemon: Arc<Daemon>, from: NodeId) -> Result<(), Failure> {
    let (shared, _no_source) = (&daemon.shared, daemon.resync.lock().await);
    let streaming = shared.server.phase() == Phase::Streaming;
    let begun = async {
        if streaming {
            send_rest(shared, from).await?;
        }
        // The source may have failed meanwhile, or have begun a resync of its own.
        prove(&daemon, from).await?;
        Ok::<_, Failure>(replace(shared, from)?)
    };
    let begun = begun.await;
    if begun.is_ok() {
        shared.shutdown.cancel();
    } else if streaming && let Err(error) = allow_writes(shared).await {
        tracing::error!(%error, "this node still refuses writes; hint: restart the daemon");
    }
    begun
}

/// Refuses the application's writes from now on, and waits until `from` has what was committed before: the others get it
/// from there. What it cannot take in time is lost, as the user has confirmed.
async fn send_rest(shared: &Arc<Shared>, from: NodeId) -> Result<(), Error> {
    refuse_writes(shared).await?;
    let taken = tokio::time::timeout(SEND_MAX, taken_by(shared, from)).await;
    if !matches!(taken, Ok(Ok(()))) {
        tracing::warn!(%from, "it has not applied all that this node had committed; replacing the rows all the same");
    }
    Ok(())
}

async fn taken_by(shared: &Arc<Shared>, from: NodeId) -> Result<(), AskError> {
    let me = shared.me.node;
    let Answer::Position { origin, lsn } = ask_one(shared, me, Request::Position).await? else {
        return Err(AskError::unexpected_answer(me));
    };
    let is_applied = || async {
        let request = Request::Applied {
            wanted: [(origin, lsn)].into_iter().collect(),
            patience_ms: 500,
        };
        let Answer::Applied { applied, .. } = ask_one(shared, from, request).await? else {
            return Err(AskError::unexpected_answer(from));
        };
        Ok(applied.get(origin) >= lsn)
    };
    // A node where something is blocked answers at once.
    poll("the source to catch up", POLL_INTERVAL, is_applied)
        .await
        .map(drop)
}

/// What would be lost, in words.
async fn loss(shared: &Shared) -> String {
    let me = shared.me.node;
    let counted = async {
        let mut client = sql::connect(shared, "join").await?;
        // A stopped node has not read its tables yet.
        refresh(shared, &mut client).await?;
        count_rows(shared, &client).await
    };
    match tokio::time::timeout(COUNT_MAX, counted).await {
        Ok(Ok((tables, rows))) => {
            format!(
                "{me} would lose {rows} rows in {tables} tables, and the transactions that it has not sent to its \
                 peers"
            )
        }
        Ok(Err(_)) | Err(_) => {
            format!(
                "{me} would lose all rows of its replicated tables, and the transactions that it has not sent to its \
                 peers"
            )
        }
    }
}
