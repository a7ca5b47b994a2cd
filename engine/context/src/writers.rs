//! Whether one node writes or all do. That is the cluster's choice, and a node needs it before it can ask the cluster.

use serde::{Deserialize, Serialize};

use crate::config::Config;
use crate::config::endpoint::{EndpointSection, Writes};
use crate::error::Error;
use crate::files;
use crate::state::State;

/// The file in the data directory that has the choice as this node knows it.
const FILE: &str = "writers.json";

/// `[cluster] writers`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[serde(rename_all = "kebab-case")]
pub enum Writers {
    /// The holder of the writer lease. All other servers refuse writes.
    #[default]
    #[display("one")]
    One,
    /// Every server takes writes, and conflicts are resolved.
    #[display("many")]
    Many,
}

impl Writers {
    /// The choice of a node that has recorded none: its `[endpoint]` was the only way to ask for one writer.
    #[must_use]
    pub fn implied_by(writes: Option<Writes>) -> Self {
        match writes {
            Some(Writes::One) => Writers::One,
            Some(Writes::Nearest) | None => Writers::Many,
        }
    }

    /// Makes it the choice with which this node starts from now on, unless its file asks for the other.
    ///
    /// # Errors
    /// When the data directory cannot be written.
    pub fn remember(self, config: &Config) -> Result<(), Error> {
        let dir = &config.node.data_dir;
        let written = files::replace(dir, FILE, 0o600, format!("\"{self}\"\n").as_bytes());
        written.map_err(Error::file("write writers.json in", dir))
    }
}

/// Fills in [`Config::writers`] for a daemon that starts. One writer needs the lease, so it implies an `[endpoint]`.
/// It runs before a new data directory gets its state.
///
/// # Errors
/// When the data directory cannot be read or written.
pub fn choose(config: &mut Config) -> Result<(), Error> {
    let dir = &config.node.data_dir;
    let known = files::read_json(&dir.join(FILE)).map_err(Error::file("read writers.json in", dir))?;
    let has_run = State::load(dir)
        .map_err(Error::file("read node.json in", dir))?
        .is_some();
    let implied = has_run.then(|| Writers::implied_by(config.endpoint.as_ref().map(|it| it.writes)));
    config.writers = config.asked_writers().or(known).or(implied).unwrap_or_default();
    if known != Some(config.writers) {
        config.writers.remember(config)?;
    }
    if config.writers == Writers::One {
        config.endpoint.get_or_insert_with(EndpointSection::default);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
