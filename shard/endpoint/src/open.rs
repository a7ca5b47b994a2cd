//! Opens a server connection for a session, and decides what a refusal means.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use synapse_shard_control::Signal;
use synapse_shard_relay::{Problem, Settings};
use tokio::time::{Instant, sleep};

use crate::audit::Voucher;
use crate::balance::Breaker;
use crate::borrow::{FULL, RETRY_DELAY};
use crate::node_pools::{Access, NodePools};
use crate::pool::{Error, Server};
use crate::prepared_transactions::OtherNodes;
use crate::user::User;
use crate::{Endpoint, lock};

/// A new password reaches the other nodes within this time.
const PASSWORD_MAX: Duration = Duration::from_secs(3);
/// Within this time the endpoints have closed an idle connection of a full server, if they have one.
const EVICTION_TIMEOUT: Duration = Duration::from_millis(300);

/// Who opens a connection.
pub(crate) struct Opener<'a> {
    pub(crate) endpoint: &'a Arc<Endpoint>,
    pub(crate) user: &'a User,
    pub(crate) role: &'a str,
}

impl Opener<'_> {
    /// `None` is worth another attempt. `failure` says why, or what it waits for.
    pub(crate) async fn open(
        &self,
        node_pools: &NodePools,
        access: Access,
        opening: Settings,
        (asked, failure): (Instant, &mut Option<String>),
    ) -> Result<Option<Box<Server>>, Problem> {
        let (key, node) = (lock(&self.user.key).clone(), node_pools.origin.node);
        let before = failure.replace(format!("all of [endpoint] max-connections to {node} are in use"));
        let slot = self.endpoint.slot(node).await;
        *failure = before;
        let mut startup = opening.clone();
        if access == Access::Write && node_pools.reserves.load(Ordering::Relaxed) {
            // For `synapse.refuse_own_window`.
            startup.set("synapse.on_writer", b"on");
        }
        let defaults = node_pools.default_options(|name| self.user.has(|role| role.own_settings.0.contains(name)));
        if !defaults.is_empty() {
            let options = [defaults.as_bytes(), opening.get("options").unwrap_or_default()];
            startup.set("options", &options.concat());
        }
        let signed_in =
            async { Server::sign_in(node_pools.contact.enter(Some(node_pools.gate.id)).await?, startup, key).await };
        let Some(opened) = node_pools.gone.run_until_cancelled(signed_in).await else {
            *failure = Some(format!("{node} has gone"));
            return Ok(None);
        };
        // What is wrong with one role says nothing about the node.
        let of_node = |problem: &Problem| problem.code.starts_with("57") || problem.code.starts_with("53");
        let why = match opened {
            Ok(mut server) => {
                (server.startup, server.slot) = (opening, slot);
                server.backend.other_nodes = Some(OtherNodes::of(self.endpoint, node_pools));
                let (seal, process) = (node_pools.seal.filter(|_| access == Access::Write), server.pid());
                server.backend.vouch = seal.map(|seal| Box::new(Voucher { seal, process }) as _);
                if access == Access::Read {
                    // For `target_session_attrs=standby`.
                    server.backend.reported.set("in_hot_standby", b"on");
                }
                lock(&self.endpoint.cells)
                    .of(node_pools.cell)
                    .nodes
                    .entry(node)
                    .and_modify(|known| known.breaker = Breaker::default());
                return Ok(Some(server));
            }
            Err(Error::Refused(problem)) if problem.code == "28P01" && asked.elapsed() < PASSWORD_MAX => {
                problem.message
            }
            Err(Error::Refused(problem)) if problem.code.starts_with("28") => {
                if let Some(change) = self.user.change(self.endpoint, self.role).await {
                    return Err(change);
                }
                let what = format!(
                    "the server of {node} has refused the endpoint: {}; hint: see its pg_hba.conf",
                    problem.message
                );
                self.endpoint.note_refusal(what);
                return Err(problem.hint(&format!("The server of {node} has refused the endpoint. It needs this role with the same stored password, and a line of pg_hba.conf that allows it scram-sha-256 from where the daemon connects.")));
            }
            Err(Error::Refused(problem)) if !of_node(&problem) => return Err(problem),
            Err(Error::Refused(problem)) if problem.code == "53300" => {
                self.server_is_full(node_pools, &problem, asked);
                problem.message
            }
            Err(error) => {
                self.node_has_failed(node_pools);
                error.to_string()
            }
        };
        sleep(RETRY_DELAY).await;
        *failure = Some(format!("{node}: {why}"));
        Ok(None)
    }

    fn server_is_full(&self, node_pools: &NodePools, problem: &Problem, asked: Instant) {
        let (node, is_of_role) = (node_pools.origin.node, problem.routine() == b"InitializeSessionUserId");
        node_pools
            .contact
            .signal(Signal::Full(is_of_role.then(|| self.role.to_owned())));
        if asked.elapsed() > EVICTION_TIMEOUT {
            let what = format!(
                "the server of {node} has refused the endpoint: {}; hint: {FULL}",
                problem.message
            );
            self.endpoint.note_refusal(what);
            if !is_of_role {
                self.node_has_failed(node_pools);
            }
        }
    }

    fn node_has_failed(&self, node_pools: &NodePools) {
        self.endpoint.update(|cells| {
            let known = cells.of(node_pools.cell).nodes.entry(node_pools.origin.node);
            known.and_modify(|known| known.breaker.failed(Instant::now()));
        });
    }
}
