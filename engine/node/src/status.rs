//! What the daemon reports about itself: `GET /v1/status`, and the reasons of `/readyz`.

mod certificates;
mod databases;
mod findings;
mod glances;
mod lag;
mod memory;
mod outages;
mod peers;
mod problems;
mod reports;
mod slot;
mod tablespaces;
mod usage;

use std::collections::BTreeMap;
use std::time::SystemTime;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_apply::conflicts::Counts;
use synapse_engine_context::config::endpoint::Quorum;
use synapse_engine_context::damage;
use synapse_engine_context::endpoint_status::EndpointStatus;
use synapse_engine_context::joining::Progress;
use synapse_engine_context::server::Phase;
use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_context::state::Join;
use synapse_engine_context::stream::lock;
use synapse_engine_identity::{CellName, NodeId};
use synapse_engine_membership::{View, differing_oids};
use synapse_engine_setup::OidKind;

use crate::archive::{self, Archived};
use crate::checks::{self, Checked};
use crate::daemon::Daemon;
pub(crate) use certificates::{Certificates, seconds_left};
use findings::{Cause, Causes, Finding, findings};
pub(crate) use glances::{Glance, Glances, OtherNode};
pub(crate) use peers::{PeerState, PeerStatus, all as peers};
pub(crate) use problems::{MAKE_ROOM, not_ready, unusable};
pub(crate) use reports::{Reports, report};
pub(crate) use slot::{SlotWatch, ToArchive};
pub(crate) use usage::Usages;

/// The answer to `GET /v1/status`. Fields are added, never renamed.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Status {
    pub(crate) node: NodeId,
    pub(crate) cluster: String,
    pub(crate) state: State,
    /// Whether it reads its server and applies what peers send. A degraded node may or may not.
    pub(crate) streaming: bool,
    /// Why applications should not use this node now; null if they may.
    pub(crate) unusable: Option<String>,
    pub(crate) version: &'static str,
    pub(crate) pg_version: String,
    pub(crate) captured_lsn: String,
    pub(crate) slot: Slot,
    pub(crate) memory_bytes: u64,
    pub(crate) journal_bytes: u64,
    pub(crate) journal_limit_bytes: u64,
    pub(crate) conflicts: Conflicts,
    pub(crate) orphans: Orphans,
    pub(crate) rows: Rows,
    /// Whether schema changes travel; null until the nodes have agreed on it.
    pub(crate) schema_changes: Option<synapse_engine_context::schema::Mode>,
    /// Who gets the writes of endpoints; null in a cluster without any.
    pub(crate) writer: Option<synapse_engine_writer::WriterStatus>,
    /// The ports and pools of this node's endpoint; null if it has none.
    pub(crate) endpoint: Option<EndpointStatus>,
    /// The cells with their shards and moves; null in a cluster that has never had a second one.
    pub(crate) sharding: Option<synapse_shard_cells::Overview>,
    /// The change feeds, as this node has last heard of them.
    pub(crate) feeds: Vec<synapse_engine_feed::Feed>,
    /// Rows of `synapse.displaced`.
    pub(crate) displaced: u64,
    /// Where the server's WAL is archived, and how far; null when the daemon archives nothing.
    pub(crate) archive: Option<Archived>,
    /// When the certificates for the links expire.
    pub(crate) certificates: Certificates,
    /// The progress of joining; null once the node has joined.
    pub(crate) join: Option<Progress>,
    /// The problems and warnings of all nodes, and the cells that are down. Each cause comes first, with its effects.
    findings: Vec<Finding>,
    /// What is blocked on this node until an operator acts. It is why the state is `degraded` or `stopped`.
    pub(crate) problems: Vec<String>,
    /// What will be blocked if no operator acts.
    pub(crate) warnings: Vec<String>,
    /// What concerns only some applications, and needs no operator.
    pub(crate) notes: Vec<String>,
    pub(crate) peers: Vec<PeerStatus>,
    /// The nodes of other cells.
    pub(crate) other_nodes: Vec<OtherNode>,
    /// How the scheduled checks have ended.
    pub(crate) checks: Vec<Checked>,
    /// The same as `GET /v1/members`.
    pub(crate) membership: View,
    /// The problems again, in words that hold no values of rows.
    #[serde(skip)]
    problems_without_values: Vec<String>,
    #[serde(skip)]
    causes: Causes,
}

impl Status {
    /// Adds what was asked of the other nodes: the problems of peers, the nodes of other cells, and the cells' usage.
    pub(crate) fn with_cluster(
        mut self,
        mut reports: BTreeMap<String, Vec<String>>,
        others: Vec<OtherNode>,
        usages: &BTreeMap<CellName, synapse_shard_cells::Usage>,
    ) -> Self {
        self.other_nodes = others;
        for peer in &mut self.peers {
            peer.problems = reports.remove(&peer.node).unwrap_or_default();
        }
        for cell in self.sharding.iter_mut().flat_map(|it| &mut it.cells) {
            cell.usage = usages.get(&cell.name).copied().filter(|_| cell.error.is_none());
        }
        self.findings = findings(&self);
        self
    }

    /// The status for a network. Keys are values of rows, and the server's messages may quote some.
    pub(crate) fn without_values(mut self) -> Self {
        self.problems = std::mem::take(&mut self.problems_without_values);
        self.sharding
            .iter_mut()
            .for_each(synapse_shard_cells::Overview::drop_values);
        for peer in self.peers.iter_mut().filter(|peer| peer.fails_to_apply) {
            if let Some(error) = &mut peer.error {
                error.key = serde_json::Value::Null;
                error.message = format!("cannot apply a transaction; {}", problems::ASK_THE_NODE);
            }
        }
        self.findings = findings(&self);
        self
    }
}

/// The state of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    Starting,
    Copying,
    Streaming,
    Degraded,
    Stopped,
}

/// The slot on this node's server.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Slot {
    pub(crate) name: String,
    pub(crate) confirmed_lsn: String,
    /// WAL that the server keeps for it.
    pub(crate) retained_bytes: u64,
    /// PostgreSQL's `wal_status`: `reserved`, `extended`, `unreserved` or `lost`; null until it has been read.
    pub(crate) wal_status: Option<synapse_engine_setup::WalStatus>,
}

impl Slot {
    fn of(shared: &Shared, seen: Option<&synapse_engine_setup::SlotState>) -> Self {
        let confirmed = seen.and_then(|slot| slot.confirmed_flush);
        Slot {
            name: shared.server.slot.to_string(),
            confirmed_lsn: confirmed.unwrap_or(*shared.stream.confirmed.borrow()).to_string(),
            retained_bytes: seen.and_then(|slot| slot.retained_bytes).unwrap_or(0),
            wal_status: seen.and_then(|slot| slot.wal_status),
        }
    }
}

/// Conflicts since the daemon's start.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub(crate) struct Conflicts {
    pub(crate) total: u64,
    pub(crate) by_kind: BTreeMap<&'static str, u64>,
    pub(crate) by_table: BTreeMap<String, u64>,
    /// The average of the last minute.
    pub(crate) per_second: f64,
    /// How many of the total are not in `synapse.conflict_log`.
    pub(crate) left_out: u64,
}

/// Rows whose foreign key refers to nothing. The first three fields are current numbers. The others count since the
/// daemon's start.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub(crate) struct Orphans {
    /// Entries of `synapse.orphans` that are resolved next, or cannot be.
    pub(crate) waiting: u64,
    /// Entries that stay, because their table's rule says so.
    pub(crate) reported: u64,
    /// Entries that stay as long as the row that they refer to is displaced.
    pub(crate) displaced: u64,
    /// Rows that were brought back because others refer to them.
    pub(crate) restored: u64,
    /// References that were resolved by deleting the rows that had them.
    pub(crate) deleted: u64,
    /// References that other nodes resolve, as far as this node has seen them.
    pub(crate) left_to_others: u64,
}

/// Rows since the daemon's start, by the path they took.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Rows {
    pub(crate) guarded: u64,
    pub(crate) exact: u64,
    pub(crate) skipped: u64,
    pub(crate) rechecked: u64,
}

/// Builds the whole status from what is known now. It reads at most two journal blocks per peer, and asks no other
/// node.
pub(crate) fn status(daemon: &Daemon) -> Status {
    let Daemon {
        shared, applying, slot, ..
    } = daemon;
    let peers = peers::all(shared, &daemon.membership);
    let seen = slot.seen();
    let mut damaged = damage::unrepaired(shared);
    damaged.extend(problems::of_disk(shared));
    let (now, expiry) = (SystemTime::now(), daemon.keys.current().expiry());
    let (expired, expires) = certificates::trouble(expiry, now);
    let mut causes = Causes::default();
    // A full disk may be the cause of any other problem.
    let mut problems = Vec::from_iter(slot.full_disk());
    problems.extend(problems::problems(daemon, seen.as_ref(), &damaged, &peers, &mut causes));
    problems.extend(expired.into_iter().chain(slot.silence()));
    let mut problems_without_values = problems.clone();
    for (whole, without_values) in problems::of_rows(daemon) {
        problems.push(whole);
        problems_without_values.push(without_values);
    }
    let (journal_bytes, journal_limit_bytes) = (shared.logs.journal.bytes(), shared.logs.journal.limit_bytes());
    let captured = shared
        .stream
        .kernel()
        .map(|kernel| lock(&kernel).stamper().state().captured);
    let displaced = shared.stream.kernel().map_or(0, |kernel| lock(&kernel).displaced());
    let phase = shared.server.phase();
    let orphans = orphans(&applying.orphans);
    let warnings = warnings(daemon, &peers, &orphans, expires, &mut causes);
    Status {
        node: shared.me.node,
        cluster: shared.config.cluster.name.to_string(),
        state: state(&phase, &problems, &damaged),
        streaming: matches!(phase, Phase::Streaming),
        unusable: problems::unusable(daemon)
            .or_else(|| slot.silence())
            .or_else(|| daemon.writer.refusal_of_logins()),
        version: env!("CARGO_PKG_VERSION"),
        pg_version: shared.server.version.lock().expect(UNPOISONED).clone(),
        captured_lsn: captured.unwrap_or_default().to_string(),
        slot: Slot::of(shared, seen.as_ref()),
        memory_bytes: memory::resident_bytes(),
        journal_bytes,
        journal_limit_bytes,
        conflicts: Conflicts {
            per_second: applying.conflicts.per_second(shared.stream.clock.monotonic()),
            ..conflicts(&applying.conflicts.found(), &applying.conflicts.left_out())
        },
        orphans,
        rows: rows(shared),
        schema_changes: *shared.schema.mode.borrow(),
        writer: daemon.writer.status(),
        endpoint: daemon.endpoint.as_ref().map(|endpoint| endpoint.status()),
        sharding: daemon.moves.overview(),
        feeds: daemon.feeds.status(),
        displaced: displaced as u64,
        archive: archive::archived(daemon),
        certificates: Certificates::of(expiry, now),
        join: joining(shared),
        findings: Vec::new(),
        problems,
        warnings,
        notes: notes(daemon),
        peers,
        other_nodes: Vec::new(),
        checks: checks::results(daemon),
        membership: daemon.membership.view(),
        problems_without_values,
        causes,
    }
}

/// What will be blocked if no operator acts.
fn warnings(
    daemon: &Daemon,
    peers: &[PeerStatus],
    orphans: &Orphans,
    expires: Option<String>,
    causes: &mut Causes,
) -> Vec<String> {
    let shared = &daemon.shared;
    let journal = &shared.logs.journal;
    let skew_max = shared.config.replication.max_clock_skew;
    let mut warnings = problems::warnings(journal.bytes(), journal.limit_bytes(), peers, skew_max);
    let drained = shared.drained.borrow().clone();
    warnings.extend(causes.explain(Cause::Cell(shared.cell()), problems::of_silent(peers, &drained)));
    warnings.extend(problems::of_drained(peers, &drained));
    warnings.extend(problems::reported(orphans.reported));
    warnings.extend(problems::of_displaced(orphans.displaced));
    warnings.extend(daemon.slot.advice());
    warnings.extend(checks::results(daemon).iter().filter_map(Checked::warning));
    warnings.extend(daemon.sequences.warning());
    warnings.extend(daemon.schema.warnings());
    warnings.extend(daemon.writer.warnings());
    warnings.extend(daemon.membership.unlike().warnings);
    warnings.extend(differing_oids(&daemon.membership, OidKind::Declared));
    warnings.extend(causes.explain(Cause::AnyCell, daemon.moves.warning()));
    // A feed waits for each cell, but one that is lost stays so.
    warnings.extend(match daemon.feeds.status().iter().all(|feed| feed.lost.is_none()) {
        true => causes.explain(Cause::AnyCell, daemon.feeds.warnings()),
        false => daemon.feeds.warnings(),
    });
    warnings.extend(daemon.moves.warnings_of_homes());
    warnings.extend(daemon.moves.warnings_of_logins());
    warnings.extend(causes.explain(Cause::AnyCell, daemon.moves.point_failure().map(problems::of_point)));
    warnings.extend(daemon.endpoint.iter().flat_map(|endpoint| endpoint.warnings()));
    warnings.extend(expires);
    warnings.extend(daemon.keys.warning());
    warnings.extend(daemon.backups.status().warning());
    let view = daemon.membership.view();
    for (cell, members) in &view.other_cells {
        warnings.extend(causes.explain(Cause::Cell(*cell), problems::of_other_cell(*cell, members)));
    }
    if view.agreed && view.leader.is_none() {
        let warning = "no majority of the members is connected: replication continues, and membership changes wait; hint: \
             `synapsectl node list` shows who is missing";
        warnings.extend(causes.explain(Cause::AnyCell, [warning.to_owned()]));
    }
    if *daemon.membership.drained().borrow() {
        let node = shared.me.node;
        warnings.push(format!(
            "this node is drained, and refuses writes; hint: synapsectl node resume {node}"
        ));
    }
    warnings
}

/// A node that cannot start because its journal is `damaged` or its disk is full is reported as degraded, because it is blocked.
fn state(phase: &Phase, problems: &[String], damaged: &[String]) -> State {
    match phase {
        Phase::Starting if !damaged.is_empty() => State::Degraded,
        Phase::Starting => State::Starting,
        Phase::Copying => State::Copying,
        Phase::Stopped(_) => State::Stopped,
        Phase::Streaming if problems.is_empty() => State::Streaming,
        Phase::Streaming => State::Degraded,
    }
}

fn rows(shared: &Shared) -> Rows {
    let counters = &shared.counters;
    Rows {
        guarded: counters.rows_guarded.get(),
        exact: counters.rows_exact.get(),
        skipped: counters.rows_skipped.get(),
        rechecked: counters.rows_rechecked.get(),
    }
}

fn joining(shared: &Shared) -> Option<Progress> {
    let joined = matches!(shared.state().join, Join::Joined { .. });
    (!joined).then(|| shared.joining.progress())
}

fn orphans(orphans: &synapse_engine_apply::orphans::Orphans) -> Orphans {
    let counts = orphans.counts.borrow();
    Orphans {
        waiting: counts.waiting + counts.stuck,
        reported: counts.reported,
        displaced: counts.displaced,
        restored: orphans.restored.get(),
        deleted: orphans.deleted.get(),
        left_to_others: orphans.left_to_others.get(),
    }
}

fn conflicts(found: &Counts, left_out: &Counts) -> Conflicts {
    let mut conflicts = Conflicts {
        left_out: left_out.values().sum(),
        ..Conflicts::default()
    };
    for (class, count) in found {
        conflicts.total += count;
        *conflicts.by_table.entry(class.table.clone()).or_default() += count;
        *conflicts.by_kind.entry(class.kind).or_default() += count;
    }
    conflicts
}

fn notes(daemon: &Daemon) -> Vec<String> {
    let config = &daemon.shared.config;
    let is_off = config.endpoint.as_ref().is_some_and(|it| it.quorum == Quorum::Off);
    let lossy = "commits wait for no quorum, so the writer's region takes the last ones along when it is lost; hint: set \
        [endpoint] quorum = \"durable\"";
    let lossy = (is_off && config.node.region.is_some()).then(|| lossy.to_owned());
    let agreed = daemon.membership.state().unwrap_or_default();
    let evicted = agreed.given_up();
    let evicted = evicted.map(|node| format!("{node} is evicted, and is copied again if it returns"));
    let oids = differing_oids(&daemon.membership, OidKind::Row).into_iter();
    let lone = agreed
        .cells()
        .filter(|(_, members)| members.origins().count() == 1 && config.endpoint.is_some());
    let lone = lone.map(|(cell, _)| {
        format!("cell {cell} has one node, so it cannot fail over; hint: `synapsectl node add NAME --cell {cell}`")
    });
    Vec::from_iter(oids.chain(lossy).chain(evicted).chain(lone))
}

#[cfg(test)]
mod tests;
