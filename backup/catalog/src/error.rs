use synapse_wal_xlog as xlog;

/// An error in an object of the archive, or in data that is to be archived.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The WAL is invalid.
    #[error("invalid WAL")]
    Wal(#[from] xlog::Error),
    /// Bytes that were read back are not what was written.
    #[error("damaged {what}: expected {expected}, found {found}")]
    Damaged {
        /// The kind of data.
        what: &'static str,
        /// What was expected.
        expected: String,
        /// What was found.
        found: String,
    },
    /// The object was written by a later version of this program.
    #[error(
        "unknown format {found}; this program reads {known}; hint: use the version that wrote the archive, or a later one"
    )]
    Format {
        /// The format of the object.
        found: u16,
        /// The format that this program reads.
        known: u16,
    },
}

impl Error {
    pub(crate) fn damaged(what: &'static str, expected: impl ToString, found: impl ToString) -> Error {
        Error::Damaged {
            what,
            expected: expected.to_string(),
            found: found.to_string(),
        }
    }
}
