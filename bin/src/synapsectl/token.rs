//! `token`: named tokens of the HTTP API.

use clap::Subcommand;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use synapse_bin_console::Output;
use synapse_bin_console::columns::{row, table};

use crate::api::{ANSWER_TIMEOUT, Reach};
use crate::exit::Exit;

/// Create, list and revoke named tokens of the HTTP API, for all nodes
#[derive(Subcommand)]
pub(crate) enum Token {
    /// Create a token, and print it. It is never shown again
    Create {
        /// The person or program that will use it. The audit log shows this name
        name: String,
        /// read: only read. operate: also switch over, drain, pause links, back up and move shards. admin: everything
        #[arg(long, value_parser = ["read", "operate", "admin"])]
        scope: String,
    },
    /// List the named tokens
    List,
    /// Revoke a token on all nodes
    Revoke {
        /// Its name
        name: String,
    },
}

#[derive(Deserialize)]
struct Created {
    token: String,
}

#[derive(Deserialize)]
struct Tokens {
    tokens: Vec<Listed>,
}

#[derive(Deserialize)]
struct Listed {
    name: String,
    scope: String,
    created: String,
}

impl Token {
    pub(crate) fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        match self {
            Token::Create { name, scope } => {
                let (created, body) =
                    reach.change::<Created>("/v1/tokens/create", &json!({ "name": name, "scope": scope }))?;
                output.pass(&body, || created.token)?;
            }
            Token::List => {
                let (Tokens { tokens }, body) = reach.ask_with_token("/v1/tokens", ANSWER_TIMEOUT)?;
                let rows = tokens.iter().map(|it| row([it.name.as_str(), &it.scope, &it.created]));
                output.pass(&body, || table(["NAME", "SCOPE", "CREATED"], rows))?;
            }
            Token::Revoke { name } => {
                let (IgnoredAny, body) = reach.change("/v1/tokens/revoke", &json!({ "name": name }))?;
                output.pass(&body, || format!("the token {name} is revoked"))?;
            }
        }
        Ok(Exit::Done)
    }
}
