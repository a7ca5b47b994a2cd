use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;
use synapse_bin_console::{Output, narrate};
use synapse_engine_identity::{CellName, Region};
use synapse_engine_sandbox as library;
use synapse_engine_sandbox::{BASE_PORT_DEFAULT, NodeRecord, PgBin, Record, StatementResult, run_sql};

use crate::exit::Exit;

/// Run a local cluster.
#[derive(Subcommand)]
pub(crate) enum Sandbox {
    /// Create a cluster, or start one whose data was kept, and wait until it is healthy
    Up(Up),
    /// Stop a cluster and remove it
    Down {
        /// The cluster's directory
        #[arg(long)]
        dir: PathBuf,
        /// Stop the cluster, and keep its data
        #[arg(long)]
        keep_data: bool,
    },
    /// Add an empty node. All configuration files are written again, without your changes
    Add {
        /// The cluster's directory
        #[arg(long)]
        dir: PathBuf,
        /// The new node's name
        #[arg(long)]
        name: String,
        /// The new node's cell
        #[arg(long, value_name = "NAME", default_value = "main")]
        cell: CellName,
        /// The new node's PostgreSQL binaries: DIR or NAME=DIR
        #[arg(long)]
        pg_bin: Option<PgBin>,
    },
    /// Stop a node: SIGTERM, fast shutdown
    Stop(OneNode),
    /// Start a node again
    Start(OneNode),
    /// Kill a node: SIGKILL
    Kill(OneNode),
    /// Run SQL through the endpoint, on one node, or on all
    Sql(Sql),
    /// Run the proxies of `up --round-trip`
    #[command(hide = true)]
    Delay {
        /// The cluster's directory
        #[arg(long)]
        dir: PathBuf,
    },
}

/// Options of `up`.
#[derive(Args)]
pub(crate) struct Up {
    /// The cluster's directory; created if it does not exist
    #[arg(long)]
    dir: PathBuf,
    /// Number of nodes in each cell
    #[arg(long, default_value_t = 3)]
    nodes: usize,
    /// Number of cells: main, b, c and so on. More than one needs endpoints
    #[arg(long, default_value_t = 1)]
    cells: usize,
    /// The first port: node i (from 0) has PostgreSQL at base + 10 i, its link at + 1, its API at + 2
    #[arg(long, default_value_t = BASE_PORT_DEFAULT)]
    base_port: u16,
    /// PostgreSQL binaries: DIR or n1=DIR,n2=DIR
    #[arg(long)]
    pg_bin: Option<PgBin>,
    /// The database to replicate
    #[arg(long, default_value = "app")]
    database: String,
    /// Whether schema changes are replicated [default: replicate]
    #[arg(long, value_name = "MODE", value_parser = ["replicate", "manual"])]
    schema_changes: Option<String>,
    /// Further keys of the endpoints, like 'pool-size = 5, split = true'. The writer port is at + 3, and the reader port at + 4
    #[arg(long, value_name = "KEYS", num_args = 0..=1, default_missing_value = "")]
    endpoint: Option<String>,
    /// Whether only the writer takes writes, or every server. With many, only --endpoint gives the nodes endpoints [default: one]
    #[arg(long)]
    writers: Option<Writers>,
    /// Ask for no password. Every user of this machine is then a superuser of the servers
    #[arg(long)]
    trust: bool,
    /// The regions that the nodes get in turn, like us,eu,ap
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    regions: Vec<Region>,
    /// Delay the links between regions by this round trip, like 80ms. It takes the ports + 5 and + 6
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    round_trip: Option<Duration>,
    /// The daemon; by default synapsed beside this program
    #[arg(long)]
    synapsed: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Writers {
    One,
    Many,
}

/// Options of `stop`, `start` and `kill`.
#[derive(Args)]
pub(crate) struct OneNode {
    /// The cluster's directory
    #[arg(long)]
    dir: PathBuf,
    /// The node
    #[arg(long)]
    node: String,
    /// Which of the node's processes
    #[arg(long, value_enum, default_value_t)]
    what: What,
}

#[derive(Clone, Copy, Default, ValueEnum)]
enum What {
    /// PostgreSQL and the daemon
    #[default]
    Both,
    /// The daemon
    Engine,
    /// PostgreSQL
    Postgres,
}

/// Options of `sql`.
#[derive(Args)]
pub(crate) struct Sql {
    /// The cluster's directory
    #[arg(long)]
    dir: PathBuf,
    /// On every node, one after the other
    #[arg(long, conflicts_with = "node")]
    all: bool,
    /// On this node's own port
    #[arg(long)]
    node: Option<String>,
    /// The statements, run as one transaction
    #[arg(required_unless_present = "file", conflicts_with = "file")]
    sql: Option<String>,
    /// A file of statements, run as one transaction
    #[arg(short, long)]
    file: Option<PathBuf>,
}

#[derive(Serialize)]
struct NodeResults {
    node: String,
    results: Vec<StatementResult>,
}

impl Sandbox {
    pub(crate) async fn run(self, output: Output) -> anyhow::Result<Exit> {
        match self {
            Sandbox::Up(options) => {
                let sandbox = library::Sandbox::up(&options.into(), &narrate).await?;
                output.print(sandbox.record(), || addresses(sandbox.record()))?;
            }
            Sandbox::Down { dir, keep_data } => library::Sandbox::open(&dir)?.down(keep_data, &narrate).await?,
            Sandbox::Add {
                dir,
                name,
                cell,
                pg_bin,
            } => {
                library::Sandbox::open(&dir)?
                    .add_to(cell, &name, &pg_bin.unwrap_or_default(), &narrate)
                    .await?;
            }
            Sandbox::Stop(one) => one.open()?.stop(&one.node, one.what.into(), &narrate).await?,
            Sandbox::Start(one) => one.open()?.start(&one.node, one.what.into(), &narrate).await?,
            Sandbox::Kill(one) => one.open()?.kill(&one.node, one.what.into(), &narrate).await?,
            Sandbox::Sql(sql) => sql.run(output).await?,
            Sandbox::Delay { dir } => match library::delay(&dir).await? {},
        }
        Ok(Exit::Done)
    }
}

fn addresses(record: &Record) -> String {
    let nodes = record.nodes.iter().map(|node| {
        let region = record.region_of(node).map(|region| format!("  # {region}"));
        format!("{}  {}{}\n", node.name, node.dsn, region.unwrap_or_default())
    });
    let endpoint = record
        .endpoint
        .iter()
        .map(|_| format!("endpoint  {}\n", record.endpoint_dsn()));
    nodes.chain(endpoint).collect()
}

impl OneNode {
    fn open(&self) -> library::Result<library::Sandbox> {
        library::Sandbox::open(&self.dir)
    }
}

impl Sql {
    async fn run(self, output: Output) -> anyhow::Result<()> {
        let record = Record::load(&self.dir)?;
        let text = match (&self.sql, &self.file) {
            (Some(sql), _) => sql.clone(),
            (None, Some(file)) => {
                let read = std::fs::read_to_string(file);
                read.with_context(|| format!("cannot read {}", file.display()))?
            }
            (None, None) => bail!("give SQL or -f FILE"),
        };
        let nodes: Vec<&NodeRecord> = match &self.node {
            Some(name) => vec![record.node(name)?],
            None if self.all => record.nodes.iter().collect(),
            None => Vec::new(),
        };
        let mut all = Vec::new();
        if nodes.is_empty() {
            ensure!(
                record.endpoint.is_some(),
                "this sandbox has no endpoints; hint: add --node NAME or --all"
            );
            let (node, results) = ("endpoint".to_owned(), library::run_sql_on_writer(&record, &text).await?);
            all.push(NodeResults { node, results });
        }
        for node in nodes {
            let results = match self.node {
                Some(_) => run_sql(node, &record.database, &text).await?,
                None => library::run_sql_alone(node, &record.database, &text).await?,
            };
            all.push(NodeResults {
                node: node.name.clone(),
                results,
            });
        }
        output.print(&all, || all.iter().map(|one| one.as_text(self.all)).collect())
    }
}

impl NodeResults {
    fn as_text(&self, with_name: bool) -> String {
        let heading = if with_name {
            format!("{}:\n", self.node)
        } else {
            String::new()
        };
        self.results
            .iter()
            .fold(heading, |text, result| text + &result.to_string())
    }
}

impl From<Up> for library::Options {
    fn from(up: Up) -> Self {
        library::Options {
            nodes: up.nodes,
            cells: up.cells,
            base_port: up.base_port,
            pg_bin: up.pg_bin.unwrap_or_default(),
            database: up.database,
            synapsed: up.synapsed,
            schema_changes: up.schema_changes,
            endpoint: up
                .endpoint
                .or_else(|| (up.cells > 1 || up.writers != Some(Writers::Many)).then(String::new)),
            writers: up.writers.map(|writers| match writers {
                Writers::One => library::Writers::One,
                Writers::Many => library::Writers::Many,
            }),
            trust: up.trust,
            regions: library::Regions {
                names: up.regions,
                round_trip: up.round_trip,
            },
            ..library::Options::new(up.dir)
        }
    }
}

impl From<What> for library::What {
    fn from(what: What) -> Self {
        match what {
            What::Both => library::What::Both,
            What::Engine => library::What::Engine,
            What::Postgres => library::What::Postgres,
        }
    }
}
