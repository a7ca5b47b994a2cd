//! `role`: roles from presets.

use std::io::{IsTerminal, Read};
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand, ValueEnum};
use synapse_bin_console::columns::{row, table};
use synapse_bin_console::{Output, explain};
use synapse_engine_admin::{Preset, PresetRole, Roles};

use crate::exit::{Exit, Failure};
use synapse_bin_console::printable;

const PASSWORD_BYTES_MAX: u64 = 1024;

/// Create, list and drop roles whose rights hold on all nodes and cells, and for tables that are made later
#[derive(Subcommand)]
pub(crate) enum Role {
    /// Create a role that can sign in
    Create {
        /// Its name
        name: String,
        /// What it may do
        #[arg(long, value_enum)]
        preset: Kind,
        /// A table that an agent may insert into; may be repeated
        #[arg(long, value_name = "TABLE")]
        allow_insert: Vec<String>,
        #[command(flatten)]
        password: Password,
        #[command(flatten)]
        admin: Admin,
    },
    /// List the roles that were made from presets
    List(Admin),
    /// Give a role a new password
    Rotate {
        /// Its name
        name: String,
        #[command(flatten)]
        password: Password,
        #[command(flatten)]
        admin: Admin,
    },
    /// Take all rights from a role, and drop it
    Drop {
        /// Its name
        name: String,
        /// Do it
        #[arg(long)]
        confirm: bool,
        #[command(flatten)]
        admin: Admin,
    },
}

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Kind {
    /// Read and write the rows of all tables
    App,
    /// Read all tables
    Readonly,
    /// Read all tables within a time limit, and insert where --allow-insert says
    Agent,
    /// Read all tables and the change feeds
    Feed,
}

#[derive(Args)]
pub(crate) struct Admin {
    /// A superuser's connection string, best through an endpoint
    #[arg(long, env = "SYNAPSE_DSN", hide_env_values = true)]
    dsn: String,
}

#[derive(Args)]
pub(crate) struct Password {
    /// The file with the password, or - for standard input
    #[arg(long, value_name = "FILE")]
    password_file: PathBuf,
}

impl Role {
    pub(crate) async fn run(self, output: Output) -> anyhow::Result<Exit> {
        let (changed, is) = match self {
            Role::Create {
                name,
                preset,
                allow_insert,
                password,
                admin,
            } => {
                let preset = match (preset, allow_insert.is_empty()) {
                    (Kind::Agent, _) => Preset::Agent(allow_insert),
                    (Kind::App, true) => Preset::App,
                    (Kind::Readonly, true) => Preset::Readonly,
                    (Kind::Feed, true) => Preset::Feed,
                    (Kind::App | Kind::Readonly | Kind::Feed, false) => {
                        bail!("--allow-insert goes with --preset agent")
                    }
                };
                let password = password.read()?;
                (
                    admin.connect().await?.create(&name, &preset, &password).await,
                    "is created",
                )
            }
            Role::Rotate { name, password, admin } => {
                let password = password.read()?;
                (
                    admin.connect().await?.rotate(&name, &password).await,
                    "has its new password",
                )
            }
            Role::Drop { name, confirm, admin } if confirm => (admin.connect().await?.drop(&name).await, "is dropped"),
            Role::Drop { name, admin, .. } => {
                admin.connect().await?.find(&name).await.map_err(refused)?;
                bail!(Failure::unconfirmed(format!("the role {name} would be dropped")));
            }
            Role::List(admin) => {
                let roles = admin.connect().await?.list().await.map_err(refused)?;
                output.print(&serde_json::json!({ "roles": roles }), || text(&roles))?;
                return Ok(Exit::Done);
            }
        };
        let role = changed.map_err(refused)?;
        output.print(&role, || format!("the role {} {is}", printable(&role.name)))?;
        Ok(Exit::Done)
    }
}

impl Admin {
    async fn connect(&self) -> anyhow::Result<Roles> {
        // The error of clap would repeat a password.
        let roles = Roles::connect(&self.dsn.parse().context("--dsn")?).await;
        roles.map_err(|error| {
            let exit = if error.chain().count() > 1 {
                Exit::Unreachable
            } else {
                Exit::Usage
            };
            Failure::new(exit, explain(&error)).into()
        })
    }
}

impl Password {
    /// One line, as any editor saves it.
    fn read(&self) -> anyhow::Result<String> {
        let (path, mut text) = (&self.password_file, String::new());
        let source: Box<dyn Read> = if path.as_os_str() == "-" {
            ensure!(
                !std::io::stdin().is_terminal(),
                "a terminal would show the password; hint: pipe it in, or name a file"
            );
            Box::new(std::io::stdin())
        } else {
            Box::new(std::fs::File::open(path).with_context(|| format!("cannot read {}", path.display()))?)
        };
        let read = source.take(PASSWORD_BYTES_MAX + 1).read_to_string(&mut text);
        let bytes = read.with_context(|| format!("cannot read {} as UTF-8", path.display()))?;
        let password = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
        ensure!(
            !password.is_empty() && bytes as u64 <= PASSWORD_BYTES_MAX && !password.contains(char::is_control),
            "--password-file has to be one line of UTF-8, with 1 to {PASSWORD_BYTES_MAX} bytes"
        );
        Ok(password.to_owned())
    }
}

fn refused(error: anyhow::Error) -> Failure {
    Failure::new(Exit::Refused, explain(&error))
}

fn text(roles: &[PresetRole]) -> String {
    let rows = roles.iter().map(|role| {
        let insert = match role.insert.is_empty() {
            true if role.preset == "app" => "all tables".to_owned(),
            true => "-".to_owned(),
            false => role.insert.join(", "),
        };
        row([&role.name, &role.preset, if role.login { "yes" } else { "no" }, &insert])
    });
    table(["NAME", "PRESET", "LOGIN", "INSERT"], rows)
}
