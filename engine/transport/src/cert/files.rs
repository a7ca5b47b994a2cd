use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use crate::{Error, Result};

/// Who may read a file.
#[derive(Clone, Copy)]
pub(super) enum Secrecy {
    /// Its owner only (0600).
    Private,
    /// Everybody (0644).
    Public,
}

/// Fails when one of the files exists. Called before anything is written.
pub(super) fn refuse_existing(directory: &Path, names: &[&str]) -> Result<()> {
    for name in names {
        let path = directory.join(name);
        if path.symlink_metadata().is_ok() {
            return Err(Error::Exists { path });
        }
    }
    Ok(())
}

/// Writes a new file so that a crash leaves either the complete, durable file or none. The last step is a hard link and
/// not a rename, because a rename would replace a file that appeared meanwhile.
pub(super) fn write_new(directory: &Path, name: &str, text: &str, secrecy: Secrecy) -> Result<()> {
    let path = directory.join(name);
    let temporary = directory.join(format!(".{name}.{}", std::process::id()));
    // Removes the temporary file of a crashed process that had the same process id.
    remove(&temporary)?;
    let mode = match secrecy {
        Secrecy::Private => 0o600,
        Secrecy::Public => 0o644,
    };
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(&temporary)
        .map_err(Error::file("create", &temporary))?;
    let linked = file
        .write_all(text.as_bytes())
        .and_then(|()| file.sync_all())
        .map_err(Error::file("write", &temporary))
        .and_then(|()| {
            fs::hard_link(&temporary, &path).map_err(|e| {
                if e.kind() == io::ErrorKind::AlreadyExists {
                    Error::Exists { path: path.clone() }
                } else {
                    Error::file("create", &path)(e)
                }
            })
        });
    fs::remove_file(&temporary).map_err(Error::file("remove", &temporary))?;
    linked?;
    sync(directory)
}

/// Replaces a file that belongs to this program, or creates it and its directory. After a crash either text is
/// complete.
pub(super) fn replace(directory: &Path, name: &str, text: &str, secrecy: Secrecy) -> Result<()> {
    create_directory(directory)?;
    let new = format!("{name}.new");
    remove(&directory.join(&new))?;
    write_new(directory, &new, text, secrecy)?;
    let path = directory.join(name);
    fs::rename(directory.join(&new), &path).map_err(Error::file("replace", &path))?;
    sync(directory)
}

pub(super) fn create_directory(directory: &Path) -> Result<()> {
    fs::create_dir_all(directory).map_err(Error::file("create directory", directory))
}

/// Removes a file, if it exists.
pub(super) fn remove(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(Error::file("remove", path)(e)),
        _ => Ok(()),
    }
}

fn sync(directory: &Path) -> Result<()> {
    File::open(directory)
        .and_then(|d| d.sync_all())
        .map_err(Error::file("sync", directory))
}

/// Reads a PEM file.
pub(super) fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).map_err(Error::file("read", path))
}

/// Reads a file, if there is one.
pub(super) fn read_if_there(path: &Path) -> Result<Option<String>> {
    path.is_file().then(|| read(path)).transpose()
}
