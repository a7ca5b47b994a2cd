//! `table shard`, `table reference` and `table unshard`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use anyhow::ensure;
use clap::Args;
use serde_json::json;
use synapse_bin_console::columns::{row, table};
use synapse_bin_console::{Output, explain};
use synapse_engine_admin::change_all_cells;
use synapse_engine_node::Dsn;
use synapse_shard_tables::{Kind, Plan, TableKind};

use super::{SCAN_TIMEOUT, shards};
use crate::api::{Reach, read};
use crate::exit::{Exit, Failure};

/// Tables that get a new kind.
#[derive(Args)]
pub(crate) struct Tables {
    /// The tables, with or without their schemas
    #[arg(value_name = "TABLE", required = true)]
    names: Vec<String>,
    #[command(flatten)]
    change: Change,
}

/// Whether a plan is carried out, and by whom.
#[derive(Args)]
struct Change {
    /// Make the change on all nodes
    #[arg(long)]
    confirm: bool,
    /// With several cells: the tables' owner, at an endpoint [default: that of --config, as $PGUSER or postgres]
    #[arg(long, env = "SYNAPSE_DSN", hide_env_values = true)]
    dsn: Option<String>,
}

#[derive(Args)]
pub(crate) struct Sharding {
    /// The tables, with or without their schemas. Without any, --by proposes a kind for every table
    #[arg(value_name = "TABLE", required_unless_present = "by")]
    names: Vec<String>,
    #[command(flatten)]
    change: Change,
    /// The shard key. A table that has it under another name is given as TABLE:COLUMN
    #[arg(long, value_name = "COLUMN")]
    by: Option<String>,
    /// The column is a foreign key to a sharded table, and each row lies with its parent
    #[arg(long, requires = "names")]
    child: bool,
    /// Accept unique and exclusion constraints that hold in each cell only: all, or these of a single table
    #[arg(long, value_name = "KEY", num_args = 0.., require_equals = true, value_delimiter = ',', requires = "names")]
    per_cell: Option<Vec<String>>,
    /// The names are schemas. Each is a tenant, whose present and future tables share one shard
    #[arg(long, conflicts_with_all = ["by", "child", "per_cell"])]
    by_schema: bool,
}

impl Sharding {
    pub(crate) async fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        if self.by_schema {
            let (names, change) = (self.names, self.change);
            return Tables { names, change }.make(Kind::Sharded, true, reach, output).await;
        } else if self.names.is_empty() {
            return self.change.make(json!({ "by": self.by }), reach, output).await;
        }
        let sharded = |name: &String| {
            let (table, key) = name
                .rsplit_once(':')
                .or(self.by.as_deref().map(|by| (name.as_str(), by)))
                .ok_or_else(|| {
                    Failure::new(Exit::Usage, format!("table {name:?} has no shard key"))
                        .hint("add --by COLUMN, or name it as TABLE:COLUMN")
                })?;
            Ok(TableKind {
                shard_key: (!self.child).then(|| key.to_owned()),
                follows: self.child.then(|| key.to_owned()),
                per_cell: self.per_cell.as_ref().is_some_and(Vec::is_empty),
                keys_per_cell: self.per_cell.clone().unwrap_or_default(),
                ..TableKind::of(table, Kind::Sharded)
            })
        };
        let tables: Vec<_> = self.names.iter().map(sharded).collect::<Result<_, Failure>>()?;
        self.change.make(json!({ "tables": tables }), reach, output).await
    }
}

impl Tables {
    pub(crate) async fn make(
        &self,
        kind: Kind,
        by_schema: bool,
        reach: &Reach,
        output: Output,
    ) -> anyhow::Result<Exit> {
        let of_name = |table: &String| TableKind {
            by_schema,
            ..TableKind::of(table, kind)
        };
        let tables = Vec::from_iter(self.names.iter().map(of_name));
        self.change.make(json!({ "tables": tables }), reach, output).await
    }
}

impl Change {
    async fn make(&self, mut request: serde_json::Value, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        request["confirm"] = self.confirm.into();
        let mut body = String::new();
        reach
            .changing("/v1/tables/kind", &request)?
            .follow(SCAN_TIMEOUT, |line| {
                body.push_str(&line);
                true
            })?;
        let mut plan: Plan = read(&body)?;
        if let Some(statements) = &plan.statements {
            // The daemon cannot run them, and says so. This command can.
            plan.obstacles.retain(|it| !it.hint.ends_with(statements));
            if self.confirm && plan.obstacles.is_empty() {
                let changed = change_all_cells(&self.endpoint(reach)?, statements).await;
                changed.map_err(|error| Failure::new(Exit::No, explain(&error)))?;
                plan.done = true;
            }
            body = serde_json::to_string(&plan)?;
        }
        output.pass(&body, || text(&plan))?;
        let obstacles = plan.obstacles.len();
        ensure!(
            plan.done && obstacles == 0,
            Failure::not_done("nothing was changed", obstacles)
        );
        Ok(Exit::Done)
    }

    fn endpoint(&self, reach: &Reach) -> anyhow::Result<Dsn> {
        let usage = |what: String| Failure::new(Exit::Usage, what);
        // The error of clap would repeat a password.
        if let Some(dsn) = &self.dsn {
            return Ok(dsn.parse().map_err(|error| usage(format!("--dsn: {error}")))?);
        }
        let own = reach
            .config()?
            .and_then(|it| Some((it.endpoint?.listen?, it.postgres.dsn)));
        let (address, server) =
            own.ok_or_else(|| usage("with several cells this needs an endpoint".to_owned()).hint("name one in --dsn"))?;
        let host = match address.ip() {
            ip if !ip.is_unspecified() => ip,
            IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        };
        let user = std::env::var_os("PGUSER").map_or("user=postgres", |_| "");
        let dsn: Dsn = format!("host={host} port={} {user}", address.port()).parse()?;
        Ok(dsn.with_database(server.database()))
    }
}

fn text(plan: &Plan) -> String {
    let what = if plan.tables.iter().all(|it| it.by_schema) {
        "SCHEMA"
    } else {
        "TABLE"
    };
    let state = if plan.done { "IS NOW" } else { "WOULD BE" };
    let rows = plan.tables.iter().map(|it| row([&it.table, &it.to_string()]));
    let reasons = plan.reasons.iter().map(|(name, why)| {
        let new = plan.tables.iter().find(|it| it.table == *name);
        row([name, &new.map_or("unchanged".to_owned(), ToString::to_string), why])
    });
    let mut parts = vec![match plan.reasons.is_empty() {
        true => table([what, state], rows),
        false => table([what, state, "BECAUSE"], reasons),
    }];
    if plan.tables.iter().any(|it| it.kind == Kind::Sharded) {
        parts.push(shards(&plan.sizes, false));
        let notes = plan
            .checked_foreign_keys
            .iter()
            .map(|key| format!("note: foreign key {key} lacks the shard key, so a trigger checks that each new row refers to one of its own tenant\n"));
        let keys = plan.checked_unique_keys.iter();
        let keys = keys.map(|key| {
            format!("note: unique key {key} lacks the shard key, so each new value is looked for in all cells\n")
        });
        let order = plan.shared_sequences.first().map(|name| {
            format!(
                "note: the ids of two tenants follow time only within a second; for exact order: \
                 COMMENT ON SEQUENCE {name} IS 'synapse: exact order'\n"
            )
        });
        let ranges = plan.ranged_sequences.iter().map(|name| {
            format!(
                "note: sequence {name} has a CACHE, cycles or descends, so its numbers will be huge outside of main\n"
            )
        });
        let triggers = plan.triggers_that_see_parts.iter().map(|name| {
            format!(
                "note: for a statement over several cells, trigger {name} gets the current_query() and statement_timestamp() \
                 of its cell's part; use a setting and synapse.now() instead\n"
            )
        });
        parts.push(notes.chain(keys).chain(order).chain(ranges).chain(triggers).collect());
        let refused = plan.refused_code.iter();
        parts.push(
            refused
                .map(|it| format!("warning: with shards in other cells, this is refused: {it}\n"))
                .collect(),
        );
    }
    let obstacles = plan
        .obstacles
        .iter()
        .map(|it| format!("obstacle: {}\n  hint: {}\n", it.why, it.hint));
    parts.push(obstacles.collect());
    parts.retain(|part| !part.is_empty());
    parts.join("\n")
}
