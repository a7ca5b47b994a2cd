//! What people see of the cluster.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use synapse_engine_cluster::{Loss, State};
use synapse_engine_identity::{CellName, NodeId, Region};

use crate::membership::Membership;
use crate::presence::Health;

/// The cluster, as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct View {
    /// Whether the members are agreed in the metadata log. Before that they are those of the configuration.
    pub agreed: bool,
    /// The node that orders the decisions of the cluster.
    pub leader: Option<NodeId>,
    /// This node's cell.
    pub cell: CellName,
    /// The members of that cell.
    pub members: Vec<MemberView>,
    /// The members of each other cell.
    pub other_cells: BTreeMap<CellName, Vec<MemberView>>,
    /// Nodes that were removed, while others may still lack transactions of them.
    pub leaving: Vec<String>,
    /// Nodes that were removed and have not come back, each with its last incarnation.
    pub left: BTreeMap<NodeId, u32>,
    /// The regions of all members, and the wider ones that these lie in.
    pub regions: Vec<RegionView>,
}

/// One region, and what its loss would stop. A member without a region counts as lost with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct RegionView {
    /// Its name.
    pub region: Region,
    /// The members there.
    pub nodes: Vec<NodeId>,
    /// The cells that would take no writes.
    pub stops_cells: Vec<CellName>,
    /// Whether the metadata log would lack a majority, so that no cell could fail over.
    pub stops_metadata_log: bool,
}

/// One member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct MemberView {
    /// Its name.
    pub node: NodeId,
    /// Its incarnation. A node that is copied again gets another one.
    pub incarnation: u32,
    /// Where its peers reach it.
    pub address: Option<String>,
    /// Its place among the nodes, by which sequences are divided.
    pub place: Option<u16>,
    /// Whether it answers this node, or others.
    pub state: Health,
    /// Whether it takes no writes, because it is drained.
    pub drained: bool,
    /// Where its machine is, if its configuration says so.
    pub region: Option<Region>,
    /// The round trip from this node, if that is in another region.
    pub round_trip_ms: Option<u64>,
}

/// The metadata log, as this node knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct LogView {
    /// The node that orders the decisions.
    pub leader: Option<String>,
    /// How often a leader was chosen, or tried to be.
    pub term: u64,
    /// The last entry in the log of this node.
    pub last: Option<u64>,
    /// The last entry that took effect here.
    pub applied: Option<u64>,
    /// The nodes of which a majority has to agree.
    pub voters: Vec<String>,
}

impl Membership {
    /// The metadata log, as this node knows it. `None` until it is open.
    #[must_use]
    pub fn log_view(&self) -> Option<LogView> {
        let progress = self.open_log()?.progress();
        Some(LogView {
            leader: self.leader().map(|leader| leader.to_string()),
            term: progress.term,
            last: progress.last,
            applied: progress.applied,
            voters: progress.voters.iter().map(ToString::to_string).collect(),
        })
    }

    /// Which other nodes are alive.
    #[must_use]
    pub fn health(&self) -> BTreeMap<NodeId, Health> {
        self.presence().health()
    }

    /// The cluster, as this node sees it now.
    #[must_use]
    pub fn view(&self) -> View {
        let (members, health) = (self.shared.members(), self.health());
        let (me, state) = (self.shared.me.node, self.state());
        let locations = state.as_ref().map(|it| it.locations()).unwrap_or_default();
        let view = |(node, member): (NodeId, &synapse_engine_replication::Member)| MemberView {
            node,
            incarnation: member.incarnation.0,
            address: member.address.clone(),
            place: member.ordinal,
            state: if node == me {
                Health::Alive
            } else {
                health.get(&node).copied().unwrap_or(Health::Unknown)
            },
            drained: state.as_ref().is_some_and(|state| state.is_drained(node)),
            region: locations.get(&node).map(|it| it.region.clone()),
            round_trip_ms: self
                .round_trips
                .to(node)
                .and_then(|time| time.as_millis().try_into().ok()),
        };
        let gone = members.past().map(|(origin, _)| origin).chain(members.removed());
        let left = gone.filter(|origin| members.get(origin.node).is_none());
        let cells = state.iter().flat_map(|state| state.cells());
        let others = cells.filter(|(cell, members)| *cell != self.shared.cell() && members.count() > 0);
        View {
            cell: self.shared.cell(),
            other_cells: others
                .map(|(cell, members)| (cell, members.iter().map(view).collect()))
                .collect(),
            left: left.map(|origin| (origin.node, origin.incarnation.0)).collect(),
            agreed: state.is_some(),
            leader: self.leader().map(|leader| leader.node),
            members: members.iter().map(view).collect(),
            leaving: members.removed().map(|removed| removed.to_string()).collect(),
            regions: state.as_deref().map(|it| self.regions(it)).unwrap_or_default(),
        }
    }

    fn regions(&self, state: &State) -> Vec<RegionView> {
        let voters = self.open_log().map(|log| log.progress().voters).unwrap_or_default();
        let view = |loss: Loss| RegionView {
            region: loss.region,
            nodes: loss.nodes,
            stops_cells: loss.cells,
            stops_metadata_log: loss.stops_log,
        };
        let losses = state.losses(&Vec::from_iter(voters.iter().map(|it| it.node)));
        losses.into_iter().map(view).collect()
    }
}
