//! `add`, `stop`, `start` and `kill`, and the steps that they share with `up`.

use rustix::process::Signal;
use synapse_engine_identity::CellName;

use crate::Narrator;
use crate::engine::Health;
use crate::error::{ENDED, Error, Result};
use crate::installed::Database;
use crate::ports::PortPlan;
use crate::record::NodeRecord;
use crate::role;
use crate::sandbox::Sandbox;
use crate::servers::PgBin;
use crate::up::node_record;
use crate::writers::Writers;

/// Which of a node's two servers a command acts on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum What {
    /// PostgreSQL and the daemon.
    Both,
    /// `synapsed`.
    Engine,
    /// PostgreSQL.
    Postgres,
}

impl What {
    fn engine(self) -> bool {
        matches!(self, What::Both | What::Engine)
    }

    fn postgres(self) -> bool {
        matches!(self, What::Both | What::Postgres)
    }
}

impl Sandbox {
    /// Sends SIGTERM to the daemon and shuts PostgreSQL down in fast mode. Returns when both have ended. A server that
    /// is already down stays down.
    pub async fn stop(&mut self, name: &str, what: What, narrate: Narrator<'_>) -> Result<()> {
        let node = self.node(self.record.node(name)?);
        narrate(&format!("stopping {name}"));
        if let Some(process) = node.record.engine().filter(|_| what.engine()) {
            node.engine().end(process, Signal::TERM).await?;
        }
        if let Some(process) = node.record.postgres().filter(|_| what.postgres()) {
            node.postgres().stop(process).await?;
        }
        self.forget_ended(name)
    }

    /// Kills both with SIGKILL, then waits until PostgreSQL's children have ended too.
    pub async fn kill(&mut self, name: &str, what: What, narrate: Narrator<'_>) -> Result<()> {
        let node = self.node(self.record.node(name)?);
        narrate(&format!("killing {name}"));
        if let Some(process) = node.record.engine().filter(|_| what.engine()) {
            node.engine().end(process, Signal::KILL).await?;
        }
        if let Some(process) = node.record.postgres().filter(|_| what.postgres()) {
            node.postgres().kill(process).await?;
        }
        self.forget_ended(name)
    }

    /// Starts those servers that are down. Waits until PostgreSQL answers, and until the daemon's `/healthz` returns
    /// 200.
    pub async fn start(&mut self, name: &str, what: What, narrate: Narrator<'_>) -> Result<()> {
        self.record.node(name)?;
        narrate(&format!("starting {name}"));
        if what.postgres() && self.record.node(name)?.postgres().is_none() {
            self.launch_postgres(name)?;
            let outcome = self.wait_for_postgres(name, Database::Unknown).await;
            self.forget_ended(name)?;
            outcome?;
        }
        if what.engine() && self.record.node(name)?.engine().is_none() {
            self.launch_engine(name)?;
            if let Err(error) = self.wait_for_engine(name, Health::Lives).await {
                self.kill(name, What::Engine, narrate).await?;
                return Err(error);
            }
        }
        Ok(())
    }

    /// Adds an empty node and makes it known to the others, whose daemons are restarted. Waits until the node is ready,
    /// or until it reports which tables have to be created first. If another node is down, it waits only until the new
    /// daemon is alive. A node that fails is removed again.
    pub async fn add(&mut self, name: &str, pg_bin: &PgBin, narrate: Narrator<'_>) -> Result<()> {
        self.add_to(CellName::MAIN, name, pg_bin, narrate).await
    }

    /// The same for any cell. A node of another cell than `main` becomes known by the metadata log alone.
    pub async fn add_to(&mut self, cell: CellName, name: &str, pg_bin: &PgBin, narrate: Narrator<'_>) -> Result<()> {
        if self.record.node(name).is_ok() {
            return Err(Error::Refused {
                what: format!("the sandbox has a node {name} already"),
            });
        }
        let count = self.record.nodes.len();
        let ports = PortPlan::new(self.record.base_port, count + 1)?.of(count)?;
        let server = pg_bin.server_for(name)?;
        self.owner.check_can_enter(&server.bin.join("postgres"))?;
        ports.check_free(name)?;
        let record = node_record(
            &self.dir,
            name,
            ports,
            &server,
            (&self.record.database, self.record.login.as_ref()),
        )?;
        self.record.nodes.push(NodeRecord { cell, ..record });
        let outcome = self.bring_in(name, narrate).await;
        if let Err(error) = outcome {
            narrate("failed; removing the node again");
            self.take_out(name, narrate).await?;
            return Err(error);
        }
        Ok(())
    }

    async fn bring_in(&mut self, name: &str, narrate: Narrator<'_>) -> Result<()> {
        narrate(&format!("preparing {name}"));
        let database = self.node(self.record.node(name)?).prepare().await?;
        self.launch_postgres(name)?;
        self.wait_for_postgres(name, database).await?;
        self.restart_delay().await?;
        // With a delay, the addresses in the metadata log lead nowhere.
        let is_found = !self.record.node(name)?.cell.is_main() && self.record.regions.round_trip.is_none();
        let others_run = is_found || self.restart_others(name, narrate).await?;
        self.launch_engine(name)?;
        self.wait_for_engine(name, if others_run { Health::Joins } else { Health::Lives })
            .await
    }

    async fn take_out(&mut self, name: &str, narrate: Narrator<'_>) -> Result<()> {
        self.node(self.record.node(name)?).stop_or_kill().await?;
        self.record.nodes.retain(|node| node.name != name);
        self.save()?;
        self.restart_delay().await?;
        let node_dir = self.dir.join(name);
        if node_dir.is_dir() {
            std::fs::remove_dir_all(&node_dir).map_err(Error::io("remove", &node_dir))?;
        }
        self.restart_others(name, narrate).await?;
        Ok(())
    }

    /// Rewrites the configuration of every other node, and restarts the daemons that are running. Returns whether all
    /// of them were.
    async fn restart_others(&mut self, name: &str, narrate: Narrator<'_>) -> Result<bool> {
        let others: Vec<String> = self
            .record
            .nodes
            .iter()
            .map(|node| node.name.clone())
            .filter(|other| other != name)
            .collect();
        let mut all_run = true;
        for other in &others {
            let record = self.record.node(other)?;
            self.node(record).configure()?;
            if record.engine().is_some() {
                self.stop(other, What::Engine, narrate).await?;
                self.start(other, What::Engine, narrate).await?;
            } else {
                all_run = false;
            }
        }
        Ok(all_run)
    }

    /// Starts PostgreSQL and records it.
    pub(crate) fn launch_postgres(&mut self, name: &str) -> Result<()> {
        let process = self.node(self.record.node(name)?).postgres().start()?;
        self.record.node_mut(name)?.set_postgres(Some(process));
        self.save()
    }

    /// Waits until PostgreSQL answers, and makes what its database may lack.
    pub(crate) async fn wait_for_postgres(&self, name: &str, database: Database) -> Result<()> {
        let record = self.record.node(name)?;
        let Some(process) = record.postgres() else {
            return Err(Error::not_ready("PostgreSQL", name, ENDED, &record.postgres_log));
        };
        let node = self.node(record);
        node.postgres().wait_ready(process).await?;
        if database == Database::Installed {
            return Ok(());
        }
        node.postgres().create_database(&self.record.database).await?;
        if record.role != role::SUPERUSER {
            // If the program cannot even print its script, this is not reported here: the daemon is started all the
            // same, and its log says why it fails.
            let Ok(script) = node.engine().admin_script().await else {
                return Ok(());
            };
            role::make(record, &self.record.database, &script).await?;
        }
        Ok(())
    }

    /// Starts the daemon and records it.
    pub(crate) fn launch_engine(&mut self, name: &str) -> Result<()> {
        let process = self.node(self.record.node(name)?).engine().start()?;
        self.record.node_mut(name)?.set_engine(Some(process));
        self.save()
    }

    /// Waits until the daemon gives the wanted answer.
    pub(crate) async fn wait_for_engine(&self, name: &str, health: Health) -> Result<()> {
        let record = self.record.node(name)?;
        let Some(process) = record.engine() else {
            return Err(Error::not_ready("synapsed", name, ENDED, &record.log));
        };
        self.node(record).engine().wait(process, health).await
    }

    /// Records processes that have ended as down.
    fn forget_ended(&mut self, name: &str) -> Result<()> {
        let node = self.record.node_mut(name)?;
        let (engine, postgres) = (node.engine(), node.postgres());
        node.set_engine(engine);
        node.set_postgres(postgres);
        self.save()
    }

    /// Changes `[cluster] writers` on all nodes, and restarts their daemons in turn.
    ///
    /// # Errors
    /// When a daemon does not become ready.
    pub async fn set_writers(&mut self, writers: Writers, narrate: Narrator<'_>) -> Result<()> {
        self.record.writers = Some(writers);
        for name in Vec::from_iter(self.record.nodes.iter().map(|node| node.name.clone())) {
            self.node(self.record.node(&name)?).configure()?;
            self.stop(&name, What::Engine, narrate).await?;
            self.start(&name, What::Engine, narrate).await?;
            self.wait_for_engine(&name, Health::Ready).await?;
        }
        self.record.write_on_first_nodes().await
    }
}
