//! Appends to the files, and removes the oldest.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde_json::json;

use crate::{Act, Entry, Head};

/// The first entry of each later file. It says which is the oldest entry that is kept.
pub(crate) const ROTATED: &str = "audit.rotated";

/// Why an act was not recorded, or the log cannot be read.
#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot use the audit log in {}: {why}; hint: see whether that disk is full, and who owns the files", .directory.display())]
pub struct Error {
    directory: PathBuf,
    why: String,
}

impl Error {
    pub(crate) fn new(directory: &Path, why: impl ToString) -> Error {
        Error {
            directory: directory.to_owned(),
            why: why.to_string(),
        }
    }
}

/// How much is kept.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) file_bytes: u64,
    pub(crate) files: usize,
}

/// The writing end.
#[derive(Debug)]
pub(crate) struct Chain {
    directory: PathBuf,
    node: String,
    limits: Limits,
    pub(crate) head: Head,
    /// The number in the name of the present file.
    file: u64,
}

/// The numbers of the files' first entries, from the oldest on.
pub(crate) fn files(directory: &Path) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(numbers),
        entries => entries?,
    };
    for entry in entries {
        let name = entry?.file_name();
        numbers.extend(
            name.to_str()
                .and_then(|it| it.strip_suffix(".jsonl")?.parse::<u64>().ok()),
        );
    }
    numbers.sort_unstable();
    Ok(numbers)
}

pub(crate) fn path(directory: &Path, file: u64) -> PathBuf {
    directory.join(format!("{file:012}.jsonl"))
}

/// A file's bytes up to its last whole line. One that was just removed has none.
pub(crate) fn whole_lines(directory: &Path, file: u64) -> io::Result<Vec<u8>> {
    let mut bytes = match fs::read(path(directory, file)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        bytes => bytes?,
    };
    bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1));
    Ok(bytes)
}

pub(crate) fn lines(bytes: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    bytes.split_inclusive(|byte| *byte == b'\n')
}

impl Chain {
    /// Cuts off what a kill has left half written. Nobody was told that it is recorded.
    pub(crate) fn open(directory: &Path, node: &str, limits: Limits) -> io::Result<Chain> {
        let mut chain = Chain {
            directory: directory.to_owned(),
            node: node.to_owned(),
            limits,
            head: Head::default(),
            file: 1,
        };
        for file in files(directory)?.into_iter().rev() {
            let bytes = whole_lines(directory, file)?;
            if bytes.is_empty() {
                fs::remove_file(path(directory, file))?;
                continue;
            }
            chain.file = chain.file.max(file);
            chain.open_file(file)?.set_len(bytes.len() as u64)?;
            if let Some((last, _)) = lines(&bytes).rev().find_map(Entry::read) {
                chain.head = last.head();
                break;
            }
        }
        Ok(chain)
    }

    /// All of the acts are durable, or none is written.
    pub(crate) fn append(&mut self, acts: &[Act]) -> io::Result<()> {
        let is_full = self.open_file(self.file)?.metadata()?.len() >= self.limits.file_bytes;
        if is_full {
            let (mut all, next) = (files(&self.directory)?, self.head.number + 1);
            all.retain(|file| *file < next);
            let (old, kept) = all.split_at((all.len() + 1).saturating_sub(self.limits.files));
            let oldest = json!({ "oldest": kept.first().unwrap_or(&next) });
            self.write(next, &[Act::of_cluster(ROTATED, oldest)])?;
            for file in old {
                fs::remove_file(path(&self.directory, *file))?;
            }
        }
        self.write(self.file, acts)
    }

    fn write(&mut self, into: u64, acts: &[Act]) -> io::Result<()> {
        let (mut text, mut head) = (String::new(), self.head.clone());
        for act in acts {
            let mut entry = Entry {
                number: head.number + 1,
                time: humantime::format_rfc3339_micros(SystemTime::now()).to_string(),
                node: self.node.clone(),
                act: act.clone(),
                previous: head.hash,
                hash: String::new(),
            };
            text += &entry.seal();
            head = entry.head();
        }
        let mut file = self.open_file(into)?;
        let before = file.metadata()?.len();
        let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_data());
        let written = written.and_then(|()| if before == 0 { self.sync_names() } else { Ok(()) });
        if written.is_err() {
            file.set_len(before)?;
        }
        written.map(|()| (self.head, self.file) = (head, into))
    }

    fn sync_names(&self) -> io::Result<()> {
        File::open(&self.directory)?.sync_all()?;
        File::open(self.directory.join(".."))?.sync_all()
    }

    /// By its name each time. Otherwise entries would go into a file that somebody has replaced, and be lost.
    fn open_file(&self, file: u64) -> io::Result<File> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        let mut options = File::options();
        options.append(true).create(true).mode(0o600);
        options.open(path(&self.directory, file))
    }
}
