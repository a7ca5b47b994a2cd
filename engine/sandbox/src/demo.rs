//! The guided tour: makes a fresh cluster, runs load on every node at once, waits for convergence, and compares the
//! nodes.
//!
//! All nodes run the same TPC-B-like load on the same few branches and tellers, so that writes of different nodes
//! collide all the time. Then the cluster changes to one writer, which is the default. The load goes through one
//! endpoint, and the writer is killed. Afterwards every node must hold the same rows.

mod failover;
mod load;
mod report;
mod shards;
mod status;
mod verdict;

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::Narrator;
use crate::error::{Error, Result};
use crate::owner::Owner;
use crate::ports::first_free_base;
use crate::record::Record;
use crate::sandbox::Sandbox;
use crate::servers::PgBin;
use crate::{Writers, files, up};

pub use failover::Failover;
pub use report::{NodeReport, Report};
pub use shards::Sharding;

/// The demo's directory if the servers' user cannot enter the current directory.
const ELSEWHERE: &str = "/var/tmp/synapse-demo";

/// The options of the demo.
#[derive(Debug, Clone)]
pub struct Options {
    /// The sandbox's directory.
    pub dir: PathBuf,
    /// How many nodes.
    pub nodes: usize,
    /// How long the load runs; whole seconds, at least one.
    pub duration: Duration,
    /// Whether it ends with a second cell.
    pub shards: bool,
    /// The first port; `None` for the first range that is free.
    pub base_port: Option<u16>,
    /// Where PostgreSQL's binaries are.
    pub pg_bin: PgBin,
    /// The daemon; `None` for `synapsed` beside the running program.
    pub synapsed: Option<PathBuf>,
    /// The `synapsectl` that is run to wait and to verify.
    pub synapsectl: PathBuf,
}

/// The default directory of the demo: `.demo` in the current directory. If root's servers cannot enter that, it is one
/// in `/var/tmp`. `demo-down` finds the same one.
pub fn default_dir() -> Result<PathBuf> {
    let here = files::absolute(Path::new(".demo"))?;
    let barred = Owner::detect()?.barred_from(&here)?.is_some();
    Ok(if barred { PathBuf::from(ELSEWHERE) } else { here })
}

/// Runs the whole demo and leaves the sandbox up. A previous demo's sandbox in the same directory is removed first.
///
/// # Errors
/// [`Error::Refused`] if the directory holds a sandbox that no demo made, and the error of any step that fails. If the
/// nodes differ at the end, that is no error: the report says so.
pub async fn run(options: &Options, narrate: Narrator<'_>) -> Result<Report> {
    down(&options.dir, narrate).await?;
    let base_port = match options.base_port {
        Some(port) => port,
        None => first_free_base(options.nodes + usize::from(options.shards))?,
    };
    let wanted = up::Options {
        nodes: options.nodes,
        base_port,
        pg_bin: options.pg_bin.clone(),
        synapsed: options.synapsed.clone(),
        demo: true,
        writers: Some(Writers::Many),
        // A commit in doubt waits until the killed node is back.
        endpoint: Some("wait-timeout = '3m'".to_owned()),
        ..up::Options::new(options.dir.clone())
    };
    // The sandbox is unlocked at once, so that a user who watches can stop and kill nodes while the load runs.
    let record = Sandbox::up(&wanted, narrate).await?.record().clone();
    let pgbench = load::Pgbench::find(&record)?;
    narrate("creating and filling pgbench's tables on one node");
    pgbench.fill(&record).await?;
    verdict::wait(&options.synapsectl, &record, narrate).await?;
    let seconds = options.duration.as_secs().max(1);
    narrate(&format!(
        "writers = \"many\": running pgbench on all {} nodes at once for {seconds} s",
        record.nodes.len()
    ));
    let loads = pgbench.run(&record, seconds, narrate).await?;
    narrate("waiting for convergence");
    verdict::wait(&options.synapsectl, &record, narrate).await?;
    // A node that is killed forgets its counts.
    let statuses = status::of_all(&record).await?;
    narrate("writers = \"one\", the default: restarting the daemons in turn");
    Sandbox::open(&options.dir)?.set_writers(Writers::One, &|_| {}).await?;
    if let Some(peer) = record.nodes.get(1) {
        narrate(&failover::refusal(&record, peer).await?);
    }
    let failover = failover::run(options, &record, &pgbench, narrate).await?;
    let sharding = match options.shards {
        true => Some(shards::run(options, &record, &pgbench, narrate).await?),
        false => None,
    };
    narrate("comparing the nodes' contents");
    let equal = verdict::verify(&options.synapsectl, &record).await?;
    Ok(Report {
        failover,
        sharding,
        ..report::make(&record, &options.dir, seconds, &loads, &statuses, equal)
    })
}

/// Stops a demo's sandbox and removes it. It is no error if there is none.
pub async fn down(dir: &Path, narrate: Narrator<'_>) -> Result<()> {
    let dir = files::absolute(dir)?;
    if !Record::exists(&dir) {
        return Ok(());
    }
    let sandbox = Sandbox::open(&dir)?;
    if !sandbox.record().demo {
        let what = format!(
            "the sandbox in {} was not made by the demo\nhint: name another --dir",
            dir.display()
        );
        return Err(Error::Refused { what });
    }
    narrate("removing the previous demo");
    sandbox.down(false, narrate).await
}

#[cfg(test)]
mod on_postgres;
#[cfg(test)]
mod tests;
