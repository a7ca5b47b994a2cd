//! Puts the parts of this crate together, and runs their tasks.

use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use futures_util::future::BoxFuture;
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::Shared;
use synapse_engine_failover::{handover, lease};
use synapse_engine_membership::Membership;
use tokio::sync::broadcast;

use crate::branches::Branches;
use crate::catalog::CatalogReader;
use crate::catalog::announce::Announcements;
use crate::catalog::versions::Versions;
use crate::cells::CellView;
use crate::endpoints::Endpoints;
use crate::endpoints::answers::Answers;
use crate::endpoints::audit::EndpointLogs;
use crate::endpoints::control::Control;
use crate::endpoints::report::Reporter;
use crate::health::deadlock::CaptureWatch;
use crate::health::intruders::Intruders;
use crate::health::logins::Logins;
use crate::health::ping::Pinger;
use crate::health::read_only::ReadOnlyWatch;
use crate::host::FailoverHost;
use crate::local::Local;
use crate::positions::Positions;
use crate::quorum::QuorumCount;
use crate::tenure::Tenure;
use crate::waits::LockWaits;
use crate::{defaults, status};

/// An endpoint that is further behind misses signals.
const SIGNALS_MAX: usize = 256;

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
    pub(crate) host: Arc<FailoverHost>,
    pub(crate) quorum: Arc<QuorumCount>,
    pub(crate) intruders: Intruders,
    /// The last epoch that `status` has shown, and when it came. It is locked after the protocol's memory.
    pub(crate) shown: Mutex<(u64, SystemTime)>,
    logins: Arc<Logins>,
    versions: Arc<Versions>,
}

impl Writer {
    /// From now on the questions of other nodes are answered.
    #[must_use]
    pub fn new(shared: Arc<Shared>, membership: Arc<Membership>) -> Arc<Self> {
        let host = Arc::new(FailoverHost::new(Arc::new(Local::new(shared)), membership));
        let FailoverHost {
            local,
            membership,
            gates,
            ..
        } = &*host;
        let cell = Arc::new(CellView::new(&local.shared, membership, gates));
        let announcements = Arc::new(Announcements::new(gates));
        let versions = Arc::new(Versions::new(local, &cell, &announcements));
        let (logins, lock_waits) = (
            Arc::new(Logins::new(local)),
            Arc::new(LockWaits::new(local, membership)),
        );
        let (branches, endpoint_logs) = (Arc::default(), Arc::default());
        let answers = Answers {
            local: Arc::clone(local),
            gates: Arc::clone(gates),
            positions: Arc::clone(&host.positions),
            cell: Arc::clone(&cell),
            roles: Arc::clone(&host.roles),
            catalog: CatalogReader::new(local, &cell, &versions),
            branches: Arc::clone(&branches),
            lock_waits: Arc::clone(&lock_waits),
            outcomes: Arc::clone(&host.outcomes),
            signals: broadcast::Sender::new(SIGNALS_MAX),
        };
        let reporter = Reporter {
            host: Arc::clone(&host),
            cell: Arc::clone(&cell),
            branches: Arc::clone(&branches),
            announcements: Arc::clone(&announcements),
        };
        let control = Control {
            local: Arc::clone(local),
            gates: Arc::clone(gates),
            cell: Arc::clone(&cell),
            logs: Arc::clone(&endpoint_logs),
            announcements,
            reporter,
            answers,
        };
        membership.answered_by(&host);
        Arc::new(Writer {
            endpoints: Arc::new(Endpoints::new(control, &logins)),
            positions: Arc::clone(&host.positions),
            quorum: Arc::new(QuorumCount::new(&host)),
            intruders: Intruders::new(local),
            shown: Mutex::new((0, SystemTime::now())),
            endpoint_logs,
            cell,
            branches,
            lock_waits,
            host,
            logins,
            versions,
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
            let host = &*self.host;
            let FailoverHost {
                local,
                membership,
                gates,
                health,
                ..
            } = host;
            let (peers, serves) = (host.peers(), local.has_endpoint());
            let pinger = Pinger {
                local,
                membership,
                gates,
                health,
                logins: &self.logins,
                cell: &self.cell,
                prepared: &host.prepared,
                unusable: &unusable,
            };
            tokio::select! {
                () = local.shared.shutdown.cancelled() => {}
                () = host.terms.follow(host) => {}
                () = host.terms.ask_for_certainty(peers) => {}
                // The last writer may have lost its `[endpoint]` before its last commits were certain.
                () = self.quorum.run(), if serves || local.shared.state().term.is_some() => {}
                () = pinger.run(), if serves => {}
                () = lease::follow(host), if serves => {}
                () = handover::give_way(host), if serves => {}
                () = ReadOnlyWatch { local, health }.run(), if serves => {}
                () = host.exposed.run(), if serves => {}
                () = self.intruders.run(), if serves => {}
                () = CaptureWatch { local, health }.run(), if serves => {}
                () = status::watch_vacancy(host), if serves => {}
                () = self.versions.run(), if serves => {}
                () = host.sequences.reserve(host, peers), if serves => {}
                () = host.sequences.keep_watchdog(), if serves => {}
                () = host.sequences.follow(peers) => {}
                () = host.roles.follow_passwords(host, peers), if serves => {}
                () = host.profiles.compare(peers), if serves => {}
                () = defaults::watch(local, membership) => {}
            }
            gates.shut();
            Ok(())
        })
    }

    /// Waits until this node writes.
    pub async fn tenure(&self) -> Tenure {
        Tenure::next(&self.host, &self.branches).await
    }
}
