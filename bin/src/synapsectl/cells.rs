//! The cells that a command goes through, each with a node that answers for it.

use std::collections::BTreeMap;

use anyhow::ensure;
use clap::Args;
use serde::Deserialize;
use synapse_engine_identity::{CellName, NodeId};

use crate::api::Reach;
use crate::exit::{Exit, Failure};

#[derive(Args, Clone, Default)]
pub(crate) struct Cells {
    /// Only this cell [default: all]. It can be repeated
    #[arg(long, value_name = "NAME")]
    cell: Vec<CellName>,
}

/// One cell.
pub(crate) struct Way {
    pub(crate) cell: CellName,
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) reach: Reach,
}

/// Version 0.1.0 knows no cells.
#[derive(Deserialize)]
struct View {
    #[serde(default)]
    cell: CellName,
    members: Vec<Member>,
    #[serde(default)]
    other_cells: BTreeMap<CellName, Vec<Member>>,
}

#[derive(Deserialize)]
struct Member {
    node: NodeId,
    state: String,
}

impl Cells {
    /// The daemon's own cell comes first.
    pub(crate) fn ways(&self, reach: &Reach) -> anyhow::Result<Vec<Way>> {
        let (view, _) = reach.ask::<View>("/v1/members")?;
        let way = |cell, members: &[Member], reach| Way {
            cell,
            nodes: members.iter().map(|it| it.node).collect(),
            reach,
        };
        let other = |(cell, members): (&CellName, &Vec<Member>)| {
            let answers = members.iter().min_by_key(|it| it.state != "alive")?;
            Some(way(*cell, members, reach.via(answers.node)))
        };
        let mut ways = vec![way(view.cell, &view.members, reach.clone())];
        ways.extend(view.other_cells.iter().filter_map(other));
        ways.retain(|it| self.cell.is_empty() || self.cell.contains(&it.cell));
        let unknown = Failure::new(Exit::Usage, "no cell with nodes has that name");
        ensure!(
            self.cell.iter().all(|cell| ways.iter().any(|it| it.cell == *cell)),
            unknown.hint("`synapsectl cell list` names the cells")
        );
        Ok(ways)
    }
}
