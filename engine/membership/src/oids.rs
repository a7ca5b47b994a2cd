//! The law **a type has one OID on all nodes**, as far as nodes tell each other (`engine/setup/sql/ddl/oids.sql`).
//!
//! The OIDs that count are those of the writer of `main`, because applications have seen them. A new node takes them, and
//! `status` names the nodes that have others.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use synapse_engine_context::error::{AskError, Error};
use synapse_engine_context::idle::next_tick;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_context::sql;
use synapse_engine_context::state::Join;
use synapse_engine_context::stream::lock;
use synapse_engine_identity::{CellName, Origin};
use synapse_engine_setup::{OidKind, TypeOids};

use crate::membership::{LOG_TIMEOUT, Membership};
use crate::messages::{Question, Reply};

const COMPARE_INTERVAL: Duration = Duration::from_secs(5);
/// Reading the list takes time, so each so many types add one interval.
const TYPES_PER_INTERVAL: usize = 1000;
/// The list of a node that begins to lag can be seen in two rounds.
const ROUNDS: u8 = 3;
/// The most types in a warning.
const NAMED_MAX: usize = 5;

type Digest = [u8; 32];

#[derive(Debug, Default)]
pub(crate) struct Oids {
    /// This node's, as of the last comparison. `None` while it lags.
    own: Mutex<Option<Arc<(Digest, TypeOids)>>>,
    /// What `status` says.
    differing: Mutex<Vec<(OidKind, String)>>,
}

/// The OIDs that a new node is to take. There are none if the node that counts has version 0.2.0.
///
/// # Errors
/// When that node does not answer.
pub fn common_oids(membership: &Membership) -> BoxFuture<'_, Result<TypeOids, Error>> {
    Box::pin(async move {
        let is_member = matches!(membership.shared.state().join, Join::Joined { .. });
        let mut nodes = membership.post.linked();
        nodes.extend(is_member.then_some(membership.shared.me));
        let oids = match leading(membership, nodes) {
            Some(node) if node != membership.shared.me => ask(membership, node, None).await?,
            Some(_) | None => read(membership).await?,
        };
        Ok(oids.unwrap_or_default())
    })
}

/// What `status` says of types that differ.
#[must_use]
pub fn differing_oids(membership: &Membership, kind: OidKind) -> Option<String> {
    let differing = membership.oids.differing.lock().expect(UNPOISONED);
    differing.iter().find(|it| it.0 == kind).map(|it| it.1.clone())
}

/// With a digest the asker compares, and needs no list that is equal. Without one it is going to take the list.
pub(crate) async fn answer(membership: &Membership, digest: Option<Digest>) -> Reply {
    let own = membership.oids.own.lock().expect(UNPOISONED).clone();
    let told = match digest {
        Some(digest) => Ok(own.map_or(Some(TypeOids::default()), |own| {
            (own.0 != digest).then(|| own.1.clone())
        })),
        None => read(membership).await,
    };
    match told {
        Ok(told) => Reply::Log(serde_json::to_vec(&told).expect("names and numbers always encode")),
        Err(error) => Reply::NotNow(error.to_string()),
    }
}

/// A type that is made again reaches the nodes one after the other. So a node that lags for a round is left out, and a
/// difference has to last.
pub(crate) async fn compare(membership: &Membership) {
    let (shared, mut rounds) = (&membership.shared, [(OidKind::Declared, 0), (OidKind::Row, 0)]);
    loop {
        let (durable, members) = (shared.logs.durable.borrow().clone(), shared.members());
        let is_of_peer = |(origin, _): &(Origin, _)| *origin != shared.me && members.contains(*origin);
        let received = durable.iter().filter(is_of_peer).collect();
        let own = membership.oids.own.lock().expect(UNPOISONED).clone();
        for _ in 0..=own.map_or(0, |it| it.1.count()) / TYPES_PER_INTERVAL {
            next_tick(COMPARE_INTERVAL).await;
        }
        let is_current = shared
            .stream
            .kernel()
            .is_some_and(|it| lock(&it).has_applied(&received));
        match look(membership, is_current).await {
            Ok(mut found) => {
                for (kind, count) in &mut rounds {
                    let is_found = found.iter().any(|it| it.0 == *kind);
                    *count = if is_found { ROUNDS.min(*count + 1) } else { 0 };
                }
                found.retain(|it| rounds.contains(&(it.0, ROUNDS)));
                *membership.oids.differing.lock().expect(UNPOISONED) = found;
            }
            Err(error) => tracing::debug!(%error, "the OIDs of types were not compared"),
        }
    }
}

async fn look(membership: &Membership, is_current: bool) -> Result<Vec<(OidKind, String)>, Error> {
    let linked = membership.post.linked();
    if linked.is_empty() || !is_current {
        *membership.oids.own.lock().expect(UNPOISONED) = None;
        return Ok(Vec::new());
    }
    let Some(own) = read(membership).await? else {
        return Ok(Vec::new());
    };
    let own = Arc::new((own.digest(), own));
    *membership.oids.own.lock().expect(UNPOISONED) = Some(Arc::clone(&own));
    let digest = Some(own.0);
    // A node that does not answer is left out. One that sends no list has this node's, and one that lags sends no types.
    let of = async |node| Some((node, ask(membership, node, digest).await.ok()?));
    let told = Vec::from_iter(join_all(linked.into_iter().map(of)).await.into_iter().flatten());
    let mut all = Vec::from_iter(told.iter().map(|(node, it)| (*node, it.as_ref().unwrap_or(&own.1))));
    all.push((membership.shared.me, &own.1));
    let leading = leading(membership, all.iter().map(|it| it.0));
    let leading = all.iter().find(|it| Some(it.0) == leading);
    let of_kind = |kind| Some((kind, describe(kind, leading?, &all)?));
    let kinds = [OidKind::Declared, OidKind::Row];
    Ok(kinds.into_iter().filter_map(of_kind).collect())
}

fn describe(kind: OidKind, leading: &(Origin, &TypeOids), all: &[(Origin, &TypeOids)]) -> Option<String> {
    let (mut nodes, mut types) = (BTreeSet::new(), BTreeSet::new());
    for (node, oids) in all {
        let differing = oids.differing(leading.1, kind);
        nodes.extend((!differing.is_empty()).then(|| node.node.to_string()));
        types.extend(differing);
    }
    let more = types.len().saturating_sub(NAMED_MAX);
    let mut named = Vec::from_iter(types.into_iter().take(NAMED_MAX)).join(", ");
    named.extend((more > 0).then(|| format!(" and {more} more")));
    let (nodes, leading) = (Vec::from_iter(nodes).join(", "), leading.0.node);
    (!nodes.is_empty()).then(|| match kind {
        OidKind::Declared => format!(
            "types have other OIDs on {nodes} than on {leading}, so some drivers can return wrong values: {named}; hint: \
             replace those nodes one by one with `synapsed join --admin-dsn`"
        ),
        OidKind::Row => format!(
            "row types have other OIDs on {nodes} than on {leading}, so some drivers can misread `SELECT t FROM t`: {named}; \
             hint: select `to_jsonb(t)`"
        ),
    })
}

/// The writer of `main`, or else its member with the least name.
fn leading(membership: &Membership, nodes: impl IntoIterator<Item = Origin>) -> Option<Origin> {
    let (agreed, writer) = (membership.state(), membership.writer_of(CellName::MAIN));
    let is_of_main = |node: Origin| {
        agreed
            .as_ref()
            .is_some_and(|it| it.members(CellName::MAIN).contains(node))
    };
    let rank = |node: &Origin| (Some(*node) != writer, !is_of_main(*node), node.node);
    nodes.into_iter().min_by_key(rank)
}

async fn read(membership: &Membership) -> Result<Option<TypeOids>, Error> {
    Ok(TypeOids::read(&sql::connect(&membership.shared, "types").await?).await?)
}

async fn ask(membership: &Membership, node: Origin, digest: Option<Digest>) -> Result<Option<TypeOids>, Error> {
    let reply = membership.ask(node, &Question::TypeOids(digest), LOG_TIMEOUT).await;
    match reply.map_err(|why| AskError::failed(node.node, why))? {
        Reply::Log(told) => serde_json::from_slice(&told).map_err(|_| AskError::unexpected_answer(node.node).into()),
        Reply::Unknown => Ok(Some(TypeOids::default())),
        Reply::NotNow(why) => Err(AskError::failed(node.node, why).into()),
        Reply::Standing(_) | Reply::Entered => Err(AskError::unexpected_answer(node.node).into()),
    }
}
