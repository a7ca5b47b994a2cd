//! Each node keeps how far the others have drawn from their sequences: for the first writer, and for a node that replaces one.

use std::sync::Mutex;
use std::time::Duration;

use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_context::sql;
use synapse_engine_failover::DISK_TIMEOUT;
use synapse_engine_failover::sequences::{Reservation, Skip};
use synapse_engine_identity::NodeId;
use synapse_engine_setup::{align_sequences, guard_tables, has_writer_sequences};
use tokio::time::timeout;
use tokio_postgres::Client;
use tokio_postgres::types::FromSqlOwned;

use crate::digest::digest;
use crate::error::Error;
use crate::host::FailoverHost;
use crate::local::Local;
use crate::messages::PeerRequest;

/// The place of the writers in `synapse.drawn`.
const WRITERS: i32 = -1;
const STILL_ALONE: &str = "SELECT FROM synapse.reserved JOIN pg_class c ON c.oid = sequence WHERE counts = 'alone' AND relpersistence = 'p' LIMIT 1";

/// The name of a sequence, a place, and the last number that may have been drawn there.
pub(crate) type Drawn = Vec<(String, i32, i64)>;

async fn read<T: FromSqlOwned>(session: &Client, from: &str) -> Result<Vec<(String, T, i64)>, Error> {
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

pub(super) async fn note(session: &Client, drawn: Drawn, is_exact: bool) -> Result<(), Error> {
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
    note(session, drawn.collect(), true).await?;
    if has_skips(session).await? {
        let (names, firsts, lasts): (Vec<_>, Vec<_>, Vec<_>) = reservation.skips.iter().cloned().collect();
        let sql = "SELECT synapse.note_skips($1, $2, $3)";
        session.execute(sql, &[&names, &firsts, &lasts]).await?;
    }
    Ok(())
}

pub(super) async fn skips(session: &Client) -> Result<Vec<Skip>, Error> {
    match has_skips(session).await? {
        true => read(session, "synapse.known_skips()").await,
        false => Ok(Vec::new()),
    }
}

/// The schema of version 0.2.0 has none.
async fn has_skips(session: &Client) -> Result<bool, Error> {
    let sql = "SELECT to_regclass('synapse.skips') IS NOT NULL";
    Ok(session.query_typed_one(sql, &[]).await?.try_get(0)?)
}

pub(super) async fn know_of_writers(session: &Client) -> Result<(), Error> {
    let sql = "UPDATE synapse.node SET writer_place = max_nodes - 1 WHERE writer_place IS NULL";
    Ok(session.batch_execute(sql).await?)
}

pub(crate) async fn own_unless(local: &Local, known: u64) -> Result<Option<Drawn>, Error> {
    let own = async {
        let session = local.session().await?;
        if !has_writer_sequences(&session).await? {
            return Err(Error::OlderSchema);
        }
        read(&session, "synapse.own_drawn()").await
    };
    // Questions that wait for a server that hangs would fill the link.
    let own: Drawn = timeout(DISK_TIMEOUT, own).await.map_err(Error::TimedOut)??;
    Ok((digest(&own) != known).then_some(own))
}

/// Leaves the first numbers of each sequence to the writers. Returns how far this node had drawn.
pub(crate) async fn leave_to_writers(local: &Local) -> Result<Drawn, Error> {
    let mut session = sql::connect(&local.shared, "sequences").await?;
    know_of_writers(&session).await?;
    align_sequences(&mut session).await?;
    guard_tables(&session).await?;
    if !session.query_typed(STILL_ALONE, &[]).await?.is_empty() {
        return Err(Error::SequencesLocked);
    }
    of_writers(&session).await
}

/// How all members leave the first numbers to the writers.
#[derive(Debug, Default)]
pub(crate) struct Draws {
    /// The members because of which sequences do not follow the writer yet.
    missing: Mutex<Vec<NodeId>>,
}

impl Draws {
    pub(crate) fn warning(&self) -> Option<String> {
        let missing = self.missing.lock().expect(UNPOISONED);
        missing.first().map(|node| {
            format!(
                "ids can go back when the writer changes, because sequences do not follow it yet; hint: {node} must be up, have this \
                 version, and have run the script of `synapsed --admin-script`"
            )
        })
    }

    pub(super) fn forget_missing(&self) {
        self.missing.lock().expect(UNPOISONED).clear();
    }

    /// Returns whether all members have called [`leave_to_writers`]. None begins unless all can.
    pub(crate) async fn all_leave_to_writers(&self, host: &FailoverHost, patience: Duration) -> Result<bool, Error> {
        let (local, members) = (&*host.local, host.local.shared.members());
        let able = host.ask_all::<Option<Drawn>>(&PeerRequest::Drawn(0), patience).await;
        let nodes = members.origins().map(|member| member.node);
        let mut missing = Vec::from_iter(nodes.filter(|node| !able.contains_key(node)));
        let asked = members
            .origins()
            .filter(|peer| *peer != local.shared.me && missing.is_empty());
        for peer in Vec::from_iter(asked) {
            match host.ask(peer, &PeerRequest::LeaveSequences, DISK_TIMEOUT).await {
                Ok(drawn) => note(&*local.session().await?, drawn, false).await?,
                Err(error) => {
                    tracing::debug!(%peer, %error, "a node has not left its sequences to the writer yet");
                    missing.push(peer.node);
                }
            }
        }
        let have_left = missing.is_empty();
        *self.missing.lock().expect(UNPOISONED) = missing;
        Ok(have_left)
    }
}
