//! The cluster of one round. It has the default settings but for the quorum.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use synapse_engine_sandbox::PgBin;
use tokio::process::Command;
use tokio::time::timeout;

use crate::cells::{self, Cell};
use crate::cluster::{Cluster, Programs, Server, What};
use crate::faketime;
use crate::faults::disks::Disks;
use crate::faults::links::Links;
use crate::faults::plan::Fault;
use crate::faults::regions;
use crate::points;
use crate::settings::Settings;
use crate::workloads::session::{Endpoint, Port, Rows, Session};

/// The longest time that the cluster gets for anything. It is generous because machines that run tests are busy.
pub(crate) const PATIENCE: Duration = Duration::from_secs(180);
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// A fault that seeks the writer does not wait longer for nodes that are frozen.
const ASK_MAX: Duration = Duration::from_millis(500);

/// A schema change holds it. So does a member that is away, because it would have to get the change by hand.
pub(crate) type SchemaLock = Arc<tokio::sync::Mutex<()>>;

pub(crate) struct Stage {
    /// They are unmounted before the cluster is removed.
    pub(crate) disks: Disks,
    pub(crate) cluster: Cluster,
    /// `main` is the first.
    pub(crate) cells: Vec<Cell>,
    pub(crate) links: Links,
    pub(crate) schema: SchemaLock,
}

impl Stage {
    pub(crate) async fn new(settings: &Settings) -> Stage {
        let servers = vec![Server::Major(settings.major); settings.nodes];
        let mut cluster = Cluster::start_with(&servers, |dir| programs(settings, dir)).await;
        let cells = Cell::all(settings);
        for cell in &cells[1..] {
            for node in &cell.nodes {
                let server = PgBin::All(server(settings, cluster.dir(), node));
                let added = cluster.sandbox_mut();
                added
                    .add_to(cell.name.parse().unwrap(), node, &server, &|_| {})
                    .await
                    .unwrap();
            }
        }
        cluster
            .sql_all("CREATE ROLE app LOGIN; GRANT CREATE ON DATABASE app TO app")
            .await;
        for node in cluster.names() {
            let travel = async || (cluster.status(&node).await["schema_changes"] == "replicate").then_some(());
            cluster.until("schema changes travel", travel).await;
        }
        let has_disks = settings.has_disks();
        let are_images = settings.faults.contains(&Fault::Blackout);
        let (mut disks, what) = (
            Disks::new(are_images),
            if has_disks { What::Both } else { What::Engine },
        );
        for node in cluster.names() {
            cluster.stop(&node, what).await;
            if has_disks {
                disks.mount(&cluster, &node);
            }
        }
        let links = Links::lay(&cluster, regions::of_nodes(settings)).await;
        if cells.len() > 1 {
            cells.iter().for_each(|cell| points::configure(&cluster, cell));
        }
        for node in cluster.names() {
            cluster.start_again(&node, what).await;
        }
        Stage {
            disks,
            cluster,
            cells,
            links,
            schema: SchemaLock::default(),
        }
    }

    /// Makes the role's schema in one transaction. On a busy machine the writer may change meanwhile.
    pub(crate) async fn create(&self, tables: &str) -> Result<(), String> {
        let all = format!("CREATE SCHEMA app; CREATE TABLE probes (id bigserial PRIMARY KEY); {tables}");
        cells::add(self).await?;
        patiently(async || {
            let mut session = Session::open(self.endpoints()[0], Port::Writer).await?;
            let made = session
                .query("SELECT 1::bigint FROM pg_namespace WHERE nspname = 'app'", &[])
                .await;
            if made.map_err(|error| format!("{error:?}"))?.is_empty() {
                session.commit(&all).await.map_err(|error| format!("{error:?}"))?;
            }
            self.is_well().await
        })
        .await?;
        cells::spread(self).await
    }

    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        let of = |node: &String| Endpoint(self.cluster.node(node).endpoint_ports());
        self.cluster.names().iter().map(of).collect()
    }

    pub(crate) fn ctl(&self, node: &str) -> Ctl {
        Ctl {
            node: node.to_owned(),
            config: self.cluster.node(node).config.clone(),
        }
    }

    /// The first node of a cell that says that it is the writer.
    pub(crate) async fn writer(&self, cell: &Cell) -> Option<String> {
        let ask = async |node: String| {
            let status = self.cluster.get(&node, "/v1/status").await.ok()?.json();
            (status["writer"]["node"] == node).then_some(node)
        };
        let answers: FuturesUnordered<_> = cell.nodes.iter().cloned().map(ask).collect();
        timeout(ASK_MAX, answers.filter_map(std::future::ready).next())
            .await
            .ok()?
    }

    /// No node has a problem, each endpoint writes and reads, and all nodes catch up.
    pub(crate) async fn is_well(&self) -> Result<(), String> {
        for node in &self.cluster.names() {
            self.ctl(node).run(&["status"]).await?;
        }
        for endpoint in self.endpoints() {
            for (port, sql) in [
                (Port::Writer, "INSERT INTO probes DEFAULT VALUES"),
                (Port::Reader, "TABLE probes"),
            ] {
                let sent = Session::open(endpoint, port).await?.commit(sql).await;
                sent.map_err(|error| format!("{sql}, through {endpoint:?}: {error:?}"))?;
            }
        }
        for cell in &self.cells {
            self.ctl(&cell.nodes[0]).run(&["wait", "--timeout", "20s"]).await?;
        }
        Ok(())
    }

    /// What is stored, read on a node's own port.
    pub(crate) async fn rows_on(&self, node: &str, sql: &str) -> Rows {
        let rows = self.cluster.query(node, &format!("SET search_path = app; {sql}")).await;
        let number = |value: Option<String>| value.expect(sql).parse().expect(sql);
        rows.into_iter()
            .map(|row| row.into_iter().map(number).collect())
            .collect()
    }

    /// What the first node of each cell stores. The others are compared with it.
    pub(crate) async fn rows(&self, sql: &str) -> Rows {
        let mut rows = Rows::new();
        for cell in &self.cells {
            rows.extend(self.rows_on(&cell.nodes[0], sql).await);
        }
        rows
    }

    pub(crate) async fn pairs(&self, sql: &str) -> Vec<(i64, i64)> {
        self.rows(sql).await.iter().map(|row| (row[0], row[1])).collect()
    }
}

fn server(settings: &Settings, dir: &Path, node: &str) -> PathBuf {
    faketime::faked_server(dir, node, Server::Major(settings.major).bin())
}

fn programs(settings: &Settings, dir: &Path) -> Programs {
    let nodes = (1..=settings.nodes).map(|n| format!("n{n}"));
    Programs {
        servers: nodes.map(|node| (node.clone(), server(settings, dir, &node))).collect(),
        synapsed: faketime::faked_synapsed(dir),
        schema_changes: None,
        endpoint: Some(format!("quorum = '{}'{}", settings.quorum, regions::keys(settings))),
        writers: None,
    }
}

/// Repeats an attempt until it succeeds. After [`PATIENCE`] it fails with the last reason.
pub(crate) async fn patiently<T>(mut attempt: impl AsyncFnMut() -> Result<T, String>) -> Result<T, String> {
    let (deadline, mut reason) = (Instant::now() + PATIENCE, "no answer".to_owned());
    while let Ok(result) = tokio::time::timeout_at(deadline.into(), attempt()).await {
        match result {
            Ok(value) => return Ok(value),
            Err(why) => reason = why,
        }
        if Instant::now() >= deadline {
            break;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Err(format!("after {PATIENCE:?}: {reason}"))
}

/// `synapsectl` with a node's configuration.
pub(crate) struct Ctl {
    pub(crate) node: String,
    config: PathBuf,
}

impl Ctl {
    /// The error has all that it has printed.
    pub(crate) async fn run(&self, arguments: &[&str]) -> Result<(), String> {
        let all = [arguments, &["--config", self.config.to_str().unwrap()]].concat();
        let said = |why| format!("{} on {}: {why}", arguments.join(" "), self.node);
        run("synapsectl", &all).await.map(drop).map_err(said)
    }
}

/// Runs one of our programs, and returns its output. The error has all that it has printed.
pub(crate) async fn run(program: &str, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(Path::new(env!("CARGO_BIN_EXE_synapsectl")).with_file_name(program));
    let output = command
        .args(arguments)
        .kill_on_drop(true)
        .output()
        .await
        .expect(program);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    match output.status.success() {
        true => Ok(text(&output.stdout)),
        false => Err(text(&[output.stderr, output.stdout].concat())),
    }
}

/// Prints what happens, with the time of day as in the logs, and with the time of the round as in calls.
#[derive(Clone, Copy)]
pub(crate) struct Diary {
    pub(crate) start: Instant,
}

impl Diary {
    pub(crate) fn note(self, what: &str) {
        let now = humantime::format_rfc3339_millis(SystemTime::now());
        println!("{now} {:7.3} s  {what}", self.start.elapsed().as_secs_f64());
    }
}
