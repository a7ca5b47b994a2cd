//! Finds out what a server needs to become a node. Nothing is changed.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::Path;

use anyhow::{Context, anyhow, bail};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use rustix::fs::{Access, access};
use synapse_engine_context::config::endpoint::Quorum;
use synapse_engine_context::config::{ArchiveSection, Config};
use synapse_engine_context::outline::Database;
use synapse_engine_context::state::State;
use synapse_engine_identity::Incarnation;
use synapse_engine_node::{Endpoint, folder_of, store_misfit};
use synapse_engine_setup::{Finding, Level, RestartNeeded, SetupOptions};
use toml::Table;

use crate::server::{ROLE, STANDBY, Server};
use crate::{Origin, Plan, Wanted, draft};

/// Capture, the archive, a backup, and a copy.
const WAL_SENDERS: u32 = 4;

/// A server with its plan.
pub struct Provision {
    /// What [`Self::apply`] would do.
    pub plan: Plan,
    pub(crate) wanted: Wanted,
    pub(crate) server: Server,
    pub(crate) config: Config,
    /// The file to write.
    pub(crate) text: Option<String>,
    /// What comes before the administrator's script.
    pub(crate) statements: Vec<String>,
    /// What comes last, because a session that asks for a synchronous commit waits for the daemon from then on.
    pub(crate) for_quorum: Vec<String>,
    /// Whether the daemon is to fetch roles and schema.
    pub(crate) wants_schema: bool,
    /// The OIDs that the types of that schema need.
    pub(crate) reserved: Vec<u32>,
}

impl Provision {
    /// # Errors
    /// If the server cannot be asked, or the options make no configuration. All else is in the plan.
    pub async fn look(wanted: Wanted, origin: &Origin) -> anyhow::Result<Provision> {
        let present = match std::fs::read_to_string(&wanted.file) {
            Ok(text) if !text.trim().is_empty() => Some((Config::load(&wanted.file)?, text.parse::<Table>()?)),
            Err(error) if error.kind() != ErrorKind::NotFound => {
                bail!("cannot read {}: {error}", wanted.file.display())
            }
            Ok(_) | Err(_) => None,
        };
        let name = match (origin.outline(), &present) {
            (Some(outline), _) => &outline.database.name,
            (None, Some((config, _))) => config.postgres.dsn.database(),
            (None, None) => wanted.admin.database(),
        };
        let role = origin.outline().map_or(ROLE, |it| &it.role);
        let server = Server::read(&wanted.admin, name, role).await?;
        let (mut plan, mut text) = (Plan::default(), None);
        let config = match present {
            Some((config, table)) if server.is_node || !was_set_up(&config)? => {
                plan.findings
                    .extend(contradiction(&wanted, &config, &table).map(Finding::unmet));
                config
            }
            _ if server.is_node => bail!("{} is a node already; hint: name its own file in --config", server.name),
            former => {
                let mut table = draft::draft(&wanted, origin, &server, former.map(|it| it.1))?;
                let config = Config::parse(text.insert(draft::text(&table)));
                table.remove("postgres");
                plan.configuration = Some(table.to_string());
                config.map_err(|why| anyhow!("these options make no configuration: {}", without_dsn(&why)))?
            }
        };
        let mut it = Provision {
            plan,
            wanted,
            server,
            config,
            text,
            statements: Vec::new(),
            for_quorum: Vec::new(),
            wants_schema: false,
            reserved: origin.outline().map(|it| it.low_oids.clone()).unwrap_or_default(),
        };
        it.judge_database(origin).await?;
        it.judge_jobs(origin).await?;
        it.judge_server(origin).await?;
        it.judge_for_cells(origin).await?;
        it.judge_quorum();
        it.judge_machine();
        it.judge_archive().await;
        it.list_steps();
        Ok(it)
    }

    fn unmet(&mut self, what: String) {
        self.plan.findings.push(Finding::unmet(what));
    }

    fn warn(&mut self, what: impl Into<String>) {
        self.plan.findings.push(Finding::warning(what));
    }

    async fn judge_database(&mut self, origin: &Origin) -> anyhow::Result<()> {
        let Server {
            name,
            database,
            has_tables,
            is_node,
            ..
        } = &self.server;
        match (origin, database) {
            (Origin::Own(_), None) => {
                bail!("the server has no database {name}; hint: name yours with dbname in --admin-dsn")
            }
            (Origin::Imported, None) => {}
            (Origin::Own(_) | Origin::Imported, Some(_)) => {
                for row in self.server.client.query(include_str!("database.sql"), &[]).await? {
                    self.warn(row.get::<_, String>(0));
                }
                let unfit = synapse_engine_setup::unfit_extensions();
                for row in self.server.client.query(&unfit, &[]).await? {
                    self.unmet(format!("the database has {}", row.get::<_, &str>(0)));
                }
            }
            (Origin::Member { outline, .. }, None) => {
                self.statements.push(create(&outline.database));
                self.wants_schema = true;
            }
            (Origin::Member { outline, .. }, Some(own)) => {
                self.wants_schema = !has_tables && !is_node;
                let filled = (*has_tables && !is_node && self.config.node.cell.is_main()).then(|| {
                    format!("the database {name} has tables; hint: drop it, or join without --admin-dsn if it has the cluster's tables without rows")
                });
                let misfit = own.misfit(&outline.database).or(filled);
                self.plan.findings.extend(misfit.map(Finding::unmet));
            }
        }
        let others: Vec<String> = self.server.facts.get("other_databases");
        if !others.is_empty() {
            self.warn(format!(
                "other databases of this server are not replicated: {}",
                others.join(", ")
            ));
        }
        Ok(())
    }

    /// A node without the workers of the cluster's extensions would run no jobs as the writer.
    async fn judge_jobs(&mut self, origin: &Origin) -> anyhow::Result<()> {
        let Some(outline) = origin.outline().filter(|_| !self.server.is_node) else {
            return Ok(());
        };
        let own = self.server.client.query_one(synapse_engine_setup::JOB_SETTINGS, &[]);
        let own: Vec<String> = own.await?.get(0);
        let mut lacking = outline.job_settings.clone();
        lacking.retain(|it| !own.contains(it));
        if !lacking.is_empty() {
            self.unmet(format!(
                "to run the cluster's jobs this server needs {}; hint: set that in its postgresql.conf, and restart it",
                lacking.join(", ")
            ));
        }
        Ok(())
    }

    /// A setting that needs a restart is a step, and no obstacle.
    async fn judge_server(&mut self, origin: &Origin) -> anyhow::Result<()> {
        let wanted = SetupOptions {
            wal_senders: if self.server.is_node { 0 } else { WAL_SENDERS },
            ..synapse_engine_context::check::wanted(&self.config, Incarnation(0), 0)?
        };
        for finding in synapse_engine_setup::check(&mut self.server.client, &wanted).await? {
            match (finding.level, finding.restart) {
                (Level::Unmet, RestartNeeded::Restart) => {
                    self.statements.extend(finding.fix);
                    self.plan.restart = true;
                }
                // It is about the tables of another database.
                (Level::Warning, RestartNeeded::No) if self.server.database.is_none() => {}
                _ => self.plan.findings.push(finding),
            }
        }
        if let Some(endpoint) = &self.config.endpoint {
            let finding = synapse_engine_node::hba_finding(&self.server.client, endpoint).await?;
            self.plan.findings.extend(finding);
        }
        let (slots, role): (Vec<String>, _) = (self.server.facts.get("other_slots"), self.config.postgres.dsn.user());
        if self.text.is_some() && matches!(origin, Origin::Member { .. }) && self.server.facts.get("is_role_taken") {
            self.unmet(format!(
                "the cluster's daemons have the role {role}, and this server uses it otherwise; hint: rename that role"
            ));
        }
        if slots.contains(&wanted.slot.to_string()) {
            self.unmet("another cluster on this server has this name; hint: choose one with --cluster".to_owned());
        }
        Ok(())
    }

    /// A commit has to wait for the daemon of its own database, so it waits for those of all.
    fn judge_quorum(&mut self) {
        if self.config.endpoint.as_ref().is_none_or(|it| it.quorum == Quorum::Off) {
            return;
        }
        let names = match self.server.other_clusters() + 1 {
            1 => STANDBY.to_owned(),
            all => format!("FIRST {all} ({})", vec![STANDBY; all].join(", ")),
        };
        let now: String = self.server.facts.get("standbys");
        let foreign = now.replace(STANDBY, "").replace("FIRST", "");
        if foreign.contains(|it: char| it.is_alphabetic() || it == '*') {
            if !now.contains(STANDBY) {
                self.unmet(format!(
                    "synchronous_standby_names is {now}, and quorum commit needs that setting; hint: reset it, or add --set endpoint.quorum=off"
                ));
            }
            return;
        }
        if !["local", "off"].contains(&self.server.facts.get("synchronous_commit")) {
            self.for_quorum
                .push("ALTER SYSTEM SET synchronous_commit = local;".to_owned());
        }
        if now != names {
            self.for_quorum.push(format!(
                "ALTER SYSTEM SET synchronous_standby_names = {};",
                escape_literal(&names)
            ));
        }
        if self.server.other_clusters() > 0 {
            self.warn(
                "another cluster uses this server. Quorum commits of each wait while the daemon of the other is down",
            );
        }
    }

    fn judge_machine(&mut self) {
        let config = self.config.clone();
        let ports = config
            .endpoint
            .iter()
            .flat_map(|it| it.listen.into_iter().chain(it.read_listen));
        for address in ports.chain([config.cluster.listen, config.api.listen]) {
            if let Err(error) = TcpListener::bind(address) {
                self.unmet(format!(
                    "cannot listen on {address}: {error}; hint: stop the daemon that runs there, or choose --host and --base-port"
                ));
            }
        }
        let written = [
            Some(&config.node.data_dir),
            self.text.as_ref().map(|_| &self.wanted.file),
        ];
        let misfits: Vec<_> = written.into_iter().flatten().filter_map(|it| unwritable(it)).collect();
        self.plan.findings.extend(misfits.into_iter().map(Finding::unmet));
        if let Some(Err(error)) = config.endpoint.as_ref().map(Endpoint::check) {
            self.unmet(format!(
                "{error}; hint: copy that file here, or name another with --set"
            ));
        }
        if config.cluster.listen.ip().is_loopback() {
            self.warn("no other machine can reach this node; hint: name its address with --host");
        }
    }

    async fn judge_archive(&mut self) {
        let Some(mut section) = self.config.archive.clone() else {
            return self.warn("nothing is archived, so nothing can be restored; hint: --archive URL");
        };
        // The node's own directory is made later. The one above it shows whether its disk is mounted.
        if section.store.directory().is_some_and(|it| !it.exists()) {
            let shared = folder_of(&section.store.to_string(), self.config.node.name.as_str());
            let store = shared.and_then(|it| it.0.parse().ok()).unwrap_or(section.store);
            section = ArchiveSection { store, ..section };
        }
        let admin = self.wanted.admin.clone().with_database("postgres");
        let misfit = store_misfit(&section, &admin).await;
        self.plan.findings.extend(misfit.map(Finding::unmet));
    }

    fn list_steps(&mut self) {
        let (dsn, file) = (&self.config.postgres.dsn, self.wanted.file.display());
        let steps = &mut self.plan.steps;
        steps.extend(self.statements.iter().cloned());
        steps.push(format!(
            "install the schema synapse in {}, and give the role {} CONNECT and its other rights",
            dsn.database(),
            dsn.user()
        ));
        steps.extend(
            self.wants_schema
                .then(|| "have the daemon copy roles, schema and rows".to_owned()),
        );
        steps.push(match self.text {
            Some(_) => format!("write {file}, with the connection string {dsn} and a new password"),
            None => format!("keep {file} as it is"),
        });
        steps.extend(self.for_quorum.iter().cloned());
        self.plan.findings.sort_by_key(|it| std::cmp::Reverse(it.level));
    }
}

fn was_set_up(config: &Config) -> anyhow::Result<bool> {
    let state = State::load(&config.node.data_dir).context("cannot read the data directory of --config")?;
    Ok(state.is_some_and(|it| it.set_up))
}

/// An option that the file, which stays, does not follow.
fn contradiction(wanted: &Wanted, config: &Config, table: &Table) -> Option<String> {
    let store = config.archive.as_ref().map(|it| it.store.to_string());
    let shared = store.and_then(|it| folder_of(&it, config.node.name.as_str()));
    let same_store = |url: &_| {
        shared
            .as_ref()
            .is_some_and(|it| draft::below(&it.0, "") == draft::below(&ToString::to_string(url), ""))
    };
    let link = config.cluster.listen;
    let options = [
        ("the node's name", wanted.name.is_none_or(|it| it == config.node.name)),
        (
            "--cluster",
            wanted.cluster.as_ref().is_none_or(|it| *it == config.cluster.name),
        ),
        ("--host", wanted.host.is_none_or(|it| it == link.ip())),
        (
            "--base-port",
            wanted.base_port.is_none_or(|it| it.checked_add(1) == Some(link.port())),
        ),
        ("--archive", wanted.archive.as_ref().is_none_or(same_store)),
        (
            "--set",
            wanted.settings.iter().all(|it| it.get(table) == it.value.as_ref()),
        ),
    ];
    let (option, _) = options.into_iter().find(|it| !it.1)?;
    Some(format!(
        "{} differs from {option}; hint: edit the file, or remove it",
        wanted.file.display()
    ))
}

fn unwritable(path: &Path) -> Option<String> {
    let path = std::path::absolute(path).ok()?;
    let error = access(path.ancestors().find(|it| it.exists())?, Access::WRITE_OK).err()?;
    Some(format!(
        "cannot write {}: {error}; hint: give it to the user that runs the daemon, and run this as that user",
        path.display()
    ))
}

/// An error of TOML quotes its line.
fn without_dsn(error: &str) -> String {
    Vec::from_iter(error.lines().filter(|it| !it.contains("dsn = "))).join("\n")
}

pub(crate) fn create(database: &Database) -> String {
    let locale = if database.provider == "icu" {
        "ICU_LOCALE"
    } else {
        "BUILTIN_LOCALE"
    };
    let options = [
        ("ENCODING", Some(&database.encoding)),
        ("LC_COLLATE", Some(&database.collate)),
        ("LC_CTYPE", Some(&database.ctype)),
        // PostgreSQL 14 knows no providers.
        ("LOCALE_PROVIDER", database.locale.as_ref().map(|_| &database.provider)),
        (locale, database.locale.as_ref()),
        ("ICU_RULES", database.rules.as_ref()),
    ];
    let options = options
        .into_iter()
        .filter_map(|(name, value)| Some(format!(" {name} {}", escape_literal(value?))));
    format!(
        "CREATE DATABASE {} TEMPLATE template0{};",
        escape_identifier(&database.name),
        String::from_iter(options)
    )
}
