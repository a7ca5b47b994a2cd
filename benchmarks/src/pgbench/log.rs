//! The log that pgbench writes with `--log`: one line for each transaction.

use std::time::{Duration, SystemTime};

use anyhow::Context;

/// A transaction that has succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Transaction {
    pub(crate) ended: SystemTime,
    pub(crate) latency: Duration,
}

/// Fails if a transaction has failed. pgbench itself exits with 0 after deadlocks and serialization failures.
pub(crate) fn parse(text: &str) -> anyhow::Result<Vec<Transaction>> {
    let read = |line| transaction(line).with_context(|| format!("pgbench has logged no success: {line}"));
    text.lines().map(read).collect()
}

/// The fields are: client, transaction, latency in microseconds or `failed`, script, and the end in seconds and
/// microseconds since 1970.
fn transaction(line: &str) -> Option<Transaction> {
    let field = |index| line.split(' ').nth(index)?.parse::<u64>().ok();
    Some(Transaction {
        ended: SystemTime::UNIX_EPOCH + Duration::from_secs(field(4)?) + Duration::from_micros(field(5)?),
        latency: Duration::from_micros(field(2)?),
    })
}

#[cfg(test)]
mod tests;
