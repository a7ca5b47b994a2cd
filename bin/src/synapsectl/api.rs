//! Requests to the daemon's API, over plain HTTP on loopback.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use synapse_bin_api::{Error, Reply, Request};
use synapse_engine_identity::NodeId;
use synapse_engine_node::{Config, ConfigError};

use crate::exit::{Exit, Failure};

/// How long an ordinary answer may take.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// The largest answer that is read, in bytes. 100 differences between wide rows fit into it.
const BODY_MAX: u64 = 64 << 20;
/// Where the package and the image have the configuration.
const INSTALLED: &str = "/etc/synapse/synapse.toml";

/// Which daemon, and by what right.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Reach {
    /// The daemon's API, like http://127.0.0.1:7402 [default: from --config, else $SYNAPSE_API]
    #[arg(long, global = true, value_name = "URL")]
    api: Option<String>,
    /// The daemon's configuration file [default: /etc/synapse/synapse.toml, if no daemon is named otherwise]
    #[arg(long, global = true, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The file with the API token, which changes and rows need [default: from --config, else $SYNAPSE_TOKEN_FILE]
    #[arg(long, global = true, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Have this member answer, which may be of another cell. The daemon passes the request on
    #[arg(long, global = true, value_name = "NODE")]
    via: Option<NodeId>,
}

#[derive(Deserialize)]
struct Refusal {
    error: String,
    hint: Option<String>,
}

impl Reach {
    /// The configuration of `--config`, or the installed one. Its token never goes to a daemon that was named otherwise.
    pub(crate) fn config(&self) -> anyhow::Result<Option<Config>> {
        let hint = "without this file, give --api and --token-file to reach a running daemon";
        let unusable = |error: ConfigError| Failure::new(Exit::Usage, error.to_string()).hint(hint);
        let load = |path: &PathBuf| Config::load(path).map_err(unusable);
        let named = self.api.is_some() || environment("SYNAPSE_API").is_some();
        let installed = Some(PathBuf::from(INSTALLED)).filter(|path| !named && path.exists());
        Ok(self.config.as_ref().or(installed.as_ref()).map(load).transpose()?)
    }

    pub(crate) fn url(&self, path: &str) -> anyhow::Result<String> {
        let base = match (&self.api, self.config()?) {
            (Some(api), _) => api.clone(),
            (None, Some(config)) => format!("http://{}", config.api.listen),
            (None, None) => environment("SYNAPSE_API").ok_or_else(|| {
                Failure::new(Exit::Usage, "no daemon was named").hint("give --api or --config, or set $SYNAPSE_API")
            })?,
        };
        let base = base.trim_end_matches('/');
        let base = if base.contains("://") {
            base.to_owned()
        } else {
            format!("http://{base}")
        };
        let joint = if path.contains('?') { '&' } else { '?' };
        let via = self.via.map(|node| format!("{joint}via={node}")).unwrap_or_default();
        Ok(format!("{base}{path}{via}"))
    }

    /// The way to another member.
    pub(crate) fn via(&self, node: NodeId) -> Reach {
        let via = Some(node);
        Reach { via, ..self.clone() }
    }

    fn token(&self) -> anyhow::Result<String> {
        let file = match (&self.token_file, self.config()?) {
            (Some(file), _) => file.clone(),
            (None, Some(config)) => config.api.token_file,
            (None, None) => environment("SYNAPSE_TOKEN_FILE").map(PathBuf::from).ok_or_else(|| {
                Failure::new(Exit::Usage, "this request needs a token")
                    .hint("give --token-file or --config, or set $SYNAPSE_TOKEN_FILE")
            })?,
        };
        std::fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))
    }

    /// The token's file, unless it is only that of a configuration.
    pub(crate) fn named_token_file(&self) -> Option<PathBuf> {
        let of_environment = || environment("SYNAPSE_TOKEN_FILE").map(PathBuf::from);
        self.token_file.clone().or_else(of_environment)
    }

    /// Like [`Self::ask`], for what only the owner of a token may know.
    pub(crate) fn ask_with_token<T: DeserializeOwned>(
        &self,
        path: &str,
        timeout: Duration,
    ) -> anyhow::Result<(T, String)> {
        parse(Call::new(Request::get(self.url(path)?).token(&self.token()?)).send(timeout)?)
    }

    /// Sends a GET request. An answer with any status counts as success.
    pub(crate) fn get(&self, path: &str, timeout: Duration) -> anyhow::Result<Reply> {
        Ok(self.question(path)?.send(timeout)?)
    }

    /// Sends a GET request and parses the answer. An error status is an error.
    pub(crate) fn ask<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<(T, String)> {
        self.ask_within(path, ANSWER_TIMEOUT)
    }

    /// The same with another time limit.
    pub(crate) fn ask_within<T: DeserializeOwned>(&self, path: &str, timeout: Duration) -> anyhow::Result<(T, String)> {
        parse(self.get(path, timeout)?)
    }

    /// A GET request. The token goes only to a daemon that asks for it, and with the status,
    /// which has no keys of rows without it.
    pub(crate) fn question(&self, path: &str) -> anyhow::Result<Call> {
        let request = Request::get(self.url(path)?);
        Ok(Call::new(match self.token() {
            Ok(token) if path == "/v1/status" => request.token_if_accepted(&token),
            Ok(token) => request.token_on_demand(&token),
            Err(_) => request,
        }))
    }

    /// A request that changes something.
    pub(crate) fn changing(&self, path: &str, body: &Value) -> anyhow::Result<Call> {
        let request = Request::post(self.url(path)?, body.to_string());
        Ok(Call::new(request.token(&self.token()?)))
    }

    /// Sends a request that changes something.
    pub(crate) fn change<T: DeserializeOwned>(&self, path: &str, body: &Value) -> anyhow::Result<(T, String)> {
        self.change_slowly(path, body, ANSWER_TIMEOUT)
    }

    /// Sends a request that changes something and may take long.
    pub(crate) fn change_slowly<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &Value,
        timeout: Duration,
    ) -> anyhow::Result<(T, String)> {
        parse(self.changing(path, body)?.send(timeout)?)
    }
}

/// A request to a daemon that can be sent from another thread. Its failures have exit codes.
#[derive(Debug)]
pub(crate) struct Call(Request);

impl Call {
    fn new(request: Request) -> Call {
        Call(request.body_bytes_max(BODY_MAX))
    }

    /// Sends the request, and passes the answer's lines to `take` as they come, until `take` returns false.
    pub(crate) fn follow(self, timeout: Duration, mut take: impl FnMut(String) -> bool) -> anyhow::Result<()> {
        let response = self.0.open(timeout).map_err(|error| self.lost(&error))?;
        if Exit::of_status(response.status()) != Exit::Done {
            let reply = response.read().map_err(|error| self.lost(&error))?;
            return Err(refusal(&reply).into());
        }
        for line in response.lines(BODY_MAX) {
            if !take(line.map_err(|error| self.unreachable(&error))?) {
                break;
            }
        }
        Ok(())
    }

    fn send(&self, timeout: Duration) -> Result<Reply, Failure> {
        self.0.send_blocking(timeout).map_err(|error| match error.is_timeout() {
            true => {
                let what = format!(
                    "{}: no answer within {}",
                    self.0.url(),
                    humantime::format_duration(timeout)
                );
                Failure::new(Exit::Unreachable, what)
                    .hint("is synapsed running there, and neither stopped nor overloaded?")
            }
            false => self.lost(&error),
        })
    }

    fn unreachable(&self, error: &Error) -> Failure {
        Failure::new(Exit::Unreachable, format!("{}: {error}", self.0.url()))
    }

    fn lost(&self, error: &Error) -> Failure {
        self.unreachable(error).hint("is synapsed running there?")
    }
}

/// The body, parsed as `T` and as it came. If the status is not one of success, the error has the daemon's own message.
fn parse<T: DeserializeOwned>(reply: Reply) -> anyhow::Result<(T, String)> {
    if !reply.is_success() {
        return Err(refusal(&reply).into());
    }
    Ok((read(&reply.body)?, reply.body))
}

/// Parses JSON that the daemon has sent.
pub(crate) fn read<T: DeserializeOwned>(json: &str) -> anyhow::Result<T> {
    serde_json::from_str(json).context("cannot read the daemon's answer")
}

fn refusal(Reply { status, body }: &Reply) -> Failure {
    match serde_json::from_str::<Refusal>(body) {
        Ok(Refusal { error, hint }) => Failure::of_daemon(*status, error, hint),
        Err(_) => Failure::new(
            Exit::of_status(*status),
            format!("the daemon answered {status} {}", body.trim()),
        ),
    }
}

/// An environment variable that is set and not empty. make exports unset variables as empty ones.
fn environment(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The parameters that have a value, for a URL's query.
pub(crate) fn parameters<const N: usize>(all: [(&str, Option<String>); N]) -> Vec<String> {
    let given = |(name, value): (&str, Option<String>)| Some(format!("{name}={}", escaped(&value?)));
    all.into_iter().filter_map(given).collect()
}

/// Escapes a text for a URL's query.
pub(crate) fn escaped(text: &str) -> String {
    let escape = |byte: u8| match byte {
        b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(escape).collect()
}

#[cfg(test)]
mod tests;
