//! One node of a sandbox: its files, its server, its daemon.

use std::path::PathBuf;

use rustix::process::Signal;

use crate::certificates;
use crate::endpoint;
use crate::engine::{
    ApiSection, ClusterSection, Configuration, Engine, NodeSection, PostgresSection, SchemaSection, socket_dsn,
};
use crate::error::{Error, Result};
use crate::installed::Database;
use crate::postgres::Postgres;
use crate::record::NodeRecord;
use crate::sandbox::Sandbox;

/// A node of the record, with the sandbox that is needed to act on it.
#[derive(Clone, Copy)]
pub(crate) struct Node<'a> {
    pub(crate) sandbox: &'a Sandbox,
    pub(crate) record: &'a NodeRecord,
}

impl<'a> Node<'a> {
    /// Makes whatever the node still lacks: directories, certificate, PostgreSQL's data, configuration. The data may
    /// come from [`initialized`](crate::Options::initialized).
    pub(crate) async fn prepare(self) -> Result<Database> {
        let initialized = self.sandbox.initialized.as_deref();
        let owner = &self.sandbox.owner;
        owner.make_dir(&self.dir(), 0o755)?;
        owner.make_dir(&self.dir().join("data"), 0o700)?;
        certificates::make_certificate(&self.sandbox.ca_dir(), &self.tls_dir(), &self.record.name, owner)?;
        self.configure()?;
        let database = match initialized {
            Some(all) if !self.record.data_dir.exists() => self.copy_installed(all).await?,
            Some(_) | None => Database::Unknown,
        };
        let more = self.sandbox.record.endpoint.as_ref().map_or("", |_| endpoint::SETTINGS);
        self.postgres().prepare(initialized, more).await?;
        Ok(database)
    }

    /// Writes `synapse.toml` from the record. All other nodes that the sandbox has now are peers.
    pub(crate) fn configure(&self) -> Result<()> {
        let (sandbox, node) = (&self.sandbox.record, self.record);
        let peers = sandbox.nodes.iter().filter(|peer| peer.name != node.name);
        let endpoint = sandbox
            .endpoint
            .as_ref()
            .map(|more| endpoint::section(node, sandbox.login.as_ref(), more));
        let configuration = Configuration {
            node: NodeSection {
                name: &node.name,
                data_dir: &self.dir().join("data"),
                cell: node.cell,
                region: sandbox.region_of(node),
            },
            postgres: PostgresSection {
                dsn: socket_dsn(
                    &self.sandbox.socket_dir(),
                    node.postgres_port,
                    &node.role,
                    &sandbox.database,
                ),
            },
            cluster: ClusterSection {
                name: &sandbox.cluster,
                listen: &node.link,
                advertise: sandbox.advertised(node),
                join: peers.map(|peer| sandbox.way(node, peer)).collect(),
                writers: sandbox.writers,
            },
            api: ApiSection {
                listen: node.api.trim_start_matches("http://"),
                token_file: &node.token_file,
            },
            schema: sandbox
                .schema_changes
                .as_deref()
                .map(|changes| SchemaSection { changes }),
            endpoint: endpoint.transpose()?,
            tls: certificates::files(&self.sandbox.ca_dir(), &self.tls_dir()),
        };
        configuration.save(&node.config, &self.sandbox.owner)
    }

    /// Stops both processes. Kills those that do not stop in time, and those that are missing in the record.
    pub(crate) async fn stop_or_kill(self) -> Result<()> {
        let (engine, postgres) = (self.engine(), self.postgres());
        if let Some(process) = self.record.engine()
            && let Err(Error::TimedOut { .. }) = engine.end(process, Signal::TERM).await
        {
            engine.end(process, Signal::KILL).await?;
        }
        if let Some(process) = self.record.postgres()
            && let Err(error) = postgres.stop(process).await
            && !matches!(error, Error::TimedOut { .. })
        {
            return Err(error);
        }
        postgres.kill_what_is_left().await
    }

    /// Kills both processes, and those that are missing in the record, whatever they are doing.
    pub(crate) async fn kill(self) -> Result<()> {
        if let Some(process) = self.record.engine() {
            self.engine().end(process, Signal::KILL).await?;
        }
        // A killed server leaves its shared memory behind, and the system has room for 4,096 such segments.
        if let Some(process) = self.record.postgres() {
            self.postgres().quit(process).await?;
        }
        self.postgres().kill_what_is_left().await
    }

    /// The node's PostgreSQL server.
    pub(crate) fn postgres(&self) -> Postgres<'a> {
        Postgres {
            node: &self.record.name,
            server: self.record.server(),
            data_dir: &self.record.data_dir,
            socket_dir: self.sandbox.socket_dir(),
            port: self.record.postgres_port,
            log: &self.record.postgres_log,
            login: self.sandbox.record.login.as_ref(),
            owner: &self.sandbox.owner,
        }
    }

    /// The node's daemon.
    pub(crate) fn engine(&self) -> Engine<'a> {
        Engine {
            node: &self.record.name,
            program: &self.sandbox.record.synapsed,
            config: &self.record.config,
            log: &self.record.log,
            api: &self.record.api,
            owner: &self.sandbox.owner,
        }
    }

    fn dir(&self) -> PathBuf {
        self.sandbox.dir.join(&self.record.name)
    }

    fn tls_dir(&self) -> PathBuf {
        self.dir().join("tls")
    }
}
