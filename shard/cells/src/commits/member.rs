//! What a writer needs of all members of its cell for a final branch: one that changes the schema or the roles.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use synapse_engine_identity::{Origin, VersionVector};
use synapse_shard_twophase::Id;
use tokio::time::timeout;
use tokio_postgres::types::Type;

use crate::commits::host;
use crate::error::Error;
use crate::messages::Question;
use crate::node::Node;

/// For a member's answer, and for the writer to apply what that names.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// So many digests take a megabyte of the metadata log, and stand for 8 GB of changes. Of more, only members hear that run.
const RECORDED_MAX: usize = 8_192;
/// A transaction holds this lock from its vote on, also when it is prepared.
const OPEN: &str = "SELECT id FROM unnest($1) AS id WHERE NOT pg_try_advisory_xact_lock_shared(id)";

pub(super) async fn open_on_server(node: &Node, ids: &[Id]) -> Result<BTreeSet<Id>, Error> {
    host::ids(&node.read(OPEN, &[(&host::numbers(ids), Type::INT8_ARRAY)]).await?)
}

/// In this order: the position covers a transaction that was no longer open.
pub(crate) async fn open_here(node: &Node, ids: &[Id]) -> Result<(BTreeSet<Id>, VersionVector), Error> {
    Ok((
        open_on_server(node, ids).await?,
        node.writer.positions.committed().await?,
    ))
}

pub(super) async fn open_anywhere(node: &Node, ids: &[Id]) -> Result<BTreeSet<Id>, Error> {
    let members = node.shared.members();
    if let Some(removed) = members.removed().next() {
        return Err(Error::RemovedLags(removed.node));
    }
    let ask = async |member: Origin| {
        let answer = match member == node.shared.me {
            true => open_here(node, ids).await,
            false => node.ask(member, &Question::Open(ids.to_vec()), ANSWER_MAX).await,
        };
        answer.map_err(|error| Error::OnlyNodeKnows(member.node, Box::new(error)))
    };
    let (mut open, mut committed) = (BTreeSet::new(), VersionVector::new());
    for (theirs, position) in try_join_all(members.origins().map(ask)).await? {
        open.extend(theirs);
        committed.join(&position);
    }
    node.shared.applier_awaited.send_replace(());
    let applied = timeout(ANSWER_MAX, node.writer.positions.until_applied(&committed)).await;
    applied.map_err(|_| Error::NotApplied(node.shared.me.node))?;
    Ok(open)
}

/// `pid` is 0 for the daemon itself.
pub(crate) async fn admit_here(node: &Node, digests: &[[u8; 32]], pid: u32) -> Result<(), Error> {
    let digests = Vec::from_iter(digests.iter().map(|digest| &digest[..]));
    let parameters = [
        (&&node.shared.schema.key[..] as _, Type::BYTEA),
        (&digests as _, Type::BYTEA_ARRAY),
        (&pid.cast_signed() as _, Type::INT4),
    ];
    // The transaction of a process does not outlast a crash.
    let sql = "SELECT synapse.admit($1, $2, $3), set_config('synchronous_commit', CASE $3 WHEN 0 THEN 'local' ELSE 'off' END, true)";
    node.read(sql, &parameters).await.map(drop)
}

/// The settings that have the digests of each writer's last batches. No role of the database can write those.
fn admitted(node: &Node) -> String {
    format!("admitted/{}/", node.shared.cell())
}

/// Lets this daemon follow what the writers of its cell have admitted, also while it was away.
pub(super) async fn admit_recorded(node: &Node) -> Result<(), Error> {
    let (agreed, prefix, mut digests) = (node.membership.latest().await?, admitted(node), Vec::new());
    for (_, text) in agreed.settings_below(&prefix) {
        digests.extend(serde_json::from_str::<Vec<[u8; 32]>>(text).map_err(Error::value)?);
    }
    admit_here(node, &digests, 0).await
}

/// Members of version 0.2.0 do not read the metadata log for that, so each is told too.
pub(super) async fn admit(node: &Node, digests: Vec<[u8; 32]>) -> Result<(), Error> {
    if digests.len() <= RECORDED_MAX {
        let name = admitted(node) + node.shared.me.node.as_str();
        let text = serde_json::to_string(&digests).map_err(Error::value)?;
        node.membership.put(&name, Some(&text)).await?;
    }
    let (members, question) = (node.shared.members(), &Question::Admit(digests.clone()));
    let tell = async |peer: Origin| {
        if let Err(error) = node.ask::<()>(peer, question, ANSWER_MAX).await {
            tracing::info!(%peer, %error, "a peer has not heard of a change of all cells");
        }
    };
    let peers = members.origins().filter(|peer| *peer != node.shared.me);
    tokio::join!(admit_here(node, &digests, 0), join_all(peers.map(tell))).0
}
