use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use synapse_wal_types::ErrorClass;

use crate::frame::FrameError;
use crate::hello::Refusal;

/// Errors of links, and of the certificates that they need. The texts fit after "failed to …".
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file of keys or certificates could not be read or written.
    #[error("cannot {action} {path}: {source}", path = path.display())]
    File {
        /// The attempted action: `read`, `write`, …
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A file of keys or certificates exists already. It is never overwritten.
    #[error("{path} exists already and is not overwritten; hint: choose another directory, or move it away first", path = path.display())]
    Exists {
        /// The file.
        path: PathBuf,
    },
    /// A key or certificate does not have the required content.
    #[error("unusable certificate or key ({subject}): {reason}")]
    Certificate {
        /// Which one: a path, or its owner.
        subject: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The TLS handshake failed: this node or the peer refused a certificate, or the other side does not speak TLS.
    #[error("TLS handshake: {0}")]
    Tls(#[source] rustls::Error),
    /// The socket failed, or the peer closed it unexpectedly.
    #[error("{action}: {source}")]
    Io {
        /// The attempted action.
        action: &'static str,
        /// Why it failed.
        source: io::Error,
    },
    /// The peer closed the connection without a GOODBYE.
    #[error("the connection ended {within}")]
    Torn {
        /// What the end of the connection interrupted.
        within: &'static str,
    },
    /// Nothing was received from the peer for this long.
    #[error("nothing heard from the peer for {0:?}")]
    Silent(Duration),
    /// TCP, TLS and HELLO together took longer than allowed.
    #[error("no link within {0:?}")]
    HandshakeTimeout(Duration),
    /// The bytes are not a valid frame.
    #[error("malformed frame: {0}")]
    Frame(#[from] FrameError),
    /// A well-formed frame that the protocol does not allow at this point.
    #[error("the peer broke the protocol: {0}")]
    Violation(&'static str),
    /// This node refused the peer, and told it why.
    #[error("refused the peer: {0}")]
    Refused(#[source] Refusal),
    /// The peer refused this node, with this text.
    #[error("the peer refused: {text}")]
    RefusedByPeer {
        /// The error class that the peer gave.
        class: ErrorClass,
        /// The peer's text, at most 1 KiB of printable characters.
        text: String,
    },
    /// The peer could not answer a request, for this reason. The link stays open.
    #[error("the peer failed to answer: {0}")]
    RequestFailed(String),
    /// The caller passed a payload above its limit. Nothing was sent.
    #[error("{what} of {bytes} bytes is larger than the limit of {limit}")]
    TooLarge {
        /// The kind of payload.
        what: &'static str,
        /// Its size in bytes.
        bytes: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The caller passed an empty block. Nothing was sent.
    #[error("a block is never empty")]
    EmptyBlock,
    /// The caller returned more credit than blocks were received for. Nothing was granted.
    #[error("{granted} bytes of credit returned, but only {owed} bytes of blocks were received and not yet credited")]
    OverGranted {
        /// The credit that the caller returned, in bytes.
        granted: u64,
        /// The outstanding credit, in bytes.
        owed: u64,
    },
    /// The link was shut down by this node, or by the peer's GOODBYE.
    #[error("the link is shut down")]
    Closed,
    /// The link broke earlier, for this reason.
    #[error("link lost: {0}")]
    Lost(#[source] Arc<Error>),
    /// No connection could be accepted, or the address could not be bound.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
}

/// The result type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// How a retry loop may react to the error.
    #[must_use]
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Io { .. }
            | Error::Torn { .. }
            | Error::Silent(_)
            | Error::HandshakeTimeout(_)
            | Error::RequestFailed(_)
            | Error::Closed => ErrorClass::Transient,
            Error::File { .. }
            | Error::Exists { .. }
            | Error::Certificate { .. }
            | Error::Tls(_)
            | Error::Listen { .. } => ErrorClass::Definite,
            Error::Refused(refusal) => refusal.class(),
            Error::Frame(_)
            | Error::Violation(_)
            | Error::TooLarge { .. }
            | Error::EmptyBlock
            | Error::OverGranted { .. } => ErrorClass::Bug,
            Error::RefusedByPeer { class, .. } => *class,
            Error::Lost(cause) => cause.class(),
        }
    }

    /// The error that broke the link, if this error only reports that the link is broken.
    #[must_use]
    pub fn root(&self) -> &Error {
        let mut error = self;
        while let Error::Lost(cause) = error {
            error = cause;
        }
        error
    }

    /// Converts the error of an action on a socket.
    pub(crate) fn io(action: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Error::Io { action, source }
    }

    /// Converts the error of an action on a file.
    pub(crate) fn file(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Error::File {
            action,
            path: path.to_owned(),
            source,
        }
    }

    /// The error for a key or certificate that does not have the required content.
    pub(crate) fn unusable(subject: impl ToString, reason: impl ToString) -> Self {
        Error::Certificate {
            subject: subject.to_string(),
            reason: reason.to_string(),
        }
    }

    /// Converts an IO error of a TLS stream. rustls wraps its own errors in IO errors.
    pub(crate) fn from_stream(action: &'static str, source: io::Error) -> Self {
        let tls = source
            .get_ref()
            .and_then(|inner| inner.downcast_ref::<rustls::Error>())
            .cloned();
        match tls {
            Some(error) => Error::Tls(error),
            None if source.kind() == io::ErrorKind::UnexpectedEof => Error::Torn {
                within: if action.starts_with("within") {
                    action
                } else {
                    "without a goodbye"
                },
            },
            None => Error::Io { action, source },
        }
    }
}
