//! What an endpoint tells load balancers and the status.

use synapse_engine_context::endpoint_status::{EndpointStatus, PortStatus};

use crate::clients::{Activity, Seen};
use crate::node_pools::Access;
use crate::{Endpoint, lock};

impl Endpoint {
    /// Why a new client of the writer port would be refused, or would have to wait.
    #[must_use]
    pub fn why_no_writes(&self) -> Option<String> {
        self.why_not_served(Access::Write)
    }

    /// Why the reader port does not serve, if it does not.
    #[must_use]
    pub fn why_no_reads(&self) -> Option<String> {
        self.why_not_served(Access::Read)
    }

    /// The endpoint's ports and pools as they are now.
    #[must_use]
    pub fn status(&self) -> EndpointStatus {
        let paused = lock(&self.cells).paused;
        let clients = self.clients.all();
        let ports = [Access::Write, Access::Read]
            .into_iter()
            .filter(|port| self.has_port(*port));
        let ports = ports.map(|port| self.port_status(port, &clients)).collect();
        EndpointStatus { paused, ports }
    }

    /// The server connections of a port, in use or idle.
    pub(crate) fn server_count(&self, port: Access) -> usize {
        let all_pools = lock(&self.cells).all_pools();
        let pools = all_pools.iter().flat_map(|node_pools| node_pools.pools());
        let pools = pools.filter(|(name, _)| name.0 == port);
        pools.map(|(_, pool)| pool.active() + pool.idle_pids().len()).sum()
    }

    fn port_status(&self, port: Access, clients: &[Seen]) -> PortStatus {
        let mut status = PortStatus {
            port: port.name(),
            serves: self.why_not_served(port).is_none(),
            clients: 0,
            active: 0,
            waiting: 0,
            longest_wait_seconds: 0.0,
            servers: self.server_count(port),
        };
        for (_, activity, time) in clients.iter().filter(|(client, ..)| client.who.port == port) {
            status.clients += 1;
            match activity {
                Activity::Idle => {}
                Activity::Active { .. } => status.active += 1,
                Activity::Waiting(_) => {
                    status.waiting += 1;
                    status.longest_wait_seconds = status.longest_wait_seconds.max(time.as_secs_f64());
                }
            }
        }
        status
    }

    /// Only the cell that takes logins counts: one that is down is down for all endpoints, and the rest can still be used.
    fn why_not_served(&self, port: Access) -> Option<String> {
        if !self.has_port(port) {
            return Some(format!("the endpoint has no {} port", port.name()));
        }
        // Such a read first asks the writer what it has committed.
        let needed = if self.config().read_your_writes {
            Access::Write
        } else {
            port
        };
        let mut cells = lock(&self.cells);
        let any = cells.any;
        let serves = cells.serves(any, needed) && !cells.is_leaving();
        (!serves).then(|| format!("the endpoint has no node for its clients: {}", cells.describe()))
    }

    fn has_port(&self, port: Access) -> bool {
        match port {
            Access::Write => self.config().listen.is_some(),
            Access::Read => self.config().read_listen.is_some(),
        }
    }
}
