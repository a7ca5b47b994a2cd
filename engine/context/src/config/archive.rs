use std::path::PathBuf;
use std::time::Duration;

use serde::de::Error;
use serde::{Deserialize, Deserializer};
use synapse_backup_store::StoreUrl;
use synapse_wal_types::SlotName;

use super::{duration, parsed};

/// `[archive]`: where this server's WAL is archived. Without it the daemon archives nothing.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ArchiveSection {
    /// A directory or a bucket that holds the WAL of this node's server only.
    #[serde(deserialize_with = "parsed")]
    pub store: StoreUrl,
    /// The file with the key that encrypts the objects. `None` if they are not encrypted.
    #[serde(default)]
    pub key_file: Option<PathBuf>,
    /// The replication slot that keeps WAL on the server until it is archived.
    #[serde(default = "slot", deserialize_with = "parsed")]
    pub slot: SlotName,
    /// How much WAL, as time, may exist on the server only.
    #[serde(default = "tail", deserialize_with = "duration")]
    pub tail: Duration,
    /// The daemon takes a base backup when the newest one is this old. `None`: only when it is asked to.
    #[serde(default = "daily", deserialize_with = "duration_or_never")]
    pub backup_every: Option<Duration>,
    /// After each of its backups the daemon deletes what no restore within this time needs. `None`: it deletes nothing.
    #[serde(default, deserialize_with = "some_duration")]
    pub keep_window: Option<Duration>,
}

impl ArchiveSection {
    pub(super) fn check(&self) -> Result<(), String> {
        if self.backup_every.is_some_and(|every| every < Duration::from_secs(60)) {
            return Err(
                "[archive] backup-every: expected at least \"1min\"; hint: \"never\" turns the schedule off".to_owned(),
            );
        }
        if self.keep_window.is_some_and(|window| window.is_zero()) {
            return Err(
                "[archive] keep-window: expected a time like \"14d\"; hint: leave it out to keep everything".to_owned(),
            );
        }
        Ok(())
    }
}

pub(super) fn some_duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    parse_duration(&String::deserialize(deserializer)?)
}

fn duration_or_never<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    match String::deserialize(deserializer)?.as_str() {
        "never" => Ok(None),
        text => parse_duration(text),
    }
}

fn parse_duration<E: Error>(text: &str) -> Result<Option<Duration>, E> {
    // Who means a month would keep a minute.
    if text.trim_end().ends_with('m') {
        return Err(E::custom("m is ambiguous: expected min or months"));
    }
    humantime::parse_duration(text).map(Some).map_err(E::custom)
}

/// WAL alone restores nothing.
fn daily() -> Option<Duration> {
    Some(Duration::from_hours(24))
}

fn slot() -> SlotName {
    "synapse_archive".parse().expect("a valid name")
}

fn tail() -> Duration {
    Duration::from_secs(1)
}
