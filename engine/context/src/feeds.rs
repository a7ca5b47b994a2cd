//! What the journal does for change feeds: it keeps what they have not confirmed, and it has logical messages for them.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};

use synapse_engine_change::{Block, ChangeSet, Column, Full, Identity, OpCode, Relation, Value};
use synapse_engine_cluster::feeds::Holds;
use synapse_engine_identity::{Origin, VersionVector};
use synapse_shard_feed::{DEPARTS, MERGED, MESSAGES, MOVE, ONE_CELL, PUBLISHED, SCHEMA, TRUNCATES};
use synapse_wal_types::Lsn;

use crate::shared::Shared;

/// These follow the node's secret prefix, so that no application can keep its changes from the feeds.
const MOVE_SUFFIX: &str = ":move";
const MERGED_SUFFIX: &str = ":merged";

/// A message is journalled as a row of this relation, which no server has.
pub static MESSAGE: LazyLock<Arc<Relation>> = LazyLock::new(|| {
    let column = |(name, type_oid): (&str, u32)| Column {
        name: name.to_owned(),
        key: false,
        type_oid,
    };
    Arc::new(Relation {
        schema: SCHEMA.to_owned(),
        name: MESSAGES.to_owned(),
        identity: Identity::Nothing,
        columns: [("prefix", 25), ("content", 17)].map(column).into(),
    })
});

/// Whether that is [`MESSAGE`].
#[must_use]
pub fn is_message(relation: &Relation) -> bool {
    relation.name == MESSAGES && relation.schema == SCHEMA
}

/// A block as servers get it.
#[must_use]
pub fn without_messages(mut block: Block) -> Block {
    if block.changes.parts().0.iter().any(|it| is_message(it)) {
        let all = std::mem::replace(&mut block.changes, ChangeSet::new());
        for txn in &mut block.transactions {
            let first = block.changes.len();
            for at in txn.changes.clone().filter(|at| !is_message(all.get(*at).relation())) {
                let copied = block.changes.extend_from(&all, at..at + 1, |_| true);
                copied.expect("a part of a set is no larger than the set");
            }
            txn.changes = first..block.changes.len();
        }
    }
    block
}

/// Whether there may be a feed. All members know of messages in journals then.
#[must_use]
pub fn exist(shared: &Shared) -> bool {
    shared.state().has_feeds || !Holds::of(&shared.fates.borrow().agreed).is_empty()
}

/// The statement with which each transaction of a mover begins. No feed gets its changes.
#[must_use]
pub fn mark_move(shared: &Shared) -> String {
    let prefix = &shared.prefix;
    format!("SELECT pg_catalog.pg_logical_emit_message(true, '{prefix}{MOVE_SUFFIX}', '')")
}

/// The prefix of the messages that a journal gets as [`MERGED`]. `None` without feeds.
#[must_use]
pub fn merged_prefix(shared: &Shared) -> Option<String> {
    exist(shared).then(|| format!("{}{MERGED_SUFFIX}", shared.prefix))
}

/// Says where a `TRUNCATE` begins, and whether it has `CASCADE`. The changes of its tables say neither.
///
/// # Errors
/// When the set is full.
pub fn mark_truncate(shared: &Shared, set: &mut ChangeSet, cascade: bool, xid: u32) -> Result<(), Full> {
    if !exist(shared) {
        return Ok(());
    }
    let content = if cascade { &b"cascade"[..] } else { &[] };
    let values = [Value::Text(TRUNCATES.as_bytes()), Value::Binary(content)];
    set.push(&MESSAGE, OpCode::Insert, xid, values)
}

/// The prefix under which a transactional message is journalled, if it is.
#[must_use]
pub fn journalled_prefix<'a>(shared: &Shared, prefix: &'a str) -> Option<&'a str> {
    let journalled = match prefix.strip_prefix(SCHEMA).map(|rest| rest.bytes().next()) {
        Some(_) if [ONE_CELL, DEPARTS, PUBLISHED].contains(&prefix) => Some(prefix),
        Some(None | Some(b'-' | b'.' | b':')) => match prefix.strip_prefix(&shared.prefix)? {
            MOVE_SUFFIX => Some(MOVE),
            MERGED_SUFFIX => Some(MERGED),
            _ => None,
        },
        Some(Some(_)) | None => Some(prefix),
    };
    journalled.filter(|_| exist(shared))
}

/// Notes a message outside of any transaction. Those of restore points have a name of the operator's choice.
pub fn pass_over(shared: &Shared, prefix: &str, content: &[u8]) {
    if journalled_prefix(shared, prefix).is_some() && !content.starts_with(b"{\"serves\"") {
        shared.logs.has_loose_message.store(true, Ordering::Relaxed);
    }
}

/// The feeds that hold this node's journal back. While it does not know the feeds that it has had, one without a name holds all.
#[must_use]
pub fn floors(shared: &Shared) -> BTreeMap<String, VersionVector> {
    let mut holds = Holds::of(&shared.fates.borrow().agreed);
    if holds.is_empty() && shared.state().has_feeds {
        holds.floors.insert(String::new(), VersionVector::new());
    }
    let given_up = shared.logs.given_up_feeds.borrow();
    holds.floors.retain(|feed, _| !given_up.contains(feed));
    holds.floors
}

/// How far these feeds let a log be pruned.
#[must_use]
pub fn floor_of(floors: &BTreeMap<String, VersionVector>, origin: Origin) -> Lsn {
    floors.values().map(|it| it.get(origin)).min().unwrap_or(Lsn::MAX)
}
