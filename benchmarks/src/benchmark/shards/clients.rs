//! The clients of one pgbench.

use std::fs;
use std::time::Duration;

use anyhow::Context;

use super::scripts::Script;
use super::system::System;
use crate::pgbench::log::{self, Transaction};
use crate::pgbench::{self, Length};

/// The clients of each cell, unless a case has others.
pub(super) const CLIENTS: u32 = 6;
/// A pgbench that takes this much longer than it should counts as hung.
const OVERTIME_MAX: Duration = Duration::from_secs(120);

/// How a statement gets its values.
#[derive(Clone, Copy, Debug)]
pub(super) enum Protocol {
    /// As parameters of a named statement.
    Prepared,
    /// As literals in a simple query.
    Simple,
}

/// Clients of one cell's port, which all do the same.
#[derive(Clone, Debug)]
pub(super) struct Clients {
    pub(super) cell: usize,
    pub(super) count: u32,
    pub(super) protocol: Protocol,
    pub(super) script: Script,
}

impl Clients {
    /// The usual number of clients, with prepared statements.
    pub(super) fn at(cell: usize, script: Script) -> Clients {
        Clients {
            cell,
            count: CLIENTS,
            protocol: Protocol::Prepared,
            script,
        }
    }

    /// The usual number of clients at each cell of a system.
    pub(super) fn at_each_cell(system: &System<'_>, protocol: Protocol, script: &Script) -> Vec<Clients> {
        let clients = |cell| Clients {
            protocol,
            ..Clients::at(cell, script.clone())
        };
        (0..system.cells.len()).map(clients).collect()
    }

    /// Runs them, and returns all their transactions. Fails if one has failed. `number` tells apart the output of
    /// several that run at once.
    pub(super) async fn run(
        &self,
        system: &System<'_>,
        number: usize,
        length: Length,
    ) -> anyhow::Result<Vec<Transaction>> {
        let dir = tempfile::tempdir_in(system.files()?).context("cannot create a directory for pgbench")?;
        let script = dir.path().join("script.sql");
        fs::write(&script, &self.script.text).with_context(|| format!("cannot write {}", script.display()))?;
        let protocol = match self.protocol {
            Protocol::Prepared => "prepared",
            Protocol::Simple => "simple",
        };
        let (end, time) = match length {
            Length::Time(time) => (format!("-T {}", time.as_secs()), time),
            Length::Transactions(count) => (format!("-t {}", count.div_ceil(self.count)), Duration::ZERO),
        };
        let (count, place) = (self.count, dir.path().display());
        let arguments = format!("-n -M {protocol} -c {count} {end} -f {place}/script.sql -l --log-prefix={place}/log");
        let (session, port) = (system.session, system.cells[self.cell].clients);
        let name = format!("shards-{}-pgbench-{number}", system.label);
        let run = pgbench::run_with(&session.server.bin, &session.raw, &name, port, &arguments);
        let ran = tokio::time::timeout(time + OVERTIME_MAX, run).await;
        ran.with_context(|| format!("pgbench hangs on {}", system.label))??;
        // The log's name ends with pgbench's process id.
        let mut files = fs::read_dir(dir.path())?.flatten().map(|entry| entry.path());
        let logged = files.find(|file| *file != script).context("pgbench has left no log")?;
        log::parse(&fs::read_to_string(logged)?)
    }
}
