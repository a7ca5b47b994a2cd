use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synapse_wal_retry::Schedule;
use tokio_postgres::Client;

use crate::session::begin;
use crate::{Error, Result};

/// How many rounds to try while objects are locked. With the pauses below this takes about half a minute.
const ROUNDS_MAX: u32 = 32;
/// Pause after the first round; doubled after each.
const PAUSE_FIRST: Duration = Duration::from_millis(20);
/// Longest pause.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// What was done to one table or sequence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// Its name, quoted as SQL.
    pub object: String,
    /// What was done.
    pub outcome: Outcome,
}

/// What can be done to a table or a sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::EnumString)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Outcome {
    /// The table has no usable key: its replica identity is FULL now.
    Full,
    /// The table has a key: its replica identity is DEFAULT now.
    Default,
    /// The table has a unique index that identifies its rows. This index is its replica identity now.
    Index,
    /// The sequence goes on in a window of this node.
    Disjoint,
    /// The sequence stays where it is. No window is left for this node, and others may draw the same values.
    Exhausted,
    /// The sequence stays where it is, because it has too few values for all nodes.
    TooNarrow,
    /// The table or sequence is again what it was before the installation.
    Released,
}

/// Whether a sweep sets up or undoes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pass {
    Adopt,
    Release,
}

/// Changes every table and sequence that needs it, in one transaction a round, until other sessions lock none of them.
///
/// # Errors
/// [`Error::Busy`] when locks do not go away, [`Error::Failed`] when PostgreSQL refuses a change. The changes that were
/// possible are kept.
pub(crate) async fn sweep(client: &mut Client, pass: Pass) -> Result<Vec<Change>> {
    let mut changes = BTreeMap::new();
    let mut schedule = Schedule::doubling(PAUSE_FIRST, PAUSE_MAX);
    let mut round = 1;
    loop {
        let found = one_round(client, pass).await?;
        changes.extend(found.changes);
        if let Some((_, first)) = found.failed.first() {
            let first = first.clone();
            return Err(Error::Failed {
                objects: found.failed.into_iter().map(|(object, _)| object).collect(),
                first,
            });
        }
        if found.more && found.busy.is_empty() {
            continue;
        }
        if found.busy.is_empty() {
            break;
        }
        if round == ROUNDS_MAX {
            return Err(Error::Busy { objects: found.busy });
        }
        tracing::debug!(
            round,
            objects = found.busy.len(),
            "locked by other sessions, trying again"
        );
        // The rounds limit this loop: the schedule has no end.
        let _ = schedule.wait().await;
        round += 1;
    }
    Ok(changes
        .into_iter()
        .map(|(object, outcome)| Change { object, outcome })
        .collect())
}

#[derive(Default)]
struct Round {
    changes: Vec<(String, Outcome)>,
    busy: Vec<String>,
    failed: Vec<(String, String)>,
    /// Whether the round ended before it had seen all objects.
    more: bool,
}

async fn one_round(client: &mut Client, pass: Pass) -> Result<Round> {
    let doing = "change tables and sequences";
    let transaction = begin(client).await?;
    let release = pass == Pass::Release;
    let rows = transaction
        .query("SELECT object, outcome, detail FROM synapse.sweep($1)", &[&release])
        .await
        .map_err(Error::doing(doing))?;
    transaction.commit().await.map_err(Error::doing(doing))?;
    let mut round = Round::default();
    for row in rows {
        let object: String = row.get(0);
        let detail: Option<String> = row.get(2);
        match row.get(1) {
            "more" => round.more = true,
            "busy" => round.busy.push(object),
            "failed" => round.failed.push((object, detail.unwrap_or_default())),
            outcome => round.changes.push((object, parse(outcome)?)),
        }
    }
    Ok(round)
}

pub(crate) fn parse(outcome: &str) -> Result<Outcome> {
    let unknown = |_| Error::answer("a sweep", format!("unknown outcome {outcome:?}"));
    outcome.parse().map_err(unknown)
}
