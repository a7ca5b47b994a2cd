//! Keeps this node and the metadata log agreed on `[cluster] writers`.

use std::sync::Arc;
use std::time::Duration;

use synapse_engine_context::error::Error;
use synapse_engine_context::idle::next_tick;
use synapse_engine_context::writers::Writers;
use synapse_wal_retry::Failures;

use crate::daemon::Daemon;

/// The name of the setting in the metadata log.
const SETTING: &str = "writers";
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Runs until the daemon stops. It stops the daemon, which then starts again, if the cluster has chosen otherwise.
pub(crate) async fn run(daemon: Arc<Daemon>) -> Result<(), Error> {
    let (shared, mut failures) = (&daemon.shared, Failures::to("agree on [cluster] writers").if_lasting());
    // A file that asks overrules the cluster once for each start, so two files that differ do not take turns.
    let mut may_overrule = shared.config.asked_writers().is_some();
    let follow = async {
        loop {
            if agreed(&daemon) != Some(shared.config.writers) {
                failures.note(settle(&daemon, &mut may_overrule).await);
            }
            next_tick(POLL_INTERVAL).await;
        }
    };
    shared.shutdown.run_until_cancelled(follow).await;
    Ok(())
}

async fn settle(daemon: &Daemon, may_overrule: &mut bool) -> Result<(), Error> {
    let (shared, membership) = (&daemon.shared, &daemon.membership);
    if !shared.members_are_agreed() {
        return Ok(());
    }
    membership.catch_up().await?;
    let (own, is_asked) = (shared.config.writers, shared.config.asked_writers().is_some());
    match agreed(daemon) {
        // Nobody has asked for many writers, and other nodes have chosen one.
        None if own == Writers::Many && !is_asked && membership.writer_of(shared.cell()).is_some() => Ok(()),
        None => membership.set(SETTING, None, &own.to_string()).await,
        Some(agreed) if agreed == own => Ok(()),
        Some(agreed) if *may_overrule => {
            tracing::warn!(%own, %agreed, "this node's configuration changes [cluster] writers for the whole cluster");
            membership.put(SETTING, Some(&own.to_string())).await?;
            *may_overrule = false;
            Ok(())
        }
        Some(_) if is_asked => Ok(()),
        Some(agreed) => {
            tracing::warn!(%agreed, "restarting this node with the cluster's [cluster] writers");
            agreed.remember(&shared.config)?;
            daemon.restart();
            Ok(())
        }
    }
}

fn agreed(daemon: &Daemon) -> Option<Writers> {
    let state = daemon.membership.state()?;
    let is_agreed = |writers: &Writers| state.setting(SETTING) == Some(&writers.to_string());
    [Writers::One, Writers::Many].into_iter().find(is_agreed)
}

/// This node's file asks for one thing, and that of a node which has started later for the other.
pub(crate) fn problem(daemon: &Daemon) -> Option<String> {
    let (asked, agreed) = (daemon.shared.config.asked_writers()?, agreed(daemon)?);
    (asked != agreed).then(|| {
        format!(
            "this node runs with writers = \"{asked}\", and another has chosen \"{agreed}\" for the cluster; hint: give all \
             nodes the same [cluster] writers, and restart those that you change"
        )
    })
}
