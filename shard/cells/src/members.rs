//! The steps of a move that every member of a cell takes. One that is missing may hold a late commit.

use std::time::Duration;

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use synapse_engine_context::messages::{Answer, Request};
use synapse_engine_context::state::Join;
use synapse_engine_identity::{Origin, VersionVector};
use synapse_engine_links::peer_rpc::ask_one;
use synapse_shard_map::{ShardSet, Version};
use tokio::time::timeout;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::messages::Question;
use crate::node::Node;

/// What a member may take besides its waits.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// A busy member gets at least this long to apply. It was up to date a moment ago, so another attempt would go no better.
const APPLY_MIN: Duration = Duration::from_secs(1);

/// The transactions that a member waits for, once it has applied what the others had committed.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Awaited {
    /// None.
    Nothing,
    /// Transactions that have read the placement. From now on no sharded table is changed under an earlier version.
    Readers(Version),
    /// Transactions that write these shards. From now on none does under an earlier version.
    Writers(ShardSet, Version),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Round {
    applied: VersionVector,
    awaited: Awaited,
    /// Whether it waits for conflicts too. Their repair would write the shards after they have left.
    awaits_repairs: bool,
    /// For each of its waits.
    limit: Duration,
}

/// All that has committed afterwards, or what has outlasted the limit. It crosses the link in this form.
pub(crate) type Outcome = Result<VersionVector, String>;

/// Has each member wait for its transactions, and then apply those of all the others. Returns what has outlasted the limit.
pub(crate) async fn settle(node: &Node, awaited: Awaited, limit: Duration) -> Result<Option<String>, Error> {
    let mut applied = node.writer.positions.committed().await?;
    let awaits_repairs = matches!(awaited, Awaited::Writers(..));
    for awaited in [awaited, Awaited::Nothing] {
        let members = node.shared.members();
        if let Some(removed) = members.removed().next() {
            return Ok(Some(format!("the last transactions of {}", removed.node)));
        }
        let round = Round {
            applied: applied.clone(),
            awaited,
            awaits_repairs,
            limit,
        };
        for outcome in try_join_all(members.origins().map(|member| ask(node, member, &round))).await? {
            match outcome {
                Ok(position) => applied.join(&position),
                Err(what) => return Ok(Some(what)),
            }
        }
    }
    Ok(None)
}

async fn ask(node: &Node, member: Origin, round: &Round) -> Result<Outcome, Error> {
    let outcome = match member == node.shared.me {
        true => answer(node, round).await,
        false => {
            node.ask(member, &Question::Round(round.clone()), 3 * round.limit + ANSWER_MAX)
                .await
        }
    };
    outcome.map_err(|error| Error::OnMember(member.node, Box::new(error)))
}

/// Waits briefly until this node has applied a position.
pub(crate) async fn catch_up(node: &Node, applied: VersionVector) -> Result<(), Error> {
    let round = Round {
        applied,
        awaited: Awaited::Nothing,
        awaits_repairs: false,
        limit: APPLY_MIN,
    };

    answer(node, &round).await?.map(drop).map_err(Error::WaitedTooLong)
}

/// A member's side.
pub(crate) async fn answer(node: &Node, round: &Round) -> Result<Outcome, Error> {
    let (shared, applied, limit) = (&node.shared, &round.applied, round.limit.max(APPLY_MIN));
    let me = shared.me.node;
    let behind = || Ok(Err(format!("{me} to apply the transactions of its cell")));
    if !matches!(shared.state().join, Join::Joined { .. }) {
        return Ok(Err(format!("{me} to join")));
    }
    if node.writer.cell.serves_without_routes() {
        return Ok(Err(format!(
            "an endpoint that uses {me} to route, which version 0.1.0 cannot"
        )));
    }
    shared.applier_awaited.send_replace(());
    if timeout(limit, node.writer.positions.until_applied(applied))
        .await
        .is_err()
    {
        return behind();
    }
    let session = node.session().await?;
    if let Some(transaction) = await_transactions(&session, round).await? {
        node.keep(session);
        return Ok(Err(format!("{transaction} on {me}")));
    }
    // This flushes what was applied, and capture reads it. Only then are the re-checks known.
    let position = node.writer.positions.committed().await?;
    let settled = Request::Applied {
        wanted: applied.clone(),
        patience_ms: u32::try_from(limit.as_millis()).unwrap_or(u32::MAX),
    };
    if !matches!(
        ask_one(shared, me, settled).await?,
        Answer::Applied { settled: true, .. }
    ) {
        return behind();
    }
    let unsettled = match round.awaits_repairs {
        true => unsettled(node, &session).await?,
        false => None,
    };
    node.keep(session);
    Ok(unsettled.map_or(Ok(position), Err))
}

/// Names rows of a sharded table that a conflict has left on this node.
pub(crate) async fn unsettled(node: &Node, session: &Client) -> Result<Option<String>, Error> {
    let row = session.query_typed_one("SELECT synapse.unsettled_table()", &[]).await?;
    let (table, me) = (row.try_get::<_, Option<&str>>(0)?, node.shared.me.node);
    Ok(table.map(|table| format!("the displaced rows or orphans of {table} on {me}, which `synapsectl status` shows")))
}

async fn await_transactions(session: &Client, round: &Round) -> Result<Option<String>, Error> {
    let (shards, version) = match round.awaited {
        Awaited::Nothing => return Ok(None),
        Awaited::Readers(version) => (None, version),
        Awaited::Writers(shards, version) => (Some(shards.bits()), version),
    };
    let limit_ms = i64::try_from(round.limit.as_millis()).map_err(Error::value)?;
    let parameters = [
        (&shards as _, Type::TEXT),
        (&version.0.cast_signed() as _, Type::INT8),
        (&limit_ms as _, Type::INT8),
    ];
    let sql = "SELECT synapse.await_transactions($1::bit(256), $2, $3)";
    Ok(session.query_typed_one(sql, &parameters).await?.try_get(0)?)
}
