//! Requests to the daemon's API, over plain HTTP on loopback.

use std::io::{BufRead, BufReader, Read};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use synapse_engine_node::Config;

use crate::exit::{Exit, Failure};

/// How long an ordinary answer may take.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);
/// The largest answer that is read, in bytes. 100 differences between wide rows fit into it.
const BODY_MAX: u64 = 64 << 20;
/// Where the package and the image have the configuration.
const INSTALLED: &str = "/etc/synapse/synapse.toml";

/// Which daemon, and by what right.
#[derive(Args, Debug, Default)]
pub(crate) struct Reach {
    /// The daemon's API, like http://127.0.0.1:7402 [default: from --config, else $SYNAPSE_API]
    #[arg(long, global = true, value_name = "URL")]
    api: Option<String>,
    /// The daemon's configuration file [default: /etc/synapse/synapse.toml, if no daemon is named otherwise]
    #[arg(long, global = true, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The file with the API token, which changes need [default: from --config, else $SYNAPSE_TOKEN_FILE]
    #[arg(long, global = true, value_name = "FILE")]
    token_file: Option<PathBuf>,
}

/// An answer with any status.
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) body: String,
}

#[derive(Deserialize)]
struct Refusal {
    error: String,
    hint: Option<String>,
}

impl Reach {
    /// The configuration of `--config`, or the installed one. Its token never goes to a daemon that was named otherwise.
    pub(crate) fn config(&self) -> anyhow::Result<Option<Config>> {
        let load = |path: &PathBuf| Config::load(path).map_err(|error| Failure::new(Exit::Usage, error.to_string()));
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
        Ok(format!("{base}{path}"))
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
        let token = std::fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))?;
        Ok(token.trim().to_owned())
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
        patience: Duration,
    ) -> anyhow::Result<(T, String)> {
        let (url, token) = (self.url(path)?, format!("Bearer {}", self.token()?));
        reply(&url, agent(patience).get(&url).header("Authorization", token).call())?.parse()
    }

    /// Sends a GET request. An answer with any status counts as success.
    pub(crate) fn get(&self, path: &str, patience: Duration) -> anyhow::Result<Reply> {
        let url = self.url(path)?;
        reply(&url, get(&agent(patience), &url, self.token().ok().as_deref()))
    }

    /// Sends a GET request and parses the answer. An error status is an error.
    pub(crate) fn ask<T: DeserializeOwned>(&self, path: &str, patience: Duration) -> anyhow::Result<(T, String)> {
        self.get(path, patience)?.parse()
    }

    /// A GET request whose answer comes line by line.
    pub(crate) fn question(&self, path: &str) -> anyhow::Result<Call> {
        Ok(Call {
            url: self.url(path)?,
            token: self.token().ok(),
            body: None,
        })
    }

    /// A request that changes something and whose answer comes line by line.
    pub(crate) fn changing(&self, path: &str, body: &serde_json::Value) -> anyhow::Result<Call> {
        Ok(Call {
            url: self.url(path)?,
            token: Some(self.token()?),
            body: Some(body.to_string()),
        })
    }

    /// Sends a request that changes something.
    pub(crate) fn change<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &serde_json::Value,
    ) -> anyhow::Result<(T, String)> {
        self.change_slowly(path, body, PATIENCE)
    }

    /// The same for one that takes long.
    pub(crate) fn change_slowly<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &serde_json::Value,
        patience: Duration,
    ) -> anyhow::Result<(T, String)> {
        let url = self.url(path)?;
        let request = post(&agent(patience), &url, &self.token()?);
        reply(&url, request.send(body.to_string()))?.parse()
    }
}

/// A request to a daemon that can be sent from another thread.
#[derive(Debug)]
pub(crate) struct Call {
    url: String,
    token: Option<String>,
    /// That of a request which changes something.
    body: Option<String>,
}

impl Call {
    /// Sends the request, and passes the answer's lines to `take` as they come, until `take` returns false.
    pub(crate) fn follow(self, patience: Duration, mut take: impl FnMut(String) -> bool) -> anyhow::Result<()> {
        let Call { url, token, body } = self;
        let agent = agent(patience);
        let answer = match body {
            None => get(&agent, &url, token.as_deref()),
            Some(body) => post(&agent, &url, &token.unwrap_or_default()).send(body),
        };
        let mut answer = answer.map_err(|error| lost(&url, error))?;
        let status = answer.status().as_u16();
        if Exit::of_status(status) != Exit::Done {
            let body = read(&mut answer).map_err(|error| lost(&url, error))?;
            return Err(Reply { status, body }.refusal(Exit::of_status(status)).into());
        }
        let lines = answer.body_mut().with_config().limit(u64::MAX).reader();
        let mut lines = BufReader::new(lines);
        loop {
            let mut line = String::new();
            let read = lines.by_ref().take(BODY_MAX).read_line(&mut line);
            match read {
                Ok(0) => return Ok(()),
                Ok(_) if take(line) => {}
                Ok(_) => return Ok(()),
                Err(error) => return Err(Failure::new(Exit::Unreachable, format!("{url}: {error}")).into()),
            }
        }
    }
}

/// The token goes only to a daemon that asks for it. Another one answers also if it is revoked, or of another node.
fn get(agent: &ureq::Agent, url: &str, token: Option<&str>) -> Result<ureq::http::Response<ureq::Body>, ureq::Error> {
    let answer = agent.get(url).call()?;
    match token.filter(|_| answer.status() == ureq::http::StatusCode::UNAUTHORIZED) {
        Some(token) => agent.get(url).header("Authorization", format!("Bearer {token}")).call(),
        None => Ok(answer),
    }
}

fn post(agent: &ureq::Agent, url: &str, token: &str) -> ureq::RequestBuilder<ureq::typestate::WithBody> {
    agent
        .post(url)
        .header("Authorization", format!("Bearer {token}"))
        .header("Content-Type", "application/json")
}

impl Reply {
    /// The body, parsed as `T` and as it came. If the status is not one of success, the error has the daemon's own
    /// message.
    fn parse<T: DeserializeOwned>(self) -> anyhow::Result<(T, String)> {
        match Exit::of_status(self.status) {
            Exit::Done => {
                let value = serde_json::from_str(&self.body).context("cannot read the daemon's answer")?;
                Ok((value, self.body))
            }
            exit @ (Exit::No | Exit::Usage | Exit::Unreachable | Exit::TimedOut | Exit::Refused) => {
                Err(self.refusal(exit).into())
            }
        }
    }

    fn refusal(&self, exit: Exit) -> Failure {
        match serde_json::from_str::<Refusal>(&self.body) {
            Ok(Refusal {
                error,
                hint: Some(hint),
            }) => Failure::new(exit, error).hint(hint),
            Ok(Refusal { error, hint: None }) => Failure::new(exit, error),
            Err(_) => Failure::new(
                exit,
                format!("the daemon answered {} {}", self.status, self.body.trim()),
            ),
        }
    }
}

fn agent(patience: Duration) -> ureq::Agent {
    let config = ureq::Agent::config_builder()
        .timeout_global(Some(patience))
        .http_status_as_error(false);
    config.build().into()
}

fn reply(url: &str, answer: Result<ureq::http::Response<ureq::Body>, ureq::Error>) -> anyhow::Result<Reply> {
    let mut answer = answer.map_err(|error| lost(url, error))?;
    let body = read(&mut answer).map_err(|error| lost(url, error))?;
    Ok(Reply {
        status: answer.status().as_u16(),
        body,
    })
}

fn read(answer: &mut ureq::http::Response<ureq::Body>) -> Result<String, ureq::Error> {
    answer.body_mut().with_config().limit(BODY_MAX).read_to_string()
}

fn lost(url: &str, error: ureq::Error) -> Failure {
    Failure::new(Exit::Unreachable, format!("{url}: {error}")).hint("is synapsed running there?")
}

/// An environment variable that is set and not empty. make exports unset variables as empty ones.
fn environment(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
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
