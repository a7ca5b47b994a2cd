//! `[endpoint]` of a sandbox's nodes.

use crate::error::{Error, Result};
use crate::login::Login;
use crate::record::NodeRecord;

/// What their servers need for quorum commit.
pub(crate) const SETTINGS: &str = "synchronous_commit = local\nsynchronous_standby_names = '\"synapsed capture\"'\n";

impl NodeRecord {
    /// The writer port and the reader port, in a sandbox that has endpoints.
    #[must_use]
    pub fn endpoint_ports(&self) -> [u16; 2] {
        ports(self.postgres_port)
    }
}

fn ports(postgres: u16) -> [u16; 2] {
    [3, 4].map(|offset| postgres.saturating_add(offset))
}

/// The section of a node. `more` has further keys, as in an inline table of TOML.
pub(crate) fn section(node: &NodeRecord, login: Option<&Login>, more: &str) -> Result<toml::Table> {
    let ([writer, reader], auth) = (node.endpoint_ports(), login.map_or("trust", |_| "scram"));
    let text = format!(
        "listen = '127.0.0.1:{writer}'\nread-listen = '127.0.0.1:{reader}'\nauth = '{auth}'\nquorum = 'durable'\nmore = {{{more}}}"
    );
    let mut section: toml::Table = text.parse().map_err(|_| {
        Error::usage(format!(
            "--endpoint {more:?}: expected keys like 'pool-size = 5, pool = \"session\"'"
        ))
    })?;
    if let Some(toml::Value::Table(more)) = section.remove("more") {
        section.extend(more);
    }
    Ok(section)
}

/// Fails if the section cannot be made, or one of its ports is taken.
pub(crate) fn check(node: &NodeRecord, more: &str) -> Result<()> {
    section(node, None, more)?;
    check_free(node.postgres_port, &node.name)
}

pub(crate) fn check_free(postgres: u16, node: &str) -> Result<()> {
    let check = |port| crate::ports::check_free(node, "endpoint", port);
    ports(postgres).into_iter().try_for_each(check)
}
