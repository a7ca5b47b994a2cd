//! A cluster's network that can be partitioned. Every node reaches every other through a separate proxy.

use std::collections::BTreeMap;

use synapse_engine_sandbox::{Proxy, Way};

use crate::cluster::Cluster;

/// Nothing listens there.
const NOWHERE: &str = "127.0.0.1:1";

/// Peers dial a node's earlier address while it restarts. Such a link would go around the proxy, so the node moves.
fn moved(address: &str) -> String {
    address.replace("127.0.0.1", "127.0.0.2")
}

/// Every link of a cluster.
pub(crate) struct Network {
    /// The proxies, by the node that connects and the node that it connects to.
    links: BTreeMap<(String, String), Proxy>,
}

impl Network {
    /// Puts a proxy in front of every node for every other; returns when all are ready again.
    pub(crate) async fn of(cluster: &mut Cluster) -> Network {
        let mut links = BTreeMap::new();
        for node in cluster.names() {
            let own = cluster.node(&node).link.clone();
            let mut changes = vec![(own.clone(), moved(&own))];
            for peer in cluster.names().into_iter().filter(|peer| *peer != node) {
                let link = cluster.node(&peer).link.clone();
                let proxy = Proxy::start(0, moved(&link), None).await.unwrap();
                changes.push((link, proxy.address.to_string()));
                links.insert((node.clone(), peer), proxy);
            }
            let through = |text: &str| {
                // Otherwise the others would find a way around the proxies: the address that all members know.
                let mut text = text.replace("[cluster]\n", &format!("[cluster]\nadvertise = \"{NOWHERE}\"\n"));
                for (link, proxy) in &changes {
                    text = text.replace(link, proxy);
                }
                text
            };
            cluster.reconfigure(&node, through).await;
        }
        cluster.until_ready().await;
        Network { links }
    }

    /// The proxies, so that each link can be cut separately.
    pub(crate) fn links(&self) -> Vec<&Proxy> {
        self.links.values().collect()
    }

    /// Stops all traffic between `node` and the nodes in `from`, in both directions.
    pub(crate) fn part(&self, node: &str, from: &[String]) {
        for ((one, other), link) in &self.links {
            if (one == node && from.contains(other)) || (other == node && from.contains(one)) {
                link.shut();
            }
        }
    }

    /// Loses all that `from` sends to `to`. What `to` sends to `from` arrives.
    pub(crate) fn lose(&self, from: &str, to: &str) {
        let link = |one: &str, other: &str| &self.links[&(one.to_owned(), other.to_owned())];
        link(from, to).lose(Way::There);
        link(to, from).lose(Way::Back);
    }

    /// Lets all traffic through again.
    pub(crate) fn heal(&self) {
        self.links.values().for_each(Proxy::open);
    }
}
