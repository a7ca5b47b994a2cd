//! Puts the parts of this crate together, and runs their tasks.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use futures_util::future::BoxFuture;
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::Shared;
use synapse_engine_failover::{handover, lease};
use synapse_engine_membership::Membership;

use crate::branches::Branches;
use crate::catalog::versions;
use crate::cells::CellView;
use crate::endpoints::Endpoints;
use crate::endpoints::audit::EndpointLogs;
use crate::health::intruders::Intruders;
use crate::health::{deadlock, ping, read_only};
use crate::host::FailoverHost;
use crate::local::Local;
use crate::positions::Positions;
use crate::sequences::follower;
use crate::sequences::lender::Loans;
use crate::tenure::Tenure;
use crate::waits::LockWaits;
use crate::{defaults, quorum, status, term};

/// This node's part in the one address.
#[derive(Debug)]
pub struct Writer {
    /// Serves endpoints.
    pub endpoints: Arc<Endpoints>,
    /// The audit logs of the endpoints without a server.
    pub endpoint_logs: Arc<EndpointLogs>,
    /// What this node has committed and applied.
    pub positions: Arc<Positions>,
    /// This cell's placement.
    pub cell: Arc<CellView>,
    /// The prepared branches of distributed transactions.
    pub branches: Arc<Branches>,
    /// Who waits for whom on this node's server.
    pub lock_waits: Arc<LockWaits>,
    /// The numbers of sequences that `main` lends to other cells.
    pub loans: Arc<Loans>,
    pub(crate) host: Arc<FailoverHost>,
    /// How often commits were let go without `remote_apply`, to end a deadlock between nodes.
    pub(crate) deadlocks: AtomicU64,
    pub(crate) intruders: Intruders,
    /// The last epoch that `status` has shown, and when it came. It is locked after the protocol's memory.
    pub(crate) shown: Mutex<(u64, SystemTime)>,
}

impl Writer {
    /// From now on the questions of other nodes are answered.
    #[must_use]
    pub fn new(shared: Arc<Shared>, membership: Arc<Membership>) -> Arc<Self> {
        let host = Arc::new(FailoverHost::new(Arc::new(Local::new(shared, membership))));
        host.local.membership.answered_by(&host);
        Arc::new(Writer {
            endpoints: Arc::new(Endpoints::new(&host)),
            endpoint_logs: Arc::clone(&host.endpoint_logs),
            positions: Arc::clone(&host.positions),
            cell: Arc::clone(&host.cell),
            branches: Arc::clone(&host.branches),
            lock_waits: Arc::clone(&host.lock_waits),
            loans: Arc::clone(&host.sequences.loans),
            deadlocks: AtomicU64::new(0),
            intruders: Intruders::default(),
            shown: Mutex::new((0, SystemTime::now())),
            host,
        })
    }

    /// Runs until the daemon stops. `unusable` says why applications should not use this node.
    ///
    /// # Errors
    /// None: failures are retried.
    pub fn run(
        self: Arc<Self>,
        unusable: Box<dyn Fn() -> Option<String> + Send + Sync>,
    ) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            let (host, local) = (&*self.host, &*self.host.local);
            let serves = local.has_endpoint();
            tokio::select! {
                () = local.shared.shutdown.cancelled() => {}
                () = term::follow(host) => {}
                () = term::ask_for_certainty(host) => {}
                // The last writer may have lost its `[endpoint]` before its last commits were certain.
                () = quorum::run(&self.host, &self.deadlocks), if serves || local.shared.state().term.is_some() => {}
                () = ping::run(host, &*unusable), if serves => {}
                () = lease::follow(host), if serves => {}
                () = handover::give_way(host), if serves => {}
                () = handover::give_back(host), if serves => {}
                () = read_only::run(local, &host.health), if serves => {}
                () = host.exposed.run(host), if serves => {}
                () = self.intruders.run(local), if serves => {}
                () = deadlock::run(local, &host.health), if serves => {}
                () = status::watch_vacancy(host), if serves => {}
                () = versions::run(host), if serves => {}
                () = host.sequences.reserve(host), if serves => {}
                () = host.sequences.keep_watchdog(local), if serves => {}
                () = follower::run(host) => {}
                () = host.roles.follow_passwords(host), if serves => {}
                () = host.roles.hba.watch(local), if serves => {}
                () = host.profiles.compare(host), if serves => {}
                () = local.import.watch(local), if serves => {}
                () = host.own_port.run(host) => {}
                () = host.unlogged.run(host), if serves => {}
                () = host.server_settings.run(local), if serves => {}
                () = host.transaction_ids.run(local), if serves => {}
                () = defaults::watch(local) => {}
            }
            local.gates.shut();
            Ok(())
        })
    }

    /// The lines of `pg_hba.conf` that the cell's endpoints apply, as [`crate::restore_hba`] takes them.
    #[must_use]
    pub fn agreed_hba(&self) -> Option<String> {
        crate::roles::hba::agreed_text(&self.host.local)
    }

    /// Waits until this node writes.
    pub async fn tenure(&self) -> Tenure {
        Tenure::next(&self.host).await
    }
}
