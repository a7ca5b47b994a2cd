//! `table`: which tables are replicated, and by which rules.

mod restore;

use clap::{ArgGroup, Subcommand};
use serde::Deserialize;
use serde_json::json;
use synapse_engine_node::PolicyChange;
use synapse_shard_tables::{Kind, TableKind};

use crate::api::Reach;
use crate::exit::Exit;
use crate::shard::kinds::{Sharding, Tables};
use synapse_bin_console::Output;
use synapse_bin_console::columns::{aligned, row};

/// List tables, set their conflict policy, shard them, and bring old rows back
#[derive(Subcommand)]
pub(crate) enum Table {
    /// List every table, and why one is not replicated
    List,
    /// Set a table's conflict policy, or its rule for broken foreign keys, on all nodes
    #[command(group = ArgGroup::new("what").args(["policy", "foreign_keys"]).required(true))]
    Set {
        /// The table, with or without its schema
        #[arg(long)]
        table: String,
        /// last-write-wins, first-write-wins or priority(n1,n2), with merge, counter(column), delete-wins or
        /// update-wins; custom(schema.function); error
        #[arg(long)]
        policy: Option<String>,
        /// restore-parent, delete-child or report
        #[arg(long, value_name = "RULE")]
        foreign_keys: Option<String>,
    },
    /// Divide tables into shards by a column or by their schema; without --confirm only print the plan, with every obstacle
    Shard(Sharding),
    /// Keep tables whole in every cell, so that sharded tables may refer to them; without --confirm only print the plan
    Reference(Tables),
    /// Make sharded or reference tables ordinary ones again; without --confirm only print the plan
    Unshard {
        #[command(flatten)]
        tables: Tables,
        /// The names are schemas
        #[arg(long)]
        by_schema: bool,
    },
    Restore(Box<restore::Restore>),
}

#[derive(Deserialize)]
struct Listed {
    table: String,
    replicated: bool,
    key: Vec<String>,
    policy: Option<String>,
    foreign_keys: Option<String>,
    note: Option<String>,
    sharding: Option<TableKind>,
}

impl Table {
    pub(crate) async fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        match self {
            Table::Restore(restore) => restore.run(reach, output).await,
            Table::List => {
                let (tables, body) = reach.ask::<Vec<Listed>>("/v1/tables")?;
                output.pass(&body, || text(&tables))?;
                Ok(Exit::Done)
            }
            Table::Shard(sharding) => sharding.run(reach, output).await,
            Table::Reference(tables) => tables.make(Kind::Reference, false, reach, output).await,
            Table::Unshard { tables, by_schema } => tables.make(Kind::Unsharded, by_schema, reach, output).await,
            Table::Set {
                table,
                policy,
                foreign_keys,
            } => {
                let request = match (policy, foreign_keys) {
                    (Some(policy), _) => json!({ "table": table, "policy": policy }),
                    (None, rule) => json!({ "table": table, "foreign_keys": rule }),
                };
                let (set, body) = reach.change::<PolicyChange>("/v1/tables/policy", &request)?;
                output.pass(&body, || format!("{set}\n"))?;
                Ok(Exit::Done)
            }
        }
    }
}

fn text(tables: &[Listed]) -> String {
    let mut rows = vec![row(["TABLE", "REPLICATED", "KEY", "POLICY", "FOREIGN KEYS", "NOTE"])];
    rows.extend(tables.iter().map(|table| {
        let replicated = if table.replicated { "yes" } else { "no" };
        let key = table.key.join(", ");
        row([
            table.table.as_str(),
            replicated,
            &key,
            table.policy.as_deref().unwrap_or_default(),
            table.foreign_keys.as_deref().unwrap_or_default(),
            table.note.as_deref().unwrap_or_default(),
        ])
    }));
    if tables.iter().any(|table| table.sharding.is_some()) {
        let kinds = tables.iter().map(|it| {
            it.sharding
                .as_ref()
                .map_or("unsharded".to_owned(), TableKind::to_string)
        });
        for (row, kind) in rows.iter_mut().zip(std::iter::once("KIND".to_owned()).chain(kinds)) {
            row.insert(row.len() - 1, kind);
        }
    }
    aligned(&rows)
}
