//! Finds the rows that differ: pure functions of what the nodes read.

use std::collections::{BTreeMap, BTreeSet};

use synapse_engine_context::messages::{Digest, RowKey};

/// How many keys of each node are compared at once. They take about 50 MB of the daemon's memory per node.
pub(crate) const KEYS_MAX: u64 = 200_000;

/// One row's digest on each node, in the order of the nodes; `None` where the node does not have the row.
pub(crate) type Readings = Vec<Option<Digest>>;

/// Rows that differed when they were last read. Some may only be on their way.
pub(crate) type Suspects = BTreeMap<RowKey, Readings>;

/// The buckets in which the nodes differ, each with the greatest number of rows that any node has in it.
pub fn differing(nodes: &[BTreeMap<u32, Digest>]) -> Vec<(u32, u64)> {
    let buckets: BTreeSet<u32> = nodes.iter().flat_map(|node| node.keys().copied()).collect();
    let mut differing = Vec::new();
    for bucket in buckets {
        let digests = || nodes.iter().map(|node| node.get(&bucket));
        if !all_equal(digests()) {
            let rows = digests().flatten().map(|digest| digest.rows).max().unwrap_or(0);
            differing.push((bucket, rows));
        }
    }
    differing
}

/// Divides buckets into parts of about `rows_max` rows at most. A bucket is never divided.
pub fn chunks(buckets: &[(u32, u64)], rows_max: u64) -> Vec<Vec<u32>> {
    let mut chunks: Vec<Vec<u32>> = Vec::new();
    let mut room = 0;
    for (bucket, rows) in buckets {
        match chunks.last_mut() {
            Some(chunk) if *rows <= room => {
                chunk.push(*bucket);
                room -= rows;
            }
            Some(_) | None => {
                chunks.push(vec![*bucket]);
                room = rows_max.saturating_sub(*rows);
            }
        }
    }
    chunks
}

/// The keys at which the nodes differ.
pub(crate) fn suspects(nodes: Vec<BTreeMap<RowKey, Digest>>) -> Suspects {
    let count = nodes.len();
    let mut suspects = Suspects::new();
    for (at, node) in nodes.into_iter().enumerate() {
        for (key, digest) in node {
            suspects.entry(key).or_insert_with(|| vec![None; count])[at] = Some(digest);
        }
    }
    suspects.retain(|_, readings| !all_equal(readings.iter()));
    suspects
}

/// What a second reading of a row means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Judged {
    Equal,
    Different,
    /// The row was written between the readings: it has to be read again.
    Moving,
}

/// What the wait between two readings has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Between {
    /// Every node has applied what all others had committed at the first reading.
    Applied,
    /// Something is blocked until an operator acts.
    Stands,
}

/// Judges a row that differed at the first reading.
///
/// If the row is unchanged on every node, and each node has applied all that the others had committed at the first
/// reading, then all nodes have seen the same writes and disagree. A row that changed has been written, and that write
/// may still be on its way to other nodes.
pub(crate) fn judge(first: &Readings, second: &Readings, between: Between) -> Judged {
    if all_equal(second.iter()) {
        return Judged::Equal;
    }
    match between {
        Between::Stands => Judged::Different,
        Between::Applied if first == second => Judged::Different,
        Between::Applied => Judged::Moving,
    }
}

fn all_equal<T: PartialEq>(mut values: impl Iterator<Item = T>) -> bool {
    values.next().is_none_or(|first| values.all(|value| value == first))
}

#[cfg(test)]
mod tests;
