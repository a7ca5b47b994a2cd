//! What an endpoint counts, in Prometheus' text format.

use std::time::Duration;

use synapse_engine_context::telemetry::{self as names, Counter};
use synapse_shard_map::ShardSet;
use synapse_shard_planner::Strategy;

use crate::clients::Activity;
use crate::node_pools::Access;
use crate::{Endpoint, lock};

/// The upper ends of the buckets, in microseconds.
const BOUNDS: [u32; 12] = [
    100, 300, 1_000, 3_000, 10_000, 30_000, 100_000, 300_000, 1_000_000, 3_000_000, 10_000_000, 30_000_000,
];

#[derive(Default)]
pub(crate) struct Histogram {
    buckets: [Counter; BOUNDS.len() + 1],
    pub(crate) micros: Counter,
}

impl Histogram {
    pub(crate) fn observe(&self, time: Duration) {
        if time.is_zero() {
            return self.buckets[0].add(1);
        }
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.buckets[BOUNDS.partition_point(|bound| u64::from(*bound) < micros)].add(1);
        self.micros.add(micros);
    }

    pub(crate) fn count(&self) -> u64 {
        self.buckets.iter().map(Counter::get).sum()
    }

    fn samples(&self, port: &str) -> Vec<String> {
        let (mut samples, mut count) = (Vec::new(), 0);
        for (at, bucket) in self.buckets.iter().enumerate() {
            let bound = BOUNDS
                .get(at)
                .map_or("+Inf".to_owned(), |bound| (f64::from(*bound) / 1e6).to_string());
            count += bucket.get();
            samples.push(format!("_bucket{{{port},le=\"{bound}\"}} {count}"));
        }
        samples.push(format!(
            "_sum{{{port}}} {}",
            Duration::from_micros(self.micros.get()).as_secs_f64()
        ));
        samples.push(format!("_count{{{port}}} {count}"));
        samples
    }
}

#[derive(Default)]
pub(crate) struct Port {
    pub(crate) transactions: Histogram,
    pub(crate) waits: Histogram,
    pub(crate) queries: Counter,
    pub(crate) received: Counter,
    pub(crate) sent: Counter,
}

#[derive(Default)]
pub(crate) struct Metrics {
    ports: [Port; 2],
    pub(crate) parsed: Counter,
    pub(crate) refused: Counter,
    pub(crate) timeouts: Counter,
    pub(crate) rerouted: Counter,
    pub(crate) distributed: Counter,
    pub(crate) distributed_rolled_back: Counter,
    pub(crate) distributed_unknown: Counter,
    pub(crate) deadlocks: Counter,
    // Statements by their route.
    pub(crate) one_cell: Counter,
    pub(crate) ways: [Counter; 3],
    pub(crate) snapshots_repeated: Counter,
    pub(crate) short_queries: Counter,
    // What became of transactions that lost their server.
    pub(crate) repeated: Counter,
    pub(crate) committed: Counter,
    pub(crate) late: Counter,
    pub(crate) rolled_back: Counter,
    pub(crate) unknown: Counter,
}

impl Metrics {
    pub(crate) fn port(&self, port: Access) -> &Port {
        &self.ports[port as usize]
    }
}

impl Activity {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Activity::Idle => "idle",
            Activity::Waiting(_) => "waiting",
            Activity::Active { pinned: true, .. } => "pinned",
            Activity::Active { pinned: false, .. } => "active",
        }
    }
}

/// The text of the metrics so far.
#[derive(Default)]
struct Page(String);

impl Page {
    /// The samples lack the metric's name.
    fn add(&mut self, name: &str, kind: &str, help: &str, samples: impl IntoIterator<Item = String>) {
        self.0 += &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
        self.0
            .extend(samples.into_iter().map(|sample| format!("{name}{sample}\n")));
    }

    fn gauge(&mut self, name: &str, help: &str, value: usize) {
        self.add(name, "gauge", help, [format!(" {value}")]);
    }

    fn counter(&mut self, name: &str, help: &str, counter: &Counter) {
        self.add(name, "counter", help, [format!(" {}", counter.get())]);
    }
}

impl Endpoint {
    /// All its metrics.
    #[must_use]
    pub fn metrics(&self) -> String {
        let mut page = Page::default();
        self.of_ports(&mut page);
        self.of_all(&mut page);
        self.of_cells(&mut page);
        page.0
    }

    fn of_ports(&self, page: &mut Page) {
        let clients = self.clients.all();
        let each = |samples: &dyn Fn(Access, &Port, &str) -> Vec<String>| {
            [Access::Write, Access::Read]
                .map(|port| samples(port, self.metrics.port(port), &format!("port=\"{}\"", port.name())))
                .concat()
        };
        let by_state = each(&|port, _, label| {
            let count = |state| {
                clients
                    .iter()
                    .filter(|(client, activity, _)| client.who.port == port && activity.name() == state)
                    .count()
            };
            ["idle", "waiting", "active", "pinned"]
                .map(|state| format!("{{{label},state=\"{state}\"}} {}", count(state)))
                .into()
        });
        let servers = each(&|port, _, label| vec![format!("{{{label}}} {}", self.server_count(port))]);
        let bytes = each(&|_, counters, label| {
            [("received", &counters.received), ("sent", &counters.sent)]
                .map(|(way, count)| format!("{{{label},direction=\"{way}\"}} {}", count.get()))
                .into()
        });
        let queries = each(&|_, counters, label| vec![format!("{{{label}}} {}", counters.queries.get())]);
        let times = each(&|_, counters, label| counters.transactions.samples(label));
        let waits = each(&|_, counters, label| counters.waits.samples(label));
        page.add(names::ENDPOINT_CLIENTS, "gauge", "Clients", by_state);
        page.add(names::ENDPOINT_SERVERS, "gauge", "Server connections", servers);
        page.add(names::ENDPOINT_BYTES, "counter", "Bytes from and to clients", bytes);
        page.add(names::ENDPOINT_QUERIES, "counter", "Queries", queries);
        page.add(names::ENDPOINT_TRANSACTION, "histogram", "Time on a server", times);
        page.add(names::ENDPOINT_WAIT, "histogram", "Wait for a server connection", waits);
    }

    fn of_all(&self, page: &mut Page) {
        let (metrics, ready) = (&self.metrics, self.not_ready().is_none().into());
        page.gauge(names::ENDPOINT_READY, "Whether a transaction finds a node", ready);
        let outcomes = [
            ("repeated", &metrics.repeated),
            ("committed", &metrics.committed),
            ("committed_late", &metrics.late),
            ("rolled_back", &metrics.rolled_back),
            ("unknown", &metrics.unknown),
        ];
        let outcomes = outcomes.map(|(outcome, count)| format!("{{outcome=\"{outcome}\"}} {}", count.get()));
        page.add(
            names::ENDPOINT_INTERRUPTED,
            "counter",
            "Transactions that lost their server",
            outcomes,
        );
        page.counter(
            names::ENDPOINT_TIMEOUTS,
            "Clients that waited in vain",
            &metrics.timeouts,
        );
        page.counter(names::ENDPOINT_REFUSED, "Logins that were refused", &metrics.refused);
        page.counter(
            names::ENDPOINT_PARSED,
            "Texts that the grammar has read",
            &metrics.parsed,
        );
        let paused = lock(&self.cells).paused.into();
        page.gauge(names::ENDPOINT_PAUSED, "Whether the console has paused it", paused);
    }

    fn of_cells(&self, page: &mut Page) {
        let (metrics, map) = (&self.metrics, lock(&self.cells).map.clone());
        let placements = map.iter().flat_map(|map| map.placements());
        // Both cells of a move name its shards.
        let moves = placements.filter_map(|placement| placement.moving);
        let moving = moves.fold(ShardSet::EMPTY, |all, (shard_move, _)| all | shard_move.shards);
        page.gauge(
            names::ENDPOINT_MOVING_SHARDS,
            "Shards that move between cells",
            moving.count(),
        );
        page.counter(
            names::ENDPOINT_REROUTED,
            "Transactions that were repeated to reach their shards",
            &metrics.rerouted,
        );
        page.counter(
            names::ENDPOINT_DISTRIBUTED,
            "Transactions that have written in several cells, and committed",
            &metrics.distributed,
        );
        let failures = [
            ("rolled_back", &metrics.distributed_rolled_back),
            ("unknown", &metrics.distributed_unknown),
        ];
        page.add(
            names::ENDPOINT_DISTRIBUTED_FAILURES,
            "counter",
            "Commits in several cells that have failed",
            failures.map(|(outcome, count)| format!("{{outcome=\"{outcome}\"}} {}", count.get())),
        );
        page.counter(
            names::ENDPOINT_DEADLOCKS,
            "Deadlocks between cells that it has ended",
            &metrics.deadlocks,
        );
        page.counter(
            names::ENDPOINT_SNAPSHOTS_REPEATED,
            "Snapshots of several cells that were taken again, because a commit or a move was under way",
            &metrics.snapshots_repeated,
        );
        page.counter(
            names::ENDPOINT_SHORT_QUERIES,
            "Queries of several cells that have run without a transaction block",
            &metrics.short_queries,
        );
        let ways = [Strategy::Spread, Strategy::Pushed, Strategy::Gathered]
            .map(|strategy| (strategy.name(), &metrics.ways[strategy as usize]));
        let routes = [("one_cell", &metrics.one_cell)].into_iter().chain(ways);
        let samples = routes.map(|(route, counter)| format!("{{route=\"{route}\"}} {}", counter.get()));
        page.add(
            names::ENDPOINT_STATEMENTS,
            "counter",
            "Statements by their route, with several cells",
            samples,
        );
    }
}
