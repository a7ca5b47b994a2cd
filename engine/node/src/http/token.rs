//! Who is calling, and the routes for named tokens.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::failure::Failure;
use crate::daemon::Daemon;
use crate::tokens::{PREFIX, SETTING, Scope, Token};

/// The name of the token in `[api] token-file`.
const FILE: &str = "file";
/// All of them are in each snapshot of the metadata log.
const TOKENS_MAX: usize = 1000;
const NAME_BYTES_MAX: usize = 63;
/// Without a majority a node goes by what it knows, so that tokens work during an outage.
const CONFIRM_MAX: Duration = Duration::from_secs(1);

/// The owner of a token.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Caller {
    /// Letters, digits, `-`, `_`, `.` and `@`.
    pub(super) name: String,
    pub(super) scope: Scope,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Created {
    /// It is never shown again.
    token: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Named {
    name: String,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Tokens {
    tokens: Vec<Listed>,
}

#[derive(Serialize, JsonSchema)]
struct Listed {
    name: String,
    scope: Scope,
    created: String,
}

pub(super) fn given(headers: &HeaderMap) -> &str {
    let given = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    given
        .and_then(|value| value.strip_prefix("Bearer "))
        .unwrap_or_default()
        .trim()
}

/// The token file is read each time: a new token is in force as soon as it is written.
pub(super) async fn caller(daemon: &Daemon, given: &str) -> Result<Caller, Failure> {
    if given.starts_with(PREFIX) {
        catch_up(daemon).await;
        let (name, token) = Token::find(&daemon.membership, given).ok_or_else(|| {
            Failure::token("this token is revoked, or of another cluster")
                .hint("`synapsectl token create` makes a new one")
        })?;
        return Ok(Caller {
            name,
            scope: token.scope,
        });
    }
    let path = &daemon.shared.config.api.token_file;
    let file = tokio::fs::read_to_string(path).await;
    let expected = file.map_err(|error| Failure::token(format!("cannot read {}: {error}", path.display())))?;
    if !is_same(given, expected.trim()) {
        return Err(Failure::token("this request needs a token").hint("give --token-file, or set $SYNAPSE_TOKEN_FILE"));
    }
    Ok(Caller {
        name: FILE.to_owned(),
        scope: Scope::Admin,
    })
}

/// A token that another node has just created or revoked counts here at once.
async fn catch_up(daemon: &Daemon) {
    if !matches!(
        timeout(CONFIRM_MAX, daemon.membership.setting(SETTING)).await,
        Ok(Ok(_))
    ) {
        tracing::debug!("no majority confirms the tokens");
    }
}

pub(crate) async fn list(daemon: Arc<Daemon>) -> Json<Tokens> {
    catch_up(&daemon).await;
    let all = Token::all(&daemon.membership).into_iter();
    let tokens = all.map(|(name, Token { scope, created, .. })| Listed { name, scope, created });
    Json(Tokens {
        tokens: tokens.collect(),
    })
}

pub(crate) async fn create(daemon: Arc<Daemon>, Caller { name, scope }: Caller) -> Result<Json<Created>, Failure> {
    let is_plain = name
        .bytes()
        .all(|it| it.is_ascii_alphanumeric() || b"-_.@".contains(&it));
    if !is_plain || !(1..=NAME_BYTES_MAX).contains(&name.len()) || name == FILE {
        return Err(Failure::usage(
            "a token's name has 1 to 63 letters, digits, `-`, `_`, `.` or `@`, and is not `file`",
        ));
    }
    let membership = &daemon.membership;
    if Token::all(membership).len() >= TOKENS_MAX {
        return Err(Failure::refused(format!("there are {TOKENS_MAX} tokens")).hint("revoke some"));
    }
    let ((token, secret), setting) = (Token::new(scope), format!("{SETTING}{name}"));
    let text = serde_json::to_string(&token).expect("plain data");
    membership.set(&setting, None, &text).await.map_err(no_majority)?;
    match membership.setting(&setting).await.map_err(no_majority)? == Some(text) {
        true => Ok(Json(Created { token: secret })),
        false => Err(Failure::refused(format!("there is a token {name} already"))
            .hint("revoke it first, or choose another name")),
    }
}

pub(crate) async fn revoke(daemon: Arc<Daemon>, Named { name }: Named) -> Result<Json<Named>, Failure> {
    let (membership, setting) = (&daemon.membership, format!("{SETTING}{name}"));
    if membership.setting(&setting).await.map_err(no_majority)?.is_none() {
        let hint = match name == FILE {
            true => "write a new token into [api] token-file on each node",
            false => "`synapsectl token list` has the names",
        };
        return Err(Failure::unknown(format!("there is no named token {name}")).hint(hint));
    }
    membership.put(&setting, None).await.map_err(no_majority)?;
    Ok(Json(Named { name }))
}

fn no_majority(error: crate::Error) -> Failure {
    Failure::unreachable(error).hint("tokens change only while a majority of the members is up")
}

/// Compares in constant time, so that the time does not show how much was right. An empty expected token matches
/// nothing.
fn is_same(given: &str, expected: &str) -> bool {
    let (given, expected) = (given.as_bytes(), expected.as_bytes());
    if expected.is_empty() || given.len() != expected.len() {
        return false;
    }
    let differing = given
        .iter()
        .zip(expected)
        .fold(0, |sum, (a, b)| std::hint::black_box(sum | (a ^ b)));
    differing == 0
}

#[cfg(test)]
mod tests;
