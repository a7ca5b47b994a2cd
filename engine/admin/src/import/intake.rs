//! The plan of an import, and its beginning. Looking changes nothing.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use synapse_bin_console::narrate;
use synapse_engine_context::computing::Computing;
use synapse_engine_context::config::Config;
use synapse_engine_context::config::endpoint::Writes;
use synapse_engine_context::outline::Database;
use synapse_engine_context::sql;
use synapse_engine_setup::Finding;
use synapse_wal_client::Dsn;
use tokio_postgres::Client;

use super::roles::{Passwords, Roles};
use super::running::{Gate, Stage};
use super::schema::{self, Schema};
use super::source::{Source, TABLES};
use super::{copy, exclude_others, merging, named, sequences};
use crate::server::{ROLE, Server};
use crate::{Origin, Plan, Provision, Wanted};

const VERSION: &str = "SELECT current_setting('server_version_num')::oid";
/// Citus has this view. Its reference tables are on all nodes.
const SHARDED: &str = "SELECT table_name::text, CASE citus_table_type \
    WHEN 'reference' THEN format('SELECT synapse.reference_table(%L);', table_name) \
    ELSE format('SELECT synapse.shard_table(%L, %L);', table_name, distribution_column) END, citus_table_type = 'reference' \
    FROM public.citus_tables JOIN pg_class c ON c.oid = table_name \
    WHERE citus_table_type IN ('reference', 'distributed') AND NOT relispartition ORDER BY 3 DESC, 1";

/// What an operator says of the servers that have the rows.
#[derive(Debug)]
pub struct Sources {
    /// At least one. All have the same schema, and the first gives the roles.
    pub dsns: Vec<Dsn>,
    /// The file with the roles' passwords.
    pub passwords: Option<PathBuf>,
    /// The tables that each of several sources has in full.
    pub same: Vec<String>,
}

/// An import that is to begin, or to go on after an interruption.
pub struct Intake {
    /// What [`Self::apply`] would do.
    pub plan: Plan,
    wanted: Wanted,
    sources: Vec<Source>,
    /// `None` once the new database has it.
    schema: Option<Schema>,
}

impl Intake {
    /// # Errors
    /// If a server cannot be asked, or an option is wrong. All else is in the plan.
    pub async fn look(mut wanted: Wanted, from: Sources) -> anyhow::Result<Intake> {
        let name = from.dsns.first().context("an import needs a source")?.database();
        wanted.admin = wanted.admin.with_database(name);
        let server = Server::read(&wanted.admin, name, ROLE).await?;
        let gate = match server.database {
            Some(_) => Gate::read(&server.client).await?,
            None => None,
        };
        let provision = Provision::look(wanted.clone(), &Origin::Imported).await?;
        let has_writer = provision.config.endpoint.is_some_and(|it| it.writes == Writes::One);
        let mut it = Intake {
            plan: provision.plan,
            wanted,
            sources: Vec::new(),
            schema: None,
        };
        let left = match gate.as_ref().map(|it| it.stage) {
            Some(Stage::Cancelled) => Some(format!("the import into {name} was cancelled")),
            None if server.has_tables || server.is_node => {
                Some(format!("the database {name} is in use on the new server"))
            }
            Some(Stage::Following | Stage::Switched) => return Ok(it),
            Some(Stage::Copying) | None => None,
        };
        if let Some(left) = left {
            it.unmet(format!(
                "{left}; hint: drop it to begin again, or start its node without `adopt --from`"
            ));
            return Ok(it);
        } else if !has_writer {
            it.unmet("applications switch to an endpoint with one writer; hint: add [endpoint] without `writes`, and change that afterwards".to_owned());
        }
        for (number, dsn) in (1..).zip(&from.dsns) {
            let source = Source::connect(number, dsn.clone()).await?;
            it.judge_source(&source, &server.client, gate.as_ref()).await?;
            it.sources.push(source);
        }
        match gate {
            Some(gate) => ensure!(
                gate.sources == from.dsns.len(),
                "this import has begun with {} sources; hint: name the same, in the same order",
                gate.sources
            ),
            None => it.schema = Some(it.judge_schema(&server, from).await?),
        }
        it.list_steps(&server);
        Ok(it)
    }

    fn unmet(&mut self, what: String) {
        self.plan.findings.push(Finding::unmet(what));
    }

    async fn judge_source(&mut self, source: &Source, target: &Client, gate: Option<&Gate>) -> anyhow::Result<()> {
        let (theirs, ours) = (major(&source.client).await?, major(target).await?);
        if !(14..=ours).contains(&theirs) {
            self.unmet(format!("{source} has PostgreSQL {theirs}, and the new server has {ours}; hint: a source needs 14 or later, and the new server at least its version"));
            return Ok(());
        }
        let list = async |sql| anyhow::Ok(target.query_one(sql, &[]).await?.get::<_, Vec<String>>(0));
        let superusers = list("SELECT array_agg(rolname::text) FROM pg_roles WHERE rolsuper").await?;
        let obstacles = include_str!("obstacles.sql").replace("{tables}", TABLES);
        let obstacles = obstacles.replace("{sequences}", sequences::ALL);
        for row in source.client.query(&obstacles, &[&superusers]).await? {
            let (what, hint, names): (&str, &str, Vec<String>) = (row.get(1), row.get(2), row.get(3));
            let names = Some(named(&names))
                .filter(|it| !it.is_empty())
                .map(|it| format!(": {it}"));
            let text = format!("{source}: {what}{}; hint: {hint}", names.unwrap_or_default());
            let finding = if row.get(0) { Finding::unmet } else { Finding::warning };
            self.plan.findings.push(finding(text));
        }
        let hashed = source.names(&synapse_engine_setup::hashed_enums()).await?;
        if !hashed.is_empty() {
            self.unmet(format!("{source}: another server has another hash of an enum, so it cannot take the partitions of {}; hint: partition them by list", named(&hashed)));
        }
        let unfit = synapse_engine_setup::unfit_extensions();
        let unfit = format!("SELECT sentence FROM ({unfit}) AS it WHERE NOT is_of_server");
        for sentence in source.names(&unfit).await? {
            self.unmet(format!("{source} has {sentence}"));
        }
        let available = list("SELECT array_agg(name::text) FROM pg_available_extensions").await?;
        let mut missing = source
            .names("SELECT extname::text FROM pg_extension ORDER BY 1")
            .await?;
        // A node of Citus copies the rows of all nodes, and streams only its own.
        if missing.iter().any(|it| it == "citus") {
            self.unmet(format!("{source} runs Citus, whose nodes cannot be subscribed to like plain servers; hint: follow \"From Citus\" in the manual"));
        }
        missing.retain(|it| !available.contains(it) && it != "citus");
        if !missing.is_empty() {
            self.unmet(format!("the new server lacks these extensions of {source}: {}; hint: install their files on all nodes, or drop them on the source", named(&missing)));
        }
        let claim = source.claimed_by().await?;
        if claim.is_some() && claim != gate.map(|it| (it.id.clone(), source.number)) {
            self.unmet(format!("{source} belongs to another import, or has had another place among --from; hint: `synapsectl import cancel --from DSN` frees it"));
        }
        Ok(())
    }

    async fn judge_schema(&mut self, server: &Server, from: Sources) -> anyhow::Result<Schema> {
        let (first, mut findings) = (&self.sources[0], Vec::new());
        let passwords = from.passwords.as_deref().map(Passwords::read).transpose()?;
        let mut roles = Roles::look(first, &server.client, passwords.unwrap_or_default()).await?;
        findings.append(&mut roles.findings);
        let database = Database::read(&first.client, &server.name).await?;
        let database = database.context("the source's database has another name now")?;
        findings.extend(server.database.as_ref().and_then(|own| misfit(own, &database)));
        findings.extend(other_defaults(&self.wanted.admin, &first.dsn).await?);
        let facts = schema::facts_of_all(&self.sources, &mut findings).await?;
        let pg_dump = schema::pg_dump(major(&server.client).await?, &mut findings);
        let workers = "SELECT current_setting('max_logical_replication_workers')::oid";
        if server.client.query_one(workers, &[]).await?.get::<_, u32>(0) as usize <= self.sources.len() {
            findings.push(Finding::unmet("the new server has too few workers; hint: set max_logical_replication_workers above the number of sources, raise max_worker_processes as much, and restart it"));
        }
        let mut same = Vec::new();
        let leaves = format!(
            "SELECT name FROM ({TABLES}) AS t WHERE to_regclass($1) IN (SELECT t.oid UNION SELECT pg_partition_ancestors(t.oid))"
        );
        let mut wanted = from.same;
        if sql::has_table(&first.client, "public.citus_tables").await? {
            for row in first.client.query(SHARDED, &[]).await? {
                self.plan.afterwards.push(row.get(1));
                wanted.extend(row.get::<_, bool>(2).then(|| row.get(0)));
            }
        }
        for table in wanted {
            let table = if table.contains('.') {
                table
            } else {
                format!("public.{table}")
            };
            let rows = first.client.query(&leaves, &[&table]).await?;
            ensure!(!rows.is_empty(), "--same: {first} has no table {table}");
            same.extend(rows.iter().map(|row| row.get(0)));
        }
        findings.extend(
            merging::obstacles(&self.sources, &same)
                .await?
                .into_iter()
                .map(Finding::unmet),
        );
        self.plan.findings.append(&mut findings);
        Ok(Schema {
            create: server.database.is_none().then(|| crate::look::create(&database)),
            roles: roles.statements,
            pg_dump,
            facts,
            same,
        })
    }

    fn list_steps(&mut self, server: &Server) {
        let mut steps = Vec::new();
        if let Some(schema) = &self.schema {
            steps.extend(schema.create.clone());
            steps.push(format!(
                "copy the roles and the schema of {} into {}",
                self.sources[0], server.name
            ));
        }
        steps.append(&mut self.plan.steps);
        for source in &self.sources {
            steps.push(format!("on {source}: create the schema and the publication synapse_import, a replication slot, and a trigger on each table"));
        }
        if self.sources.len() > 1 {
            steps.push("refuse TRUNCATE on the sources, because it would remove the rows of all".to_owned());
        }
        steps.push(
            "copy the rows, and follow their changes. The endpoints stay closed until `synapsectl import switch`"
                .to_owned(),
        );
        self.plan.steps = steps;
        self.plan.findings.sort_by_key(|it| std::cmp::Reverse(it.level));
    }

    /// Returns when the first copy is complete. With `wait` it waits for the server's restart before that.
    ///
    /// # Errors
    /// If the plan has obstacles, or a step fails. The command can then be run again.
    pub async fn apply(self, wait: bool) -> anyhow::Result<Config> {
        ensure!(
            self.plan.obstacles() == 0,
            "nothing was changed, because of the obstacles above"
        );
        let admin = self.wanted.admin.clone();
        if let Some(schema) = self.schema {
            narrate("copies the roles and the schema");
            schema.load(&admin, &self.sources).await?;
        }
        // Only now does it see the tables. No source has been changed so far.
        let provision = Provision::look(self.wanted, &Origin::Imported).await?;
        let is_new = |it: &&Finding| !self.plan.findings.contains(it);
        let found = Plan {
            findings: provision.plan.findings.iter().filter(is_new).cloned().collect(),
            ..Plan::default()
        };
        if !found.findings.is_empty() {
            narrate(found.to_string().trim_end());
        }
        let config = provision.apply(wait).await?;
        if !self.sources.is_empty() {
            let target = crate::server::connect(&admin).await?;
            exclude_others(&target).await?;
            copy::run(&target, &self.sources).await?;
        }
        Ok(config)
    }
}

async fn major(client: &Client) -> anyhow::Result<u32> {
    Ok(client.query_one(VERSION, &[]).await?.get::<_, u32>(0) / 10_000)
}

/// A provider's parameter group is in no dump.
async fn other_defaults(admin: &Dsn, source: &Dsn) -> anyhow::Result<Option<Finding>> {
    let ours = Computing::read(&admin.clone().with_database("postgres")).await?;
    let theirs = ours.defaults_from(&Computing::read(source).await?);
    let theirs = Vec::from_iter(theirs.iter().map(|(name, value)| format!("{name} = '{value}'")));
    Ok((!theirs.is_empty()).then(|| {
        Finding::warning(format!(
            "the source has other defaults than the new server, so results can differ: {}; hint: set them on all new servers",
            theirs.join(", ")
        ))
    }))
}

/// An operator may have made the database with another collation on purpose, for one that this machine lacks.
fn misfit(own: &Database, source: &Database) -> Option<Finding> {
    let says = |what: &str, ours: &str, theirs: &str| {
        format!(
            "the database {} has the {what} {ours} on the new server, and {theirs} on the source; hint: drop it, and let this command create it",
            own.name
        )
    };
    let (ours, theirs) = (own.collation(), source.collation());
    match own.encoding == source.encoding {
        true => (ours != theirs).then(|| Finding::warning(says("collation", &ours, &theirs))),
        false => Some(Finding::unmet(says("encoding", &own.encoding, &source.encoding))),
    }
}
