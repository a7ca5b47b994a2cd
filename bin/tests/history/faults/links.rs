//! Each node reaches each other one through a proxy of its own, so links are cut and mended one by one.

use std::collections::BTreeMap;
use std::fs;

use synapse_engine_sandbox::{Proxy, Way};
use tokio::net::TcpSocket;

use super::regions::WIRE;
use crate::cluster::Cluster;

pub(crate) struct Links {
    /// By the node that connects, and the node that it connects to.
    proxies: BTreeMap<(String, String), Proxy>,
    /// By the nodes. It is empty without regions.
    pub(super) regions: BTreeMap<String, &'static str>,
    /// All nodes advertise this port, which refuses connections. Else they would find a way around the proxies.
    _dead_end: TcpSocket,
}

impl Links {
    /// Rewrites the configurations of daemons that are down.
    pub(crate) async fn lay(cluster: &Cluster, regions: BTreeMap<String, &'static str>) -> Links {
        let dead_end = TcpSocket::new_v4().unwrap();
        dead_end.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        // The members remember each other's earlier addresses, so each listens on another one.
        let moved = |node: &str| cluster.node(node).link.replace("127.0.0.1", "127.0.0.2");
        let mut proxies = BTreeMap::new();
        for node in cluster.names() {
            let mut join = Vec::new();
            for peer in cluster.names().into_iter().filter(|peer| *peer != node) {
                let wire = (regions.get(&node) != regions.get(&peer)).then_some(WIRE);
                let proxy = Proxy::start(0, moved(&peer), wire).await.unwrap();
                join.push(proxy.address.to_string());
                proxies.insert((node.clone(), peer), proxy);
            }
            let path = &cluster.node(&node).config;
            let mut config: toml::Table = fs::read_to_string(path).unwrap().parse().unwrap();
            config["cluster"].as_table_mut().unwrap().extend([
                ("listen".to_owned(), moved(&node).into()),
                (
                    "advertise".to_owned(),
                    dead_end.local_addr().unwrap().to_string().into(),
                ),
                ("join".to_owned(), toml::Value::from(join)),
            ]);
            let region = regions
                .get(&node)
                .map(|it| ("region".to_owned(), toml::Value::from(*it)));
            config["node"].as_table_mut().unwrap().extend(region);
            fs::write(path, config.to_string()).unwrap();
        }
        Links {
            proxies,
            regions,
            _dead_end: dead_end,
        }
    }

    /// Stalls all between two nodes.
    pub(super) fn cut(&self, a: &str, b: &str) {
        self.proxy(a, b).shut();
        self.proxy(b, a).shut();
    }

    /// Loses what `from` sends to `to`.
    pub(super) fn lose(&self, from: &str, to: &str) {
        self.proxy(from, to).lose(Way::There);
        self.proxy(to, from).lose(Way::Back);
    }

    pub(super) fn mend(&self, a: &str, b: &str) {
        self.proxy(a, b).open();
        self.proxy(b, a).open();
    }

    fn proxy(&self, from: &str, to: &str) -> &Proxy {
        &self.proxies[&(from.to_owned(), to.to_owned())]
    }
}
