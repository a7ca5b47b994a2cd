//! Who writes in a sandbox.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use synapse_wal_retry::Schedule;

use crate::error::{Error, Result};
use crate::http;
use crate::record::Record;

const MOVE_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// `[cluster] writers`
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Writers {
    /// Only the writer's server takes writes.
    One,
    /// Each server does.
    Many,
}

impl Record {
    /// Makes the first node of each cell its writer, so that scripts know which server takes writes.
    ///
    /// # Errors
    /// With the daemon's reason, if a node does not become the writer.
    pub async fn write_on_first_nodes(&self) -> Result<()> {
        let has_writer = self.endpoint.is_some() && self.writers != Some(Writers::Many);
        for (at, node) in self.nodes.iter().enumerate().filter(|_| has_writer) {
            if self.nodes[..at].iter().any(|earlier| earlier.cell == node.cell) {
                continue;
            }
            let token = std::fs::read_to_string(&node.token_file).map_err(Error::io("read", &node.token_file))?;
            let request = serde_json::json!({ "to": node.name }).to_string();
            let mut schedule = Schedule::every(RETRY_DELAY).within(MOVE_TIMEOUT);
            loop {
                let answer = http::post(format!("{}/v1/writer/move", node.api), &token, request.clone()).await?;
                if answer.status == 200 {
                    break;
                } else if !schedule.wait().await {
                    let what = format!("{} does not become the writer: {}", node.name, answer.body);
                    return Err(Error::Refused { what });
                }
            }
        }
        Ok(())
    }
}
