//! Notes in this node's database how far the writers and the other nodes have drawn from their sequences.

use std::collections::BTreeMap;
use std::time::Duration;

use synapse_engine_identity::NodeId;
use synapse_engine_setup::has_writer_sequences;
use synapse_wal_retry::Failures;
use tokio::time::sleep;
use tokio_postgres::Client;

use crate::digest::digest;
use crate::error::Error;
use crate::host::FailoverHost;
use crate::messages::PeerRequest;
use crate::sequences::drawn::{Drawn, know_of_writers, note, note_reserved};

const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Runs on each node, with or without `[endpoint]`.
pub(crate) async fn run(host: &FailoverHost) {
    let local = &*host.local;
    let mut failures = Failures::to("learn how far the other nodes have drawn from sequences").if_lasting();
    let (mut digests, mut version) = (BTreeMap::new(), (0, 0));
    let mut tables = local.shared.directory().fingerprint;
    loop {
        sleep(POLL_INTERVAL).await;
        // A sequence may have been unknown here when it was named.
        let now = local.shared.directory().fingerprint;
        if std::mem::replace(&mut tables, now) != now {
            (digests, version) = (BTreeMap::new(), (0, 0));
        }
        let followed = async {
            let session = local.session().await?;
            if has_writer_sequences(&session).await? {
                follow_reservation(host, &session, &mut version).await?;
                follow_peers(host, &session, &mut digests).await?;
            }
            Ok::<_, Error>(())
        };
        failures.note(followed.await);
    }
}

async fn follow_reservation(host: &FailoverHost, session: &Client, version: &mut (u64, u64)) -> Result<(), Error> {
    let reserver = host.sequences.reserver.lock().await;
    let reservation = host.sequences.file.stored().await.map_err(Error::Protocol)?;
    // A writer notes its reservation itself.
    if reserver.is_none() && reservation.version > *version {
        know_of_writers(session).await?;
        note_reserved(session, &reservation).await?;
        *version = reservation.version;
    }
    Ok(())
}

async fn follow_peers(host: &FailoverHost, session: &Client, digests: &mut BTreeMap<NodeId, u64>) -> Result<(), Error> {
    let local = &*host.local;
    let (members, own_place) = (local.shared.members(), i32::from(local.shared.state().ordinal));
    // Before that the places are guesses.
    let peers = members
        .origins()
        .filter(|peer| *peer != local.shared.me && local.shared.members_are_agreed());
    for peer in Vec::from_iter(peers) {
        let (known, place) = (
            digests.entry(peer.node).or_default(),
            members.get(peer.node).and_then(|member| member.ordinal),
        );
        // A peer that is down, or has version 0.1.0, is no failure of this node.
        let answer = host
            .ask::<Option<Drawn>>(peer, &PeerRequest::Drawn(*known), POLL_INTERVAL)
            .await;
        if let Ok(Some(mut drawn)) = answer {
            let now = digest(&drawn);
            drawn.retain(|(_, of, _)| Some(*of) == place.map(i32::from) && *of != own_place);
            note(session, drawn, false).await?;
            *known = now;
        }
    }
    Ok(())
}
