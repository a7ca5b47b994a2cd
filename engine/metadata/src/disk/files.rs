//! The database's files. Each time they have grown too large they are written anew, as the next generation.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use super::{Change, Item, Stored};

/// Longer values are cut into parts of this size.
const PART: usize = 3 << 10;
/// The files are written anew when they take more than this, and more than [`GROWTH`] times what they hold.
const LARGE: u64 = 16 << 20;
const GROWTH: u64 = 20;
/// sled's own cache. All that is needed is in memory anyway.
const CACHE: u64 = 1 << 20;
/// With less than this free, sled is neither opened nor written to: it does not cope with a write that fails. It is four
/// of its segments.
const FREE_BYTES_MIN: u64 = 2 << 20;

/// An open database.
pub(super) struct Files {
    dir: PathBuf,
    generation: u64,
    open: Open,
}

struct Open {
    database: sled::Db,
    /// The file of the database, to make it durable.
    file: File,
    /// In how many parts each value is stored.
    parts: BTreeMap<Item, u16>,
}

impl Files {
    /// Opens the latest generation in `dir`, and reads it.
    pub(super) fn open(dir: &Path) -> io::Result<(Self, Stored)> {
        std::fs::create_dir_all(dir)?;
        let mut generations = Vec::new();
        for found in std::fs::read_dir(dir)? {
            let path = found?.path();
            match path
                .file_name()
                .and_then(|name| name.to_str()?.strip_prefix("log-")?.parse().ok())
            {
                Some(generation) => generations.push(generation),
                // A generation that was not complete when the daemon ended.
                None if path.extension().is_some_and(|extension| extension == "new") => std::fs::remove_dir_all(&path)?,
                None => {}
            }
        }
        let generation = generations.iter().copied().max().unwrap_or(1);
        for old in generations.into_iter().filter(|old| *old < generation) {
            std::fs::remove_dir_all(path(dir, old))?;
        }
        let mut open = Open::at(&path(dir, generation))?;
        File::open(dir)?.sync_all()?;
        let stored = open.read()?;
        let dir = dir.to_owned();
        Ok((Files { dir, generation, open }, stored))
    }

    /// Writes changes in one batch: all of them, or none.
    pub(super) fn write<'a>(&mut self, changes: impl Iterator<Item = &'a Change>, durable: bool) -> io::Result<()> {
        has_room(&self.dir)?;
        self.open.write(changes)?;
        if durable {
            self.open.sync()?;
        }
        Ok(())
    }

    /// Writes the files anew if they have grown far beyond what they hold.
    pub(super) fn rewrite_if_large(&mut self) -> io::Result<()> {
        let size = self.open.database.size_on_disk()?;
        if size <= LARGE {
            return Ok(());
        }
        let stored = self.open.read()?;
        let held: usize = stored.values().map(Vec::len).sum();
        if size <= held as u64 * GROWTH {
            return Ok(());
        }
        let next = self.generation + 1;
        let new = self.dir.join("log.new");
        if new.exists() {
            std::fs::remove_dir_all(&new)?;
        }
        let mut copy = Open::at(&new)?;
        let changes: Vec<Change> = stored
            .into_iter()
            .map(|(item, value)| Change::Set(item, value))
            .collect();
        copy.write(changes.iter())?;
        copy.sync()?;
        drop(copy);
        File::open(&new)?.sync_all()?;
        // From here on the new generation counts, also after a crash.
        std::fs::rename(&new, path(&self.dir, next))?;
        File::open(&self.dir)?.sync_all()?;
        self.open = Open::at(&path(&self.dir, next))?;
        self.open.read()?;
        std::fs::remove_dir_all(path(&self.dir, self.generation))?;
        self.generation = next;
        Ok(())
    }
}

fn path(dir: &Path, generation: u64) -> PathBuf {
    dir.join(format!("log-{generation}"))
}

/// Fails as a write would if the disk is nearly full. A file system that does not tell its size is trusted.
fn has_room(dir: &Path) -> io::Result<()> {
    match rustix::fs::statvfs(dir) {
        Ok(disk) if disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_BYTES_MIN => {
            Err(io::ErrorKind::StorageFull.into())
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// sled writes a snapshot of its page table when it opens. If a full disk or a crash leaves that file incomplete, sled
/// takes it for the latest snapshot and calls the database corrupt (`get_snapshot_files` looks for another suffix than
/// `write_snapshot` gives).
fn remove_incomplete_snapshots(dir: &Path) -> io::Result<()> {
    for found in std::fs::read_dir(dir)? {
        let path = found?.path();
        if path.extension().is_some_and(|extension| extension == "generating") {
            std::fs::remove_file(&path)?;
        }
    }
    Ok(())
}

impl Open {
    fn at(dir: &Path) -> io::Result<Self> {
        std::fs::create_dir_all(dir)?;
        has_room(dir)?;
        remove_incomplete_snapshots(dir)?;
        let database = sled::Config::new().path(dir).cache_capacity(CACHE).open()?;
        let file = File::open(dir.join("db"))?;
        File::open(dir)?.sync_all()?;
        let parts = BTreeMap::new();
        Ok(Open { database, file, parts })
    }

    fn read(&mut self) -> io::Result<Stored> {
        let mut stored = Stored::new();
        for found in self.database.iter() {
            let (key, value) = found?;
            let unknown = || io::Error::other(format!("the metadata log has an unknown key {key:?}"));
            let (item, part) = Item::of(&key).ok_or_else(unknown)?;
            stored.entry(item).or_default().extend_from_slice(&value);
            self.parts.insert(item, part + 1);
        }
        Ok(stored)
    }

    fn write<'a>(&mut self, changes: impl Iterator<Item = &'a Change>) -> io::Result<()> {
        // Of two changes of the same key in a batch, the later one counts.
        let mut batch = sled::Batch::default();
        for change in changes {
            match change {
                Change::Set(item, value) => {
                    let before = self.parts.remove(item).unwrap_or(0);
                    let mut parts = 0;
                    for bytes in value.chunks(PART) {
                        batch.insert(&item.key(parts), bytes);
                        parts += 1;
                    }
                    (parts..before).for_each(|part| batch.remove(&item.key(part)));
                    self.parts.insert(*item, parts);
                }
                Change::Truncate(from) => remove(&mut batch, self.parts.split_off(&Item::Entry(*from))),
                Change::Purge(up_to) => {
                    let mut purged = self.parts.split_off(&Item::Entry(0));
                    self.parts.append(&mut purged.split_off(&Item::Entry(up_to + 1)));
                    remove(&mut batch, purged);
                }
            }
        }
        Ok(self.database.apply_batch(batch)?)
    }

    fn sync(&self) -> io::Result<()> {
        self.database.flush()?;
        self.file.sync_data()
    }
}

fn remove(batch: &mut sled::Batch, items: BTreeMap<Item, u16>) {
    for (item, parts) in items {
        (0..parts).for_each(|part| batch.remove(&item.key(part)));
    }
}
