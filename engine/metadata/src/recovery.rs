//! Goes on without voters that are lost for good, if the others are no majority.
//!
//! A cluster of two that loses a node is the common case. The remaining voters get a log in which the last entry says that
//! they are the whole group. They hold all that was agreed if no more than half of the voters are lost, because a
//! majority had to write it. Otherwise the last decisions may be gone with the lost nodes.
//!
//! Whoever does this must know that the others are lost. If they run, and see each other, there are two groups until they
//! hear of their removal.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, Membership, RaftLogReader};
use synapse_engine_identity::Origin;

use crate::disk::Disk;
use crate::error::Error;
use crate::log::Log;
use crate::types::{Entry, LogId, Vote, Voter};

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
    let (disk, stored) = Disk::open(dir).await.map_err(failed)?;
    let disk = Arc::new(disk);
    let mut log = Log::new(Arc::clone(&disk), &stored).map_err(failed)?;
    let last = log.get_log_state().await.map_err(failed)?.last_log_id;
    let vote = log.read_vote().await.map_err(failed)?;
    // A term in which nobody else has written anything. Of two entries of one term and index the nodes' names decide.
    let seen = vote.map_or(0, |vote| vote.leader_id.term);
    let term = seen.max(last.map_or(0, |last| last.leader_id.term)) + 1;
    let vote = Vote::new(term, Voter(me));
    log.save_vote(&vote).await.map_err(failed)?;
    let group: BTreeSet<Voter> = voters.iter().copied().map(Voter).collect();
    let entry = Entry {
        log_id: LogId::new(vote.leader_id.to_committed(), last.map_or(0, |last| last.index + 1)),
        payload: EntryPayload::Membership(Membership::from(group)),
    };
    let appended = log.blocking_append([entry]).await;
    appended.map_err(|error| failed(std::io::Error::other(error)))?;
    disk.close().await;
    Ok(())
}
