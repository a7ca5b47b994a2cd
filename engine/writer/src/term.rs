//! Tells capture and the applier of the terms in which commits are provisional. [`synapse_engine_cluster::terms`] has the laws.

use std::sync::Arc;
use std::time::Duration;

use synapse_engine_cluster::terms::{Certain, OwnTerm};
use synapse_engine_context::config::endpoint::{Quorum, Writes};
use synapse_engine_context::schema::Turn;
use synapse_engine_failover::{Host, witness};
use synapse_engine_identity::Origin;
use synapse_engine_membership::Membership;
use synapse_wal_types::Lsn;
use tokio::time::sleep;

use crate::error::Error;
use crate::local::Local;
use crate::messages::PeerRequest;
use crate::peers::Peers;
use crate::positions::Positions;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// With fewer members a successor needs the old writer's seal, so there is no failover without it.
const MEMBERS_MIN: usize = 3;
const INSTALLED: &str =
    "SELECT to_regproc('synapse.provisional') IS NOT NULL AND has_schema_privilege('public', 'synapse', 'USAGE')";

/// Follows the terms of all writers, and begins those of this node.
#[derive(Debug)]
pub(crate) struct Terms {
    local: Arc<Local>,
    membership: Arc<Membership>,
    positions: Arc<Positions>,
}

impl Terms {
    pub(crate) fn new(local: &Arc<Local>, membership: &Arc<Membership>, positions: &Arc<Positions>) -> Self {
        Terms {
            local: Arc::clone(local),
            membership: Arc::clone(membership),
            positions: Arc::clone(positions),
        }
    }

    /// Tells the applier what the members agree on. A node without an endpoint needs that too.
    pub(crate) async fn follow(&self, host: &impl Host) {
        loop {
            let changed = host.until_agreed();
            if let Some(agreed) = self.membership.state() {
                witness::lease(host);
                self.local.shared.fates.send_modify(|fates| fates.agreed = agreed);
            }
            tokio::select! {
                () = changed => {}
                () = sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// The writer says only once what is certain. A node that has restarted, or gets its blocks through a third one, asks.
    pub(crate) async fn ask_for_certainty(&self, peers: Peers<'_>) {
        loop {
            let (holds, term) = (
                self.positions.holds(),
                self.local.shared.fates.borrow().terms().last().copied(),
            );
            sleep(POLL_INTERVAL).await;
            if let Some(writer) = term
                .map(|term| term.writer)
                .filter(|writer| self.positions.applied().get(*writer) < holds.get(*writer))
            {
                let words = peers.ask_all(&PeerRequest::Certain(writer), POLL_INTERVAL * 4).await;
                for certain in words.into_values() {
                    self.local.shared.hear_certain(writer, certain);
                }
            }
        }
    }

    pub(crate) fn certain(&self, writer: Origin) -> Certain {
        self.local
            .shared
            .fates
            .borrow()
            .certain
            .get(&writer)
            .copied()
            .unwrap_or_default()
    }

    /// The law **no write meets a late commit**.
    pub(crate) async fn fence_late_commits(&self, epoch: u64) -> Result<(), Error> {
        let agreed = self.membership.latest().await?;
        for record in self.local.shared.late_turns(&agreed).await? {
            let (holder, xid, tables) = (record.holder, record.xid, record.commit.map(|commit| commit.tables));
            tracing::warn!(epoch, %holder, xid, ?tables, "a former writer may have committed a schema change; its tables take no writes until that is known");
            let (ddl_lock, tables) = (Turn { holder, xid }, tables.unwrap_or_default());
            self.local
                .shared
                .fence(&*self.local.session().await?, ddl_lock, &tables)
                .await?;
        }
        Ok(())
    }

    /// Makes the commits of this term provisional, if no client can be told of one that no quorum has.
    pub(crate) async fn begin_marks(&self, epoch: u64) -> Result<(), Error> {
        let config = &self.local.config;
        if config.quorum == Quorum::Off || config.quorum_degrade_after.is_some() || config.writes != Writes::One {
            return Ok(());
        }
        if !self
            .local
            .session()
            .await?
            .query_one(INSTALLED, &[])
            .await?
            .try_get::<_, bool>(0)?
        {
            tracing::warn!(
                "a failover cannot void commits, because roles cannot call synapse.provisional(); hint: synapsed --admin-script"
            );
            return Ok(());
        }
        self.local
            .shared
            .fates
            .send_modify(|fates| fates.resumed = Some(Lsn::ZERO));
        let term = Some(OwnTerm { epoch, marks: true });
        Ok(self.local.shared.change_state(|state| state.term = term)?)
    }

    /// Whether endpoints should mark their commits now.
    pub(crate) fn wants_marks(&self) -> bool {
        self.local.shared.state().term.is_some_and(|term| term.marks)
            && self.local.shared.members().count() >= MEMBERS_MIN
    }
}
