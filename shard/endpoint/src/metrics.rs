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
    pub(crate) deadlocks: Counter,
    // Statements by their route.
    pub(crate) one_cell: Counter,
    pub(crate) ways: [Counter; 3],
    pub(crate) snapshots_repeated: Counter,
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

/// The name of a metric, its kind, what it means, and its samples without the name.
type Family = (&'static str, &'static str, &'static str, Vec<String>);

impl Endpoint {
    /// All its metrics.
    #[must_use]
    pub fn metrics(&self) -> String {
        let text = |(name, kind, help, samples): Family| {
            samples.iter().fold(
                format!("# HELP {name} {help}\n# TYPE {name} {kind}\n"),
                |text, sample| text + name + sample + "\n",
            )
        };
        let families = self.of_ports().into_iter().chain(self.of_all());
        families
            .chain(self.of_state())
            .chain(self.of_cells())
            .chain([self.of_routes()])
            .map(text)
            .collect()
    }

    fn of_state(&self) -> [Family; 2] {
        let cells = lock(&self.cells);
        let placements = cells.map.iter().flat_map(|map| map.placements());
        // Both cells of a move name its shards.
        let moves = placements.filter_map(|placement| placement.moving);
        let moving = moves.fold(ShardSet::EMPTY, |all, (shard_move, _)| all | shard_move.shards);
        [
            (
                names::ENDPOINT_PAUSED,
                "Whether the console has paused it",
                usize::from(cells.paused),
            ),
            (
                names::ENDPOINT_MOVING_SHARDS,
                "Shards that move between cells",
                moving.count(),
            ),
        ]
        .map(|(name, help, value)| (name, "gauge", help, vec![format!(" {value}")]))
    }

    fn of_routes(&self) -> Family {
        let ways = [Strategy::Spread, Strategy::Pushed, Strategy::Gathered]
            .map(|strategy| (strategy.name(), &self.metrics.ways[strategy as usize]));
        let routes = [("one_cell", &self.metrics.one_cell)].into_iter().chain(ways);
        let samples = routes.map(|(route, counter)| format!("{{route=\"{route}\"}} {}", counter.get()));
        (
            names::ENDPOINT_STATEMENTS,
            "counter",
            "Statements by their route, with several cells",
            samples.collect(),
        )
    }

    fn of_cells(&self) -> [Family; 4] {
        let metrics = &self.metrics;
        [
            (
                names::ENDPOINT_REROUTED,
                "Transactions that were repeated to reach their shards",
                &metrics.rerouted,
            ),
            (
                names::ENDPOINT_DISTRIBUTED,
                "Transactions that have written in several cells, and committed",
                &metrics.distributed,
            ),
            (
                names::ENDPOINT_DEADLOCKS,
                "Deadlocks between cells that it has ended",
                &metrics.deadlocks,
            ),
            (
                names::ENDPOINT_SNAPSHOTS_REPEATED,
                "Snapshots of several cells that were taken again, because a commit or a move was under way",
                &metrics.snapshots_repeated,
            ),
        ]
        .map(|(name, help, counter)| (name, "counter", help, vec![format!(" {}", counter.get())]))
    }

    fn of_ports(&self) -> [Family; 6] {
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
        [
            (names::ENDPOINT_CLIENTS, "gauge", "Clients", by_state),
            (names::ENDPOINT_SERVERS, "gauge", "Server connections", servers),
            (names::ENDPOINT_BYTES, "counter", "Bytes from and to clients", bytes),
            (names::ENDPOINT_QUERIES, "counter", "Queries", queries),
            (names::ENDPOINT_TRANSACTION, "histogram", "Time on a server", times),
            (names::ENDPOINT_WAIT, "histogram", "Wait for a server connection", waits),
        ]
    }

    fn of_all(&self) -> [Family; 5] {
        let (metrics, one) = (&self.metrics, |value: u64| vec![format!(" {value}")]);
        let outcomes = [
            ("repeated", &metrics.repeated),
            ("committed", &metrics.committed),
            ("committed_late", &metrics.late),
            ("rolled_back", &metrics.rolled_back),
            ("unknown", &metrics.unknown),
        ];
        let outcomes = outcomes.map(|(outcome, count)| format!("{{outcome=\"{outcome}\"}} {}", count.get()));
        [
            (
                names::ENDPOINT_READY,
                "gauge",
                "Whether a transaction finds a node",
                one(self.not_ready().is_none().into()),
            ),
            (
                names::ENDPOINT_INTERRUPTED,
                "counter",
                "Transactions that lost their server",
                outcomes.into(),
            ),
            (
                names::ENDPOINT_TIMEOUTS,
                "counter",
                "Clients that waited in vain",
                one(metrics.timeouts.get()),
            ),
            (
                names::ENDPOINT_REFUSED,
                "counter",
                "Logins that were refused",
                one(metrics.refused.get()),
            ),
            (
                names::ENDPOINT_PARSED,
                "counter",
                "Texts that the grammar has read",
                one(metrics.parsed.get()),
            ),
        ]
    }
}
