use std::fmt::Display;
use std::path::{Path, PathBuf};

/// Why migrations were not run.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file or the directory cannot be used.
    #[error("{}: {why}", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// The files do not fit what is applied.
    #[error("{0}")]
    Refused(String),
    /// The server does not answer.
    #[error("{0}")]
    Unreachable(String),
    /// The server has refused a statement.
    #[error("{what}")]
    Failed {
        /// Where, and what the server said.
        what: String,
        /// Whether it has lost against another transaction.
        transient: bool,
    },
}

impl Error {
    /// What is wrong with a file.
    pub(crate) fn file(path: &Path, why: impl Display) -> Error {
        let (path, why) = (path.to_owned(), why.to_string());
        Error::File { path, why }
    }

    /// The server's error, after the name of a place.
    pub(crate) fn at(place: &str, error: &tokio_postgres::Error) -> Error {
        let Some(db) = error.as_db_error() else {
            let hint = "`synapsectl schema status` lists the applied migrations";
            return Error::Unreachable(format!("{place}: {error}\nhint: {hint}"));
        };
        let code = db.code().code();
        let mut what = format!("{place}: {} (SQLSTATE {code})", db.message());
        what.extend(db.detail().map(|detail| format!("\ndetail: {detail}")));
        let outside = (code == "25001").then_some("give it a file of its own that begins with: -- transaction: off");
        what.extend(outside.or(db.hint()).map(|hint| format!("\nhint: {hint}")));
        let transient = matches!(code, "40001" | "40P01");
        Error::Failed { what, transient }
    }
}
