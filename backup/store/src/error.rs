use std::io;
use std::ops::Range;
use std::path::PathBuf;

use crate::{Failure, Fault, StoreUrl};

/// An error of a store. Its text never contains a secret.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The URL names no store.
    #[error("read the store's URL: {reason}")]
    Url {
        /// What is wrong with the URL. The text does not repeat the URL, which may contain a secret by mistake.
        reason: &'static str,
    },
    /// The store's directory does not exist. It is not created automatically: if its file system is merely not
    /// mounted, an empty directory in its place would look like an archive without backups.
    #[error("open the store in {}: there is no such directory\nhint: create it with mkdir, or mount what belongs there", root.display())]
    Missing {
        /// The directory.
        root: PathBuf,
    },
    /// The path or prefix is not a valid one for objects.
    #[error("use {path:?} as a path in the store: {reason}")]
    Path {
        /// As the caller gave it.
        path: String,
        /// What is wrong.
        reason: &'static str,
    },
    /// There is no such object.
    #[error("read {path}: there is no such object")]
    NotFound {
        /// Its path.
        path: String,
    },
    /// The object ends before the range that was asked for.
    #[error("read bytes {} to {} of {path}: it has only {size}", range.start, range.end)]
    TooShort {
        /// Its path.
        path: String,
        /// The bytes that were asked for.
        range: Range<u64>,
        /// Its size in bytes.
        size: u64,
    },
    /// An earlier write to this object failed or was dropped half-way, so that its contents are unknown.
    #[error("write {path}: an earlier write of it did not end; begin it again")]
    Interrupted {
        /// Its path.
        path: String,
    },
    /// The object is larger than the store's limit.
    #[error("write {path}: it is larger than {bytes_max} bytes\nhint: divide it")]
    TooLarge {
        /// Its path.
        path: String,
        /// The limit in bytes.
        bytes_max: u64,
    },
    /// A request to the store's server failed.
    #[error("{action} {path}: {failure}")]
    Request {
        /// The operation that failed.
        action: &'static str,
        /// The object's path.
        path: String,
        /// The cause.
        #[source]
        failure: Failure,
    },
    /// The server ignores conditional writes: it overwrites existing objects although it was told not to.
    #[error(
        "use {url}: it overwrites objects that exist\nhint: the server must know conditional writes (If-None-Match); a newer version may"
    )]
    Overwrites {
        /// The store.
        url: Box<StoreUrl>,
    },
    /// An encrypted object cannot be decrypted or authenticated with this key file under this path.
    #[error("open {path} at byte {offset}: {fault}")]
    Sealed {
        /// Its path.
        path: String,
        /// The offset, in unencrypted bytes, of the chunk that cannot be decrypted.
        offset: u64,
        /// Why it cannot be decrypted.
        fault: Fault,
    },
    /// Other users may read the key file.
    #[error("use the key file {0}: others may read it (mode {mode:03o})\nhint: chmod 600 {0}", path.display())]
    KeyExposed {
        /// The file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// The key file contains no key.
    #[error("use the key file {}: no key is in it", path.display())]
    NoKey {
        /// The file.
        path: PathBuf,
    },
    /// The operating system reported an error in the store's directory.
    #[error("{action} {}: {source}{}", path.display(), hint(source))]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

impl Error {
    /// For `map_err`: adds the operation and the path to an IO error.
    pub(crate) fn io(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Error {
        let path = path.into();
        move |source| Error::Io { action, path, source }
    }

    pub(crate) fn request(action: &'static str, path: &str, failure: Failure) -> Error {
        let path = path.to_owned();
        Error::Request { action, path, failure }
    }
}

/// A hint for the errors that operators commonly meet.
fn hint(source: &io::Error) -> &'static str {
    let is = |kinds: &[io::ErrorKind]| kinds.contains(&source.kind());
    if is(&[io::ErrorKind::CrossesDevices]) {
        "\nhint: the store's directory must be one file system: mount the whole store there, not a part of it"
    } else if is(&[io::ErrorKind::PermissionDenied]) {
        "\nhint: the store's directory must belong to the user that runs this"
    } else if is(&[io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded]) {
        "\nhint: make room, or prune backups that are not needed any more"
    } else {
        ""
    }
}
