//! The tables of `SHOW`. Columns have PgBouncer's names where it has the same thing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use synapse_engine_context::config::reload::RELOADED;
use synapse_shard_relay::wire::{FromServer, data_row, put};

use super::{Console, HELP};
use crate::clients::Activity;
use crate::lock;
use crate::metrics::Port;
use crate::node_pools::Access;

/// The names of the columns, with `#` before those that are numbers, and the rows.
type Table = (&'static str, Vec<Vec<String>>);

/// The endpoint times transactions, and not single queries. `requests` is an old name for queries.
const STATS: &str = "database endpoint #total_xact_count #total_query_count #total_received #total_sent #total_xact_time \
    #total_wait_time #total_query_time #total_requests";
const TOTALS: &str = "database endpoint #xact_count #query_count #bytes_received #bytes_sent #xact_time #wait_time #query_time #requests";

macro_rules! row {
    ($($value:expr),* $(,)?) => { vec![$($value.to_string()),*] };
}

#[derive(Default)]
struct Use {
    clients: usize,
    waiting: usize,
    active: usize,
    pinned: usize,
    idle: usize,
    longest_wait: Duration,
}

impl Console<'_> {
    pub(super) fn show(&self, what: &str, out: &mut Vec<u8>) -> Option<()> {
        let (columns, rows) = match what {
            "POOLS" => self.pools(),
            "CLIENTS" => self.clients(),
            "SERVERS" => self.servers(),
            "STATS" => self.stats(&[&[Access::Write], &[Access::Read]]),
            "STATS_TOTALS" => (TOTALS, self.stats(&[&[Access::Write, Access::Read]]).1),
            "DATABASES" => self.databases(),
            "LISTS" => self.lists(),
            "NODES" => self.nodes(),
            "CONFIG" => self.config(),
            "VERSION" => ("version", vec![row![concat!("SynapseDB ", env!("CARGO_PKG_VERSION"))]]),
            "HELP" => ("command", HELP.split(", ").map(|command| row![command]).collect()),
            _ => return None,
        };
        let count = u16::try_from(columns.split(' ').count()).ok()?.to_be_bytes();
        let describe = |column: &str| {
            // `int8` and `text`
            let (name, oid) = column.strip_prefix('#').map_or((column, 25), |name| (name, 20));
            [name.as_bytes(), &[0; 10], &[oid], &[0xff; 6], &[0; 2]].concat()
        };
        let descriptions = Vec::from_iter(columns.split(' ').flat_map(describe));
        put(out, FromServer::RowDescription, &[&count, &descriptions]);
        for row in rows {
            put(out, FromServer::DataRow, &[&data_row(&row)]);
        }
        Some(())
    }

    fn uses(&self) -> BTreeMap<(Access, Arc<str>), Use> {
        let mut pools = BTreeMap::<_, Use>::new();
        for (name, pool) in lock(&self.endpoint.cells)
            .all_pools()
            .iter()
            .flat_map(|node_pools| node_pools.pools())
        {
            pools.entry(name).or_default().idle += pool.idle_pids().len();
        }
        for (client, activity, time) in self.endpoint.clients.all() {
            let usage = pools.entry((client.who.port, client.who.role.clone())).or_default();
            usage.clients += 1;
            match activity {
                Activity::Idle => {}
                Activity::Waiting(_) => {
                    (usage.waiting, usage.longest_wait) = (usage.waiting + 1, usage.longest_wait.max(time))
                }
                Activity::Active { pinned, .. } => {
                    (usage.active, usage.pinned) = (usage.active + 1, usage.pinned + usize::from(pinned))
                }
            }
        }
        pools
    }

    /// PgBouncer's exporters tell rows apart by database and user alone.
    fn database_of(&self, ports: &[Access]) -> String {
        match ports {
            [Access::Read] => format!("{}/reader", self.database),
            _ => self.database.to_owned(),
        }
    }

    fn pools(&self) -> Table {
        let config = self.endpoint.config();
        let rows = self.uses().into_iter().map(|((port, role), usage)| {
            row![
                self.database_of(&[port]),
                role,
                port.name(),
                usage.clients - usage.waiting,
                usage.waiting,
                usage.active,
                usage.pinned,
                usage.idle,
                usage.longest_wait.as_secs(),
                usage.longest_wait.subsec_micros(),
                word(config.pool_of(&role))
            ]
        });
        (
            "database user endpoint #cl_active #cl_waiting #sv_active #sv_pinned #sv_idle #maxwait #maxwait_us pool_mode",
            rows.collect(),
        )
    }

    fn clients(&self) -> Table {
        let rows = self.endpoint.clients.all().into_iter().map(|(client, activity, time)| {
            let who = &client.who;
            row![
                client.id,
                who.role,
                who.port.name(),
                activity.name(),
                time.as_millis(),
                who.address.ip(),
                who.address.port(),
                who.application
            ]
        });
        (
            "#id user endpoint state #state_ms addr #port application_name",
            rows.collect(),
        )
    }

    fn servers(&self) -> Table {
        let mut rows = Vec::new();
        for (client, activity, time) in self.endpoint.clients.all() {
            if let Activity::Active {
                pool: (node, port),
                server,
                ..
            } = activity
            {
                rows.push(row![
                    node,
                    client.who.role,
                    port.name(),
                    activity.name(),
                    server,
                    client.id,
                    time.as_millis(),
                    client.who.application
                ]);
            }
        }
        for node_pools in lock(&self.endpoint.cells).all_pools() {
            for ((port, role), pool) in node_pools.pools() {
                rows.extend(
                    pool.idle_pids()
                        .into_iter()
                        .map(|pid| row![node_pools.origin.node, role, port.name(), "idle", pid, "", 0, ""]),
                );
            }
        }
        (
            "node user endpoint state #remote_pid client #held_ms application_name",
            rows,
        )
    }

    /// One row for each group of ports.
    fn stats(&self, groups: &[&[Access]]) -> Table {
        let rows = groups.iter().map(|ports| {
            let sum = |of: fn(&Port) -> u64| {
                ports
                    .iter()
                    .map(|port| of(self.endpoint.metrics.port(*port)))
                    .sum::<u64>()
            };
            let (queries, time) = (
                sum(|counters| counters.queries.get()),
                sum(|counters| counters.transactions.micros.get()),
            );
            let name = if let [port] = ports { port.name() } else { "both" };
            row![
                self.database_of(ports),
                name,
                sum(|counters| counters.transactions.count()),
                queries,
                sum(|counters| counters.received.get()),
                sum(|counters| counters.sent.get()),
                time,
                sum(|counters| counters.waits.micros.get()),
                time,
                queries
            ]
        });
        (STATS, rows.collect())
    }

    fn databases(&self) -> Table {
        let (config, paused) = (self.endpoint.config(), lock(&self.endpoint.cells).paused);
        let connections: usize = self.uses().values().map(|usage| usage.active + usage.idle).sum();
        (
            "name host #port database force_user #pool_size #reserve_pool pool_mode #max_connections #current_connections #paused #disabled",
            vec![row![
                self.database,
                "",
                0,
                self.database,
                "",
                config.pool_size,
                0,
                word(config.pool),
                config.max_connections.map_or(0, |limit| limit.get()),
                connections,
                u8::from(paused),
                0
            ]],
        )
    }

    fn lists(&self) -> Table {
        let pools = self.uses();
        let sum = |of: fn(&Use) -> usize| pools.values().map(of).sum::<usize>();
        let mut rows = vec![
            row!["databases", 1],
            row!["users", lock(&self.endpoint.users).len()],
            row!["pools", pools.len()],
            row!["used_clients", sum(|usage| usage.clients)],
            row!["used_servers", sum(|usage| usage.active + usage.idle)],
            row!["client_memory_bytes", self.endpoint.memory.used()],
        ];
        // Exporters need these rows. The endpoint keeps no such lists.
        let absent = "free_clients login_clients free_servers dns_names dns_zones dns_queries dns_pending";
        rows.extend(absent.split(' ').map(|list| row![list, 0]));
        ("list #items", rows)
    }

    fn nodes(&self) -> Table {
        let cells = lock(&self.endpoint.cells);
        let nodes = cells
            .all()
            .flat_map(|directory| directory.nodes.iter().map(move |node| (directory, node)));
        let rows = nodes.map(|(directory, (node, known))| {
            let state = if directory.writes(known) {
                "writer"
            } else {
                known.excluded.unwrap_or("reader")
            };
            row![
                node,
                state,
                known.readers(),
                known.report.weight,
                known.contact.address().unwrap_or("local"),
                known.report.unfit.as_deref().unwrap_or_default(),
                known.types.latest().map_or(0, |types| types.0.len())
            ]
        });
        let unreachable = cells
            .unreachable
            .iter()
            .map(|(address, why)| row!["", "unreachable", 0, 0, address, why, 0]);
        (
            "node state #readers #weight address note #types",
            rows.chain(unreachable).collect(),
        )
    }

    fn config(&self) -> Table {
        let config = self.endpoint.config();
        let mut rows = vec![
            row!["paused", lock(&self.endpoint.cells).paused],
            row!["pool", word(config.pool)],
            row!["pool-size", config.pool_size],
            row!["max-connections", config.max_connections.map_or(0, |limit| limit.get())],
            row!["max-clients", config.max_clients],
            row!["wait-timeout", word(config.wait_timeout)],
            row!["writes", word(config.writes)],
            row!["quorum", word(config.quorum)],
            row!["failover-after", word(config.failover_after)],
            row!["split", config.split],
            row!["balance", word(config.balance)],
            row!["max-lag", word(config.max_lag)],
            row!["read-your-writes", config.read_your_writes],
            row!["client-memory", config.client_memory.0],
            row!["gather-limit", config.gather_limit.0],
            row!["catalogue", word(self.endpoint.catalog.freshness())],
            // Exporters know `max-clients` by this name.
            row!["max_client_conn", config.max_clients],
        ];
        for row in &mut rows {
            let is_changeable = RELOADED.contains(&row[0].as_str());
            row.push(if is_changeable { "yes" } else { "no" }.to_owned());
        }
        ("key value changeable", rows)
    }
}

/// A value as the configuration file spells it.
fn word(value: impl std::fmt::Debug) -> String {
    let letter = |(at, letter): (usize, char)| {
        (at > 0 && letter.is_uppercase())
            .then_some('-')
            .into_iter()
            .chain(letter.to_lowercase())
    };
    format!("{value:?}").char_indices().flat_map(letter).collect()
}
