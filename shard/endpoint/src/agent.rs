//! A session with `synapse.audit=on` takes one command, `RECORD` and a JSON object. So the MCP server has its calls recorded under
//! a role and an address that it has proven.

use serde::Deserialize;
use serde_json::Value;
use synapse_engine_audit::{Act, Audit, Error as AuditError, Outcome};
use synapse_shard_relay::Problem;
use synapse_shard_relay::wire::{FromServer, put};
use synapse_wal_client::Duplex;

use crate::console::Talk;
use crate::pool::Error;

/// Entries of one role in a minute. At that rate it takes half a day to push older ones out of the log.
const ENTRIES_MAX: u32 = 600;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Call {
    what: String,
    detail: Value,
    outcome: Outcome,
}

/// `client` says who it is, and from where.
pub(crate) async fn run(audit: &Audit, socket: &mut Box<dyn Duplex>, client: Act) -> Result<(), Error> {
    let mut talk = Talk::begin(None);
    while let Some(command) = talk.next(socket).await? {
        match record(audit, &client, &command).await {
            Ok(()) => put(&mut talk.out, FromServer::CommandComplete, &[b"RECORD\0"]),
            Err(problem) => put(&mut talk.out, FromServer::Error, &[&problem.body("ERROR")]),
        }
    }
    Ok(())
}

async fn record(audit: &Audit, client: &Act, command: &str) -> Result<(), Problem> {
    let call = command
        .strip_prefix("RECORD ")
        .and_then(|json| serde_json::from_str(json).ok());
    let expected = || {
        Problem::new(
            "22023",
            "with synapse.audit, expected RECORD and an object with what, detail and outcome",
        )
    };
    let Call { what, detail, outcome } = call.ok_or_else(expected)?;
    if !audit.admits(&client.who, ENTRIES_MAX) {
        let problem = Problem::new(
            "53400",
            format!("this role has had {ENTRIES_MAX} calls recorded in a minute"),
        );
        return Err(problem.hint("Wait a minute, or give each agent a role of its own."));
    }
    let act = Act {
        what: format!("agent.{what}"),
        detail,
        ..client.ended(outcome)
    };
    audit.record(act).await.map_err(unrecorded)
}

pub(crate) fn unrecorded(error: AuditError) -> Problem {
    Problem::new("58030", error.to_string())
}
