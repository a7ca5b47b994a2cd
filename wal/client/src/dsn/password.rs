use std::io;
use std::path::{Path, PathBuf};

use super::{Dsn, Endpoint, endpoint, files};
use crate::error::Error;

/// A password that is never printed.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Password(…)")]
pub struct Password(String);

impl Password {
    pub(super) fn new(text: String) -> Self {
        Password(text)
    }

    /// The password itself, for a login and for nothing else.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

/// The connection string's own password, else the one that the password file has for the first of these endpoints with
/// a matching line.
pub(super) fn find(
    dsn: &Dsn,
    endpoints: &[Endpoint],
    database: &str,
    environment: &dyn Fn(&str) -> Option<String>,
) -> Result<Option<Password>, Error> {
    if let Some(password) = &dsn.settings.password {
        return Ok(Some(password.clone()));
    }
    let content = if let Some(path) = dsn.passfile() {
        files::read_private("passfile", path)?
    } else {
        let named = environment("PGPASSFILE").filter(|path| !path.is_empty());
        let usual = || dsn.home.as_ref().map(|home| home.join(".pgpass"));
        match named.map(PathBuf::from).or_else(usual) {
            Some(path) => read_default(&path),
            None => return Ok(None),
        }
    };
    let content = String::from_utf8_lossy(&content);
    Ok(endpoints.iter().find_map(|endpoint| {
        let (host, port) = (host_column(endpoint), endpoint.port().to_string());
        let wanted = [host.as_str(), &port, database, dsn.user()];
        content.lines().find_map(|line| of_line(line, wanted)).map(Password)
    }))
}

/// The host's name in the password file. As in libpq it is `localhost` if the socket is in the default directory.
fn host_column(endpoint: &Endpoint) -> String {
    match endpoint {
        Endpoint::Tcp { host, .. } => host.clone(),
        Endpoint::Unix { directory, .. } if directory == Path::new(endpoint::SOCKET_DIRECTORY) => {
            "localhost".to_owned()
        }
        Endpoint::Unix { directory, .. } => directory.display().to_string(),
    }
}

/// Reads a default password file. Its errors do not stop the login: nobody named the file, and the login may need no
/// password.
fn read_default(path: &Path) -> Vec<u8> {
    match files::read_own("passfile", path) {
        Ok(content) => content,
        Err(Error::File { source, .. }) if source.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => {
            tracing::warn!(%error, "ignored the default password file");
            Vec::new()
        }
    }
}

/// The password of a line `hostname:port:database:username:password`, if its first four fields match `wanted`. `*`
/// matches everything, and the character after a backslash is taken literally.
fn of_line(line: &str, wanted: [&str; 4]) -> Option<String> {
    if line.starts_with('#') {
        return None;
    }
    let mut rest = line;
    for value in wanted {
        let end = field_end(rest)?;
        let field = rest.get(..end)?;
        if field != "*" && unescape(field) != value {
            return None;
        }
        rest = rest.get(end + 1..)?;
    }
    let end = field_end(rest).unwrap_or(rest.len());
    rest.get(..end).map(unescape).filter(|password| !password.is_empty())
}

/// The offset of the first `:` that no backslash precedes.
fn field_end(text: &str) -> Option<usize> {
    let mut escaped = false;
    text.char_indices().find_map(|(at, c)| {
        let ends = c == ':' && !escaped;
        escaped = c == '\\' && !escaped;
        ends.then_some(at)
    })
}

fn unescape(field: &str) -> String {
    let mut text = String::with_capacity(field.len());
    let mut characters = field.chars();
    while let Some(c) = characters.next() {
        text.extend(if c == '\\' { characters.next() } else { Some(c) });
    }
    text
}
