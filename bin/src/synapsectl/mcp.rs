//! `mcp`: the server for AI agents.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use synapse_bin_console::{logging, narrate};
use synapse_bin_mcp::{Api, Error, Http, Limits, Server};
use synapse_engine_node::ErrorClass;

use crate::api::Reach;
use crate::exit::{Exit, Failure};

/// Serve the Model Context Protocol, which gives an AI agent the rights of one role
///
/// It talks on standard input and output, unless --http is given. With --api and a --token-file of the scope read it also has
/// tools for the cluster's state.
#[derive(Args)]
pub(crate) struct Mcp {
    /// The connection string of the agent's role, with the ports of endpoints. Its password may be in a passfile or $PGPASSWORD
    #[arg(long, env = "SYNAPSE_MCP_DSN", hide_env_values = true)]
    dsn: String,
    /// The most rows of an answer or an insert
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..10_000))]
    max_rows: u32,
    /// The most bytes of an answer's rows, as JSON
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1000..=16_000_000))]
    max_bytes: u32,
    /// How long a statement may run, at most 1h
    #[arg(long, default_value = "30s", value_parser = humantime::parse_duration)]
    timeout: Duration,
    /// Serve Streamable HTTP at /mcp of this address, without TLS
    #[arg(long, value_name = "ADDRESS", num_args = 0..=1, default_missing_value = "127.0.0.1:7399", requires = "http_token_file")]
    http: Option<SocketAddr>,
    /// The file with the bearer token that HTTP clients have to send
    #[arg(long, value_name = "FILE", requires = "http")]
    http_token_file: Option<PathBuf>,
    /// A name under which clients reach it, besides its address and localhost; may be repeated
    #[arg(long, value_name = "NAME", requires = "http")]
    allow_host: Vec<String>,
    /// A web page that may call it, as SCHEME://HOST:PORT, besides those on localhost; may be repeated
    #[arg(long, value_name = "ORIGIN", requires = "http")]
    allow_origin: Vec<String>,
}

impl Mcp {
    pub(crate) async fn run(self, reach: &Reach) -> anyhow::Result<Exit> {
        let allowed = Duration::from_millis(1)..=Duration::from_secs(3600);
        ensure!(allowed.contains(&self.timeout), "--timeout is 1ms to 1h");
        let limits = Limits {
            rows: self.max_rows as usize,
            bytes: self.max_bytes as usize,
            time: self.timeout,
        };
        let api = reach
            .named_token_file()
            .map(|token_file| reach.url("").map(|url| Api { url, token_file }));
        // The error of clap would repeat a password.
        let dsn = self.dsn.parse().context("--dsn")?;
        let server = Server::start(dsn, limits, api.transpose()?).await.map_err(failure)?;
        logging::start(logging::Format::Text);
        let served = match self.http.zip(self.http_token_file) {
            None => server.over_stdio().await,
            Some((listen, token_file)) => {
                if !listen.ip().is_loopback() {
                    narrate(
                        "warning: the token and the rows cross the network without TLS; hint: put a proxy with TLS in front",
                    );
                }
                let http = Http {
                    listen,
                    token_file,
                    hosts: self.allow_host,
                    origins: self.allow_origin,
                };
                http.serve(server, |address| narrate(&format!("serving http://{address}/mcp")))
                    .await
            }
        };
        served.map_err(failure)?;
        Ok(Exit::Done)
    }
}

fn failure(error: Error) -> Failure {
    let exit = match &error {
        Error::Database(error) if error.class() == ErrorClass::Transient => Exit::Unreachable,
        Error::Unreachable(_) | Error::Unknown(_) => Exit::Unreachable,
        Error::Database(_) | Error::Refused(_) => Exit::Usage,
    };
    Failure::new(exit, synapse_bin_console::explain(&error.into()))
}
