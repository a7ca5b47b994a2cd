//! The cells that `up` adds to `main`.

use std::time::Duration;

use synapse_engine_identity::CellName;
use synapse_wal_retry::Schedule;

use crate::error::{Error, Result};
use crate::ports::{NODES_MAX, PortPlan};
use crate::up::Options;
use crate::{Sandbox, http};

const ADD_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The nodes outside of `main`, in the order in which they are added.
pub(crate) fn further_nodes(options: &Options) -> Result<Vec<(CellName, String)>> {
    let Options { nodes, cells, .. } = *options;
    if cells == 1 {
        return Ok(Vec::new());
    }
    let most = (NODES_MAX / nodes.max(1)).max(1);
    if !(1..=most).contains(&cells) {
        let what = format!("--cells {cells}: expected 1 to {most} with --nodes {nodes}");
        return Err(Error::Usage { what });
    }
    PortPlan::new(options.base_port, nodes * cells)?;
    let of_cell = |letter: char| {
        let cell: CellName = letter.to_string().parse().expect("a letter is a name");
        (1..=nodes).map(move |number| (cell, format!("{letter}{number}")))
    };
    Ok(('b'..).take(cells - 1).flat_map(of_cell).collect())
}

impl Sandbox {
    /// Lets a cell follow the schema of `main`. Its nodes need a moment to choose their writer.
    pub(crate) async fn add_cell(&self, cell: CellName) -> Result<()> {
        let (node, mut schedule) = (&self.record.nodes[0], Schedule::every(RETRY_DELAY).within(ADD_TIMEOUT));
        let token = std::fs::read_to_string(&node.token_file).map_err(Error::io("read", &node.token_file))?;
        let request = serde_json::json!({ "cell": cell, "confirm": true }).to_string();
        loop {
            let answer = http::post(format!("{}/v1/cells/add", node.api), &token, request.clone()).await?;
            if serde_json::from_str::<serde_json::Value>(&answer.body).is_ok_and(|it| it["done"] == true) {
                return Ok(());
            } else if !schedule.wait().await {
                let what = format!("cell {cell} cannot be added: {}", answer.body);
                return Err(Error::Refused { what });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_named_by_letters_and_must_fit_the_cluster() {
        let planned = |nodes, cells| {
            let options = Options {
                nodes,
                cells,
                ..Options::new("/d".into())
            };
            let nodes = further_nodes(&options).map_err(|error| error.exit_code())?;
            Ok(Vec::from_iter(nodes.iter().map(|(cell, name)| format!("{cell}/{name}"))).join(" "))
        };
        assert_eq!(planned(2, 3).as_deref(), Ok("b/b1 b/b2 c/c1 c/c2"));
        assert_eq!(planned(15, 1).as_deref(), Ok(""));
        assert!(planned(3, 4).is_ok());
        for (nodes, cells) in [(3, 0), (3, 6), (0, 2), (usize::MAX, 2), (1, usize::MAX)] {
            assert_eq!(planned(nodes, cells), Err(2), "{nodes} {cells}");
        }
    }
}
