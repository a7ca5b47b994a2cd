//! Brings back the first server of a cluster that has lost all nodes, or of one of its cells.

use std::fmt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use postgres_protocol::escape::escape_literal;
use serde::{Deserialize, Serialize};
use synapse_backup_catalog::target::{Moment, Target};
use synapse_backup_restore::{Action, Duties, Options, Plan, shell};
use synapse_bin_console::columns::listed;
use synapse_engine_context::outline::Outline;
use synapse_engine_context::sql::has_table;
use synapse_engine_identity::CellName;
use synapse_engine_node::{
    Config, Introduction, JoinToken, Secret, begin_cluster, fetch_identity, has_identity, restore_cells, restore_hba,
};
use synapse_engine_setup::{Promoted, admin_script, release_restored, role_script, save_restored};
use synapse_shard_cells::commit_stored;
use synapse_wal_client::{Dsn, Endpoint};

use crate::archives::Chosen;
use crate::archiving::still_written;
use crate::meeting::Meeting;
use crate::rejoin::Rejoin;
use crate::server::{ROLE, connect};
use crate::survey::{Overview, Stop, Stops, Survey, Until};
use crate::{Archives, Origin, Setting, Wanted};

/// A file in the data directory, from its restore until the node has its configuration.
const UNFINISHED: &str = "synapse_restore";
const INVITATION_MAX: Duration = Duration::from_secs(60);
const INVITATION_POLL: Duration = Duration::from_millis(500);
const ALONE: &str =
    "SET synchronous_commit = local; SET default_transaction_read_only = off; SET statement_timeout = 0";
/// Those of applications. Their locks keep the old node from being removed.
const PREPARED: &str = "SELECT string_agg(quote_literal(gid), ', ' ORDER BY prepared) FROM pg_prepared_xacts \
    WHERE database = current_database() AND gid NOT LIKE 'synapse part %'";

/// Which cell a command restores.
#[derive(Clone, Debug)]
pub enum Whom {
    /// This one of a new cluster. Other commands restore its other cells.
    Cell(CellName),
    /// The one that this token is for, in the cluster that runs.
    Lost(JoinToken),
}

/// A restore with its plan.
pub struct Recovery {
    archives: Archives,
    chosen: Chosen,
    directory: PathBuf,
    cell: CellName,
    company: Company,
    /// The obstacle that the old cluster still runs.
    old_cluster: Option<String>,
}

enum Company {
    /// The cluster had one cell.
    None,
    /// All cells come back. The commands meet under this purpose.
    All(Vec<Stop>, String, Option<Box<Meeting>>),
    /// The others run.
    Others(Box<(Rejoin, JoinToken, Introduction)>),
}

/// The content of [`UNFINISHED`].
#[derive(Serialize, Deserialize)]
struct Unfinished {
    /// The archive, and the end of the recovery.
    mark: String,
    secret: Secret,
}

#[derive(Serialize)]
struct Shown<'a> {
    #[serde(flatten)]
    own: Plan,
    #[serde(skip_serializing_if = "Option::is_none")]
    cells: Option<&'a [Stop]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    alone: Option<&'a Rejoin>,
}

impl Recovery {
    /// # Errors
    /// If no archive reaches that moment, or the latest one.
    pub async fn look(mut archives: Archives, until: &Until, whom: Whom, directory: &Path) -> anyhow::Result<Recovery> {
        let directory = std::path::absolute(directory)?;
        let options = Options {
            action: Action::Promote,
            duties: Duties::Keep,
            ..Options::new(Target::Latest, directory.clone())
        };
        let (cell, chosen, company) = match whom {
            Whom::Lost(token) => {
                archives.cluster = Some(token.cluster.to_string());
                look_alone(&archives, until, token, &options).await?
            }
            Whom::Cell(cell) => match Survey::take(&archives, (until, None), &options).await? {
                Some(survey) => {
                    let Stops(all) = survey.stops(&archives, &options).await?;
                    let (stops, chosen): (Vec<Stop>, Vec<Chosen>) = all.into_iter().unzip();
                    let own = stops.iter().zip(chosen).find(|(it, _)| it.cell == cell).map(|it| it.1);
                    let needed = listed(stops.iter().map(|it| it.cell));
                    let own = own.with_context(|| format!("no cell {cell} had shards then; hint: restore {needed}"))?;
                    (cell, own, Company::All(stops, format!("{until:?}"), None))
                }
                None if cell.is_main() => (cell, archives.choose(until.time(), options).await?, Company::None),
                None => bail!("the archives have no restore point of several cells by then; hint: leave --cell out"),
            },
        };
        chosen.programs()?;
        let mut recovery = Recovery {
            archives,
            chosen,
            directory,
            cell,
            company,
            old_cluster: None,
        };
        // The cluster has removed the nodes of a lost cell. When a command is run again, other cells may be back already.
        if !matches!(recovery.company, Company::Others(_)) && recovery.written().is_none() {
            recovery.old_cluster = still_written(&recovery.archives).await?.map(|url| {
                format!(
                    "the cluster still archives into {url}, and applications could write to both; hint: stop all its daemons \
                     and servers, or rehearse beside it with another --cluster, --archive and --base-port"
                )
            });
        }
        Ok(recovery)
    }

    /// What would be restored.
    #[must_use]
    pub fn plan(&self) -> impl Serialize {
        let (cells, alone) = match &self.company {
            Company::None => (None, None),
            Company::All(stops, ..) => (Some(&stops[..]), None),
            Company::Others(it) => (None, Some(&it.0)),
        };
        let own = self.own_plan();
        Shown { own, cells, alone }
    }

    /// How many things are in its way.
    #[must_use]
    pub fn obstacles(&self) -> usize {
        self.own_plan().obstacles.len()
    }

    fn own_plan(&self) -> Plan {
        let mut plan = self.chosen.restore.plan().clone();
        if self.written().is_some() {
            plan.obstacles.clear();
        }
        // This command restores into no directory that has files.
        for obstacle in plan.obstacles.iter_mut().filter(|it| it.contains("--delta")) {
            *obstacle = format!(
                "{} is not empty; hint: stop its server and empty it, or name another --pgdata",
                self.directory.display()
            );
        }
        plan.obstacles.extend(self.old_cluster.clone());
        plan
    }

    /// For the audit log. The store's address may hold a secret.
    #[must_use]
    pub fn summary(&self) -> serde_json::Value {
        let Chosen { nameplate, restore, .. } = &self.chosen;
        serde_json::json!({
            "folder": nameplate.as_ref().map(|it| &it.folder),
            "end": restore.plan().end.to_string(),
            "last_commit": restore.last().map(|it| Moment(it).to_string()),
        })
    }

    fn mark(&self) -> String {
        format!("{} {}", self.chosen.url, self.chosen.restore.plan().end)
    }

    fn written(&self) -> Option<Secret> {
        let it: Unfinished = serde_json::from_slice(&std::fs::read(self.directory.join(UNFINISHED)).ok()?).ok()?;
        (it.mark == self.mark()).then_some(it.secret)
    }

    async fn write(&self) -> anyhow::Result<Secret> {
        if let Some(secret) = self.written() {
            return Ok(secret);
        }
        if let Some(obstacle) = &self.old_cluster {
            bail!("{obstacle}");
        }
        self.chosen.write().await?;
        let (mark, secret, mut open) = (self.mark(), Secret::random(), std::fs::File::options());
        let file = open.write(true).create(true).truncate(true).mode(0o600);
        let file = file.open(self.directory.join(UNFINISHED));
        serde_json::to_writer(
            file.context("cannot write into --pgdata")?,
            &Unfinished { mark, secret },
        )?;
        Ok(secret)
    }

    /// Restores and starts the server, and removes the old node from it. Returns what [`crate::Provision`] goes on with.
    ///
    /// # Errors
    /// If a step fails. It can be run again.
    pub async fn carry_out(&mut self, mut wanted: Wanted) -> anyhow::Result<(Wanted, Origin)> {
        let mut outline = self.chosen.nameplate.as_ref().map(|it| it.outline.clone());
        if let Some(outline) = &outline {
            wanted.admin = wanted.admin.with_database(&outline.database.name);
        }
        let secret = self.write().await?;
        let client = self.start(&wanted.admin).await?;
        self.settle(&client, outline.as_ref()).await?;
        let max_nodes = self.make_fit(&wanted, client, secret).await?;
        let mut settings = vec![Setting::new("replication", "max-nodes", max_nodes)];
        if self.chosen.url != self.archives.store {
            wanted.archive.get_or_insert_with(|| self.archives.store.clone());
        }
        if let Some(path) = self.archives.key_file.as_ref().filter(|_| wanted.archive.is_some()) {
            let path = std::path::absolute(path)?.display().to_string();
            settings.push(Setting::new("archive", "key-file", path));
        }
        wanted.settings.splice(..0, settings);
        wanted.cell = Some(self.cell);
        if let Company::Others(it) = &self.company {
            let (_, token, said) = &**it;
            (wanted.name, wanted.cluster) = (said.name, Some(token.cluster.clone()));
            outline = Some(said.outline.clone());
        }
        Ok((wanted, Origin::Own(outline)))
    }

    /// Ends the transactions in several cells that were open.
    async fn settle(&self, client: &tokio_postgres::Client, outline: Option<&Outline>) -> anyhow::Result<()> {
        client.batch_execute(ALONE).await?;
        if !has_table(client, "synapse.node").await? || has_table(client, "synapse_restored.state").await? {
            return Ok(());
        }
        let whole = crate::partial::require_whole(client).await;
        whole.with_context(|| format!("{}, in {}", self.chosen.url, self.directory.display()))?;
        // The backup may be of an earlier release.
        let role = outline.map_or(ROLE, |it| &it.role);
        synapse_engine_setup::roll_back_parts(client).await?;
        if let Some(names) = client.query_one(PREPARED, &[]).await?.get::<_, Option<&str>>(0) {
            bail!(
                "the restored server has transactions that were prepared at that moment: {names}; hint: end each there with \
                 COMMIT PREPARED or ROLLBACK PREPARED, as its transaction manager has decided, and run this again"
            );
        }
        let installed = client.batch_execute(&(role_script(role) + &admin_script(role))).await;
        installed.map_err(synapse_engine_node::Error::from)?;
        let commits = match &self.company {
            Company::None => return Ok(()),
            Company::All(stops, ..) => stops.iter().find(|it| it.cell == self.cell).map(|it| &it.commits),
            Company::Others(it) => Some(&it.0.commits),
        };
        Ok(commit_stored(client, commits.map_or(&[], Vec::as_slice)).await?)
    }

    /// Returns `max-nodes`.
    async fn make_fit(
        &mut self,
        wanted: &Wanted,
        settled: tokio_postgres::Client,
        secret: Secret,
    ) -> anyhow::Result<i32> {
        let mut client = connect(&wanted.admin).await?;
        client.batch_execute(ALONE).await?;
        match &mut self.company {
            Company::None => {
                let restored = restore_cells(std::slice::from_ref(&wanted.admin), Promoted::Unchanged, true).await?;
                let cell = restored.cells.first().filter(|_| restored.done);
                let why = || {
                    format!(
                        "this server alone is no cluster, and no restore point of that time names other cells ({})",
                        restored.obstacles.join("; ")
                    )
                };
                Ok(cell.with_context(why)?.max_nodes)
            }
            Company::Others(it) => it.0.fit_in(&mut client, &settled).await,
            Company::All(stops, until, meeting) => {
                let own = (
                    secret.digest(),
                    stops.iter().map(Stop::position).collect(),
                    save_restored(&client, "").await?,
                );
                let store = self.archives.open(&self.archives.store).await?;
                let purpose = format!("{until} {:?}", wanted.cluster.as_ref().map(ToString::to_string));
                let meeting = meeting.insert(Box::new(Meeting::new(store, &purpose, self.cell, own)));
                meeting.gather(&Vec::from_iter(stops.iter().map(|it| it.cell))).await?;
                let (cells, drawn): (Vec<_>, Vec<_>) =
                    meeting.all().map(|it| (it.cell.clone(), it.drawn.clone())).unzip();
                release_restored(&mut client, &cells, &drawn).await?;
                Ok(meeting.own.saved.max_nodes)
            }
        }
    }

    /// Gets the node its certificate. That of `main` invites the other cells, and those wait for it. From now on the directory is a
    /// node's, and no restore goes on in it.
    ///
    /// # Errors
    /// If the cluster does not let it in, or the store cannot be written.
    pub async fn enter(mut self, config: &Config) -> anyhow::Result<()> {
        let again = "the server is restored; hint: run this again when a daemon of the cluster runs";
        match &self.company {
            Company::Others(it) => fetch_identity(config, &it.1).await.context(again)?,
            Company::All(_, _, Some(meeting)) if !self.cell.is_main() => {
                let secret = self.written().context("--pgdata has changed")?;
                let token = meeting.until_welcome().await?.with(secret, self.cell);
                join_when_invited(config, &token).await.context(again)?;
            }
            Company::None | Company::All(..) if has_identity(config) => {}
            Company::None | Company::All(..) => begin_cluster(config)?,
        }
        if let Some(rules) = self.chosen.nameplate.as_ref().and_then(|it| it.hba.as_ref()) {
            restore_hba(&config.node.data_dir, rules).context("cannot write into the node's data directory")?;
        }
        if let Company::All(_, _, Some(meeting)) = &mut self.company
            && self.cell.is_main()
            && !meeting.others.is_empty()
        {
            let digests = Vec::from_iter(meeting.others.values().map(|it| it.digest.clone()));
            meeting.welcome(&synapse_engine_node::invite(config, &digests)?).await?;
        }
        std::fs::remove_file(self.directory.join(UNFINISHED)).context("cannot write into --pgdata")
    }

    /// The server listens where `admin` looks for it.
    async fn start(&self, admin: &Dsn) -> anyhow::Result<tokio_postgres::Client> {
        let mut settings = vec![("port", admin.port().to_string())];
        if let [Endpoint::Unix { directory, .. }] = &admin.endpoints()[..] {
            settings.push(("unix_socket_directories", directory.display().to_string()));
        }
        if connect(admin).await.is_err() {
            let options = settings
                .iter()
                .map(|(name, value)| format!(" -c {name}={}", shell(value)));
            self.chosen
                .start(&self.directory, options.collect(), admin.user())
                .await?;
        }
        let client = connect(admin).await?;
        let row = client
            .query_one("SELECT current_setting('data_directory'), pg_is_in_recovery()", &[])
            .await?;
        let same = Path::new(row.get::<_, &str>(0)).canonicalize().ok() == self.directory.canonicalize().ok();
        ensure!(
            same,
            "another server answers at --admin-dsn; hint: name a free port there"
        );
        ensure!(
            !row.get::<_, bool>(1),
            "the server still recovers; hint: run this again later"
        );
        for (name, value) in settings {
            client
                .batch_execute(&format!("ALTER SYSTEM SET {name} = {}", escape_literal(&value)))
                .await?;
        }
        Ok(client)
    }
}

/// The daemon of `main` answers a moment before its metadata log has the invitation.
async fn join_when_invited(config: &Config, token: &JoinToken) -> Result<(), synapse_engine_node::Error> {
    let began = Instant::now();
    loop {
        match fetch_identity(config, token).await {
            Err(_) if began.elapsed() < INVITATION_MAX => tokio::time::sleep(INVITATION_POLL).await,
            ended => return ended,
        }
    }
}

async fn look_alone(
    archives: &Archives,
    until: &Until,
    token: JoinToken,
    options: &Options,
) -> anyhow::Result<(CellName, Chosen, Company)> {
    let other =
        "this token restores no cell; hint: `synapsectl cell restore CELL` on a running node prints one that does";
    let said = synapse_engine_node::outline(&token).await?.context(other)?;
    let (cell, vacancy) = token.cell.zip(said.vacancy.as_deref()).context(other)?;
    let vacancy = serde_json::from_str(vacancy).context("the cluster runs another version")?;
    let survey = Survey::take(archives, (until, Some(cell)), options).await?;
    let survey = survey.with_context(|| format!("{} has no restore point of cell {cell}", archives.store))?;
    let of_cluster = |it: &Chosen| {
        it.nameplate
            .as_ref()
            .is_some_and(|it| it.outline.cluster == said.outline.cluster)
    };
    let (rejoin, chosen) = Rejoin::plan(survey, cell, vacancy)?;
    ensure!(
        of_cluster(&chosen),
        "{} is of another cluster than the token",
        chosen.url
    );
    Ok((cell, chosen, Company::Others(Box::new((rejoin, token, said)))))
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "archive     {}\n{}", self.chosen.url, self.own_plan())?;
        match &self.company {
            Company::All(stops, ..) if stops.len() > 1 || stops.iter().any(Stop::is_early) => {
                write!(
                    f,
                    "\nThis restores cell {}. Each cell needs one command, with --cell.\n{}",
                    self.cell,
                    Overview(stops)
                )
            }
            Company::Others(it) => it.0.fmt(f),
            Company::None | Company::All(..) => Ok(()),
        }
    }
}
