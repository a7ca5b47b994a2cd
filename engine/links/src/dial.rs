//! Which addresses this node dials: those of its configuration, and those of members that it reaches by none of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_context::shared::Shared;
use synapse_engine_identity::NodeId;
use synapse_engine_transport::Endpoint;
use synapse_wal_retry::Schedule;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::post::Post;
use crate::receive;

/// How long a member may lack a link before it is dialled at its agreed address. A configured address may lead to it.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Dials until the daemon stops.
pub fn run(shared: Arc<Shared>, post: Arc<Post>, endpoint: Endpoint) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let tasks = TaskTracker::new();
        let dial = |address: String, stop: CancellationToken| {
            let dialling = receive::run(Arc::clone(&shared), Arc::clone(&post), endpoint.clone(), address);
            tasks.spawn(async move { stop.run_until_cancelled(dialling).await });
        };
        for address in &shared.config.cluster.join {
            dial(address.clone(), CancellationToken::new());
        }
        let mut dialled: BTreeMap<NodeId, (String, CancellationToken)> = BTreeMap::new();
        let mut schedule = Schedule::every(POLL_INTERVAL).until(&shared.shutdown);
        while schedule.wait().await {
            if !shared.members_are_agreed() {
                continue;
            }
            let addresses = addresses(&shared);
            dialled.retain(|node, (address, stop)| {
                let stays = addresses.get(node) == Some(address);
                if !stays {
                    stop.cancel();
                }
                stays
            });
            for (node, address) in addresses {
                let is_dialled = dialled.contains_key(&node) || shared.config.cluster.join.contains(&address);
                if !is_dialled && !is_linked(&shared, &post, node) {
                    let stop = CancellationToken::new();
                    dial(address.clone(), stop.clone());
                    dialled.insert(node, (address, stop));
                }
            }
        }
        tasks.close();
        tasks.wait().await;
    })
}

/// Where the other members of all cells are reached.
fn addresses(shared: &Shared) -> BTreeMap<NodeId, String> {
    let (members, mut addresses) = (shared.members(), shared.other_cells.borrow().clone());
    let peers = members.iter().filter(|(node, _)| *node != shared.me.node);
    addresses.extend(peers.filter_map(|(node, member)| Some((node, member.address.clone()?))));
    addresses
}

/// A peer's blocks come over the link that this node has dialled. For the messages of another cell, either link will do.
fn is_linked(shared: &Shared, post: &Post, node: NodeId) -> bool {
    if shared.other_cells.borrow().contains_key(&node) {
        return post.linked().iter().any(|linked| linked.node == node);
    }
    shared.is_linked(node)
}
