//! Tells capture and the applier of the terms in which commits are provisional. [`synapse_engine_cluster::terms`] has the laws.

use std::time::Duration;

use synapse_engine_cluster::terms::{Certain, OwnTerm};
use synapse_engine_context::config::endpoint::{Quorum, Writes};
use synapse_engine_context::idle::next_tick;
use synapse_engine_context::schema::Turn;
use synapse_engine_failover::{Network, witness};
use synapse_engine_identity::Origin;
use synapse_wal_types::Lsn;

use crate::error::Error;
use crate::host::FailoverHost;
use crate::local::Local;
use crate::messages::PeerRequest;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A lone member has no successor. Of two, the writer's daemon can seal while its server is down with commits that it has not read.
const MEMBERS_MIN: usize = 2;
const INSTALLED: &str =
    "SELECT to_regproc('synapse.provisional') IS NOT NULL AND has_schema_privilege('public', 'synapse', 'USAGE')";

/// Tells the applier what the members agree on. A node without an endpoint needs that too.
pub(crate) async fn follow(host: &FailoverHost) {
    let local = &*host.local;
    loop {
        let changed = host.until_agreed();
        if let Some(agreed) = local.membership.state() {
            witness::lease(host);
            local.shared.fates.send_modify(|fates| fates.agreed = agreed);
        }
        tokio::select! {
            () = changed => {}
            () = next_tick(POLL_INTERVAL) => {}
        }
    }
}

/// The writer says only once what is certain. A node that has restarted, or gets its blocks through a third one, asks.
pub(crate) async fn ask_for_certainty(host: &FailoverHost) {
    let local = &*host.local;
    loop {
        let (holds, term) = (
            host.positions.holds(),
            local.shared.fates.borrow().terms().last().copied(),
        );
        next_tick(POLL_INTERVAL).await;
        if let Some(writer) = term
            .map(|term| term.writer)
            .filter(|writer| host.positions.applied().get(*writer) < holds.get(*writer))
        {
            let words = host.ask_all(&PeerRequest::Certain(writer), POLL_INTERVAL * 4).await;
            for certain in words.into_values() {
                local.shared.hear_certain(writer, certain);
            }
        }
    }
}

pub(crate) fn certain(local: &Local, writer: Origin) -> Certain {
    let fates = local.shared.fates.borrow();
    fates.certain.get(&writer).copied().unwrap_or_default()
}

/// The law **no write meets a late commit**.
pub(crate) async fn fence_late_commits(local: &Local, epoch: u64) -> Result<(), Error> {
    let agreed = local.membership.latest().await?;
    for record in local.shared.late_turns(&agreed).await? {
        let (holder, xid, tables) = (record.holder, record.xid, record.commit.map(|commit| commit.tables));
        tracing::warn!(epoch, %holder, xid, ?tables, "a former writer may have committed a schema change; its tables take no writes until that is known");
        let (ddl_lock, tables) = (Turn { holder, xid }, tables.unwrap_or_default());
        local.shared.fence(&*local.session().await?, ddl_lock, &tables).await?;
    }
    Ok(())
}

/// Makes the commits of this term provisional, if no client can be told of one that no quorum has.
pub(crate) async fn begin_marks(local: &Local, epoch: u64) -> Result<(), Error> {
    let config = &local.config;
    if config.quorum == Quorum::Off || config.quorum_degrade_after.is_some() || config.writes != Writes::One {
        return Ok(());
    }
    if !local.value::<bool>(INSTALLED).await? {
        tracing::warn!(
            "a failover cannot void commits, because roles cannot call synapse.provisional(); hint: synapsed --admin-script"
        );
        return Ok(());
    }
    local.shared.fates.send_modify(|fates| fates.resumed = Some(Lsn::ZERO));
    let term = Some(OwnTerm { epoch, marks: true });
    Ok(local.shared.change_state(|state| state.term = term)?)
}

/// Whether endpoints should mark their commits now.
pub(crate) fn wants_marks(local: &Local) -> bool {
    local.shared.state().term.is_some_and(|term| term.marks) && local.shared.members().count() >= MEMBERS_MIN
}
