//! Answers the requests of endpoints.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use synapse_engine_context::config::endpoint::Writes;
use synapse_engine_context::sql;
use synapse_shard_control::{Answer, NodeRequest};

use crate::endpoints::{Endpoints, certificates};
use crate::error::Error;
use crate::{catalog, outcome, roles};

/// How long a read waits for this node to catch up, before it goes to the writer.
const CATCH_UP_MAX: Duration = Duration::from_millis(50);

impl Endpoints {
    /// Hands a request to the part that knows the answer. `None` for a request that has no answer.
    pub(super) async fn answer(&self, question: NodeRequest, peer: Option<IpAddr>) -> Result<Option<Answer>, Error> {
        let (host, local) = (&*self.host, &*self.host.local);
        Ok(Some(match question {
            NodeRequest::Ping
            | NodeRequest::Subscribe
            | NodeRequest::Heard(_)
            | NodeRequest::Routes
            | NodeRequest::KeepsLog(..)
            | NodeRequest::Entries(..) => {
                return Ok(None);
            }
            NodeRequest::Placement => {
                host.cell.look_at_placement(&*local.session().await?).await?;
                Answer::Whether(true)
            }
            NodeRequest::Signal(signal) => {
                self.signals
                    .send(signal)
                    .expect("the connection that has brought it listens");
                return Ok(None);
            }
            NodeRequest::Role(name) => Answer::Role(roles::role(local, &name).await?),
            NodeRequest::Admit(applicant) => {
                let address = applicant.address.or(peer).unwrap_or(Ipv4Addr::LOCALHOST.into());
                Answer::Admission(host.roles.hba.admit(local, *applicant, address).await?)
            }
            NodeRequest::Certify(hosts, request) => certificates::issue(local, &hosts, &request, peer),
            NodeRequest::Catalog => Answer::Catalog(Box::new(self.catalog.catalog(host).await?)),
            NodeRequest::Types => Answer::Types(catalog::types(local).await?),
            NodeRequest::Position => {
                let position = host.positions.committed().await?;
                if local.config.writes == Writes::One && local.gates.memory.lock().has_lapsed() {
                    return Err(Error::LeaseLapsed);
                }
                Answer::Position(position)
            }
            NodeRequest::Applied(wanted) => {
                local.shared.applier_awaited.send_replace(());
                Answer::Whether(host.positions.has_applied(&wanted, CATCH_UP_MAX).await)
            }
            NodeRequest::Lives(server_run) => {
                Answer::Whether(server_run == sql::server_run(&sql::connect(&local.shared, "probe").await?).await?)
            }
            NodeRequest::Branch(request) => host.branches.answer(request).await?,
            NodeRequest::Waits(named) => Answer::Waits(host.lock_waits.read(named).await?),
            NodeRequest::Deadlock(cycle) => {
                host.lock_waits.note_deadlock(cycle);
                return Ok(None);
            }
            NodeRequest::Load(counts) => {
                host.cell.note_load(&counts);
                return Ok(None);
            }
            NodeRequest::Outcome(doubt) => Answer::Outcome(outcome::find(host, doubt).await?),
        }))
    }
}
