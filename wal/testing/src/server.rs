use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use synapse_wal_types::Lsn;
use synapse_wal_xlog::{SegmentName, SegmentSize, Version, WalFile};
use tempfile::TempDir;

use crate::{Logs, initialize};

/// What a test assumes.
const EXPECTED: &str = "a test's machine has the programs, and its server does as it is told";

/// A server on a Unix socket in its own directory, so that it shares no port. It is stopped when the value is dropped.
#[derive(Debug)]
pub struct Server {
    /// Its version.
    pub version: Version,
    /// Its segment size.
    pub size: SegmentSize,
    bin: PathBuf,
    _logs: Logs,
    directory: TempDir,
}

/// The WAL contains everything that it can contain, and none of its files is removed. Tests lose nothing without
/// `fsync`.
const SETTINGS: &str = "
wal_level = logical
wal_log_hints = on
max_prepared_transactions = 10
track_commit_timestamp = on
wal_keep_size = '4GB'
max_wal_size = '4GB'
checkpoint_timeout = '1h'
fsync = off
listen_addresses = ''
timezone = 'UTC'
autovacuum = off
";

/// Where the programs of a server are that `.ci/prerequisites` has found or installed: `14` to `18`, or `own` for this
/// machine's own, which has all of PostgreSQL's programs. That it is missing is a failure of the test, not a reason to
/// skip it. `make test` installs only the machine's own, and sets `SYNAPSE_OWN_SERVER` to have it stand for all.
#[must_use]
pub fn server_bin(name: &str) -> PathBuf {
    let name = match name {
        _ if std::env::var_os("SYNAPSE_OWN_SERVER").is_some() => "own",
        // The one server of 16 is the one with pgvector.
        "16" => "vector",
        name => name,
    };
    let servers = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.servers");
    let bin = servers.join(name).join("bin");
    assert!(
        bin.join("postgres").is_file(),
        "no PostgreSQL in .servers/{name}; run .ci/prerequisites test"
    );
    bin.canonicalize().expect(EXPECTED)
}

/// What a program prints. It must exit with success.
pub fn output(command: &mut Command) -> String {
    let done = command.output().expect(EXPECTED);
    let said = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success(), "{command:?}: {said}");
    String::from_utf8(done.stdout).expect(EXPECTED)
}

impl Server {
    /// Makes a cluster with segments of `megabytes`, and starts it.
    #[must_use]
    pub fn start(version: Version, megabytes: u32) -> Server {
        Server::start_with(version, megabytes, "")
    }

    /// The same, with further lines for `postgresql.conf`.
    #[must_use]
    pub fn start_with(version: Version, megabytes: u32, settings: &str) -> Server {
        Server::made(version, megabytes, settings, initialize)
    }

    /// A server that shares its system identifier with no other. Those of [`start`](Self::start) are copies, which
    /// share theirs.
    #[must_use]
    pub fn stranger(version: Version, megabytes: u32) -> Server {
        let make = |initdb: &mut Command, data: &Path| drop(output(initdb.arg("-D").arg(data)));
        Server::made(version, megabytes, "", make)
    }

    fn made(version: Version, megabytes: u32, settings: &str, make: fn(&mut Command, &Path)) -> Server {
        let server = Server::empty(version, SegmentSize::new(megabytes << 20).expect(EXPECTED));
        let mut initdb = server.program("initdb");
        initdb.args([
            "-N",
            "-U",
            "postgres",
            "-E",
            "UTF8",
            "--locale=C",
            "--wal-segsize",
            &megabytes.to_string(),
        ]);
        make(&mut initdb, &server.data());
        server.append("postgresql.conf", SETTINGS);
        server.append("postgresql.conf", settings);
        server.again();
        server
    }

    /// A place for a server whose data directory comes from elsewhere: put it at [`data`](Self::data), then start it
    /// with [`again`](Self::again).
    #[must_use]
    pub fn empty(version: Version, size: SegmentSize) -> Server {
        let directory = tempfile::Builder::new()
            .prefix("pg")
            .tempdir_in("/tmp")
            .expect(EXPECTED);
        let server = Server {
            version,
            size,
            bin: server_bin(&version.to_string()),
            _logs: Logs::below(directory.path()),
            directory,
        };
        if is_root() {
            output(Command::new("chown").arg("postgres:").arg(server.path()));
        }
        server
    }

    /// A connection string for replication and for ordinary sessions.
    #[must_use]
    pub fn dsn(&self) -> String {
        format!("host={} user=postgres dbname=postgres", self.path().display())
    }

    /// Starts the server again after it was stopped.
    pub fn again(&self) {
        self.start_by(&mut self.program("pg_ctl"));
    }

    /// Starts it again with a clock that is so many seconds ahead.
    pub fn again_ahead(&self, seconds: i32) {
        let clock = crate::Clock(self.path().join("clock"));
        clock.create();
        clock.set(seconds);
        // The program that changes the user must not load the library.
        let mut start = self.as_owner("env");
        start.args(clock.environment());
        self.start_by(start.arg(self.bin.join("pg_ctl")));
    }

    fn start_by(&self, start: &mut Command) {
        let socket = format!("-k {}", self.path().display());
        start
            .args(["-w", "-s", "-o", &socket, "-l"])
            .arg(self.path().join("log"))
            .arg("-D")
            .arg(self.data());
        let status = start.arg("start").stdout(Stdio::null()).status().expect(EXPECTED);
        assert!(
            status.success(),
            "{}",
            output(Command::new("cat").arg(self.path().join("log")))
        );
    }

    /// Stops it: `fast`, or `immediate` as in a crash.
    pub fn stop(&self, mode: &str) {
        output(
            self.program("pg_ctl")
                .args(["-w", "-s", "-m", mode, "-D"])
                .arg(self.data())
                .arg("stop"),
        );
    }

    /// `kill -9` of all its processes at once; returns when they are gone.
    pub fn kill(&self) {
        let lock = std::fs::read_to_string(self.data().join("postmaster.pid")).expect(EXPECTED);
        let postmaster = lock.lines().next().expect(EXPECTED);
        let children = Command::new("pgrep").args(["-P", postmaster]).output().expect(EXPECTED);
        let children = String::from_utf8(children.stdout).expect(EXPECTED);
        let processes: Vec<&str> = std::iter::once(postmaster).chain(children.lines()).collect();
        // Some processes may end by themselves meanwhile.
        Command::new("kill")
            .arg("-9")
            .args(&processes)
            .output()
            .expect(EXPECTED);
        let lives = |process: &&str| {
            let status = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
            !status.is_empty() && !status.contains(") Z ")
        };
        while processes.iter().any(lives) {
            std::thread::yield_now();
        }
        // A process that init has not reaped yet looks alive to the server that starts next.
        for lock in [
            self.data().join("postmaster.pid"),
            self.path().join(".s.PGSQL.5432.lock"),
        ] {
            std::fs::remove_file(lock).expect(EXPECTED);
        }
    }

    /// Its own directory: socket, `log` and [`data`](Self::data).
    #[must_use]
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Its data directory.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.path().join("data")
    }

    /// Adds to a file of the data directory, as the user that owns it.
    pub fn append(&self, file: &str, text: &str) {
        let append = format!("cat >> '{}'", self.data().join(file).display());
        let mut append = self
            .as_owner("sh")
            .args(["-c", &append])
            .stdin(Stdio::piped())
            .spawn()
            .expect(EXPECTED);
        append
            .stdin
            .take()
            .expect(EXPECTED)
            .write_all(text.as_bytes())
            .expect(EXPECTED);
        assert!(append.wait().expect(EXPECTED).success());
    }

    /// Makes a directory for a tablespace.
    pub fn make_directory(&self, name: &str) -> PathBuf {
        let path = self.path().join(name);
        output(self.as_owner("mkdir").arg(&path));
        path
    }

    /// A program run as the user that owns the server.
    #[must_use]
    pub fn as_owner(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = match is_root() {
            true => Command::new("setpriv"),
            false => Command::new(program.as_ref()),
        };
        if is_root() {
            command
                .args(["--reuid=postgres", "--regid=postgres", "--clear-groups"])
                .arg(program);
        }
        command.current_dir("/");
        command
    }

    /// A program of the server's, with the libraries that belong to it.
    #[must_use]
    pub fn program(&self, name: &str) -> Command {
        self.program_of(&self.bin, name)
    }

    fn program_of(&self, bin: &Path, name: &str) -> Command {
        let mut command = self.as_owner(bin.join(name));
        if !bin.starts_with("/usr") {
            command.env("LD_LIBRARY_PATH", bin.with_file_name("lib"));
        }
        command
    }

    /// A program that connects to it, with these settings in its sessions. A client program of one version works with
    /// all servers, and some packages contain none.
    #[must_use]
    pub fn client(&self, name: &str, settings: &str) -> Command {
        let mut command = self.program_of(&server_bin("own"), name);
        command.env("PGOPTIONS", settings).env("PGCLIENTENCODING", "UTF8");
        command.args(["-U", "postgres", "-h"]).arg(self.path());
        command
    }

    /// Runs SQL in one session, a statement at a time. Returns the lines of the answers.
    pub fn psql_with(&self, settings: &str, sql: &str) -> Vec<String> {
        let mut psql = self.client("psql", settings);
        psql.args(["-XAtq", "-v", "ON_ERROR_STOP=1", "-d", "postgres"]);
        let mut psql = psql
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect(EXPECTED);
        let mut to = psql.stdin.take().expect(EXPECTED);
        let written = to.write_all(sql.as_bytes());
        drop(to);
        let done = psql.wait_with_output().expect(EXPECTED);
        assert!(done.status.success(), "psql failed: {written:?}");
        String::from_utf8(done.stdout)
            .expect(EXPECTED)
            .lines()
            .map(str::to_owned)
            .collect()
    }

    /// Runs SQL in one session. Returns the lines of the answers.
    pub fn psql(&self, sql: &str) -> Vec<String> {
        self.psql_with("", sql)
    }

    /// The only value of a query.
    pub fn value(&self, sql: &str) -> String {
        self.psql(sql).pop().unwrap_or_else(|| panic!("no answer to {sql}"))
    }

    /// A query's only value, a position.
    pub fn lsn(&self, sql: &str) -> Lsn {
        self.value(sql).parse().expect(EXPECTED)
    }

    /// Runs pgbench for so many transactions.
    pub fn pgbench(&self, settings: &str, transactions: u32) {
        let mut bench = self.client("pgbench", settings);
        output(bench.args(["-n", "-c", "2", "-t", &transactions.to_string(), "postgres"]));
    }

    /// The segments of `pg_wal` in their order, without those that are made in advance and not reached yet.
    #[must_use]
    pub fn segments(&self) -> Vec<SegmentName> {
        let end = self.lsn("SELECT pg_current_wal_insert_lsn()");
        let mut segments = self.files();
        segments.retain(|segment| segment.start() < end);
        segments
    }

    /// All segment files of `pg_wal`, sorted.
    #[must_use]
    pub fn files(&self) -> Vec<SegmentName> {
        let listing = output(Command::new("ls").arg(self.data().join("pg_wal")));
        let files = listing.lines().filter_map(|name| WalFile::parse(name, self.size).ok());
        let mut segments: Vec<_> = files
            .filter_map(|file| match file {
                WalFile::Segment(segment) => Some(segment),
                WalFile::Partial(_) | WalFile::Backup { .. } | WalFile::History(_) => None,
            })
            .collect();
        segments.sort();
        segments
    }

    /// Where a segment's file is.
    #[must_use]
    pub fn segment_path(&self, segment: SegmentName) -> PathBuf {
        self.data().join("pg_wal").join(segment.to_string())
    }

    /// A segment's bytes.
    #[must_use]
    pub fn read(&self, segment: SegmentName) -> Vec<u8> {
        let bytes = read(&self.segment_path(segment));
        assert_eq!(bytes.len(), self.size.bytes() as usize);
        bytes
    }
}

/// The contents of a file.
#[must_use]
pub fn read(path: &Path) -> Vec<u8> {
    std::fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

pub(crate) fn is_root() -> bool {
    output(Command::new("id").arg("-u")) == "0\n"
}

impl Drop for Server {
    fn drop(&mut self) {
        // A server that never started, or was stopped, has nothing to stop.
        let mut stop = self.program("pg_ctl");
        stop.args(["-s", "-m", "immediate", "-D"]).arg(self.data()).arg("stop");
        drop(stop.stdout(Stdio::null()).stderr(Stdio::null()).status());
    }
}
