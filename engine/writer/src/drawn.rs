//! Each node keeps how far the others have drawn from their sequences: for the first writer, and for a node that replaces one.

use std::collections::BTreeMap;
use std::time::Duration;

use synapse_engine_failover::sequences::Reservation;
use synapse_engine_failover::{DISK_TIMEOUT, Journal};
use synapse_engine_identity::NodeId;
use synapse_engine_local::error::Error;
use synapse_engine_local::sql;
use synapse_engine_setup::{align_sequences, guard_tables, has_writer_sequences};
use tokio::time::{sleep, timeout};
use tokio_postgres::Client;

use crate::Writer;
use crate::failing::Failing;
use crate::messages::WriterRequest;
use crate::roles::digest;

const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The place of the writers in `synapse.drawn`.
const WRITERS: i32 = -1;
const STILL_ALONE: &str = "SELECT FROM synapse.reserved JOIN pg_class c ON c.oid = sequence WHERE counts = 'alone' AND relpersistence = 'p' LIMIT 1";

/// The name of a sequence, a place, and the last number that may have been drawn there.
pub(crate) type Drawn = Vec<(String, i32, i64)>;

pub(crate) fn try_again(error: impl std::fmt::Display) -> Error {
    Error::TryAgain(error.to_string())
}

async fn read(session: &Client, from: &str) -> Result<Drawn, Error> {
    let rows = session
        .query_typed(&format!("SELECT * FROM {from} ORDER BY 1"), &[])
        .await?;
    rows.iter()
        .map(|row| Ok((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?)))
        .collect()
}

pub(crate) async fn of_writers(session: &Client) -> Result<Drawn, Error> {
    read(session, &format!("synapse.known_drawn() WHERE place = {WRITERS}")).await
}

async fn note(session: &Client, drawn: Drawn, is_exact: bool) -> Result<(), Error> {
    let (names, places, ends): (Vec<_>, Vec<_>, Vec<_>) = drawn.into_iter().collect();
    session
        .execute(
            "SELECT synapse.note_drawn($1, $2, $3, $4)",
            &[&names, &places, &ends, &is_exact],
        )
        .await?;
    Ok(())
}

/// In the database it outlasts a sequence's new name, and is part of a backup.
pub(crate) async fn note_reserved(session: &Client, reservation: &Reservation) -> Result<(), Error> {
    let drawn = reservation.ends.iter().map(|(name, end)| (name.clone(), WRITERS, *end));
    note(session, drawn.collect(), true).await
}

impl Writer {
    /// Runs for ever on each node.
    pub(crate) async fn follow_drawn(&self) {
        let (mut failing, mut digests, mut version) = (Failing::default(), BTreeMap::new(), (0, 0));
        let mut tables = self.shared.directory().fingerprint;
        loop {
            sleep(POLL_INTERVAL).await;
            // A sequence may have been unknown here when it was named.
            let now = self.shared.directory().fingerprint;
            if std::mem::replace(&mut tables, now) != now {
                (digests, version) = (BTreeMap::new(), (0, 0));
            }
            let followed = async {
                let session = self.session().await?;
                if has_writer_sequences(&session).await? {
                    self.follow_reservation(&session, &mut version).await?;
                    self.follow_peers(&session, &mut digests).await?;
                }
                Ok::<_, Error>(())
            };
            failing.note(
                "learn how far the other nodes have drawn from sequences",
                followed.await,
            );
        }
    }

    async fn follow_reservation(&self, session: &Client, version: &mut (u64, u64)) -> Result<(), Error> {
        let (reserver, reservation) = (self.reserver.lock().await, self.reservation().await.map_err(try_again)?);
        if reserver.is_none() && reservation.version > *version {
            self.know_of_writers(session).await?;
            note_reserved(session, &reservation).await?;
            *version = reservation.version;
        }
        Ok(())
    }

    async fn follow_peers(&self, session: &Client, digests: &mut BTreeMap<NodeId, u64>) -> Result<(), Error> {
        let (members, own_place) = (self.shared.members(), i32::from(self.shared.state().ordinal));
        // Before that the places are guesses.
        let peers = members
            .origins()
            .filter(|it| *it != self.shared.me && self.shared.members_are_agreed());
        for peer in Vec::from_iter(peers) {
            let (known, place) = (
                digests.entry(peer.node).or_default(),
                members.get(peer.node).and_then(|it| it.ordinal),
            );
            // A peer that is down, or has version 0.1.0, is no failure of this node.
            if let Ok(Some(mut drawn)) = self
                .ask::<Option<Drawn>>(peer, &WriterRequest::Drawn(*known), POLL_INTERVAL)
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

    pub(crate) async fn drawn_unless(&self, known: u64) -> Result<Option<Drawn>, Error> {
        let own = async {
            let session = self.session().await?;
            if !has_writer_sequences(&session).await? {
                return Err(try_again("its database was set up by an older version"));
            }
            read(&session, "synapse.own_drawn()").await
        };
        // Questions that wait for a server that hangs would fill the link.
        let own = timeout(DISK_TIMEOUT, own).await.map_err(try_again)??;
        Ok((digest(&own) != known).then_some(own))
    }

    async fn know_of_writers(&self, session: &Client) -> Result<(), Error> {
        let sql = "UPDATE synapse.node SET writer_place = max_nodes - 1 WHERE writer_place IS NULL";
        Ok(session.batch_execute(sql).await?)
    }

    /// Leaves the first numbers of each sequence to the writers. Returns how far this node had drawn.
    pub(crate) async fn leave_sequences(&self) -> Result<Drawn, Error> {
        let mut session = sql::connect(&self.shared, "sequences").await?;
        self.know_of_writers(&session).await?;
        align_sequences(&mut session).await?;
        guard_tables(&session).await?;
        if !session.query_typed(STILL_ALONE, &[]).await?.is_empty() {
            return Err(try_again("some of its sequences are locked"));
        }
        of_writers(&session).await
    }

    /// Returns whether all members have done that. None begins unless all can.
    pub(crate) async fn all_leave_sequences(&self, patience: Duration) -> Result<bool, Error> {
        let (members, able) = (
            self.shared.members(),
            self.ask_all::<Option<Drawn>>(&WriterRequest::Drawn(0), patience).await,
        );
        let mut missing = Vec::from_iter(
            members
                .origins()
                .map(|it| it.node)
                .filter(|node| !able.contains_key(node)),
        );
        let peers = members
            .origins()
            .filter(|it| *it != self.shared.me && missing.is_empty());
        for peer in Vec::from_iter(peers) {
            match self.ask(peer, &WriterRequest::LeaveSequences, DISK_TIMEOUT).await {
                Ok(drawn) => note(&*self.session().await?, drawn, false).await?,
                Err(error) => {
                    tracing::debug!(%peer, %error, "a node has not left its sequences to the writer yet");
                    missing.push(peer.node);
                }
            }
        }
        let have_left = missing.is_empty();
        self.state().keep_sequences = missing;
        Ok(have_left)
    }
}
