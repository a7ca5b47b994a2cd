//! Notes in this node's database how far the writers and the other nodes have drawn from their sequences.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use synapse_engine_identity::NodeId;
use synapse_engine_setup::has_writer_sequences;
use synapse_wal_retry::Failures;
use tokio::time::sleep;
use tokio_postgres::Client;

use crate::digest::digest;
use crate::error::Error;
use crate::local::Local;
use crate::messages::PeerRequest;
use crate::peers::Peers;
use crate::sequences::drawn::{Drawn, know_of_writers, note, note_reserved};
use crate::sequences::reservation::ReservationFile;
use crate::sequences::reserver::Reserver;

const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// The task that runs on each node, with or without `[endpoint]`.
pub(super) struct Follower<'a> {
    pub(super) local: &'a Local,
    pub(super) peers: Peers<'a>,
    pub(super) file: &'a Arc<ReservationFile>,
    /// A writer notes its reservation itself.
    pub(super) reserver: &'a tokio::sync::Mutex<Option<Reserver>>,
}

impl Follower<'_> {
    pub(super) async fn run(self) {
        let mut failures = Failures::to("learn how far the other nodes have drawn from sequences").if_lasting();
        let (mut digests, mut version) = (BTreeMap::new(), (0, 0));
        let mut tables = self.local.shared.directory().fingerprint;
        loop {
            sleep(POLL_INTERVAL).await;
            // A sequence may have been unknown here when it was named.
            let now = self.local.shared.directory().fingerprint;
            if std::mem::replace(&mut tables, now) != now {
                (digests, version) = (BTreeMap::new(), (0, 0));
            }
            let followed = async {
                let session = self.local.session().await?;
                if has_writer_sequences(&session).await? {
                    self.follow_reservation(&session, &mut version).await?;
                    self.follow_peers(&session, &mut digests).await?;
                }
                Ok::<_, Error>(())
            };
            failures.note(followed.await);
        }
    }

    async fn follow_reservation(&self, session: &Client, version: &mut (u64, u64)) -> Result<(), Error> {
        let (reserver, reservation) = (
            self.reserver.lock().await,
            self.file.stored().await.map_err(Error::Protocol)?,
        );
        if reserver.is_none() && reservation.version > *version {
            know_of_writers(session).await?;
            note_reserved(session, &reservation).await?;
            *version = reservation.version;
        }
        Ok(())
    }

    async fn follow_peers(&self, session: &Client, digests: &mut BTreeMap<NodeId, u64>) -> Result<(), Error> {
        let (members, own_place) = (
            self.local.shared.members(),
            i32::from(self.local.shared.state().ordinal),
        );
        // Before that the places are guesses.
        let peers = members
            .origins()
            .filter(|peer| *peer != self.local.shared.me && self.local.shared.members_are_agreed());
        for peer in Vec::from_iter(peers) {
            let (known, place) = (
                digests.entry(peer.node).or_default(),
                members.get(peer.node).and_then(|member| member.ordinal),
            );
            // A peer that is down, or has version 0.1.0, is no failure of this node.
            if let Ok(Some(mut drawn)) = self
                .peers
                .ask::<Option<Drawn>>(peer, &PeerRequest::Drawn(*known), POLL_INTERVAL)
                .await
            {
                let now = digest(&drawn);
                drawn.retain(|(_, of, _)| Some(*of) == place.map(i32::from) && *of != own_place);
                note(session, drawn, false).await?;
                *known = now;
            }
        }
        Ok(())
    }
}
