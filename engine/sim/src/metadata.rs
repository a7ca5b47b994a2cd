//! The metadata log: commands in one order, and the state machine of the daemons. Each node learns of the commands at
//! its own time.

use std::sync::Arc;

use synapse_engine_cluster::{Command, Founding, Profile, Reply, State};
use synapse_engine_identity::CellName;
use synapse_engine_replication::{MemberChange, Members};

use crate::mutation;
use crate::node::Node;
use crate::steward::NODES_MAX;
use crate::violation::Law;
use crate::world::{Event, World};

/// The commands that had an effect, and the state after the last one.
#[derive(Debug, Default)]
pub(crate) struct Metadata {
    log: Vec<Command>,
    state: State,
}

impl Metadata {
    /// Founds a cluster of these nodes.
    pub(crate) fn founded(nodes: &mut [Node]) -> Self {
        let member = |(n, place): (&Node, u16)| {
            let profile = Profile {
                address: n.origin.to_string(),
                commands: Command::VERSION,
            };
            (n.origin, place, profile)
        };
        let mut metadata = Metadata::default();
        let reply = metadata.state.apply(&Command::Found(Founding {
            members: nodes.iter().zip(0..).map(member).collect(),
            places: u16::try_from(NODES_MAX.max(nodes.len())).expect("a handful of nodes"),
        }));
        assert_eq!(reply, Reply::Changed);
        nodes.iter_mut().for_each(|node| metadata.install(node));
        metadata
    }

    pub(crate) const fn state(&self) -> &State {
        &self.state
    }

    pub(crate) fn members(&self) -> &Members {
        self.state.members(CellName::MAIN)
    }

    /// Gives a node with an empty disk a snapshot.
    pub(crate) fn install(&self, node: &mut Node) {
        node.agreed = self.state.clone();
        node.learned = self.log.len();
        node.members = Arc::new(self.members().clone());
        node.place = self.members().get(node.origin.node).and_then(|member| member.ordinal);
    }

    /// Lets a node learn the commands before the next change of the members.
    pub(crate) fn catch_up(&self, node: &mut Node) {
        let unknown = self.log[node.learned..].iter();
        for command in unknown.take_while(|command| !matches!(command, Command::Member(_))) {
            learn(node, command);
        }
    }
}

fn learn(node: &mut Node, command: &Command) {
    node.learned += 1;
    let reply = node.agreed.apply(command);
    assert_eq!(reply, Reply::Changed, "a command has the same effect on every node");
}

impl World {
    /// Commits a node's command. Without a majority of running voters it is lost.
    pub(crate) fn propose(&mut self, command: Command) -> Option<Reply> {
        let voters = || self.nodes.iter().filter(|n| self.metadata.members().contains(n.origin));
        let majority = 2 * voters().filter(|n| n.daemon.is_some()).count() > voters().count();
        self.report.add("commands without a majority", usize::from(!majority));
        majority.then(|| self.append_command(command))
    }

    /// Commits an operator's change. Operators can go on without lost voters, so this needs no majority.
    pub(crate) fn agree(&mut self, change: MemberChange) {
        if let Reply::Refused(why) = self.append_command(Command::Member(change)) {
            self.violate(Law::NoError, why.to_string());
        }
    }

    pub(crate) fn append_command(&mut self, command: Command) -> Reply {
        let reply = self.metadata.state.apply(&command);
        if reply == Reply::Changed {
            self.trace(0, || format!("agreed: {command:?}"));
            self.metadata.log.push(command);
        }
        reply
    }

    /// Lets a running node learn the next change of the members, and schedules the next call.
    pub(crate) fn learn(&mut self, node: usize) {
        if self.nodes[node].gone {
            return;
        }
        // Some nodes learn late. What they do until then must do no harm.
        let delay = match self.rng.one_in(3) && !self.calm {
            true => self.rng.between(20_000, 400_000) / if self.options.joined { 4 } else { 1 },
            false => self.rng.latency(self.unhurried(3_000)),
        };
        self.schedule.after(delay, Event::Learn { node });
        let n = &mut self.nodes[node];
        if n.daemon.is_none() {
            return;
        }
        self.metadata.catch_up(n);
        let Some(command) = self.metadata.log.get(n.learned) else {
            return;
        };
        learn(n, command);
        n.members = Arc::new(n.agreed.members(CellName::MAIN).clone());
        if let Some(daemon) = n.daemon.as_mut() {
            daemon.kernel.follow(Arc::clone(&n.members));
        }
        if let Command::Member(MemberChange::Remove(removed)) = command
            && !mutation::hears_removed()
        {
            self.cut_link(node, self.index_of(*removed));
        }
    }
}
