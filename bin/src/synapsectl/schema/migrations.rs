//! `schema apply`, `status`, `verify` and `rollback`.

use std::path::PathBuf;

use clap::Args;
use serde_json::json;
use synapse_bin_console::columns::{counted, listed, row, table};
use synapse_bin_console::{Output, narrate};
use synapse_engine_migrate::{Database, Direction, Entry, Error, Migration, Plan, State, Version};

use crate::exit::Exit;
use synapse_bin_console::printable;

const DIR: &str = "migrations";

/// Where the files and the database are.
#[derive(Args)]
pub(crate) struct Migrations {
    /// The directory with files like 0001_orders.up.sql and 0001_orders.down.sql [default: migrations]
    dir: Option<PathBuf>,
    /// Any node, and the role that owns the schema [default: PGHOST, PGUSER and the like]
    #[arg(long, env = "DATABASE_URL", hide_env_values = true)]
    dsn: Option<String>,
}

impl Migrations {
    fn files(&self) -> Result<Vec<Migration>, Error> {
        synapse_engine_migrate::read(self.dir.as_deref().unwrap_or(DIR.as_ref()))
    }

    async fn connect(&self) -> Result<Database, Error> {
        Database::connect(self.dsn.as_deref().unwrap_or_default(), |said| {
            said.lines().for_each(|line| narrate(&printable(line)))
        })
        .await
    }

    pub(super) async fn apply(&self, to: Option<Version>, output: Output) -> anyhow::Result<Exit> {
        let (files, database) = (self.files()?, self.connect().await?);
        let mut applied = database.applied().await?;
        for file in Plan::new(&files, &applied).up(to)? {
            database.statements(&file.up).await?;
        }
        let mut done = Vec::new();
        // Another client may be applying them too.
        while let Some(next) = Plan::new(&files, &applied).up(to)?.first() {
            narrate(&format!("applying {}", title(next)));
            if database.run(next, Direction::Up, &applied).await? {
                done.push(next.version);
            }
            applied = database.applied().await?;
        }
        let text = || {
            format!(
                "applied {}; {} in all",
                counted(done.len() as u64, "migration"),
                applied.len()
            )
        };
        output.print(&json!({ "applied": done }), text)?;
        Ok(Exit::Done)
    }

    pub(super) async fn roll_back(&self, to: Option<Version>, confirm: bool, output: Output) -> anyhow::Result<Exit> {
        let (files, database) = (self.files()?, self.connect().await?);
        let applied = database.applied_anywhere().await?;
        let order = Plan::new(&files, &applied).down(to)?;
        for file in &order {
            database.statements(file.script(Direction::Down)).await?;
        }
        if !confirm && !order.is_empty() {
            let titles = listed(order.iter().copied().map(title));
            let why = format!("this would roll back {titles} on all nodes\nhint: add --confirm");
            return Err(Error::Refused(why).into());
        }
        for (before, file) in order.iter().enumerate() {
            narrate(&format!("rolling back {}", title(file)));
            if !database
                .run(file, Direction::Down, &applied[..applied.len() - before])
                .await?
            {
                let why = "another client has run migrations meanwhile\nhint: look at `synapsectl schema status`";
                return Err(Error::Refused(why.to_owned()).into());
            }
        }
        let done: Vec<Version> = order.iter().map(|file| file.version).collect();
        output.print(&json!({ "rolled_back": done }), || {
            format!("rolled back {}", counted(done.len() as u64, "migration"))
        })?;
        Ok(Exit::Done)
    }

    pub(super) async fn status(&self, output: Output) -> anyhow::Result<Exit> {
        let has_files = self.dir.is_some() || PathBuf::from(DIR).exists();
        let files = if has_files { self.files()? } else { Vec::new() };
        let applied = self.connect().await?.applied().await?;
        let mut entries = Plan::new(&files, &applied).entries();
        if !has_files {
            entries.iter_mut().for_each(|entry| entry.state = State::Applied);
        }
        output.print(&json!({ "migrations": entries }), || list(&entries))?;
        Ok(Exit::Done)
    }

    pub(super) async fn verify(&self, output: Output) -> anyhow::Result<Exit> {
        let (files, database) = (self.files()?, self.connect().await?);
        let applied = database.applied().await?;
        let plan = Plan::new(&files, &applied);
        let (pending, entries) = (plan.up(None), plan.entries());
        for file in pending.iter().flatten() {
            database.statements(&file.up).await?;
        }
        let problem = pending.as_ref().err().map(Error::to_string);
        let text = || match &pending {
            Ok(pending) => format!("verified: {} applied, {} pending", applied.len(), pending.len()),
            Err(error) => format!("{}{error}", list(&entries)),
        };
        output.print(
            &json!({ "verified": pending.is_ok(), "problem": problem, "migrations": entries }),
            text,
        )?;
        Ok(Exit::of_check(pending.is_ok()))
    }
}

fn title(migration: &Migration) -> String {
    format!("{} ({})", migration.version, printable(&migration.name))
}

fn list(entries: &[Entry<'_>]) -> String {
    let lines = entries.iter().map(|entry| {
        let (version, state) = (entry.version.to_string(), format!("{:?}", entry.state).to_lowercase());
        let [at, on, by] = entry
            .applied
            .map_or([""; 3], |applied| [&applied.at, &applied.on, &applied.by]);
        row([&version, entry.name, &state, at, on, by])
    });
    table(["NUMBER", "NAME", "STATE", "AT", "ON", "BY"], lines)
}
