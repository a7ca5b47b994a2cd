//! What is blocked, what soon will be, and why a node is not ready.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use synapse_engine_context::damage;
use synapse_engine_context::peer::Peer;
use synapse_engine_context::server::Phase;
use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_identity::{CellName, NodeId};
use synapse_engine_journal::FREE_BYTES_MIN;
use synapse_engine_membership::MemberView;
use synapse_engine_membership::presence::Health;

use synapse_engine_replication::Members;
use synapse_engine_setup::{SlotState, WalStatus};

use super::findings::{Cause, Causes};
use super::peers::{PeerState, PeerStatus};
use crate::archive;
use crate::daemon::Daemon;

/// The percentage of its limit at which the journal causes a warning.
const JOURNAL_WARN_PERCENT: u64 = 80;

/// Stands in for a message that may quote a row.
pub(super) const ASK_THE_NODE: &str =
    "hint: `synapsectl status` on the node itself names the row, the cause and the remedy";

/// The remedy for a full disk.
pub(crate) const MAKE_ROOM: &str = "free space on that disk or enlarge it, and delete nothing in the data directory; replication then continues by itself";

/// What is blocked until an operator acts, apart from [`of_rows`].
pub(super) fn problems(
    daemon: &Daemon,
    slot: Option<&SlotState>,
    damaged: &[String],
    peers: &[PeerStatus],
    causes: &mut Causes,
) -> Vec<String> {
    let shared = &daemon.shared;
    let mut problems = damaged.to_vec();
    if let Phase::Stopped(reason) = shared.server.phase() {
        problems.push(reason);
    }
    if let Some(trouble) = &*shared.server.trouble.lock().expect(UNPOISONED) {
        let hint = if trouble.ends_with(MAKE_ROOM) {
            ""
        } else {
            "; hint: if this lasts, see whether PostgreSQL runs, and read its log"
        };
        problems.push(format!("replication was interrupted, retrying: {trouble}{hint}"));
    }
    if !shared.logs.journal.room() {
        problems.push(of_limit(shared.logs.journal.limit_bytes(), peers));
    }
    if let Some(WalStatus::Lost) = slot.and_then(|slot| slot.wal_status) {
        problems.push(format!(
            "the slot {} has lost its WAL; hint: save unreplicated rows with pg_dump, and resync this node: {}",
            shared.server.slot,
            damage::RESYNC
        ));
    }
    problems.extend(of_places(shared.me.node, shared.state().ordinal, &shared.members()));
    problems.extend(of_max_nodes(daemon));
    problems.extend(peers.iter().filter_map(of_clock));
    problems.extend(of_archive(daemon));
    problems.extend(daemon.schema.problems());
    problems.extend(causes.explain(Cause::Cell(shared.cell()), daemon.writer.problems()));
    problems.extend(causes.explain(Cause::AnyCell, daemon.moves.problems()));
    problems.extend(crate::writers::problem(daemon));
    problems.extend(
        daemon
            .auditor
            .log
            .failure()
            .map(|error| format!("operators' commands are refused: {error}")),
    );
    problems.extend(daemon.membership.problems_of_past());
    problems.extend(daemon.membership.unlike().problems);
    let fitting = |problem| damage::with_fitting_hint(shared, problem);
    problems.into_iter().map(fitting).collect()
}

/// Problems with single rows: each in full, and in words that quote no row.
pub(super) fn of_rows(daemon: &Daemon) -> Vec<(String, String)> {
    let mut problems = Vec::new();
    let mut add = |whole: String, what: &str| problems.push((whole, format!("{what}; {ASK_THE_NODE}")));
    if let Some(problem) = daemon.shared.joining.progress().problem() {
        add(problem, "the copy to this node cannot end");
    }
    for whole in &daemon.applying.orphans.counts.borrow().problems {
        add(whole.clone(), "rows refer to a missing row, which cannot be restored");
    }
    for (node, peer) in daemon.shared.peers().iter() {
        let table = peer.stop.as_ref().and_then(|stop| stop.table.as_ref());
        let table = table.map_or_else(String::new, |table| format!(" to {table}"));
        for whole in of_peer(peer) {
            add(whole, &format!("cannot apply a transaction of {node}{table}"));
        }
    }
    if let Some(whole) = daemon.shared.schema.work.borrow().failure.clone() {
        add(whole, "cannot build an index of a peer");
    }
    let rechecking = daemon.applying.rechecking.lock().expect(UNPOISONED);
    if let Some(whole) = rechecking.as_ref().and_then(|trying| trying.too_long(Instant::now())) {
        add(whole, "cannot resolve a conflict");
    }
    problems
}

/// The problem of a full disk, if it is full.
pub(super) fn of_disk(shared: &Shared) -> Option<String> {
    let space = shared.logs.journal.space();
    space.is_full().then(|| {
        format!(
            "the disk of {} is full, with {} MB free of the {} MB that the journal needs: nothing more is shipped or confirmed, and PostgreSQL retains its WAL; hint: {MAKE_ROOM}",
            shared.config.node.data_dir.display(),
            space.free_bytes() >> 20,
            FREE_BYTES_MIN >> 20
        )
    })
}

/// A peer that is away holds up the others too, so it is named.
fn of_limit(limit_bytes: u64, peers: &[PeerStatus]) -> String {
    let away = peers.iter().filter(|peer| peer.state == PeerState::Connecting);
    let away: Vec<&str> = away.map(|peer| peer.node.as_str()).collect();
    let hint = if away.is_empty() {
        "look for a peer that cannot apply: `synapsectl wait`; if there is none, raise journal-limit and restart this daemon".to_owned()
    } else {
        format!(
            "bring {} back, replace it, or raise journal-limit and restart this daemon",
            away.join(" and ")
        )
    };
    format!(
        "the journal has reached its limit of {limit_bytes} bytes: nothing more is shipped or confirmed until peers have applied what it holds; hint: {hint}"
    )
}

fn of_places(me: NodeId, ordinal: u16, members: &Members) -> Vec<String> {
    let rivals = members
        .iter()
        .filter(|(node, member)| *node != me && member.ordinal == Some(ordinal));
    rivals
        .map(|(node, _)| {
            format!(
                "{node} has the same ordinal as this node ({ordinal}): until one of them takes another, both draw the same values from sequences; \
                 hint: write on only one of them, and resync the other"
            )
        })
        .collect()
}

fn of_max_nodes(daemon: &Daemon) -> Option<String> {
    let (agreed, own) = (
        daemon.membership.state()?.places(),
        daemon.shared.config.replication.max_nodes,
    );
    (own != agreed).then(|| {
        format!(
            "[replication] max-nodes is {own} here and {agreed} in the cluster, so this node may draw the same values from sequences as \
             another; hint: set it to {agreed}, and restart the daemon"
        )
    })
}

/// No cell can change the schema or move shards without them.
pub(super) fn of_other_cell(cell: CellName, members: &[MemberView]) -> Vec<String> {
    let hint = match members.iter().find(|it| it.state != Health::Failed) {
        Some(other) => format!(
            "bring it back; `synapsectl status --via {}` shows that cell",
            other.node
        ),
        None => "bring its nodes back, or restore the cell if all are lost".to_owned(),
    };
    let down = members.iter().filter(|it| it.state == Health::Failed);
    down.map(|it| format!("{} of cell {cell} is down; hint: {hint}", it.node))
        .collect()
}

/// Adds a remedy to the failure of a restore point, unless it has one.
pub(super) fn of_point(failure: String) -> String {
    match failure.contains("hint: ") {
        true => failure,
        false => {
            failure
                + "; hint: each cell needs a writer and a node that archives, which `synapsectl backup list --all` shows"
        }
    }
}

fn of_peer(peer: &Peer) -> Vec<String> {
    let stop = peer.stop.as_ref();
    let stop = stop.map(|stop| format!("cannot apply {}: {}", stop.txn, stop.message));
    let trying = peer.trying.as_ref().and_then(|trying| trying.too_long(Instant::now()));
    stop.into_iter().chain(trying).collect()
}

/// Reports only what lasts. A lost connection comes back by itself; until then `archive` in the status shows it.
fn of_archive(daemon: &Daemon) -> Option<String> {
    let archived = archive::archived(daemon)?;
    let gaps = (archived.gaps > 0).then(|| {
        let places = archived.gaps;
        format!(
            "the archive lacks WAL in {places} place(s): no restore can cross them; hint: `synapsectl backup take`; this ends when the older backups are pruned"
        )
    });
    let stopped = archived
        .error
        .map(|error| format!("cannot archive WAL, and the server retains it: {error}"));
    stopped.or(gaps)
}

fn of_clock(peer: &PeerStatus) -> Option<String> {
    let held = peer.held_seconds?;
    let node = &peer.node;
    Some(format!(
        "the clock of {node} was too far ahead: its transactions wait for another {held:.1} s; hint: correct that clock"
    ))
}

/// What will be blocked if no operator acts.
pub(super) fn warnings(journal_bytes: u64, limit_bytes: u64, peers: &[PeerStatus], skew_max: Duration) -> Vec<String> {
    let mut warnings = Vec::new();
    let percent = journal_bytes
        .saturating_mul(100)
        .checked_div(limit_bytes)
        .unwrap_or(100);
    if (JOURNAL_WARN_PERCENT..100).contains(&percent) {
        warnings.push(format!(
            "the journal has reached {percent} % of its limit; hint: `synapsectl wait` names the node that lags"
        ));
    }
    for peer in peers {
        let skew = peer.clock_skew_seconds.unwrap_or(0.0);
        if skew.abs() > skew_max.as_secs_f64() {
            let (length, way) = (skew.abs(), if skew > 0.0 { "behind" } else { "ahead of" });
            warnings.push(format!(
                "the clock of {} is {length:.1} s {way} this node's; hint: run NTP on both",
                peer.node
            ));
        }
        let node = &peer.node;
        if peer.reads_no_server {
            warnings.push(format!(
                "the daemon of {node} answers, and does not read its PostgreSQL; hint: `synapsectl status` of {node} says why"
            ));
        }
        if peer.holding {
            warnings.push(format!(
                "shipping to {node} is on hold; hint: `synapsectl link resume` ends that"
            ));
        }
    }
    warnings
}

/// The warnings about peers that do not answer. A drained one was most likely stopped on purpose.
pub(super) fn of_silent(peers: &[PeerStatus], drained: &BTreeSet<NodeId>) -> Vec<String> {
    let silent = peers.iter().filter(|peer| peer.health == Health::Failed);
    let silent = Vec::from_iter(silent.map(|peer| peer.node.as_str()));
    let is_drained = |node: &str| drained.iter().any(|it| it.to_string() == node);
    // Without a majority they can be removed only together.
    let lost = Vec::from_iter(silent.iter().copied().filter(|node| !is_drained(node)));
    let removal = format!("synapsectl node remove {} --confirm", lost.join(" "));
    let caution = if 2 * silent.len() > peers.len() {
        "; if the network is split they still run, and that would make two clusters"
    } else {
        ""
    };
    let warning = |node: &&str| {
        if is_drained(node) {
            format!(
                "{node} is drained and does not answer, and the others retain the changes that it has missed; hint: \
                 start it, then: synapsectl node resume {node}"
            )
        } else {
            format!(
                "{node} does not answer anybody, and the others retain the changes that it has missed; hint: bring it \
                 back, or remove the permanently failed nodes: {removal}{caution}"
            )
        }
    };
    silent.iter().map(warning).collect()
}

/// The warnings about drained peers that answer. They are easily forgotten after maintenance.
pub(super) fn of_drained(peers: &[PeerStatus], drained: &BTreeSet<NodeId>) -> Vec<String> {
    let answers = |node: &&NodeId| {
        let name = node.to_string();
        peers
            .iter()
            .any(|peer| peer.node == name && peer.health != Health::Failed)
    };
    let warning =
        |node| format!("{node} is drained, and cannot become the writer; hint: synapsectl node resume {node}");
    drained.iter().filter(answers).map(warning).collect()
}

/// The warning about orphans that stay because of their table's rule.
pub(super) fn reported(orphans: u64) -> Option<String> {
    (orphans > 0).then(|| {
        let places = places(orphans);
        format!(
            "missing rows are referred to in {places}, which the tables' rule only reports; \
             hint: synapsectl conflict list --kind foreign_key_orphan"
        )
    })
}

/// The warning about rows that refer to displaced ones.
pub(super) fn of_displaced(orphans: u64) -> Option<String> {
    (orphans > 0).then(|| {
        let places = places(orphans);
        format!(
            "displaced rows are referred to in {places}, until they come back or are discarded; \
             hint: SELECT * FROM synapse.displaced"
        )
    })
}

fn places(count: u64) -> String {
    let places = if count == 1 { "place" } else { "places" };
    format!("{count} {places}")
}

/// Why this node is not ready; empty if it is.
pub(crate) fn not_ready(daemon: &Daemon) -> Vec<String> {
    let shared = &daemon.shared;
    let linked = shared.peers().values().filter(|peer| peer.link.is_some()).count();
    let expected = shared.peers_expected();
    let mut reasons = reasons(&shared.server.phase(), linked, expected);
    reasons.extend(shared.joining.progress().line());
    reasons.extend(daemon.sequences.not_ready());
    reasons.extend(damage::unrepaired(shared));
    reasons.extend(daemon.membership.lacks().filter(|_| reasons.is_empty()));
    reasons.extend(daemon.schema.not_ready().filter(|_| reasons.is_empty()));
    // The gate opens a ping after the node has become usable. Until then a switchover to it is refused.
    if reasons.is_empty() && unusable(daemon).is_none() {
        let why = daemon.writer.not_ready();
        reasons.extend(why.map(|why| format!("its server takes no clients yet: {why}")));
    }
    // Missing links do not say whether clients are served.
    let lacks_only_links = reasons.len() == usize::from(linked < expected);
    if lacks_only_links && !*daemon.membership.drained().borrow() {
        let why = daemon.endpoint.as_ref().and_then(|endpoint| endpoint.not_ready());
        reasons.extend(why.map(|why| format!("the endpoint has no node for its clients: {why}")));
    }
    reasons
}

/// Why applications should not use this node, whatever its peers do.
pub(crate) fn unusable(daemon: &Daemon) -> Option<String> {
    let shared = &daemon.shared;
    let drained = *daemon.membership.drained().borrow();
    let trouble = shared.server.trouble.lock().expect(UNPOISONED).clone();
    let phase = reasons(&shared.server.phase(), 0, 0)
        .pop()
        .map(|phase| trouble.unwrap_or(phase));
    let reason = shared
        .joining
        .progress()
        .line()
        .or(phase)
        .or_else(|| daemon.membership.lacks())
        .or_else(|| daemon.membership.awaits_defaults())
        .or_else(|| daemon.sequences.not_ready())
        .or_else(|| daemon.schema.not_ready());
    reason.or_else(|| drained.then(|| format!("{} is drained", shared.me.node)))
}

fn reasons(phase: &Phase, linked: usize, configured: usize) -> Vec<String> {
    let mut reasons = Vec::new();
    match phase {
        Phase::Starting => reasons.push("starting: this node has not caught up with its own WAL yet".to_owned()),
        Phase::Copying => reasons.push("copying tables from a peer".to_owned()),
        Phase::Stopped(why) => reasons.push(format!("stopped: {why}")),
        Phase::Streaming => {}
    }
    if linked < configured {
        reasons.push(format!("{linked} of {configured} configured peers are linked"));
    }
    reasons
}

#[cfg(test)]
mod tests;
