use std::io::Write;

use anyhow::Context;
use clap::ValueEnum;
use serde::Serialize;

use crate::printable::printable_lines;

/// How data are printed on stdout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// For people.
    #[default]
    Text,
    /// For programs.
    Json,
}

impl Output {
    /// Prints `value` as JSON, or else `text`. It is an ordinary error if the reader has closed the pipe.
    pub fn print(self, value: &impl Serialize, text: impl FnOnce() -> String) -> anyhow::Result<()> {
        let line = match self {
            Output::Text => printable_lines(&text()),
            Output::Json => serde_json::to_string_pretty(value).context("cannot write JSON")?,
        };
        write(line)
    }

    /// Prints JSON exactly as the daemon sent it, so that no digit of a number is lost, or else prints `text`.
    pub fn pass(self, json: &str, text: impl FnOnce() -> String) -> anyhow::Result<()> {
        write(match self {
            Output::Text => printable_lines(&text()),
            Output::Json => json.to_owned(),
        })
    }
}

fn write(mut line: String) -> anyhow::Result<()> {
    if !line.is_empty() && !line.ends_with('\n') {
        line.push('\n');
    }
    std::io::stdout()
        .lock()
        .write_all(line.as_bytes())
        .context("cannot write to stdout")
}

/// Prints one line of progress on stderr.
pub fn narrate(line: &str) {
    eprintln!("{}", printable_lines(line));
}
