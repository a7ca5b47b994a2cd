//! Goes on without voters that are lost for good, if the others are no majority.
//!
//! A cluster of two that loses a node is the common case. The remaining voters get a log in which the last entry says that
//! they are the whole group. They hold all that was agreed if no more than half of the voters are lost, because a
//! majority had to write it. Otherwise the last decisions may be gone with the lost nodes.
//!
//! Whoever does this must know that the others are lost. If they run, and see each other, there are two groups until they
//! hear of their removal.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::{CommittedLeaderId, EmptyNode, Entry, EntryPayload, LogId, Membership, Vote};
use synapse_engine_identity::Origin;

use crate::disk::Disk;
use crate::error::Error;
use crate::log::Log;
use crate::types::{Types, Voter};

/// Makes `voters` the whole group, in the log in `dir` of the node `me`. The log must be closed. `me` has to be the one
/// of them whose log goes furthest: see [`Metadata::furthest`](crate::Metadata::furthest).
///
/// # Errors
/// [`Error::Open`] if the log cannot be read or written.
pub async fn go_on_with(dir: &Path, me: Origin, voters: &BTreeSet<Origin>) -> Result<(), Error> {
    let failed = |source| Error::Open {
        path: dir.to_owned(),
        source,
    };
    let unwritten = |error: openraft::StorageError<Voter>| failed(std::io::Error::other(error));
    let (disk, stored) = Disk::open(dir).await.map_err(failed)?;
    let disk = Arc::new(disk);
    let mut log = Log::new(Arc::clone(&disk), &stored).map_err(failed)?;
    let last = log.get_log_state().await.map_err(unwritten)?.last_log_id;
    let vote = log.read_vote().await.map_err(unwritten)?;
    // A term in which nobody else has written anything. Of two entries of one term and index the nodes' names decide.
    let seen = vote.map_or(0, |vote| vote.leader_id().get_term());
    let term = seen.max(last.map_or(0, |last| last.leader_id.get_term())) + 1;
    log.save_vote(&Vote::new(term, Voter(me))).await.map_err(unwritten)?;
    let group: BTreeSet<Voter> = voters.iter().copied().map(Voter).collect();
    let nodes: BTreeMap<Voter, EmptyNode> = group.iter().map(|voter| (*voter, EmptyNode::new())).collect();
    let entry: Entry<Types> = Entry {
        log_id: LogId::new(
            CommittedLeaderId::new(term, Voter(me)),
            last.map_or(0, |last| last.index + 1),
        ),
        payload: EntryPayload::Membership(Membership::new(vec![group], nodes)),
    };
    log.blocking_append([entry]).await.map_err(unwritten)?;
    disk.close().await;
    Ok(())
}
