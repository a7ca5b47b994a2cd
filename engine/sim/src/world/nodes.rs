//! Nodes that are there, and those that come later.

use synapse_engine_identity::Origin;

use super::begin::node;
use super::{Event, World};
use crate::network::Link;
use crate::node::Node;

impl World {
    /// The nodes that are part of the simulation. Removed ones are not.
    pub(crate) fn present(&self) -> impl Iterator<Item = (usize, &Node)> {
        self.nodes.iter().enumerate().filter(|(_, n)| !n.gone)
    }

    /// Creates a node that has not started.
    pub(crate) fn new_node(&mut self, origin: Origin) -> Node {
        let unruly = self.options.faults && !self.calm;
        let mut new = node(self.nodes.len(), unruly, &mut self.rng);
        new.origin = origin;
        if self.options.joined {
            new.capture_lag = self.nodes[0].capture_lag;
        }
        new
    }

    /// Adds a node and starts it.
    pub(crate) fn add_node(&mut self, node: Node) {
        let at = self.nodes.len();
        self.nodes.push(node);
        let mut link = || Link::typical(&self.options, &mut self.rng);
        self.links.iter_mut().for_each(|links| links.push(link()));
        self.links.push((0..=at).map(|_| link()).collect());
        self.begin(at);
        self.schedule.after(1, Event::Learn { node: at });
    }

    /// Starts a node's applications, its server and its engine.
    pub(crate) fn begin(&mut self, node: usize) {
        let apps = self.nodes[node].apps.len();
        for app in 0..apps {
            if !self.options.joined {
                self.nodes[node].apps[app].remaining = self.options.transactions / apps as u64 + 1;
            }
            let delay = self.rng.between(1, 20_000);
            self.schedule.after(delay, Event::App { node, app });
        }
        self.schedule.after(1, Event::EngineUp { node });
        self.schedule.after(5_000, Event::WalWriter { node });
    }
}
