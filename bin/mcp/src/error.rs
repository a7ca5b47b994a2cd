//! Why a call, or the start, has failed.

use synapse_wal_client::{Error as ClientError, ErrorClass};

const MESSAGE_BYTES_MAX: usize = 2000;

/// Its text is for the agent, and for the operator.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The server has refused it, or was not reached.
    #[error(transparent)]
    Database(#[from] ClientError),
    /// It is not allowed, or makes no sense.
    #[error("{0}")]
    Refused(String),
    /// Something does not answer.
    #[error("{0}")]
    Unreachable(String),
    /// The connection was lost during a write.
    #[error("the rows may or may not be inserted: {0}; hint: look for them before you try again")]
    Unknown(String),
}

impl Error {
    /// What the agent reads. A server's message may quote a value of any length.
    pub(crate) fn for_agent(&self) -> String {
        let Error::Database(ClientError::Server(error)) = self else {
            return self.to_string();
        };
        let mut error = error.clone();
        for text in [&mut error.message].into_iter().chain(&mut error.hint) {
            text.truncate(text.floor_char_boundary(MESSAGE_BYTES_MAX));
        }
        error.to_string()
    }

    /// The server's SQLSTATE.
    pub(crate) fn code(&self) -> Option<&str> {
        let Error::Database(ClientError::Server(error)) = self else {
            return None;
        };
        Some(&error.code)
    }

    /// Whether another attempt may get through, as after a failover. One that has run out of time would not.
    pub(crate) fn passes(&self) -> bool {
        match self.code() {
            Some(code) => ["08", "40", "57P"].iter().any(|class| code.starts_with(class)) && code != "08P01",
            None => matches!(self, Error::Database(error) if error.class() == ErrorClass::Transient),
        }
    }
}
