//! The plan of a restore, as text for people and as data for programs.

use std::fmt;
use std::path::PathBuf;

use serde::Serialize;
use synapse_backup_catalog::{BackupId, Coverage};
use synapse_wal_types::Lsn;
use synapse_wal_xlog::TimelineHistory;

pub use crate::directory::Contents;
pub use crate::disk::Disk;

/// What a restore is going to do. Positions and times are written as PostgreSQL writes them.
#[derive(Clone, Debug, Serialize)]
pub struct Plan {
    /// The backup that is restored.
    pub backup: BackupId,
    /// When that backup ended, by its server's clock.
    pub backup_time: String,
    /// The backups whose packs are read; a backup may use blocks that earlier ones have stored.
    pub reads: Vec<BackupId>,
    /// Where recovery stops: the start of the last record that is recovered.
    pub last_record: String,
    /// The end of that record.
    pub end: String,
    /// What stands in the WAL there, in the words of the server's log.
    pub landmark: String,
    /// The last transaction that is recovered; `None` when none has ended since the backup began.
    pub last_transaction: Option<String>,
    /// The timeline that is followed.
    pub timeline: u32,
    /// The WAL that is replayed.
    pub wal: Wal,
    /// How many files are written.
    pub files: usize,
    /// Compressed bytes that are read from the store for these files.
    pub read_bytes: u64,
    /// The most bytes that are written; holes in files are not counted.
    pub write_bytes: u64,
    /// The space that the restore needs on each file system.
    pub disks: Vec<Disk>,
    /// The data directory.
    pub directory: PathBuf,
    /// What the data directory contains at present.
    pub contents: Contents,
    /// The last transaction that is not recovered although it ended before the target time. This happens when a
    /// server's clock had been ahead.
    pub missed: Option<String>,
    /// A gap in the archived WAL, with more WAL after it. The latest state that can be
    /// restored is the one before the gap.
    pub gap: Option<String>,
    /// Files of the backup with which no server starts, and what to do. No other backup reaches the target then.
    pub damaged: Vec<String>,
    /// Configuration files that the backup lacks. The server gets minimal ones.
    pub lacks_configuration: Vec<&'static str>,
    /// Databases that are not restored; the server still lists them.
    pub left_out: Vec<String>,
    /// The tablespaces and their directories.
    pub tablespaces: Vec<Moved>,
    /// The server's settings for recovery.
    pub settings: Vec<String>,
    /// The reasons why the restore cannot be carried out at present. While there are any, nothing is written.
    pub obstacles: Vec<String>,
}

/// WAL that is replayed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Wal {
    /// Where replay begins.
    pub from: String,
    /// How many bytes are replayed up to the target.
    pub bytes: u64,
    /// How many objects of the archive hold this WAL.
    pub objects: u64,
}

/// A tablespace and its directories.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Moved {
    /// Its OID.
    pub oid: u32,
    /// Its directory on the server that was backed up.
    pub old: PathBuf,
    /// Its directory on the restored server.
    pub new: PathBuf,
}

impl Wal {
    /// The WAL between `from`, where the backup begins, and `end`, where recovery stops.
    pub(crate) fn between(coverage: &Coverage, history: &TimelineHistory, from: Lsn, end: Lsn) -> Wal {
        Wal {
            from: from.to_string(),
            bytes: end.bytes_since(from),
            objects: coverage.walk(history, from, end).count() as u64,
        }
    }
}

impl Plan {
    /// The warning that recovery ends before the archive does.
    #[must_use]
    pub fn shortfall(&self) -> Option<String> {
        let gap = self.gap.as_ref()?;
        Some(format!(
            "WARNING: the archive lacks the WAL from {gap}: later commits are NOT in this restore"
        ))
    }

    /// What the restored server lacks.
    fn write_flaws(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(missed) = &self.missed {
            writeln!(
                f,
                "MISSING     commits of before that time, because a server's clock had been ahead: the last is the {missed}; hint: \
                 --target-xid recovers up to there"
            )?;
        }
        if let Some(gap) = &self.gap {
            writeln!(
                f,
                "MISSING     the WAL from {gap}: what follows it in the archive cannot be recovered from this backup"
            )?;
        }
        if !self.lacks_configuration.is_empty() {
            writeln!(
                f,
                "MISSING     {}: not in the backup. The server gets default settings, and admits only by `peer` on its \
                 socket; hint: put the original's rules and settings into the data directory before clients connect",
                self.lacks_configuration.join(", ")
            )?;
        }
        for file in &self.damaged {
            writeln!(f, "DAMAGED     {file}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "backup      {}, which ended at {}", self.backup, self.backup_time)?;
        writeln!(f, "stops       {} ({})", self.landmark, self.end)?;
        if let Some(transaction) = &self.last_transaction {
            writeln!(f, "includes    {transaction}")?;
        }
        self.write_flaws(f)?;
        writeln!(f, "timeline    {}", self.timeline)?;
        writeln!(
            f,
            "files       {}: {} to read, {} to write",
            self.files,
            Size(self.read_bytes),
            Size(self.write_bytes)
        )?;
        writeln!(
            f,
            "WAL         {} from {} on, in {} objects",
            Size(self.wal.bytes),
            self.wal.from,
            self.wal.objects
        )?;
        let contents = match self.contents {
            Contents::Absent => "will be made",
            Contents::Empty => "is empty",
            Contents::Unfinished => "was left by an interrupted restore, which this one continues",
            Contents::Cluster => "holds a cluster, which is overwritten",
            Contents::Foreign => "holds other files",
        };
        writeln!(f, "directory   {} {contents}", self.directory.display())?;
        if !self.left_out.is_empty() {
            writeln!(
                f,
                "left out    {}: drop them on the new server",
                self.left_out.join(", ")
            )?;
        }
        for moved in &self.tablespaces {
            writeln!(
                f,
                "tablespace  {} in {}, was in {}",
                moved.oid,
                moved.new.display(),
                moved.old.display()
            )?;
        }
        for disk in &self.disks {
            let (needed, free) = (Size(disk.needed_bytes), Size(disk.free_bytes));
            writeln!(f, "disk        {}: {needed} needed, {free} free", disk.path.display())?;
        }
        for obstacle in &self.obstacles {
            writeln!(f, "OBSTACLE    {obstacle}")?;
        }
        Ok(())
    }
}

/// A number of bytes, printed with one decimal in the largest binary unit that fits.
#[derive(Clone, Copy)]
struct Size(u64);

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
        if self.0 < 1024 {
            return write!(f, "{} bytes", self.0);
        }
        let (mut tenths, mut unit) = (u128::from(self.0) * 10 / 1024, 0);
        while tenths >= 10_240 && unit + 1 < UNITS.len() {
            tenths /= 1024;
            unit += 1;
        }
        let name = UNITS.get(unit).copied().unwrap_or_default();
        write!(f, "{}.{} {name}", tenths / 10, tenths % 10)
    }
}
