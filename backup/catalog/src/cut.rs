//! The files that stop a server at its start if they are not whole, and that replay of the WAL does not repair.

use derive_more::Display;
use synapse_wal_crc::crc32c;

/// A file of which its own contents show whether it is whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Vital {
    /// The progress of replication origins (`replication/logical/origin.c`).
    Origins,
    /// A prepared transaction (`access/transam/twophase.c`).
    Prepared,
    /// What `ALTER SYSTEM` has written.
    Settings,
}

/// A file of a backup that is cut, or filled up with zeros. It is shown with what a restored server then needs.
#[derive(Clone, Debug, PartialEq, Eq, Display)]
#[display("{path} is not whole, so a restored server does not start until you {}", vital.remedy())]
pub struct CutFile {
    path: String,
    vital: Vital,
}

impl CutFile {
    /// Whether [`find`](Self::find) looks at the file with this path in the data directory.
    #[must_use]
    pub fn can_be(path: &str) -> bool {
        Vital::at(path).is_some()
    }

    /// `None` if the contents are whole, or cannot show it.
    #[must_use]
    pub fn find(path: &str, contents: &[u8]) -> Option<CutFile> {
        let vital = Vital::at(path).filter(|vital| !vital.is_whole(contents))?;
        let path = path.to_owned();
        Some(CutFile { path, vital })
    }
}

impl Vital {
    fn at(path: &str) -> Option<Vital> {
        let is_xid = |name: &str| matches!(name.len(), 8 | 16) && name.bytes().all(|it| it.is_ascii_hexdigit());
        match path {
            "pg_logical/replorigin_checkpoint" => Some(Vital::Origins),
            "postgresql.auto.conf" => Some(Vital::Settings),
            _ => (path.strip_prefix("pg_twophase/").is_some_and(is_xid)).then_some(Vital::Prepared),
        }
    }

    fn is_whole(self, contents: &[u8]) -> bool {
        match self {
            Vital::Origins | Vital::Prepared => contents
                .split_last_chunk()
                .is_some_and(|(body, crc)| !body.is_empty() && crc32c([body]) == u32::from_le_bytes(*crc)),
            Vital::Settings => {
                let last = contents.rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
                !contents.contains(&0) && is_complete(String::from_utf8_lossy(last).trim())
            }
        }
    }

    fn remedy(self) -> &'static str {
        match self {
            Vital::Origins => "delete that file; its subscriptions may then get changes a second time",
            Vital::Prepared => "delete that file; its prepared transaction is lost then, unless the WAL repeats it",
            Vital::Settings => "delete the incomplete line of that file; settings that followed that line are lost",
        }
    }
}

/// Whether a line is empty, a comment, or a name with a value (`utils/misc/guc-file.l`). The server ends each line,
/// and an editor may not.
fn is_complete(line: &str) -> bool {
    if line.is_empty() || line.starts_with('#') {
        return true;
    }
    let Some((_, value)) = line.split_once(['=', ' ', '\t']) else {
        return false;
    };
    let value = value.trim_start_matches(['=', ' ', '\t']);
    match value.strip_prefix('\'') {
        Some(quoted) => ["\\\\", "\\'", "''"]
            .iter()
            .fold(quoted.to_owned(), |text, escape| text.replace(escape, ""))
            .contains('\''),
        None => !value.is_empty(),
    }
}
