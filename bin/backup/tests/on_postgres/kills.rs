//! The receiver, the server and the store are killed at arbitrary moments. Every acknowledged commit must be in the
//! archive, and the archive must match what the server wrote.

use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::time::Instant;

use synapse_backup_archive::Archive;
use synapse_backup_store::{Options, Store};
use synapse_backup_testing::ENVIRONMENT;
use synapse_wal_testing::{Server, example, output};
use synapse_wal_types::{Lsn, TimelineId};
use synapse_wal_xlog::Version;
use tempfile::TempDir;

use crate::commands::{PATIENCE, WAL_ARCHIVE, until};

/// How many kills a test run makes. `SYNAPSE_KILLS` sets another number for runs by hand.
const KILLS: u64 = 6;
/// The length of the shortest commit record, in bytes.
const COMMIT_BYTES: u64 = 34;

/// A server whose commits return only when the archive has acknowledged them.
struct Cluster {
    server: Server,
    /// The directory that the store's process serves.
    bucket: TempDir,
    port: u16,
}

impl Cluster {
    fn start() -> Cluster {
        // This is set from the start, because after a reload it affects commits only some moments later.
        let server = Server::start_with(Version::V15, 1, "synchronous_standby_names = 'archive'\n");
        server.psql("SET synchronous_commit = local; CREATE TABLE t (id bigserial, a text)");
        let bucket = tempfile::tempdir().unwrap();
        std::fs::create_dir(bucket.path().join("archive")).unwrap();
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        Cluster { server, bucket, port }
    }

    fn store(&self) -> Process {
        let program = example("s3_directory");
        assert!(
            program.exists(),
            "{} is missing; hint: cargo build -p synapse-bin-backup --examples",
            program.display()
        );
        let mut command = Command::new(program);
        Process::start(command.arg(self.bucket.path()).arg(self.port.to_string()))
    }

    fn receiver(&self) -> Process {
        let mut command = Command::new(WAL_ARCHIVE);
        let url = format!("s3://archive/wal?endpoint=http://localhost:{}", self.port);
        command
            .args(["receive", "--tail", "0", "--store", &url])
            .envs(ENVIRONMENT);
        Process::start(
            command
                .arg("--dsn")
                .arg(format!("{} application_name=archive", self.server.dsn())),
        )
    }

    /// The archive's directory on the store's disk.
    fn objects(&self) -> PathBuf {
        self.bucket.path().join("archive/wal")
    }

    /// Up to where the archive holds all WAL.
    async fn reach(&self) -> Option<Lsn> {
        let url = self.objects().to_str().unwrap().parse().unwrap();
        let archive = Archive::open(Store::open(&url, Options::default()).await.unwrap())
            .await
            .ok()?;
        let coverage = archive.coverage().await.unwrap();
        let stretches = coverage.stretches(TimelineId(1));
        assert!(stretches.len() < 2, "the archive has a gap: {stretches:?}");
        stretches.last().map(|stretch| stretch.end)
    }
}

/// A process that is killed with SIGKILL when this value is dropped.
pub(crate) struct Process(Child);

impl Process {
    pub(crate) fn start(command: &mut Command) -> Process {
        Process(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// An application. It commits one row after the other and sends the position of each commit that has returned, until
/// nobody receives them.
fn write(server: &Server, acknowledged: &Sender<Lsn>) {
    let commit = "BEGIN; INSERT INTO t (a) SELECT repeat(md5(g::text), 99) FROM generate_series(1, 40) g; \
         SELECT pg_current_wal_insert_lsn(); COMMIT";
    loop {
        let mut psql = server.client("psql", "");
        let answer = psql
            .args(["-X", "-q", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-c", commit])
            .output()
            .unwrap();
        // A commit that is cancelled while it waits for the archive returns with a warning. It does not count as
        // acknowledged.
        let promised = answer.status.success() && answer.stderr.is_empty();
        let before = String::from_utf8(answer.stdout).unwrap();
        let told = match promised {
            true => acknowledged.send(Lsn(before.trim().parse::<Lsn>().unwrap().0 + COMMIT_BYTES)),
            false => acknowledged.send(Lsn::ZERO),
        };
        if told.is_err() {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn whatever_is_killed_the_archive_holds_what_was_acknowledged() {
    let kills = std::env::var("SYNAPSE_KILLS").map_or(KILLS, |text| text.parse().unwrap());
    let cluster = Arc::new(Cluster::start());
    let (mut store, mut receiver) = (Some(cluster.store()), Some(cluster.receiver()));
    let standby = "SELECT count(*) FROM pg_stat_replication WHERE application_name = 'archive'";
    until(&cluster.server, standby, "1");
    let (tell, acknowledged) = channel();
    let writing = Arc::clone(&cluster);
    let writer = std::thread::spawn(move || write(&writing.server, &tell));
    let mut promised = Lsn::ZERO;
    for kill in 0..kills {
        // The kill comes some commits later, at an arbitrary moment.
        let (mut left, begun) = (1 + kill % 4, Instant::now());
        while left > 0 {
            let commit = acknowledged
                .recv_timeout(PATIENCE)
                .expect("commits return again after a kill");
            assert!(begun.elapsed() < PATIENCE, "no commit succeeds after kill {kill}");
            left -= u64::from(commit > promised);
            promised = promised.max(commit);
        }
        match kill % 3 {
            0 => receiver = None,
            1 => store = None,
            _ => cluster.server.kill(),
        }
        promised = acknowledged.try_iter().fold(promised, Lsn::max);
        let reach = cluster.reach().await;
        assert!(
            reach >= Some(promised),
            "after kill {kill} the archive ends at {reach:?}, {promised} was acknowledged"
        );
        if kill % 3 == 2 {
            cluster.server.again();
        }
        store.get_or_insert_with(|| cluster.store());
        receiver.get_or_insert_with(|| cluster.receiver());
    }
    drop(acknowledged);
    writer.join().unwrap();
    let end = cluster.server.lsn("SELECT pg_current_wal_flush_lsn()");
    until(
        &cluster.server,
        &format!("SELECT flush_lsn >= '{end}' FROM pg_stat_replication"),
        "t",
    );
    assert!(cluster.reach().await >= Some(end));
    drop((receiver, store));
    assert_holds_all(&cluster, end);
}

/// Asserts that the archive is sound and that each complete segment equals the server's.
fn assert_holds_all(cluster: &Cluster, end: Lsn) {
    let checked = Command::new(WAL_ARCHIVE)
        .env("PG_BIN", "/usr/lib/postgresql/15/bin")
        .args(["verify", "--store"])
        .arg(cluster.objects())
        .output()
        .unwrap();
    assert!(checked.status.success(), "{checked:?}");
    let place = tempfile::tempdir().unwrap();
    let whole = cluster
        .server
        .segments()
        .into_iter()
        .filter(|segment| segment.end() <= end);
    for segment in whole.skip_while(|segment| !cluster.objects().join(format!("wal/00000001/{segment}.zst")).exists()) {
        let copy = place.path().join(segment.to_string());
        let mut fetch = Command::new(WAL_ARCHIVE);
        output(
            fetch
                .args(["fetch", "--store"])
                .arg(cluster.objects())
                .arg(segment.to_string())
                .arg(&copy),
        );
        assert!(
            std::fs::read(&copy).unwrap() == cluster.server.read(segment),
            "{segment} differs"
        );
    }
}
