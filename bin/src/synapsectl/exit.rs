//! The exit codes and their meaning.

use std::fmt;
use std::process::ExitCode;

use synapse_bin_console::columns::counted;

/// Shown below `--help`.
pub(crate) const HELP: &str = "Exit codes: 0 success, 1 a check failed, 2 usage or configuration error, 3 unreachable, \
4 timed out, 5 refused (needs --confirm, or not in this state)";

/// The exit code of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Done = 0,
    /// The answer is no: differs, unhealthy.
    No = 1,
    /// Usage or configuration.
    Usage = 2,
    /// A server or daemon does not answer.
    Unreachable = 3,
    TimedOut = 4,
    /// The command needs `--confirm`, or is not possible in this state.
    Refused = 5,
    /// The command was interrupted with ^C. Shells use the same code.
    Interrupted = 130,
}

impl Exit {
    /// The exit code of a check.
    pub(crate) const fn of_check(holds: bool) -> Self {
        if holds { Exit::Done } else { Exit::No }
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
        ExitCode::from(exit as u8)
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

    /// The command needs `--confirm`.
    pub(crate) fn unconfirmed(what: impl Into<String>) -> Self {
        Failure::new(Exit::Refused, what).hint("add --confirm")
    }

    /// A plan was not carried out: because of its obstacles, or else for lack of `--confirm`.
    pub(crate) fn not_done(what: &str, obstacles: usize) -> Self {
        match obstacles as u64 {
            0 => Failure::unconfirmed(what),
            count => Failure::new(Exit::No, format!("{what}, because of {}", counted(count, "obstacle"))),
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
