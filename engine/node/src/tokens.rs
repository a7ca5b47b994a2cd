//! Named tokens of the HTTP API. Each is a setting of the metadata log, which has its digest only.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::SystemTime;

use ring::digest::{SHA256, digest};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_membership::Membership;

/// How the names of these settings begin.
pub(crate) const SETTING: &str = "api-token/";
/// How each token begins, so that scanners for leaked secrets can find it.
pub(crate) const PREFIX: &str = "synapse_token_";

/// What a token may do. Each includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema, strum::Display)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub(crate) enum Scope {
    /// Read, also the audit log.
    Read,
    /// Run the cluster from day to day, without losing data or gaining rights.
    Operate,
    /// Everything.
    Admin,
}

/// The value of a setting, as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Token {
    /// SHA-256, in hex.
    digest: String,
    pub(crate) scope: Scope,
    /// In UTC.
    pub(crate) created: String,
}

impl Token {
    /// With its secret.
    pub(crate) fn new(scope: Scope) -> (Token, String) {
        let secret = format!("{PREFIX}{}", hex(&rand::random::<[u8; 24]>()));
        let token = Token {
            digest: digest_of(&secret),
            scope,
            created: humantime::format_rfc3339_seconds(SystemTime::now()).to_string(),
        };
        (token, secret)
    }

    /// By name, as this node knows them.
    pub(crate) fn all(membership: &Membership) -> BTreeMap<String, Token> {
        let read = |(name, text): (&str, &str)| Some((name.to_owned(), serde_json::from_str(text).ok()?));
        let all = membership
            .state()
            .map(|state| state.settings_below(SETTING).filter_map(read).collect());
        all.unwrap_or_default()
    }

    pub(crate) fn find(membership: &Membership, secret: &str) -> Option<(String, Token)> {
        let digest = digest_of(secret);
        Token::all(membership).into_iter().find(|(_, it)| it.digest == digest)
    }
}

fn digest_of(secret: &str) -> String {
    hex(digest(&SHA256, secret.as_bytes()).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a string takes all");
        text
    })
}

#[cfg(test)]
mod tests;
