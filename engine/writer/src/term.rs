//! Tells capture and the applier of the terms in which commits are provisional. [`synapse_engine_cluster::terms`] has the laws.

use std::time::Duration;

use synapse_engine_cluster::terms::{Certain, OwnTerm};
use synapse_engine_failover::{Journal, Network, witness};
use synapse_engine_identity::Origin;
use synapse_engine_local::config::endpoint::{Quorum, Writes};
use synapse_engine_local::error::Error;
use synapse_engine_local::schema::Turn;
use synapse_wal_types::Lsn;
use tokio::time::sleep;

use crate::Writer;
use crate::messages::WriterRequest;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// With fewer members a successor needs the old writer's seal, so there is no failover without it.
const MEMBERS_MIN: usize = 3;
const INSTALLED: &str =
    "SELECT to_regproc('synapse.provisional') IS NOT NULL AND has_schema_privilege('public', 'synapse', 'USAGE')";

impl Writer {
    /// Tells the applier what the members agree on. A node without an endpoint needs that too.
    pub(crate) async fn follow_terms(&self) {
        loop {
            let changed = self.until_agreed();
            if let Some(agreed) = self.membership.state() {
                witness::lease(self);
                self.shared.fates.send_modify(|fates| fates.agreed = agreed);
            }
            tokio::select! {
                () = changed => {}
                () = sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// The writer says only once what is certain. A node that has restarted, or gets its blocks through a third one, asks.
    pub(crate) async fn ask_for_certainty(&self) {
        loop {
            let (holds, term) = (self.holds(), self.shared.fates.borrow().terms().last().copied());
            sleep(POLL_INTERVAL).await;
            if let Some(writer) = term
                .map(|term| term.writer)
                .filter(|writer| self.applied().get(*writer) < holds.get(*writer))
            {
                let words = self.ask_all(&WriterRequest::Certain(writer), POLL_INTERVAL * 4).await;
                words
                    .into_values()
                    .for_each(|certain| self.shared.hear_certain(writer, certain));
            }
        }
    }

    pub(crate) fn certain(&self, writer: Origin) -> Certain {
        self.shared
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
        for record in self.shared.late_turns(&agreed).await? {
            let (holder, xid, tables) = (record.holder, record.xid, record.commit.map(|it| it.tables));
            tracing::warn!(epoch, %holder, xid, ?tables, "a former writer may have committed a schema change; its tables take no writes until that is known");
            let (turn, tables) = (Turn { holder, xid }, tables.unwrap_or_default());
            self.shared.fence(&*self.session().await?, turn, &tables).await?;
        }
        Ok(())
    }

    /// Makes the commits of this term provisional, if no client can be told of one that no quorum has.
    pub(crate) async fn begin_marks(&self, epoch: u64) -> Result<(), Error> {
        let config = &self.config;
        if config.quorum == Quorum::Off || config.quorum_degrade_after.is_some() || config.writes != Writes::One {
            return Ok(());
        }
        if !self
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
        self.shared.fates.send_modify(|fates| fates.resumed = Some(Lsn::ZERO));
        self.shared
            .change_state(|state| state.term = Some(OwnTerm { epoch, marks: true }))
    }

    /// Whether endpoints should mark their commits now.
    pub(crate) fn wants_marks(&self) -> bool {
        self.shared.state().term.is_some_and(|term| term.marks) && self.shared.members().count() >= MEMBERS_MIN
    }
}
