//! The golden bytes were written with openraft 0.9, which all releases up to 0.2.0 have.

use serde::de::DeserializeOwned;

use super::*;
use crate::types::{Entry, StoredMembership};

const STORED: &str = include_str!("golden-stored.json");

fn voter(node: &str) -> Voter {
    Voter(format!("{node}:2").parse().unwrap())
}

fn id(index: u64) -> Option<LogId> {
    Some(openraft::testing::log_id::<Types>(3, voter("n1"), index))
}

fn stored() -> (Vote, Vec<Entry>, StoredMembership) {
    serde_json::from_str(STORED).unwrap()
}

#[track_caller]
fn assert_is<T: Serialize + DeserializeOwned + Debug>(message: &T, golden: &[u8]) {
    assert_eq!(encode(message), golden, "{message:?}");
    assert_eq!(encode(&postcard::from_bytes_exact::<T>(golden).unwrap()), golden);
}

#[test]
fn votes_entries_and_voters_are_stored_as_the_releases_store_them() {
    assert_eq!(serde_json::to_string(&stored()).unwrap(), STORED.trim_end());
}

#[test]
fn messages_have_the_bytes_of_the_releases() {
    let (vote, entries, last_membership) = stored();
    let letter = |message| Letter {
        to: voter("n2"),
        message,
    };
    let append = AppendEntriesRequest {
        vote,
        prev_log_id: id(7),
        entries,
        leader_commit: id(6),
    };
    assert_is(
        &letter(Message::Append(append)),
        b"\x04n2:2\x00\x03\x04n1:2\x01\x01\x03\x04n1:2\x07\x03\x03\x04n1:2\x08\x00\x03\x04n1:2\t\x01\x01\x0b\x01x\x01\x01y\
          \x03\x04n1:2\n\x02\x01\x02\x04n1:2\x04n2:2\x03\x04n1:2\x04n2:2\x04n3:2\x01\x03\x04n1:2\x06",
    );
    let (asked, last) = (Vote::new(4, voter("n1")), id(10));
    assert_is(
        &letter(Message::Vote { vote: asked, last }),
        b"\x04n2:2\x01\x04\x04n1:2\x00\x01\x03\x04n1:2\n",
    );
    let meta = SnapshotMeta {
        last_log_id: last,
        last_membership,
    };
    let state = b"{}".to_vec();
    assert_is(
        &letter(Message::State { vote, meta, state }),
        b"\x04n2:2\x02\x03\x04n1:2\x01\x01\x03\x04n1:2\n\x01\x03\x04n1:2\n\x01\x02\x04n1:2\x04n2:2\x03\x04n1:2\x04n2:2\
          \x04n3:2\x00\x02{}",
    );
}

#[test]
fn answers_have_the_bytes_of_the_releases() {
    let (vote, ..) = stored();
    let appended = |result: AppendResult<Types>| Answer::Appended(result.into());
    assert_is(&appended(Ok(id(10))), b"\x00\x00");
    let (log_id, hint) = (id(7).unwrap(), None);
    assert_is(&appended(Err(AppendError::Conflict { log_id, hint })), b"\x00\x02");
    assert_is(
        &appended(Err(AppendError::HigherVote(vote))),
        b"\x00\x03\x03\x04n1:2\x01",
    );
    assert_is(
        &Answer::Voted(VoteResponse::new(vote, id(7), true)),
        b"\x01\x03\x04n1:2\x01\x01\x01\x03\x04n1:2\x07",
    );
    assert_is(&Answer::Taken(SnapshotResponse::new(vote)), b"\x02\x03\x04n1:2\x01");
    assert_is(&Answer::End(id(7)), b"\x05\x01\x03\x04n1:2\x07");
}
