//! Asks nodes for digests, keys and values of their rows, and collects the answers.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::try_join_all;
use synapse_engine_context::error::AskError;
use synapse_engine_context::messages::{Answer, Digest, Request, RowKey, RowValues, TablePart};
use synapse_engine_context::shared::Shared;
use synapse_engine_identity::NodeId;
use synapse_engine_links::peer_rpc::{Asked, ask};

use super::compare::Readings;
use super::plan::TablePlan;

/// The most bytes of keys in one request, roughly. A link takes messages of up to 1 MiB.
const KEY_BYTES_MAX: usize = 400_000;
/// The most keys in one request.
const KEY_COUNT_MAX: usize = 10_000;
/// The bytes that each part of a key takes in a request beside its text.
const KEY_BYTES_MORE: usize = 16;

/// Asks `node` for one digest per bucket.
pub(super) async fn digests(
    shared: &Arc<Shared>,
    node: NodeId,
    part: &TablePart,
    buckets: u32,
) -> Result<BTreeMap<u32, Digest>, AskError> {
    let part = part.clone();
    let mut asked = ask(shared, node, Request::Digest { part, buckets }).await?;
    let mut digests = BTreeMap::new();
    while let Some(answer) = asked.next().await? {
        let Answer::Digests(more) = answer else {
            return Err(AskError::unexpected_answer(node));
        };
        digests.extend(more);
    }
    Ok(digests)
}

/// Asks `node` for one digest per key, of the `wanted` buckets.
pub(super) async fn keys(
    shared: &Arc<Shared>,
    node: NodeId,
    part: &TablePart,
    buckets: u32,
    wanted: &[u32],
) -> Result<BTreeMap<RowKey, Digest>, AskError> {
    let request = Request::Keys {
        part: part.clone(),
        buckets,
        wanted: wanted.to_vec(),
    };
    rows_of(ask(shared, node, request).await?, node).await
}

/// Asks `node` for the current digests of the rows with these keys, in the order of `keys`.
pub async fn rows(shared: &Arc<Shared>, node: NodeId, part: &TablePart, keys: &[RowKey]) -> Result<Readings, AskError> {
    let mut readings = Vec::with_capacity(keys.len());
    for keys in in_requests(keys) {
        let request = Request::Rows {
            part: part.clone(),
            keys: keys.to_vec(),
        };
        let found = rows_of(ask(shared, node, request).await?, node).await?;
        readings.extend(keys.iter().map(|key| found.get(key).copied()));
    }
    Ok(readings)
}

/// Asks all nodes of a plan for the rows with these keys. Returns the readings of each key.
pub(crate) async fn readings(
    shared: &Arc<Shared>,
    plan: &TablePlan,
    keys: &[RowKey],
) -> Result<Vec<Readings>, AskError> {
    let reading = plan.nodes.iter().map(|node| rows(shared, *node, &plan.part, keys));
    Ok(by_key(try_join_all(reading).await?, keys.len()))
}

/// Turns one list per node into one list per key.
pub(crate) fn by_key(nodes: Vec<Readings>, keys: usize) -> Vec<Readings> {
    let mut rows = vec![Vec::with_capacity(nodes.len()); keys];
    for node in nodes {
        for (row, reading) in rows.iter_mut().zip(node) {
            row.push(reading);
        }
    }
    rows
}

async fn rows_of(mut asked: Asked, node: NodeId) -> Result<BTreeMap<RowKey, Digest>, AskError> {
    let mut rows: BTreeMap<RowKey, Digest> = BTreeMap::new();
    while let Some(answer) = asked.next().await? {
        let Answer::Rows(more) = answer else {
            return Err(AskError::unexpected_answer(node));
        };
        for (key, digest) in more {
            let sum = rows.entry(key).or_default();
            *sum = sum.and(digest);
        }
    }
    Ok(rows)
}

/// Asks `node` for the values of the rows with these keys.
pub async fn values(
    shared: &Arc<Shared>,
    node: NodeId,
    part: &TablePart,
    keys: &[RowKey],
) -> Result<BTreeMap<RowKey, RowValues>, AskError> {
    let mut values = BTreeMap::new();
    for keys in in_requests(keys) {
        let request = Request::Values {
            part: part.clone(),
            keys: keys.to_vec(),
        };
        let mut asked = ask(shared, node, request).await?;
        while let Some(answer) = asked.next().await? {
            let Answer::Values(more) = answer else {
                return Err(AskError::unexpected_answer(node));
            };
            values.extend(more.into_iter().map(|row| (row.key.clone(), row)));
        }
    }
    Ok(values)
}

/// Divides keys into slices that each fit into one request.
pub(crate) fn in_requests(keys: &[RowKey]) -> Vec<&[RowKey]> {
    let mut parts = Vec::new();
    let (mut from, mut bytes) = (0, 0);
    for (at, key) in keys.iter().enumerate() {
        let size: usize = key.iter().map(|part| part.len() + KEY_BYTES_MORE).sum();
        if at > from && (bytes + size > KEY_BYTES_MAX || at - from >= KEY_COUNT_MAX) {
            parts.push(&keys[from..at]);
            (from, bytes) = (at, 0);
        }
        bytes += size;
    }
    if from < keys.len() {
        parts.push(&keys[from..]);
    }
    parts
}

#[cfg(test)]
mod tests;
