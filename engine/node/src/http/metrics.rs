//! `/metrics` in Prometheus' text format.

use std::fmt::Write;
use std::sync::Arc;
use std::time::SystemTime;

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use synapse_engine_apply::conflicts::{Class, Conflicts, Counts};
use synapse_engine_context::telemetry::{self, Counters};
use synapse_engine_membership::View;
use synapse_engine_membership::presence::Health;
use synapse_engine_transport::Keys;
use synapse_shard_cells::Overview;
use synapse_shard_endpoint::Endpoint;

use super::Api;
use super::queries::built;
use crate::archive::Archived;
use crate::status::{Certificates, Orphans, PeerState, PeerStatus, Status, seconds_left};

pub(crate) const FORMAT: &str = "text/plain; version=0.0.4; charset=utf-8";

pub(crate) async fn metrics(State(api): State<Arc<Api>>) -> Response {
    let status = built(Arc::clone(&api)).await;
    let daemon = &api.daemon;
    let page = render(
        &status,
        &daemon.shared.counters,
        &daemon.applying.conflicts,
        daemon.endpoint.as_deref(),
    );
    ([(CONTENT_TYPE, FORMAT)], page).into_response()
}

/// All metrics of an endpoint without a server.
pub(super) fn of_standalone(endpoint: &Endpoint, keys: &Keys) -> String {
    let mut page = Page(endpoint.metrics());
    page.certificates(
        &Certificates::of(keys.current().expiry(), SystemTime::now()),
        Some(endpoint),
    );
    page.0
}

/// All metrics of one daemon.
fn render(status: &Status, counters: &Counters, conflicts: &Conflicts, endpoint: Option<&Endpoint>) -> String {
    let mut page = Page(endpoint.map(Endpoint::metrics).unwrap_or_default());
    let peers = || status.peers.iter();
    page.family(telemetry::LAG_BYTES, "gauge", "WAL of a peer that is not applied here");
    for peer in peers() {
        page.sample(telemetry::LAG_BYTES, &[("peer", &peer.node)], peer.lag_bytes);
    }
    page.family(
        telemetry::LAG_SECONDS,
        "gauge",
        "Age of a peer's oldest transaction that is not applied here",
    );
    for peer in peers() {
        page.sample(telemetry::LAG_SECONDS, &[("peer", &peer.node)], peer.lag_seconds);
    }
    page.members(&status.membership);
    page.health(status);
    page.writer(status);
    status.sharding.iter().for_each(|it| page.cells(it));
    page.certificates(&status.certificates, endpoint);
    page.clocks(&status.peers);
    page.family(
        telemetry::APPLIED_TRANSACTIONS,
        "counter",
        "Transactions of an origin that were applied",
    );
    for (origin, count) in counters.applied_by_origin() {
        page.sample(telemetry::APPLIED_TRANSACTIONS, &[("origin", &origin)], count);
    }
    page.family(telemetry::APPLY_ROWS, "counter", "Rows applied, by the path they took");
    let rows = &status.rows;
    let paths = [
        ("guarded", rows.guarded),
        ("exact", rows.exact),
        ("skipped", rows.skipped),
        ("rechecked", rows.rechecked),
    ];
    for (path, count) in paths {
        page.sample(telemetry::APPLY_ROWS, &[("path", path)], count);
    }
    page.conflicts(
        telemetry::CONFLICTS,
        "Conflicts by table, kind and policy",
        conflicts.found(),
    );
    page.conflicts(
        telemetry::CONFLICTS_LEFT_OUT,
        "Conflicts that are not in synapse.conflict_log",
        conflicts.left_out(),
    );
    page.orphans(&status.orphans);
    if let Some(archive) = &status.archive {
        page.archive(archive);
    }
    for (name, kind, help, value) in single(status, counters) {
        page.family(name, kind, help);
        page.sample(name, &[], value);
    }
    page.0
}

/// Metrics of one value each: name, kind, help, value.
fn single(status: &Status, counters: &Counters) -> [(&'static str, &'static str, &'static str, u64); 7] {
    [
        (
            telemetry::CAPTURED_TRANSACTIONS,
            "counter",
            "Transactions captured from this node's own stream",
            counters.captured_transactions.get(),
        ),
        (
            telemetry::APPLY_BATCHES,
            "counter",
            "Transactions of the applier",
            counters.applied_batches.get(),
        ),
        (
            telemetry::APPLY_RETRIES,
            "counter",
            "Attempts of the applier that were rolled back and retried",
            counters.retries.get(),
        ),
        (
            telemetry::JOURNAL_REPAIRED_BLOCKS,
            "counter",
            "Damaged blocks of journals that were repaired",
            counters.repaired_blocks.get(),
        ),
        (
            telemetry::JOURNAL_BYTES,
            "gauge",
            "Journals on disk",
            status.journal_bytes,
        ),
        (
            telemetry::MEMORY_BYTES,
            "gauge",
            "Resident memory of the daemon",
            status.memory_bytes,
        ),
        (
            telemetry::DISPLACED_ROWS,
            "gauge",
            "Rows of synapse.displaced",
            status.displaced,
        ),
    ]
}

/// The text so far.
struct Page(String);

impl Page {
    fn family(&mut self, name: &str, kind: &str, help: &str) {
        self.line(format_args!("# HELP {name} {help}\n# TYPE {name} {kind}"));
    }

    fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl std::fmt::Display) {
        let labels: Vec<String> = labels
            .iter()
            .map(|(name, value)| format!("{name}=\"{}\"", escaped(value)))
            .collect();
        let labels = if labels.is_empty() {
            String::new()
        } else {
            format!("{{{}}}", labels.join(","))
        };
        self.line(format_args!("{name}{labels} {value}"));
    }

    fn certificates(&mut self, certificates: &Certificates, endpoint: Option<&Endpoint>) {
        let name = telemetry::CERTIFICATE_SECONDS;
        self.family(
            name,
            "gauge",
            "How long a certificate is still valid; negative after it has expired",
        );
        let of_clients = endpoint.and_then(Endpoint::expiry);
        let of_clients = of_clients.map(|end| ("endpoint", seconds_left(end, SystemTime::now())));
        for (certificate, left) in certificates.seconds_left.into_iter().chain(of_clients) {
            self.sample(name, &[("certificate", certificate)], left);
        }
        let name = telemetry::CERTIFICATE_WARNING_SECONDS;
        self.family(
            name,
            "gauge",
            "With less time left, a certificate should have been renewed",
        );
        for (certificate, seconds) in certificates.warning_seconds {
            self.sample(name, &[("certificate", certificate)], seconds);
        }
    }

    fn writer(&mut self, status: &Status) {
        let Some(writer) = &status.writer else { return };
        for (name, kind, help, value) in [
            (
                telemetry::WRITER,
                "gauge",
                "Whether this node holds the writer lease",
                u64::from(writer.node == Some(status.node)),
            ),
            (
                telemetry::WRITER_EPOCH,
                "gauge",
                "Grows with each change of the writer",
                writer.epoch,
            ),
            (
                telemetry::QUORUM_DEGRADED,
                "gauge",
                "Whether commits continue without a quorum",
                writer.degraded.into(),
            ),
            (
                telemetry::QUORUM_DEADLOCKS,
                "counter",
                "How often remote_apply was weakened to end a deadlock",
                writer.deadlocks,
            ),
        ] {
            self.family(name, kind, help);
            self.sample(name, &[], value);
        }
    }

    fn cells(
        &mut self,
        Overview {
            cells,
            rebalancing,
            point_failed,
            ..
        }: &Overview,
    ) {
        let counts = || cells.iter().map(|it| (it.name, it.counts()));
        self.family(telemetry::CELL_UP, "gauge", "Whether a cell's writer answers");
        for (cell, counts) in counts() {
            self.sample(
                telemetry::CELL_UP,
                &[("cell", cell.as_str())],
                u8::from(counts.is_some()),
            );
        }
        let known = || counts().filter_map(|(cell, counts)| Some((cell, counts?)));
        self.family(telemetry::CELL_SHARDS, "gauge", "Shards that a cell serves");
        for (cell, (served, _)) in known() {
            self.sample(telemetry::CELL_SHARDS, &[("cell", cell.as_str())], served);
        }
        self.family(
            telemetry::CELL_MOVING_SHARDS,
            "gauge",
            "Shards that a cell sends or gets",
        );
        for (cell, (_, moving)) in known() {
            self.sample(telemetry::CELL_MOVING_SHARDS, &[("cell", cell.as_str())], moving);
        }
        let help = "What a cell has sent in its present or last move";
        self.family(telemetry::CELL_MOVE_SENT_BYTES, "gauge", help);
        for cell in cells.iter().filter(|it| it.error.is_none()) {
            let labels = [("cell", cell.name.as_str())];
            self.sample(telemetry::CELL_MOVE_SENT_BYTES, &labels, cell.progress.bytes);
        }
        let has_failed = rebalancing.as_ref().is_some_and(|it| it.failure.is_some());
        self.family(
            telemetry::REBALANCING_FAILED,
            "gauge",
            "Whether the last attempt to even the cells has failed",
        );
        self.sample(telemetry::REBALANCING_FAILED, &[], u8::from(has_failed));
        let help = "Whether the last restore point of all cells has failed";
        self.family(telemetry::RESTORE_POINT_FAILED, "gauge", help);
        self.sample(telemetry::RESTORE_POINT_FAILED, &[], u8::from(*point_failed));
    }

    fn archive(&mut self, archive: &Archived) {
        let lag = "WAL of the server that the archive does not hold durably";
        let received = "WAL that was received for the archive";
        let gaps = "Gaps in the archived WAL";
        for (name, kind, help, value) in [
            (telemetry::ARCHIVE_LAG_BYTES, "gauge", lag, archive.lag_bytes),
            (
                telemetry::ARCHIVE_RECEIVED_BYTES,
                "counter",
                received,
                archive.received_bytes,
            ),
            (telemetry::ARCHIVE_GAPS, "gauge", gaps, archive.gaps as u64),
        ] {
            self.family(name, kind, help);
            self.sample(name, &[], value);
        }
        self.gauge(
            telemetry::ARCHIVE_SLOT_RETAINED_BYTES,
            "WAL that the server keeps for the archive's slot",
            archive.retained_bytes.unwrap_or(0),
        );
        let backup = &archive.backup;
        self.gauge(
            telemetry::BACKUP_FAILED,
            "Whether the daemon's last base backup failed (1)",
            u8::from(backup.error().is_some()),
        );
        let age = backup
            .age_seconds
            .map_or_else(|| "+Inf".to_owned(), |age| age.to_string());
        self.gauge(
            telemetry::BACKUP_AGE_SECONDS,
            "Age of the newest base backup that can be restored; infinite if none is known",
            age,
        );
    }

    fn gauge(&mut self, name: &str, help: &str, value: impl std::fmt::Display) {
        self.family(name, "gauge", help);
        self.sample(name, &[], value);
    }

    fn health(&mut self, status: &Status) {
        self.gauge(
            telemetry::STREAMING,
            "Whether this node is capturing and applying changes (1)",
            u8::from(status.streaming),
        );
        self.gauge(telemetry::PROBLEMS, "Problems in the status", status.problems.len());
        self.gauge(
            telemetry::JOURNAL_LIMIT_BYTES,
            "The limit of the journals",
            status.journal_limit_bytes,
        );
        self.gauge(
            telemetry::SLOT_RETAINED_BYTES,
            "WAL that the server keeps for the daemon's slot",
            status.slot.retained_bytes,
        );
        self.family(telemetry::LINK_UP, "gauge", "Whether the link from a peer is up (1)");
        for peer in &status.peers {
            self.sample(
                telemetry::LINK_UP,
                &[("peer", &peer.node)],
                u8::from(peer.state != PeerState::Connecting),
            );
        }
    }

    fn members(&mut self, view: &View) {
        let name = telemetry::MEMBER_ALIVE;
        self.family(
            name,
            "gauge",
            "Whether a member is alive (1), as far as this node or others can tell",
        );
        for member in &view.members {
            let alive = u8::from(matches!(member.state, Health::Alive | Health::Suspect));
            self.sample(name, &[("node", &member.node.to_string())], alive);
        }
        if view.agreed {
            let name = telemetry::MAJORITY;
            self.family(
                name,
                "gauge",
                "Whether a majority of the members can decide about the cluster (1)",
            );
            self.sample(name, &[], u8::from(view.leader.is_some()));
        }
    }

    fn clocks(&mut self, peers: &[PeerStatus]) {
        let name = telemetry::CLOCK_SKEW_SECONDS;
        self.family(name, "gauge", "How far this node's clock is ahead of a peer's");
        for peer in peers {
            if let Some(skew) = peer.clock_skew_seconds {
                self.sample(name, &[("peer", &peer.node)], skew);
            }
        }
        let name = telemetry::CLOCK_HELD_SECONDS;
        self.family(
            name,
            "gauge",
            "How long a peer's transactions wait because their time lies too far ahead",
        );
        for peer in peers {
            self.sample(name, &[("peer", &peer.node)], peer.held_seconds.unwrap_or(0.0));
        }
    }

    fn conflicts(&mut self, name: &str, help: &str, counts: Counts) {
        self.family(name, "counter", help);
        for (Class { table, kind, policy }, count) in counts {
            self.sample(name, &[("table", &table), ("kind", kind), ("policy", &policy)], count);
        }
    }

    fn orphans(&mut self, orphans: &Orphans) {
        let help = "Rows with a broken foreign key, by how they were handled";
        self.family(telemetry::ORPHANS, "counter", help);
        let ended = [
            ("restored", orphans.restored),
            ("deleted", orphans.deleted),
            ("left_to_others", orphans.left_to_others),
        ];
        for (outcome, count) in ended {
            self.sample(telemetry::ORPHANS, &[("outcome", outcome)], count);
        }
        let help =
            "Entries of synapse.orphans, by whether they wait, stay by their table's rule, or refer to a displaced row";
        self.family(telemetry::ORPHANS_STANDING, "gauge", help);
        let counts = [
            ("waiting", orphans.waiting),
            ("reported", orphans.reported),
            ("displaced", orphans.displaced),
        ];
        for (state, count) in counts {
            self.sample(telemetry::ORPHANS_STANDING, &[("state", state)], count);
        }
    }

    fn line(&mut self, text: std::fmt::Arguments<'_>) {
        writeln!(self.0, "{text}").expect("writing to a String cannot fail");
    }
}

/// A label's value between its quotes.
fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests;
