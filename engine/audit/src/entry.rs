//! An entry, and its line.

use std::fmt::Write;

use ring::digest::{SHA256, digest};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A line ends with this, the hash of all before it, and `"}`.
const SEAL: &str = r#","hash":""#;
/// Strangers choose some names.
const NAME_CHARS_MAX: usize = 128;
const DETAIL_BYTES_MAX: usize = 4096;

/// How an act has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, strum::Display)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
#[schemars(rename = "Outcome2")]
pub enum Outcome {
    /// Not yet. A later entry says how.
    Begun,
    /// It was carried out.
    Done,
    /// It was not allowed, or not possible.
    Refused,
    /// It has ended with an error, perhaps half-way.
    Failed,
    /// Its client has left, or has lost the answer.
    Unknown,
}

/// What is to be recorded.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Act {
    /// Like `token:alice`, `role:app`, or `cluster`.
    pub who: String,
    /// The client's address.
    pub from: Option<String>,
    /// Like `api.writer.move`.
    pub what: String,
    /// What it is about.
    pub detail: Value,
    /// How it has ended.
    pub outcome: Outcome,
}

/// An act in its place.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Entry {
    /// A node counts from 1.
    pub number: u64,
    /// When it was written, in UTC.
    pub time: String,
    /// The node that has written it.
    pub node: String,
    /// What has happened.
    #[serde(flatten)]
    pub act: Act,
    /// The hash of the entry before it.
    pub previous: String,
    /// SHA-256 of its line up to this field.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub hash: String,
}

/// The last entry at some moment. Its hash vouches for all before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// Its number, or 0 before the first.
    pub number: u64,
    /// Its hash.
    pub hash: String,
}

impl Act {
    /// Something that the cluster has done by itself.
    #[must_use]
    pub fn of_cluster(what: &str, detail: Value) -> Act {
        Act {
            who: "cluster".to_owned(),
            from: None,
            what: what.to_owned(),
            detail,
            outcome: Outcome::Done,
        }
    }

    /// The same act with another outcome.
    #[must_use]
    pub fn ended(&self, outcome: Outcome) -> Act {
        Act {
            outcome,
            ..self.clone()
        }
    }

    pub(crate) fn bounded(mut self) -> Act {
        for name in [&mut self.who, &mut self.what].into_iter().chain(&mut self.from) {
            *name = name.chars().take(NAME_CHARS_MAX).collect();
        }
        let text = self.detail.to_string();
        if text.len() > DETAIL_BYTES_MAX {
            self.detail = json!({ "cut": text[..text.floor_char_boundary(DETAIL_BYTES_MAX / 2)] });
        }
        self
    }
}

impl Entry {
    /// Computes its hash, and returns its line.
    pub(crate) fn seal(&mut self) -> String {
        self.hash.clear();
        let mut line = serde_json::to_string(self).expect("plain data");
        line.pop();
        self.hash = hash(&line);
        format!("{line}{SEAL}{}\"}}\n", self.hash)
    }

    /// The entry of a line, and whether the line still has its hash.
    pub(crate) fn read(line: &[u8]) -> Option<(Entry, bool)> {
        let line = str::from_utf8(line).ok()?;
        let entry: Entry = serde_json::from_str(line).ok()?;
        let sealed = line.strip_suffix(&format!("{SEAL}{}\"}}\n", entry.hash));
        let is_sealed = sealed.is_some_and(|text| hash(text) == entry.hash);
        Some((entry, is_sealed))
    }

    pub(crate) fn head(&self) -> Head {
        Head {
            number: self.number,
            hash: self.hash.clone(),
        }
    }
}

fn hash(text: &str) -> String {
    hex(digest(&SHA256, text.as_bytes()).as_ref())
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut hex, byte| {
        write!(hex, "{byte:02x}").expect("a string takes all");
        hex
    })
}
