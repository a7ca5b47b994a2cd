//! `up`: brings up a healthy cluster, from nothing or from kept data. Also makes the records of nodes.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use futures_util::future::try_join_all;
use synapse_engine_identity::{CellName, NodeId};

use crate::Narrator;
use crate::cells;
use crate::certificates;
use crate::engine::Health;
use crate::error::{Error, Result};
use crate::files;
use crate::login::Login;
use crate::owner::Owner;
use crate::ports::{BASE_PORT_DEFAULT, NodePorts, PortPlan};
use crate::record::{NodeRecord, Record};
use crate::regions::Regions;
use crate::role;
use crate::sandbox::{Lock, Sandbox};
use crate::servers::{PgBin, Server};
use crate::writers::Writers;

/// The name of every sandbox's cluster.
const CLUSTER: &str = "sandbox";
/// Names in the sandbox's directory that no node may have.
const RESERVED: [&str; 4] = ["bin", "ca", "s", "token"];
/// Bytes of randomness in the API's token.
const TOKEN_BYTES: usize = 32;

/// The options of `up`.
#[derive(Debug, Clone)]
pub struct Options {
    /// The sandbox's directory. It is made if it does not exist.
    pub dir: PathBuf,
    /// How many nodes each cell has: 1 to 15.
    pub nodes: usize,
    /// How many cells. They are named `main`, `b`, `c` and so on. Several need `endpoint`.
    pub cells: usize,
    /// The first port.
    pub base_port: u16,
    /// Where PostgreSQL's binaries are.
    pub pg_bin: PgBin,
    /// The database to replicate: lower-case letters, digits and `_`.
    pub database: String,
    /// The daemon; `None` for `synapsed` beside the running program.
    pub synapsed: Option<PathBuf>,
    /// `[schema] changes` of all nodes; `None` leaves it out.
    pub schema_changes: Option<String>,
    /// Gives each node an endpoint with quorum commit, and with these further keys: `a = 1, b = 2`.
    pub endpoint: Option<String>,
    /// `[cluster] writers` of all nodes; `None` leaves it out.
    pub writers: Option<Writers>,
    /// Whether every user of this machine may connect as any role, without a password.
    pub trust: bool,
    /// Where the nodes are.
    pub regions: Regions,
    /// Whether the demo makes the sandbox.
    pub demo: bool,
    /// A directory that keeps data directories for each version: as initdb makes them, and with the daemon's objects.
    /// Each is made once and copied from then on. Servers made from the same one share a system identifier, as copies
    /// of one server do. `None` runs initdb for each node.
    pub initialized: Option<PathBuf>,
}

impl Options {
    /// Three nodes with endpoints and a password, from port 7400 up, and the database `app`.
    #[must_use]
    pub fn new(dir: PathBuf) -> Options {
        Options {
            dir,
            nodes: 3,
            cells: 1,
            base_port: BASE_PORT_DEFAULT,
            pg_bin: PgBin::Find,
            database: "app".to_owned(),
            synapsed: None,
            schema_changes: None,
            endpoint: Some(String::new()),
            writers: None,
            trust: false,
            regions: Regions::default(),
            demo: false,
            initialized: None,
        }
    }
}

impl Sandbox {
    /// Makes a sandbox, or starts one with kept data again, and waits until every node is ready. With kept data, only
    /// `dir`, `pg_bin` and `synapsed` of the options count.
    ///
    /// # Errors
    /// [`Error::Refused`] if it is running already or the directory holds other things. [`Error::PortBusy`] and
    /// [`Error::NotEnterable`] are returned before anything is started. After [`Error::NotReady`] nothing is left
    /// running.
    pub async fn up(options: &Options, narrate: Narrator<'_>) -> Result<Sandbox> {
        let later = match Record::exists(&options.dir) {
            true => Vec::new(),
            false => cells::further_nodes(options)?,
        };
        let mut sandbox = Sandbox::plan(options)?;
        sandbox.install()?;
        let outcome = async {
            sandbox.bring_up(narrate).await?;
            sandbox.record.write_on_first_nodes().await?;
            for nodes in later.chunk_by(|one, other| one.0 == other.0) {
                for (cell, name) in nodes {
                    let server = PgBin::All(options.pg_bin.server_for(name)?.bin);
                    sandbox.add_to(*cell, name, &server, narrate).await?;
                }
                narrate(&format!("adding cell {}", nodes[0].0));
                sandbox.add_cell(nodes[0].0).await?;
            }
            Ok(())
        };
        let outcome = outcome.await;
        if let Err(error) = outcome {
            narrate("failed; stopping the processes that were started");
            sandbox.stop_all().await?;
            return Err(error);
        }
        Ok(sandbox)
    }

    /// Checks everything that can be refused before anything starts. Leaves a locked directory with a record.
    fn plan(options: &Options) -> Result<Sandbox> {
        let dir = files::absolute(&options.dir)?;
        let owner = Owner::detect()?;
        owner.check_can_enter(&dir)?;
        let record = if Record::exists(&dir) {
            kept(&dir, options)?
        } else {
            fresh(&dir, options)?
        };
        for node in &record.nodes {
            owner.check_can_enter(&node.pg_bin.join("postgres"))?;
            NodePorts::above(node.postgres_port).check_free(&node.name)?;
            if let Some(more) = &record.endpoint {
                crate::endpoint::check(node, more)?;
            }
        }
        record.check_delay_ports()?;
        fs::create_dir_all(&dir).map_err(Error::io("create", &dir))?;
        owner.check_can_enter(&dir)?;
        owner.give(&dir)?;
        let lock = Lock::take(&dir)?;
        let mut sandbox = Sandbox {
            dir,
            owner,
            record,
            lock,
            initialized: options.initialized.clone(),
        };
        let program = sandbox.record.synapsed.clone();
        sandbox.record.synapsed = sandbox.reachable(&program)?;
        sandbox.save()?;
        Ok(sandbox)
    }

    /// Makes what all nodes share: the authority, the token and the directory of the sockets.
    pub(crate) fn install(&self) -> Result<()> {
        certificates::make_authority(&self.ca_dir(), CLUSTER, &self.owner)?;
        let sockets = self.socket_dir();
        let mode = if self.record.login.is_some() { 0o700 } else { 0o755 };
        self.owner.make_dir(&sockets, mode)?;
        let token = self.token_file();
        if !token.is_file() {
            let bytes: [u8; TOKEN_BYTES] = rand::random();
            let text: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            self.owner.write(&token, format!("{text}\n").as_bytes(), 0o600)?;
        }
        Ok(())
    }

    async fn bring_up(&mut self, narrate: Narrator<'_>) -> Result<()> {
        narrate("preparing PostgreSQL");
        let databases = try_join_all(self.record.nodes.iter().map(|record| self.node(record).prepare())).await?;
        narrate("starting PostgreSQL");
        let names: Vec<String> = self.record.nodes.iter().map(|node| node.name.clone()).collect();
        for name in &names {
            self.launch_postgres(name)?;
        }
        try_join_all(
            names
                .iter()
                .zip(databases)
                .map(|(name, database)| self.wait_for_postgres(name, database)),
        )
        .await?;
        narrate("starting synapsed");
        self.restart_delay().await?;
        for name in &names {
            self.launch_engine(name)?;
        }
        narrate("waiting until every node streams with every other");
        try_join_all(names.iter().map(|name| self.wait_for_engine(name, Health::Ready))).await?;
        Ok(())
    }

    /// A path at which the servers' user can run the program: its own path, or that of a copy in the sandbox.
    fn reachable(&self, program: &Path) -> Result<PathBuf> {
        let barred = self.owner.barred_from(program)?.is_some();
        let copy = self.dir.join("bin").join("synapsed");
        if !barred || program == copy {
            return Ok(program.to_owned());
        }
        self.owner.make_dir(&self.dir.join("bin"), 0o755)?;
        let bytes = fs::read(program).map_err(Error::io("read", program))?;
        self.owner.write(&copy, &bytes, 0o755)?;
        Ok(copy)
    }
}

/// The record of a sandbox that is to be made in `dir`.
fn fresh(dir: &Path, options: &Options) -> Result<Record> {
    let plan = PortPlan::new(options.base_port, options.nodes)?;
    check_database(&options.database)?;
    options.regions.check()?;
    match fs::read_dir(dir).map(|mut entries| entries.next().is_some()) {
        Ok(true) => {
            let what = format!("{} is not empty and holds no sandbox", dir.display());
            return Err(Error::Refused { what });
        }
        Ok(false) => {}
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => return Err(Error::io("list", dir)(error)),
    }
    let names: Vec<String> = (1..=options.nodes).map(|number| format!("n{number}")).collect();
    let further = cells::further_nodes(options)?;
    let all = names.iter().chain(further.iter().map(|(_, name)| name));
    options.pg_bin.check_names(all.map(String::as_str))?;
    // These nodes get their records when `main` runs already.
    for (index, (_, name)) in (options.nodes..).zip(&further) {
        let ports = plan.of(index)?;
        ports.check_free(name)?;
        crate::endpoint::check_free(ports.postgres, name)?;
        options.regions.check_ports(ports.postgres, name)?;
    }
    let login = (!options.trust).then(Login::random);
    let node = |(index, name): (usize, &String)| {
        let server = options.pg_bin.server_for(name)?;
        node_record(dir, name, plan.of(index)?, &server, (&options.database, login.as_ref()))
    };
    let nodes = names.iter().enumerate().map(node).collect::<Result<_>>()?;
    Ok(Record {
        cluster: CLUSTER.to_owned(),
        base_port: options.base_port,
        database: options.database.clone(),
        synapsed: synapsed(options)?,
        demo: options.demo,
        endpoint: options.endpoint.clone(),
        schema_changes: options.schema_changes.clone(),
        regions: options.regions.clone(),
        delay: None,
        writers: options.writers,
        login,
        nodes,
    })
}

/// The record of a sandbox with kept data, with the programs that are given or found now.
fn kept(dir: &Path, options: &Options) -> Result<Record> {
    let mut record = Record::load(dir)?;
    let running = record.running();
    if !running.is_empty() {
        let what = format!("the sandbox in {} is running: {}", dir.display(), running.join(", "));
        return Err(Error::Refused { what });
    }
    options
        .pg_bin
        .check_names(record.nodes.iter().map(|node| node.name.as_str()))?;
    for node in &mut record.nodes {
        let had = node.server();
        let now = match &options.pg_bin {
            PgBin::PerNode(dirs) if dirs.contains_key(&node.name) => options.pg_bin.server_for(&node.name)?,
            PgBin::All(dir) => Server::in_dir(dir)?,
            PgBin::PerNode(_) | PgBin::Find => Server::in_dir(&had.bin)?,
        };
        if now.major() != had.major() {
            let what = format!(
                "the data of {} are of PostgreSQL {}, not {}",
                node.name,
                had.major(),
                now.version
            );
            return Err(Error::Refused { what });
        }
        (node.pg_bin, node.pg_version) = (now.bin, now.version);
        node.set_engine(None);
        node.set_postgres(None);
    }
    record.synapsed = synapsed(options)?;
    Ok(record)
}

/// The record of a new node, which is not running yet.
pub(crate) fn node_record(
    dir: &Path,
    name: &str,
    ports: NodePorts,
    server: &Server,
    (database, login): (&str, Option<&Login>),
) -> Result<NodeRecord> {
    let parsed: std::result::Result<NodeId, _> = name.parse();
    parsed.map_err(|error| Error::usage(format!("{name:?} is not a node name: {error}")))?;
    if RESERVED.contains(&name) {
        return Err(Error::usage(format!(
            "{name:?} is not a node name: the sandbox has a file of that name"
        )));
    }
    let (node_dir, port) = (dir.join(name), ports.postgres);
    let password = login
        .map(|login| format!(" password={}", login.password))
        .unwrap_or_default();
    Ok(NodeRecord {
        name: name.to_owned(),
        dsn: format!("host=127.0.0.1 port={port} user=postgres dbname={database}{password}"),
        postgres_port: ports.postgres,
        role: role::of(server.major()),
        cell: CellName::MAIN,
        link: format!("127.0.0.1:{}", ports.link),
        api: format!("http://127.0.0.1:{}", ports.api),
        config: node_dir.join("synapse.toml"),
        token_file: dir.join("token"),
        engine_pid: None,
        engine_start: None,
        postgres_pid: None,
        postgres_start: None,
        pg_version: server.version.clone(),
        pg_bin: server.bin.clone(),
        data_dir: node_dir.join("pgdata"),
        log: node_dir.join("synapsed.log"),
        postgres_log: node_dir.join("postgres.log"),
    })
}

/// Accepts only names that need no quoting anywhere.
fn check_database(name: &str) -> Result<()> {
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    let reserved = ["postgres", "template0", "template1"].contains(&name);
    if (1..=63).contains(&name.len()) && name.chars().all(allowed) && !reserved {
        return Ok(());
    }
    Err(Error::usage(format!(
        "--database {name:?}: expected 1 to 63 of a-z, 0-9 and _, and none of PostgreSQL's own"
    )))
}

fn synapsed(options: &Options) -> Result<PathBuf> {
    let program = match &options.synapsed {
        Some(program) => files::absolute(program)?,
        None => {
            let ours = std::env::current_exe().map_err(Error::io("find", "the running program"))?;
            ours.with_file_name("synapsed")
        }
    };
    let runs = fs::metadata(&program).is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0);
    if runs {
        Ok(program)
    } else {
        Err(Error::usage(format!("no program {}", program.display())))
    }
}

#[cfg(test)]
pub(crate) mod on_postgres;
#[cfg(test)]
mod tests;
