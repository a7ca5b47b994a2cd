use synapse_engine_context::error::Error;
use synapse_engine_context::messages::Answer;
use synapse_engine_context::shared::Shared;
use synapse_engine_identity::NodeId;

use crate::daemon::Daemon;

/// Refuses the application's writes to this node, or takes them again.
pub(super) async fn writes(daemon: &Daemon, allowed: bool) -> Result<Answer, Error> {
    if allowed {
        daemon.allow_writes().await?;
    } else {
        daemon.refuse_writes().await?;
    }
    Ok(Answer::Done)
}

/// Ships nothing to `to` until [`resume`], even if the daemon restarts.
pub(crate) fn hold(shared: &Shared, to: NodeId) -> Result<(), Error> {
    shared.change_state(|state| {
        state.held.insert(to);
    })?;
    tracing::info!(%to, "paused shipping to a peer");
    shared.wake_applier();
    Ok(())
}

/// Ships to `to` again.
pub(crate) fn resume(shared: &Shared, to: NodeId) -> Result<(), Error> {
    shared.change_state(|state| {
        state.held.remove(&to);
    })?;
    tracing::info!(%to, "resumed shipping to a peer");
    shared.wake_applier();
    Ok(())
}
