use std::path::PathBuf;
use std::str::FromStr;

use derive_more::Display;
use synapse_backup_catalog::BackupId;
use synapse_backup_catalog::target::Target;
use synapse_wal_types::TimelineId;

/// What is to be restored, and where to.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where recovery stops.
    pub target: Target,
    /// The timeline that recovery follows.
    pub timeline: Timeline,
    /// The backup to begin with; `None` for the newest from which the target can be reached.
    pub backup: Option<BackupId>,
    /// The data directory to write.
    pub directory: PathBuf,
    /// What may be done with files that the directory already has.
    pub existing: Existing,
    /// Tablespaces that are restored into other directories than they had.
    pub relocations: Vec<Relocation>,
    /// The directory for all other tablespaces, where each gets a subdirectory of its own.
    /// `None` restores them where they were.
    pub tablespaces: Option<PathBuf>,
    /// The databases to restore; an empty list restores all.
    pub databases: Vec<String>,
    /// What the server does when recovery has reached the target.
    pub action: Action,
    /// The connection string of a primary, as libpq takes it. If it is given, the restored server becomes a standby
    /// of that primary, and recovery has no target.
    pub primary: Option<String>,
    /// Whether the restored server takes over the old server's duties.
    pub duties: Duties,
    /// The restored server's own `archive_command`, if it is to archive.
    pub archive_command: Option<String>,
    /// The server's `restore_command`; `None` for `wal-archive fetch`.
    pub restore_command: Option<String>,
    /// How many requests and files are processed at once; at least 1. Each takes some megabytes of memory.
    pub jobs: usize,
    /// Whether the restored files must survive a crash of the machine.
    pub durability: Durability,
}

impl Options {
    /// Default options: the newest backup, the newest timeline, an empty directory, and a pause at the target.
    #[must_use]
    pub fn new(target: Target, directory: PathBuf) -> Options {
        Options {
            target,
            timeline: Timeline::Latest,
            backup: None,
            directory,
            existing: Existing::Refuse,
            relocations: Vec::new(),
            tablespaces: None,
            databases: Vec::new(),
            action: Action::Pause,
            primary: None,
            duties: Duties::Leave,
            archive_command: None,
            restore_command: None,
            jobs: 4,
            durability: Durability::Durable,
        }
    }
}

/// Which timeline recovery follows (`recovery_target_timeline`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Timeline {
    /// The newest that branched off from the backup's.
    #[default]
    Latest,
    /// The timeline on which the backup was taken.
    Current,
    /// The timeline with this number.
    Number(TimelineId),
}

impl FromStr for Timeline {
    type Err = String;

    fn from_str(text: &str) -> Result<Timeline, String> {
        match text {
            "latest" => Ok(Timeline::Latest),
            "current" => Ok(Timeline::Current),
            number => match number.parse() {
                Ok(number) if number > 0 => Ok(Timeline::Number(TimelineId(number))),
                Ok(_) | Err(_) => Err(format!("{text:?}: expected latest, current or a number from 1 on")),
            },
        }
    }
}

/// What may be done with files that the data directory already has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Existing {
    /// A directory that is not empty is refused, unless an interrupted restore left it.
    #[default]
    Refuse,
    /// The directory is turned into the backup: only blocks that differ are written, and files that
    /// are not in the backup are removed.
    Reuse,
}

/// A tablespace that is restored into another directory than it had.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Relocation {
    /// Its directory on the server that was backed up.
    pub old: PathBuf,
    /// Its directory on the restored server.
    pub new: PathBuf,
}

impl FromStr for Relocation {
    type Err = String;

    /// Reads `OLD=NEW`.
    fn from_str(text: &str) -> Result<Relocation, String> {
        match text.split_once('=') {
            Some((old, new)) if old.starts_with('/') && new.starts_with('/') => Ok(Relocation {
                old: old.into(),
                new: new.into(),
            }),
            Some(_) | None => Err(format!("{text:?}: expected OLD=NEW, both absolute directories")),
        }
    }
}

/// What the restored server does at the target (`recovery_target_action`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Display)]
pub enum Action {
    /// It pauses recovery and accepts read-only queries, until `pg_wal_replay_resume()` or `pg_promote()` is called.
    #[default]
    #[display("pause")]
    Pause,
    /// It becomes a primary, on a new timeline.
    #[display("promote")]
    Promote,
    /// It shuts down.
    #[display("shutdown")]
    Shutdown,
}

impl FromStr for Action {
    type Err = String;

    fn from_str(text: &str) -> Result<Action, String> {
        let all = [Action::Pause, Action::Promote, Action::Shutdown];
        let found = all.into_iter().find(|action| action.to_string() == text);
        found.ok_or_else(|| format!("{text:?}: expected pause, promote or shutdown"))
    }
}

/// Whether the restored server takes over the old server's duties: archiving, waiting for synchronous
/// standbys, subscriptions and jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Duties {
    /// The restored server performs none of them until it is told to, because the old server may still be running.
    #[default]
    Leave,
    /// The restored server performs all of them, in the old server's place.
    Keep,
}

/// Whether the restored files are synced to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Durability {
    /// When the restore returns, all files survive a crash of the machine.
    #[default]
    Durable,
    /// The files survive a crash of this program, but not of the machine. This is for tests.
    Fast,
}
