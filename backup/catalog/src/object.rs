use std::fmt;

use synapse_wal_types::{Lsn, PgTimestamp, TimelineId};
use synapse_wal_xlog::{SegmentName, SegmentSize, WalFile};

use crate::BackupId;

/// An object of the archive, by its path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Object {
    /// `archive.json`: [`Identity`](crate::Identity).
    Identity,
    /// `wal/00000001/000000010000000000000003.zst`: a complete segment.
    Segment(SegmentName),
    /// `wal/00000001/000000010000000000000003/00012000-00045678.zst`: a piece of a segment that is not complete yet,
    /// or never will be. Pieces are deleted once the whole segment is archived.
    Piece(Piece),
    /// `wal/00000001/heard.json`: the end of a timeline's WAL as its server last reported it, and when. It proves
    /// that a quiet server has written nothing more. It is replaced as time passes.
    Heard(TimelineId),
    /// `wal/00000001/retired.json`: the end of a timeline's WAL, and the time, when a user declared that
    /// its server is stopped for good.
    Retired(TimelineId),
    /// `wal/00000001/refused.json`: when a server was last refused because a segment is archived with different contents, and which.
    Refused(TimelineId),
    /// `wal/history/00000002.history`: the timeline history file of PostgreSQL.
    History(TimelineId),
    /// `base/20261217T151800Z/manifest.zst`: the manifest of a complete backup. It is written last.
    Manifest(BackupId),
    /// `base/20261217T151800Z/unfinished.zst`: what an interrupted backup has stored so far.
    Unfinished(BackupId),
    /// `base/20261217T151800Z/kept.txt`: marks a backup that is kept until a user releases it, and says why.
    Kept(BackupId),
    /// `base/20261217T151800Z/databases.json`: the databases in the backup, each OID with its name.
    Databases(BackupId),
    /// `base/20261217T151800Z/00000001.pack`: compressed contents of files.
    Pack {
        /// The backup that wrote it; later ones may refer to it.
        backup: BackupId,
        /// Counted from 1.
        number: u32,
    },
    /// `points/1797520680000000.json`, or `…-named.json`: a [`Point`](crate::Point), by its microseconds since 1970.
    Point {
        /// When it was made.
        time: PgTimestamp,
        /// Whether a user has named it.
        is_named: bool,
    },
}

/// Consecutive bytes of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Piece {
    /// The segment.
    pub segment: SegmentName,
    /// The offset of the first byte in the segment.
    pub from: u32,
    /// The offset after the last byte: greater than `from`, at most the segment's size.
    pub to: u32,
}

impl Piece {
    /// The position of the first byte.
    #[must_use]
    pub fn start(&self) -> Lsn {
        Lsn(self.segment.start().0 + u64::from(self.from))
    }

    /// The position after the last byte.
    #[must_use]
    pub fn end(&self) -> Lsn {
        Lsn(self.segment.start().0 + u64::from(self.to))
    }
}

impl Object {
    /// The folder with the pieces of a segment.
    #[must_use]
    pub fn piece_folder(segment: SegmentName) -> String {
        format!("wal/{:08X}/{segment}/", segment.timeline.0)
    }

    /// The folder with the history files.
    pub const HISTORY_FOLDER: &str = "wal/history/";
    /// The folder with all WAL.
    pub const WAL_FOLDER: &str = "wal/";
    /// The folder with the base backups.
    pub const BASE_FOLDER: &str = "base/";
    /// The folder with the restore points of all cells.
    pub const POINT_FOLDER: &str = "points/";

    /// Parses a path. `None` if it is not the path of an archive's object, or belongs to an
    /// archive with another segment size.
    #[must_use]
    pub fn parse(path: &str, size: SegmentSize) -> Option<Object> {
        let mut parts = path.split('/');
        let parts: [Option<&str>; 5] = std::array::from_fn(|_| parts.next());
        let object = match parts {
            [Some("archive.json"), None, ..] => Object::Identity,
            [Some("wal"), Some("history"), Some(name), None, _] => match WalFile::parse(name, size).ok()? {
                WalFile::History(timeline) => Object::History(timeline),
                WalFile::Segment(_) | WalFile::Partial(_) | WalFile::Backup { .. } => return None,
            },
            [Some("wal"), Some(timeline), Some("heard.json"), None, _] => Object::Heard(TimelineId(hex(timeline)?)),
            [Some("wal"), Some(timeline), Some("retired.json"), None, _] => Object::Retired(TimelineId(hex(timeline)?)),
            [Some("wal"), Some(timeline), Some("refused.json"), None, _] => Object::Refused(TimelineId(hex(timeline)?)),
            [Some("wal"), Some(_), Some(name), None, _] => Object::Segment(segment(name.strip_suffix(".zst")?, size)?),
            [Some("wal"), Some(_), Some(name), Some(piece), None] => {
                let (from, to) = piece.strip_suffix(".zst")?.split_once('-')?;
                let (segment, from, to) = (segment(name, size)?, hex(from)?, hex(to)?);
                (from < to && to <= size.bytes()).then_some(Object::Piece(Piece { segment, from, to }))?
            }
            [Some("base"), Some(backup), Some(name), None, _] => of_backup(backup.parse().ok()?, name)?,
            [Some("points"), Some(name), None, ..] => Object::Point {
                time: PgTimestamp::from_unix_micros(name.split(['-', '.']).next()?.parse().ok()?),
                is_named: name.contains('-'),
            },
            _ => return None,
        };
        // Each object has exactly one path. Other spellings that parse to the same object are refused.
        (object.to_string() == path).then_some(object)
    }
}

fn segment(name: &str, size: SegmentSize) -> Option<SegmentName> {
    match WalFile::parse(name, size).ok()? {
        WalFile::Segment(segment) => Some(segment),
        WalFile::Partial(_) | WalFile::Backup { .. } | WalFile::History(_) => None,
    }
}

fn of_backup(backup: BackupId, name: &str) -> Option<Object> {
    match name {
        "manifest.zst" => Some(Object::Manifest(backup)),
        "unfinished.zst" => Some(Object::Unfinished(backup)),
        "kept.txt" => Some(Object::Kept(backup)),
        "databases.json" => Some(Object::Databases(backup)),
        pack => Some(Object::Pack {
            backup,
            number: pack.strip_suffix(".pack")?.parse().ok()?,
        }),
    }
}

fn hex(text: &str) -> Option<u32> {
    u32::from_str_radix(text, 16).ok()
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Object::Identity => f.write_str("archive.json"),
            Object::Segment(segment) => write!(f, "wal/{:08X}/{segment}.zst", segment.timeline.0),
            Object::Piece(Piece { segment, from, to }) => {
                write!(f, "{}{from:08X}-{to:08X}.zst", Object::piece_folder(*segment))
            }
            Object::Heard(timeline) => write!(f, "wal/{:08X}/heard.json", timeline.0),
            Object::Retired(timeline) => write!(f, "wal/{:08X}/retired.json", timeline.0),
            Object::Refused(timeline) => write!(f, "wal/{:08X}/refused.json", timeline.0),
            Object::History(timeline) => write!(f, "{}{}", Object::HISTORY_FOLDER, WalFile::History(*timeline)),
            Object::Manifest(backup) => write!(f, "base/{backup}/manifest.zst"),
            Object::Unfinished(backup) => write!(f, "base/{backup}/unfinished.zst"),
            Object::Kept(backup) => write!(f, "base/{backup}/kept.txt"),
            Object::Databases(backup) => write!(f, "base/{backup}/databases.json"),
            Object::Pack { backup, number } => write!(f, "base/{backup}/{number:08}.pack"),
            Object::Point { time, is_named } => {
                let named = if *is_named { "-named" } else { "" };
                write!(f, "{}{}{named}.json", Object::POINT_FOLDER, time.unix_micros())
            }
        }
    }
}
