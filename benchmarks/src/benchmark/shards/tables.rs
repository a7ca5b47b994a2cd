//! The tables of a system, and their first rows.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;

use super::layout::{Shape, share};
use super::system::System;
use crate::run::say;
use crate::sql;

/// A table, and the column by which it is sharded in a system with shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Table {
    name: &'static str,
    columns: &'static str,
    key: &'static str,
}

pub(super) const ACCOUNTS: Table = Table {
    name: "accounts",
    columns: "id int PRIMARY KEY, balance int NOT NULL, filler char(84) NOT NULL",
    key: "id",
};
/// One row for each write by key.
pub(super) const HISTORY: Table = Table {
    name: "history",
    columns: "account int NOT NULL, delta int, id bigserial PRIMARY KEY",
    key: "account",
};
/// Takes the rows of a measured `COPY`.
pub(super) const LOADED: Table = Table {
    name: "loaded",
    ..ACCOUNTS
};
/// Its shard key is drawn from a sequence.
pub(super) const ORDERS: Table = Table {
    name: "orders",
    columns: "id bigserial PRIMARY KEY, amount int NOT NULL",
    key: "id",
};
/// Its primary key does not tell the cell. The tenant is the id modulo [`TENANTS`].
pub(super) const TICKETS: Table = Table {
    name: "tickets",
    columns: "id bigserial PRIMARY KEY, tenant bigint NOT NULL, title text",
    key: "tenant",
};
/// All cells have to search for a new name.
pub(super) const USERS: Table = Table {
    name: "users",
    columns: "tenant bigint NOT NULL, name bigint NOT NULL, PRIMARY KEY (name)",
    key: "tenant",
};
/// No cell has to.
pub(super) const GUESTS: Table = Table {
    name: "guests",
    columns: "tenant bigint NOT NULL, name bigint NOT NULL, PRIMARY KEY (name, tenant)",
    key: "tenant",
};
pub(super) const TICKET_COUNT: u32 = 30_000;
pub(super) const TENANTS: u32 = 1_000;

/// A commit waits until capture has read its rows, which must take less than the endpoint's `wait-timeout`.
const LOADED_AT_ONCE: u32 = 200_000;
/// Each table takes entries in the server's lock table until its transaction ends.
const TABLES_AT_ONCE: u32 = 100;
/// Nodes that have just been restarted may refuse schema changes and moves for a moment.
const ATTEMPTS_MAX: u32 = 10;
const ATTEMPT_EVERY: Duration = Duration::from_secs(1);

/// Rows in a file, as `COPY` reads them.
#[derive(Debug)]
pub(super) struct Rows {
    file: PathBuf,
    count: u32,
}

/// Creates the tables, gives each cell its shards while they are empty, and loads the rows.
pub(super) async fn fill(system: &System<'_>, tables: &[Table]) -> anyhow::Result<()> {
    let create = |table: &Table| format!("CREATE TABLE {} ({})", table.name, table.columns);
    for statement in tables.iter().map(create) {
        patiently(async || sql::run(&system.connect().await?, &[&statement]).await).await?;
    }
    if let Shape::Sharded { serving, .. } = system.layout.shape {
        shard(system, tables, serving).await?;
    }
    for ids in batches(system.layout.accounts, LOADED_AT_ONCE) {
        Rows::of_accounts(system, ids)?.copy_into(system, ACCOUNTS).await?;
    }
    if tables.contains(&TICKETS) {
        let ticket = |id| format!("{id}\t{}\tticket {id}\n", id % TENANTS);
        Rows::write(system, 1..=TICKET_COUNT, ticket)?
            .copy_into(system, TICKETS)
            .await?;
    }
    system.run_in_cells("VACUUM (ANALYZE)").await?;
    system.settle().await
}

/// Each schema change checks all sharded tables, and a move locks them all. So the spare tables are created first, and
/// sharded last.
async fn shard(system: &System<'_>, tables: &[Table], serving: usize) -> anyhow::Result<()> {
    let (client, spare) = (
        system.connect().await?,
        batches(system.layout.spare_tables, TABLES_AT_ONCE),
    );
    for numbers in spare.clone() {
        let create = |number| format!("CREATE TABLE spare_{number} (id int PRIMARY KEY, amount int);");
        let created = client.batch_execute(&String::from_iter(numbers.map(create))).await;
        created.context("cannot create the spare tables")?;
    }
    let call = |table: &Table| format!("synapse.shard_table('{}', '{}')", table.name, table.key);
    let calls = Vec::from_iter(tables.iter().map(call)).join(", ");
    sql::run(&client, &[format!("SELECT {calls}")]).await?;
    for cell in 1..serving {
        patiently(async || system.move_shards(&share(cell, serving), cell).await).await?;
    }
    sql::run(&client, &Vec::from_iter(spare.map(shard_spare))).await
}

/// The call that `synapsectl table shard` makes for several tables. `synapse.shard_table` would check all sharded
/// tables once for each. A `DO` block reaches all cells.
fn shard_spare(numbers: RangeInclusive<u32>) -> String {
    format!(
        "DO $$ BEGIN PERFORM synapse.change_kinds((SELECT jsonb_agg(jsonb_build_object(\
         'table', 'public.spare_' || n, 'kind', 'sharded', 'shard_key', 'id', 'per_cell', false)) \
         FROM generate_series({}, {}) AS n)); END $$",
        numbers.start(),
        numbers.end()
    )
}

/// The numbers from 1 to `count`, in ranges of at most `size`.
fn batches(count: u32, size: u32) -> impl Iterator<Item = RangeInclusive<u32>> + Clone {
    (0..count.div_ceil(size)).map(move |batch| batch * size + 1..=count.min((batch + 1) * size))
}

async fn patiently(step: impl AsyncFn() -> anyhow::Result<()>) -> anyhow::Result<()> {
    for _ in 1..ATTEMPTS_MAX {
        match step().await {
            Ok(()) => return Ok(()),
            Err(error) => say(&format!("    trying again: {error:#}")),
        }
        tokio::time::sleep(ATTEMPT_EVERY).await;
    }
    step().await
}

impl Rows {
    /// Accounts with these keys, and without a balance.
    pub(super) fn of_accounts(system: &System<'_>, ids: RangeInclusive<u32>) -> anyhow::Result<Rows> {
        Rows::write(system, ids, |id| format!("{id}\t0\t{:84}\n", ""))
    }

    /// Replaces the file of this system's earlier rows.
    fn write(system: &System<'_>, ids: RangeInclusive<u32>, line: impl Fn(u32) -> String) -> anyhow::Result<Rows> {
        let (file, count) = (system.files()?.join("rows.tsv"), ids.end() + 1 - ids.start());
        let written = std::fs::write(&file, String::from_iter(ids.map(line)));
        written.with_context(|| format!("cannot write {}", file.display()))?;
        Ok(Rows { file, count })
    }

    /// Loads them with one `COPY` of an application, and returns how long that took.
    pub(super) async fn copy_into(&self, system: &System<'_>, table: Table) -> anyhow::Result<Duration> {
        let copy = format!("\\copy {} FROM '{}'", table.name, self.file.display());
        let name = format!("shards-{}-copy-{}", system.label, table.name);
        let mut psql = system.psql(system.cells[0].clients, &copy);
        let ran = system.session.raw.run(&name, &mut psql).await?;
        let is_whole = ran.stdout.trim() == format!("COPY {}", self.count);
        anyhow::ensure!(is_whole, "{} rows were sent, and psql says: {}", self.count, ran.stdout);
        Ok(ran.wall)
    }
}

#[cfg(test)]
mod tests;
