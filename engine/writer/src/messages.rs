//! What nodes ask each other about the writer. Later versions only append.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_cluster::terms::Certain;
use synapse_engine_failover::sequences::{Reservation, Skip};
use synapse_engine_identity::{Origin, TxnId, VersionVector};
use synapse_engine_membership::Subject;
use synapse_shard_control::Appended;
use synapse_wal_types::Lsn;

use crate::Move;
use crate::unlogged::Piece;

/// Each names the type of its answer. An answer begins with the latest epoch that its sender knows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum PeerRequest {
    /// [`NodeStatus`].
    NodeStatus,
    /// `()`. The asker holds the lease, and needs it for longer.
    Renew { epoch: u64, valid: Duration },
    /// `()`. The asker has shut its gate.
    Resign,
    /// `(Promise, Appended<Option<OwnTerm>>, Appended<SentReservation>)`.
    Seal { epoch: u64 },
    /// `Lsn`: how far the asker's stream is durable, once that is `until`. All of that was read in this run of the server or before.
    Hold { server_run: u64, until: Lsn },
    /// `Lsn`: how far the asker's stream is applied, once that is this far.
    Applied(Lsn, Certain),
    /// [`Certain`]: the latest word of this writer.
    Certain(Origin),
    /// `()`, once this transaction is durable. The asker has it.
    Keep(TxnId),
    /// `()`, once these transactions are applied. The asker has them.
    CatchUp(VersionVector),
    /// `NodeId`: the new writer.
    Move(Move),
    /// `(Option<Passwords>, Appended<VersionVector>)` of the writer, unless they have this digest.
    Passwords(u64),
    /// `(Passwords, Changed)`, for a successor.
    DatedPasswords,
    /// `Option<Profile>`, unless it has this digest.
    Profile(u64),
    /// `()`, once it is stored.
    Reserve(SentReservation),
    /// `Option<Drawn>` of the node's own windows, unless it has this digest.
    Drawn(u64),
    /// `Drawn`, once the node draws none of the writers' numbers.
    LeaveSequences,
    /// `Option<Job>`: what it has yet to build or refresh, after a short wait for these transactions.
    Job(VersionVector),
    /// `()`, once it is stored. The asker is the writer of this epoch, and copies its unlogged tables.
    Unlogged { epoch: u64, copy: u64, piece: Piece },
}

impl synapse_engine_membership::Request for PeerRequest {
    const SUBJECT: Subject = Subject::Writer;
}

pub(crate) type Response = synapse_engine_membership::Response<PeerRequest>;

/// A [`Reservation`] as the last field of a message. Version 0.2.0 has no skips.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SentReservation {
    version: (u64, u64),
    ends: BTreeMap<String, i64>,
    skips: Appended<Vec<Skip>>,
}

impl SentReservation {
    pub(crate) fn of(reservation: Arc<Reservation>) -> Self {
        let Reservation { version, ends, skips } = Arc::unwrap_or_clone(reservation);
        SentReservation {
            version,
            ends,
            skips: Appended(skips),
        }
    }

    pub(crate) fn received(self) -> Arc<Reservation> {
        Arc::new(Reservation {
            version: self.version,
            ends: self.ends,
            skips: self.skips.0,
        })
    }
}

/// What a node says of itself.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Standing")]
pub struct NodeStatus {
    /// Whether it is the writer, and takes transactions.
    pub writes: bool,
    /// Why it cannot become the writer; null if it can.
    pub unfit: Option<String>,
    /// Whether it has heard nothing of the writer for too long.
    pub misses_writer: bool,
    /// Connections of all endpoints to its server.
    pub connections: usize,
    /// The version of its daemon.
    pub version: String,
    /// The version of its server.
    pub pg_version: String,
    /// Its `[endpoint] priority`; null for version 0.1.0.
    #[schemars(with = "Option<u16>")]
    pub priority: Appended<Option<u16>>,
}

#[cfg(test)]
mod tests {
    use synapse_engine_context::messages::{decode, encode};

    use super::SentReservation;

    #[test]
    fn a_reservation_has_the_bytes_of_version_0_2_0_and_then_its_skips() {
        let old = [2, 7, 1, 1, b's', 80];
        let mut read = decode::<SentReservation>(&old).unwrap().received();
        assert_eq!((read.version, read.ends["s"], read.skips.len()), ((2, 7), 40, 0));
        std::sync::Arc::make_mut(&mut read).skips.push(("s".to_owned(), 50, 60));
        let new = encode(&SentReservation::of(read.clone()));
        assert!(new.starts_with(&old));
        assert_eq!(decode::<SentReservation>(&new).unwrap().received(), read);
    }
}
