//! Finds PostgreSQL's binaries, their version, and what they need to run.

use std::collections::BTreeMap;
use std::env;
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::str::FromStr;

use crate::error::{Error, Result};
use crate::owner::Owner;
use crate::process;

/// Where packages install servers, one pattern a line. This is the only such list in the project: tests use the servers
/// in `.servers`, which `.ci/prerequisites` has found by the same list.
const PLACES: &str = include_str!("servers/places");

/// The major versions that a node can run.
const SUPPORTED: RangeInclusive<u32> = 14..=18;

/// The value of `--pg-bin`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum PgBin {
    /// Not given: the server is searched for.
    #[default]
    Find,
    /// One directory for every node.
    All(PathBuf),
    /// A directory for some nodes. The servers of the others are searched for.
    PerNode(BTreeMap<String, PathBuf>),
}

impl FromStr for PgBin {
    type Err = Error;

    /// Reads `DIR` or `n1=DIR,n2=DIR`.
    fn from_str(text: &str) -> Result<PgBin> {
        if !text.contains('=') {
            return Ok(PgBin::All(PathBuf::from(text)));
        }
        let pairs = text.split(',').map(|pair| match pair.split_once('=') {
            Some((node, dir)) if !node.is_empty() && !dir.is_empty() => Ok((node.to_owned(), PathBuf::from(dir))),
            Some(_) | None => Err(Error::usage(format!(
                "--pg-bin {text}: expected DIR or n1=DIR,n2=DIR, found {pair:?}"
            ))),
        });
        Ok(PgBin::PerNode(pairs.collect::<Result<_>>()?))
    }
}

impl PgBin {
    /// The server for a node: the one that was given, else the one that [`Server::find`] finds.
    pub(crate) fn server_for(&self, node: &str) -> Result<Server> {
        let named = match self {
            PgBin::Find => None,
            PgBin::All(dir) => Some(dir),
            PgBin::PerNode(dirs) => dirs.get(node),
        };
        match named {
            Some(dir) => Server::in_dir(dir),
            None => Server::find(),
        }
    }

    /// Fails if a directory was given for a node that is not one of `nodes`.
    pub(crate) fn check_names<'a>(&self, mut nodes: impl Iterator<Item = &'a str> + Clone) -> Result<()> {
        let PgBin::PerNode(dirs) = self else { return Ok(()) };
        match dirs
            .keys()
            .find(|name| !nodes.clone().any(|node| node == name.as_str()))
        {
            Some(name) => {
                let known = nodes.by_ref().collect::<Vec<_>>().join(", ");
                Err(Error::NoNode {
                    name: name.clone(),
                    known,
                })
            }
            None => Ok(()),
        }
    }
}

/// The binaries of one PostgreSQL server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Server {
    /// The directory of `postgres`, `initdb` and the other programs, without symbolic links.
    pub bin: PathBuf,
    /// As PostgreSQL writes it, for example `15.18`.
    pub version: String,
}

impl Server {
    /// The server whose binaries are in `dir`. Fails if they are missing or do not run.
    pub fn in_dir(dir: &Path) -> Result<Server> {
        let no_server = |what: String| Error::NoServer { what };
        let bin = fs::canonicalize(dir).map_err(|error| no_server(format!("{}: {error}", dir.display())))?;
        for program in ["postgres", "initdb"] {
            if !bin.join(program).is_file() {
                return Err(no_server(format!("{} has no {program}", dir.display())));
            }
        }
        let output = Command::new(bin.join("postgres"))
            .envs(environment(&bin))
            .arg("--version")
            .output()
            .map_err(|error| no_server(format!("{}/postgres: {error}", bin.display())))?;
        let text = String::from_utf8_lossy(&output.stdout);
        match parse_version(&text) {
            Some(version) => Ok(Server { bin, version }),
            None => {
                let said = String::from_utf8_lossy(&output.stderr);
                Err(no_server(format!(
                    "{}/postgres --version said {:?}",
                    bin.display(),
                    format!("{text}{said}")
                )))
            }
        }
    }

    /// The server of this machine: `$PG_BIN`, else `pg_config --bindir`, else the newest one where packages install
    /// servers.
    pub fn find() -> Result<Server> {
        if let Some(dir) = env::var_os("PG_BIN").filter(|dir| !dir.is_empty()) {
            return Server::in_dir(Path::new(&dir));
        }
        // Some machines have `pg_config` from the client library alone. Its answer counts only if there is a server in
        // that directory.
        let configured = pg_config_bindir().and_then(|dir| Server::in_dir(&dir).ok());
        if let Some(server) = configured.filter(Server::is_supported) {
            return Ok(server);
        }
        newest(Server::packaged()).ok_or_else(|| Error::NoServer {
            what: format!(
                "$PG_BIN is not set, and no server from {} to {} is where pg_config or packagers have it",
                SUPPORTED.start(),
                SUPPORTED.end()
            ),
        })
    }

    /// Every server of this machine that works, the preferred one first.
    pub(crate) fn on_machine() -> Vec<Server> {
        Server::find().into_iter().chain(Server::packaged()).collect()
    }

    fn packaged() -> impl Iterator<Item = Server> {
        let dirs = PLACES.lines().flat_map(|line| places(Path::new("/"), line));
        dirs.filter_map(|dir| Server::in_dir(&dir).ok())
    }

    fn is_supported(&self) -> bool {
        SUPPORTED.contains(&self.major())
    }

    /// The major version, for example 15.
    #[must_use]
    pub fn major(&self) -> u32 {
        self.version
            .split(|c: char| !c.is_ascii_digit())
            .next()
            .and_then(|n| n.parse().ok())
            .unwrap_or(0)
    }

    /// A command that runs a program of this server, for example `initdb`, as `owner`.
    pub(crate) fn command(&self, program: &str, owner: &Owner) -> tokio::process::Command {
        let mut command = process::command(&self.bin.join(program), owner);
        command.envs(environment(&self.bin));
        command
    }
}

/// Tells the loader where the shared libraries are, if they come with the binaries and it would not find them.
fn environment(bin: &Path) -> Option<(&'static str, PathBuf)> {
    library_path(bin).map(|path| ("LD_LIBRARY_PATH", path))
}

fn library_path(bin: &Path) -> Option<PathBuf> {
    if bin.starts_with("/usr") {
        return None;
    }
    bin.parent().map(|root| root.join("lib")).filter(|lib| lib.is_dir())
}

fn pg_config_bindir() -> Option<PathBuf> {
    let output = Command::new("pg_config").arg("--bindir").output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    Some(PathBuf::from(text.trim())).filter(|dir| output.status.success() && dir.is_dir())
}

/// The directories below `root` that a line of [`PLACES`] names, sorted.
fn places(root: &Path, line: &str) -> Vec<PathBuf> {
    let pattern = line.split('#').next().unwrap_or_default().trim();
    if pattern.is_empty() {
        return Vec::new();
    }
    let steps = pattern.split('/').filter(|step| !step.is_empty());
    let mut dirs = steps.fold(vec![root.to_owned()], |dirs, step| match step.split_once('*') {
        None => dirs.iter().map(|dir| dir.join(step)).collect(),
        Some((before, after)) => dirs
            .iter()
            .flat_map(|dir| fs::read_dir(dir).into_iter().flatten().flatten())
            .filter(|entry| {
                let name = entry.file_name();
                let rest = name.to_str().and_then(|name| name.strip_prefix(before));
                rest.is_some_and(|rest| rest.ends_with(after))
            })
            .map(|entry| entry.path())
            .collect(),
    });
    dirs.retain(|dir| dir.is_dir());
    dirs.sort();
    dirs
}

/// The server with the highest major version that a node can run; of equal ones the first.
fn newest(servers: impl Iterator<Item = Server>) -> Option<Server> {
    servers
        .filter(Server::is_supported)
        .reduce(|best, server| if server.major() > best.major() { server } else { best })
}

/// Reads `postgres (PostgreSQL) 15.18 (Debian …)`.
fn parse_version(text: &str) -> Option<String> {
    let version = text.split("(PostgreSQL)").nth(1)?.split_whitespace().next()?;
    version
        .starts_with(|c: char| c.is_ascii_digit())
        .then(|| version.to_owned())
}

#[cfg(test)]
mod tests;
