//! Each peer's part of the status.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_context::messages::Beat;
use synapse_engine_context::peer::{Peer, Stop};
use synapse_engine_context::shared::Shared;
use synapse_engine_context::stream::lock;
use synapse_engine_identity::{Hlc, NodeId, Origin, VersionVector};
use synapse_engine_membership::Membership;
use synapse_engine_membership::presence::Health;
use synapse_engine_replication::Members;
use synapse_wal_types::ErrorClass;
use synapse_wal_types::Lsn;

use super::lag::{Lag, Written, lag};

/// One peer, as this node sees it.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct PeerStatus {
    /// Its name, or its address as long as it has never answered.
    pub(crate) node: String,
    pub(crate) state: PeerState,
    /// Whether it answers this node, or others.
    pub(crate) health: Health,
    pub(crate) applied_lsn: String,
    pub(crate) lag_bytes: u64,
    pub(crate) lag_seconds: f64,
    /// How far this node's clock is ahead of the peer's.
    pub(crate) clock_skew_seconds: Option<f64>,
    /// How long its next transaction still has to wait, because its time is too far ahead of the majority's clock.
    pub(crate) held_seconds: Option<f64>,
    /// The other node's transaction that its next one waits for.
    pub(crate) waits_for: Option<String>,
    /// Whether this node was told to ship nothing to the peer.
    pub(crate) holding: bool,
    /// Whether its daemon answers, and does not read its server.
    pub(crate) reads_no_server: bool,
    /// Whether `error` is about rows.
    #[serde(skip)]
    pub(crate) fails_to_apply: bool,
    pub(crate) error: Option<ErrorStatus>,
    /// What an operator can do about the state of the link.
    pub(crate) hint: Option<String>,
    /// What is blocked on the peer itself, if it has said so.
    pub(crate) problems: Vec<String>,
    /// WAL of each other node that this peer has not applied, by its last heartbeat. Empty if none has come.
    pub(crate) lacks_bytes: BTreeMap<NodeId, u64>,
}

impl PeerStatus {
    pub(super) fn remedy(&self, here: NodeId) -> Option<String> {
        let node = &self.node;
        match self.state {
            PeerState::Stopped => {
                let txn = self.error.as_ref()?.txn.as_ref()?;
                Some(format!(
                    "`synapsectl schema diff` may show the cause; fix it, then run `synapsectl apply retry --from \
                     {node}`; or skip the transaction: `synapsectl apply skip --from {node} --txn {txn} --confirm`"
                ))
            }
            PeerState::Connecting if self.health == Health::Alive => Some(format!(
                "other nodes reach {node}: look at the network between it and {here}"
            )),
            PeerState::Connecting => Some(format!(
                "is synapsed of {node} running, and does {here} reach its link address?"
            )),
            PeerState::Held if self.error.is_none() => {
                Some(format!("`synapsectl link resume --from {node} --to {here}`"))
            }
            PeerState::Held | PeerState::Connected => None,
        }
    }
}

/// The state of the link over which its transactions come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum PeerState {
    Connected,
    Connecting,
    Held,
    Stopped,
}

/// What is wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub(crate) struct ErrorStatus {
    pub(crate) class: ErrorClass,
    pub(crate) message: String,
    pub(crate) txn: Option<String>,
    pub(crate) table: Option<String>,
    pub(crate) key: serde_json::Value,
}

/// What was known of a peer at one moment. It is copied, so that the lock on the peers is not held while the lag is
/// read.
struct Seen {
    /// Without what the journal has to tell.
    status: PeerStatus,
    /// Its incarnation, and how far that is applied here.
    applied: Option<(Origin, Lsn)>,
    beat: Option<(Beat, Instant)>,
    first_missing: Option<(Lsn, Hlc)>,
}

/// All peers by name, then the addresses at which no node has answered.
pub(crate) fn all(shared: &Shared, membership: &Membership) -> Vec<PeerStatus> {
    let (mut known, health) = (known(shared), membership.health());
    for (node, skew) in &mut known.skews {
        // A distant peer's time was old when it came.
        *skew -= membership.round_trips.to(*node).unwrap_or_default().as_secs_f64() / 2.0;
    }
    let state = shared.state();
    let (seen, silent) = {
        let (members, peers) = (shared.members(), shared.peers());
        // What an earlier incarnation of this node has written comes from peers, but that node is not a peer.
        let others = peers.iter().filter(|(node, _)| **node != shared.me.node);
        let seen = others.map(|(node, peer)| {
            let health = health.get(node).copied().unwrap_or(Health::Unknown);
            Seen::of(*node, peer, &members, &known, (state.held.contains(node), health))
        });
        let silent = if shared.members_are_agreed() {
            Vec::new()
        } else {
            silent(&shared.config.cluster.join, peers.len(), &members)
        };
        (seen.collect::<Vec<Seen>>(), silent)
    };
    let heartbeats = seen.iter().filter_map(|peer| peer.beat.as_ref()?.0.stamper.as_ref());
    let lasts = heartbeats.map(|heartbeat| (heartbeat.origin, heartbeat.last_txn));
    let written = Written::new(shared, lasts.chain(known.last_txn.map(|last| (shared.me, last))));
    let mut statuses = Vec::from_iter(seen.into_iter().map(|peer| peer.with_lag(shared, &written)));
    statuses.extend(silent.into_iter().map(never_heard));
    for status in &mut statuses {
        status.hint = status.remedy(shared.me.node);
    }
    statuses
}

/// What the kernel knows of peers at one moment.
#[derive(Default)]
struct KnownNow {
    applied: VersionVector,
    /// This node's own last transaction.
    last_txn: Option<Lsn>,
    /// How far this node's clock is ahead of each peer's, in seconds.
    skews: BTreeMap<NodeId, f64>,
    /// The latest time that the kernel accepts from a peer.
    believed: Option<Hlc>,
}

fn known(shared: &Shared) -> KnownNow {
    let Some(kernel) = shared.stream.kernel() else {
        return KnownNow::default();
    };
    let kernel = lock(&kernel);
    let now = shared.stream.clock.monotonic();
    let skew_max = u64::try_from(shared.config.replication.max_clock_skew.as_micros()).unwrap_or(u64::MAX);
    let skews = kernel.clocks().skews(now);
    let reference = kernel.clocks().reference(now);
    KnownNow {
        applied: kernel.frontier().clone(),
        last_txn: Some(kernel.stamper().state().last_txn),
        skews: skews.map(|(node, micros)| (node, seconds(micros))).collect(),
        believed: reference.map(|Hlc(reference)| Hlc(reference.saturating_add(skew_max))),
    }
}

impl KnownNow {
    /// How long it takes until `time` is accepted, in seconds.
    fn until(&self, time: Hlc) -> f64 {
        let believed = self.believed.unwrap_or(time);
        Duration::from_micros(time.0.saturating_sub(believed.0)).as_secs_f64()
    }
}

fn seconds(micros: i64) -> f64 {
    let length = Duration::from_micros(micros.unsigned_abs()).as_secs_f64();
    if micros < 0 { -length } else { length }
}

impl Seen {
    fn of(node: NodeId, peer: &Peer, members: &Members, known: &KnownNow, (holding, health): (bool, Health)) -> Self {
        let is_of_node = |origin: &Origin| origin.node == node;
        // If a peer has not linked since the daemon started, its origin is known from what was applied of it.
        let applied_of = || known.applied.iter().map(|(origin, _)| origin).filter(is_of_node).max();
        let origin = members.origins().find(is_of_node).or_else(applied_of);
        let applied = origin.map(|origin| (origin, known.applied.get(origin)));
        let state = state(peer);
        let status = PeerStatus {
            node: node.to_string(),
            state,
            health,
            applied_lsn: applied.map_or(Lsn::ZERO, |(_, lsn)| lsn).to_string(),
            clock_skew_seconds: known.skews.get(&node).copied(),
            held_seconds: peer.clock_ahead.map(|time| known.until(time)),
            waits_for: peer
                .waits_for
                .map(|(origin, lsn)| format!("waits for {}: a transaction at {lsn}", origin.node)),
            reads_no_server: state == PeerState::Connected
                && peer.beat.as_ref().is_some_and(|(beat, _)| beat.stamper.is_none()),
            holding,
            fails_to_apply: peer.stop.is_some() || peer.trying.is_some(),
            error: error(peer),
            lag_bytes: 0,
            lag_seconds: 0.0,
            lacks_bytes: BTreeMap::new(),
            hint: None,
            problems: Vec::new(),
        };
        Seen {
            status,
            applied,
            beat: peer.beat.clone(),
            first_missing: peer.first_missing,
        }
    }

    fn with_lag(self, shared: &Shared, written: &Written) -> PeerStatus {
        let mut status = self.status;
        let Some((beat, at)) = &self.beat else { return status };
        if let Some((origin, applied)) = self.applied {
            let Lag { bytes, seconds } = lag(shared, origin, applied, (beat, at.elapsed()), self.first_missing);
            (status.lag_bytes, status.lag_seconds) = (bytes, seconds);
        }
        if let Some(heartbeat) = &beat.stamper {
            status.lacks_bytes = written.lacked_by(heartbeat);
        }
        status
    }
}

fn state(peer: &Peer) -> PeerState {
    if peer.stop.is_some() {
        PeerState::Stopped
    } else if peer.link.is_none() {
        PeerState::Connecting
    } else if peer.clock_ahead.is_some() || peer.beat.as_ref().is_some_and(|(beat, _)| beat.held) {
        PeerState::Held
    } else {
        PeerState::Connected
    }
}

fn error(peer: &Peer) -> Option<ErrorStatus> {
    if let Some(stop) = &peer.stop {
        return Some(ErrorStatus::from(stop));
    }
    let message = if let Some(trying) = peer.trying.as_ref().and_then(|trying| trying.too_long(Instant::now())) {
        trying
    } else if peer.clock_ahead.is_some() {
        "it wrote while its clock was too far ahead and no majority of nodes was there to notice; its transactions wait until that time".to_owned()
    } else if peer.link.is_none() {
        peer.trouble.clone()?
    } else {
        return None;
    };
    Some(ErrorStatus::transient(message))
}

impl ErrorStatus {
    fn transient(message: String) -> Self {
        let (txn, table, key) = (None, None, serde_json::Value::Null);
        ErrorStatus {
            class: ErrorClass::Transient,
            message,
            txn,
            table,
            key,
        }
    }
}

impl From<&Stop> for ErrorStatus {
    fn from(stop: &Stop) -> Self {
        ErrorStatus {
            class: stop.class,
            message: stop.message.clone(),
            txn: Some(stop.txn.to_string()),
            table: stop.table.clone(),
            key: stop.key.clone(),
        }
    }
}

/// Configured addresses that belong to no known peer. There are at most as many as peers are missing: a peer that only
/// connected to this node has not told its address.
fn silent(join: &[String], peers: usize, members: &Members) -> Vec<String> {
    let missing = join.len().saturating_sub(peers);
    join.iter()
        .filter(|address| members.at(address).is_none())
        .take(missing)
        .cloned()
        .collect()
}

fn never_heard(address: String) -> PeerStatus {
    PeerStatus {
        node: address,
        state: PeerState::Connecting,
        health: Health::Unknown,
        applied_lsn: Lsn::ZERO.to_string(),
        lag_bytes: 0,
        lag_seconds: 0.0,
        clock_skew_seconds: None,
        held_seconds: None,
        waits_for: None,
        reads_no_server: false,
        holding: false,
        fails_to_apply: false,
        hint: None,
        problems: Vec::new(),
        lacks_bytes: BTreeMap::new(),
        error: Some(ErrorStatus::transient(
            "no node has answered at this address since the daemon started".to_owned(),
        )),
    }
}

#[cfg(test)]
mod tests;
