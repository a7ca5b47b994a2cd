//! Reads a directory of `NUMBER_name.up.sql` and `NUMBER_name.down.sql`. `NUMBER_name.sql` is an up file too.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Serialize;

use crate::Error;

/// A file is held in memory, here and in the server.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The number that a file's name begins with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, derive_more::Display)]
pub struct Version(pub i64);

/// The files of one number.
#[derive(Clone, Debug)]
pub struct Migration {
    /// Its number.
    pub version: Version,
    /// The rest of the file's name.
    pub name: String,
    /// What applies it.
    pub up: Script,
    /// What rolls it back.
    pub down: Option<Script>,
}

/// One file.
#[derive(Clone, Debug)]
pub struct Script {
    pub(crate) path: PathBuf,
    /// Without a byte order mark, and with the line ends of Unix: a checkout on Windows has the same checksum.
    pub(crate) text: String,
    /// `-- requires: 3, 5`. Without the line a file keeps its place among the numbers.
    pub(crate) requires: Option<Vec<Version>>,
    /// False after `-- transaction: off`.
    pub(crate) atomic: bool,
}

impl Script {
    pub(crate) fn checksum(&self) -> String {
        blake3::hash(self.text.trim_end().as_bytes()).to_string()
    }

    pub(crate) fn parse(path: &Path, bytes: Vec<u8>) -> Result<Script, Error> {
        let text = String::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
        let text = text.ok_or_else(|| Error::file(path, "it is not UTF-8; hint: save it in that encoding"))?;
        let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
        let (mut requires, mut atomic, mut head) = (None::<Vec<Version>>, true, true);
        for line in text.split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty()) {
            let comment = line.strip_prefix("--").map(|comment| comment.trim().to_lowercase());
            head &= comment.is_some();
            let comment = comment.unwrap_or_default();
            if ["migrate:down", "+goose down", "+migrate down"]
                .iter()
                .any(|mark| comment.starts_with(mark))
            {
                let why = format!("what follows `{line}` would run too; hint: move it into a .down.sql file");
                return Err(Error::file(path, why));
            }
            match comment
                .split_once(':')
                .filter(|_| head)
                .map(|(key, value)| (key.trim(), value.trim()))
            {
                Some(("transaction", "off")) => atomic = false,
                Some(("transaction", "on")) | None => {}
                Some(("transaction", _)) => return Err(Error::file(path, format!("`{line}`: expected on or off"))),
                Some(("requires", list)) => {
                    let numbers = list.split([',', ' ']).filter(|word| !word.is_empty());
                    let numbers: Result<Vec<_>, _> = numbers.map(|word| word.parse().map(Version)).collect();
                    let numbers = numbers.map_err(|_| Error::file(path, format!("`{line}`: expected numbers")))?;
                    requires.get_or_insert_default().extend(numbers);
                }
                Some(_) => {}
            }
        }
        let path = path.to_owned();
        Ok(Script {
            path,
            text,
            requires,
            atomic,
        })
    }
}

/// The migrations of a directory, by number. Hidden files and those that do not end in `.sql` are left out.
///
/// # Errors
/// [`Error::File`], for the first file that is wrong.
pub fn read(dir: &Path) -> Result<Vec<Migration>, Error> {
    let paths = std::fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> =
        paths.map_err(|error| Error::file(dir, format!("{error}; hint: name the directory of the migrations")))?;
    paths.sort();
    let (mut ups, mut downs) = (BTreeMap::new(), BTreeMap::new());
    for path in paths {
        let file = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .to_ascii_lowercase();
        let is_near = path.is_dir()
            || [".sql.txt", "_down.sql", "-down.sql"]
                .iter()
                .any(|end| file.ends_with(end));
        if is_near && file.starts_with(|first: char| first.is_ascii_digit()) {
            return Err(Error::file(&path, "expected a file that ends in .up.sql or .down.sql"));
        }
        let Some(stem) = file.strip_suffix(".sql").filter(|stem| !stem.starts_with('.')) else {
            continue;
        };
        let (stem, found) = match stem.strip_suffix(".down") {
            Some(stem) => (stem, &mut downs),
            None => (stem.strip_suffix(".up").unwrap_or(stem), &mut ups),
        };
        let (number, name) = stem.split_once(['_', '-']).unwrap_or((stem, ""));
        let version = number
            .parse()
            .map_err(|_| Error::file(&path, "expected a name like 0001_orders.up.sql"))?;
        let script = load(&path)?;
        if let Some((_, other)) = found.insert(Version(version), (name.to_owned(), script)) {
            return Err(Error::file(
                &path,
                format!("{} has the same number", other.path.display()),
            ));
        }
    }
    let pair = |(version, (name, up))| {
        let down = downs.remove(&version).map(|(_, down)| down);
        Migration {
            version,
            name,
            up,
            down,
        }
    };
    let migrations = ups.into_iter().map(pair).collect();
    match downs.pop_first() {
        Some((_, (_, down))) => Err(Error::file(&down.path, "no up file has its number")),
        None => Ok(migrations),
    }
}

fn load(path: &Path) -> Result<Script, Error> {
    let about = path.metadata().map_err(|error| Error::file(path, error))?;
    if !about.is_file() || about.len() > FILE_BYTES_MAX {
        let why = format!("expected a file of at most {} MB", FILE_BYTES_MAX >> 20);
        return Err(Error::file(path, why));
    }
    Script::parse(path, std::fs::read(path).map_err(|error| Error::file(path, error))?)
}
