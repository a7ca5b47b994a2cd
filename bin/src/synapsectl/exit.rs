//! The exit codes and their meaning.

use std::fmt;
use std::process::ExitCode;

/// Shown below `--help`.
pub(crate) const HELP: &str = "Exit codes: 0 success, 1 a check failed, 2 usage or configuration error, 3 unreachable, \
4 timed out, 5 refused (needs --confirm, or not in this state)";

/// The exit code of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Done,
    /// The answer is no: differs, unhealthy.
    No,
    /// Usage or configuration.
    Usage,
    /// A server or daemon does not answer.
    Unreachable,
    TimedOut,
    /// The command needs `--confirm`, or is not possible in this state.
    Refused,
}

impl Exit {
    /// The command was interrupted with ^C. Shells use the same code.
    pub(crate) const INTERRUPTED: u8 = 130;

    const fn number(self) -> u8 {
        match self {
            Exit::Done => 0,
            Exit::No => 1,
            Exit::Usage => 2,
            Exit::Unreachable => 3,
            Exit::TimedOut => 4,
            Exit::Refused => 5,
        }
    }

    /// The exit code for an HTTP status of the daemon's API.
    pub(crate) const fn of_status(status: u16) -> Self {
        match status {
            200..=299 => Exit::Done,
            400..=404 | 405 | 413 | 415 | 422 => Exit::Usage,
            409 => Exit::Refused,
            504 => Exit::TimedOut,
            _ => Exit::Unreachable,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        ExitCode::from(exit.number())
    }
}

/// Why a command failed, and its exit code.
#[derive(Debug)]
pub(crate) struct Failure {
    exit: Exit,
    error: String,
    hint: Option<String>,
}

impl Failure {
    pub(crate) fn new(exit: Exit, error: impl Into<String>) -> Self {
        Failure {
            exit,
            error: error.into(),
            hint: None,
        }
    }

    /// A failure that the daemon reports, as its answer or as a line of it.
    pub(crate) fn of_daemon(status: u16, error: impl Into<String>, hint: Option<String>) -> Self {
        Failure {
            exit: Exit::of_status(status),
            error: error.into(),
            hint,
        }
    }

    /// Adds another hint.
    pub(crate) fn and_hint(mut self, more: &str) -> Self {
        self.hint = Some(match self.hint {
            Some(hint) => format!("{hint}; {more}"),
            None => more.to_owned(),
        });
        self
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.error)?;
        match &self.hint {
            Some(hint) => write!(f, "\nhint: {hint}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for Failure {}

/// The exit code that the error itself names, or else 2.
pub(crate) fn of(error: &anyhow::Error) -> ExitCode {
    let named = error.chain().find_map(|cause| {
        let sandbox = cause
            .downcast_ref::<synapse_engine_sandbox::Error>()
            .map(|error| ExitCode::from(error.exit_code()));
        sandbox.or_else(|| cause.downcast_ref::<Failure>().map(|failure| failure.exit.into()))
    });
    named.unwrap_or_else(|| Exit::Usage.into())
}

#[cfg(test)]
mod tests;
