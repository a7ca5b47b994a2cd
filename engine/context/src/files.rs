//! The small files in the data directory.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use serde::de::DeserializeOwned;

/// `None` if there is no such file.
///
/// # Errors
/// When it cannot be read, or is not such JSON.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Replaces a file atomically and durably.
///
/// # Errors
/// When it cannot be written.
pub fn replace(dir: &Path, name: &str, mode: u32, bytes: &[u8]) -> io::Result<()> {
    let target = dir.join(name);
    let (temporary, mut options) = (target.with_extension("tmp"), File::options());
    options.write(true).create(true).truncate(true).mode(mode);
    let mut file = options.open(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    std::fs::rename(&temporary, &target)?;
    File::open(dir)?.sync_all()
}
