//! What is done before a node starts: its database is prepared, and it begins a cluster or joins one.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use synapse_engine_node::{
    Config, Dsn, Error, JoinToken, begin_cluster, fetch_identity, issue_identity, run_admin_script,
};

use crate::daemon::failed;
use crate::guided::Shape;

#[derive(Debug, Subcommand)]
pub(crate) enum First {
    /// Run the script of --admin-script as a superuser, and exit. It is safe to run again
    Prepare {
        /// The superuser's connection string. The database is taken from the configuration
        #[arg(long, env = "SYNAPSE_ADMIN_DSN", hide_env_values = true)]
        admin_dsn: String,
    },
    /// Create a cluster with this node, and run the node. Others join with `synapsectl node add`
    Create(Common),
    /// Join a cluster, and run this node. `synapsectl node add` on a member prints the whole command
    Join {
        /// The token that `synapsectl node add` has printed
        #[arg(
            long,
            env = "SYNAPSE_JOIN_TOKEN",
            hide_env_values = true,
            required_unless_present = "ca_dir"
        )]
        token: Option<JoinToken>,
        /// For nodes that start together and name each other in their configurations: the directory of `synapsectl cert init`
        #[arg(long, value_name = "DIR", conflicts_with = "token")]
        ca_dir: Option<PathBuf>,
        /// A superuser of an empty server. With it, the server is prepared, the configuration is written, and roles and schema are copied too
        #[arg(long, value_name = "DSN", conflicts_with = "ca_dir")]
        admin_dsn: Option<String>,
        #[command(flatten)]
        common: Common,
        #[command(flatten)]
        shape: Box<Shape>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Common {
    /// Get the certificate and exit, so that a service manager can start the node
    #[arg(long)]
    pub(crate) no_start: bool,
}

impl First {
    /// Returns the exit code if the node does not start now.
    pub(crate) async fn run(self, config: &Config) -> Result<(), ExitCode> {
        let (done, common) = match self {
            First::Prepare { admin_dsn } => {
                return Err(prepare(config, &admin_dsn)
                    .await
                    .map_or_else(failed, |()| ExitCode::SUCCESS));
            }
            First::Create(common) => (begin_cluster(config), common),
            First::Join {
                token: Some(token),
                common,
                ..
            } => (fetch_identity(config, &token).await, common),
            First::Join { ca_dir, common, .. } => {
                let ca_dir = ca_dir.expect("clap requires it where there is no token");
                (issue_identity(config, &ca_dir), common)
            }
        };
        done.map_err(failed)?;
        if common.no_start {
            eprintln!(
                "{} has its certificate; start it with `synapsed --config FILE`",
                config.node.name
            );
            return Err(ExitCode::SUCCESS);
        }
        Ok(())
    }
}

async fn prepare(config: &Config, admin_dsn: &str) -> Result<(), Error> {
    // Not parsed by clap, which would repeat a wrong text with its password.
    let admin = admin_dsn.parse::<Dsn>();
    let admin = admin.map_err(|error| Error::Refused(format!("--admin-dsn: {error}")))?;
    run_admin_script(config, admin).await?;
    let dsn = &config.postgres.dsn;
    eprintln!(
        "the database {} is prepared for the role {}",
        dsn.database(),
        dsn.user()
    );
    Ok(())
}
