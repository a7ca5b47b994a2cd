//! A data directory whose disk is full.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::{MetadataExt, chown, symlink};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use crate::applications;
use crate::cluster::{Cluster, What};
use crate::full_journal::{noise, start, until_problem, until_streaming};

/// A file system of 100 MB for the data directory of n1. It is mounted in the namespace of a process that ends with the
/// test, so no mount is left behind.
struct SmallDisk {
    holder: Child,
    filler: PathBuf,
}

impl SmallDisk {
    async fn under(cluster: &mut Cluster) -> Self {
        cluster.stop("n1", What::Engine).await;
        let (data, disk) = (cluster.data_dir("n1"), cluster.dir().join("disk"));
        fs::create_dir(&disk).unwrap();
        let mut unshare = Command::new("unshare");
        // Only the daemon's own user may look into the namespace through /proc.
        let as_daemon = if rustix::process::geteuid().is_root() {
            let owner = fs::metadata(&data).unwrap();
            format!("setpriv --reuid {} --regid {} --clear-groups", owner.uid(), owner.gid())
        } else {
            unshare.arg("--map-root-user");
            String::new()
        };
        let script = format!(
            "mount -t tmpfs -o size=100m disk $1; cp -a $0 $1/data; exec {as_daemon} sh -c 'echo mounted; exec cat'"
        );
        unshare.args(["--mount", "sh", "-ec", &script]).args([&data, &disk]);
        let mut holder = unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let said = BufReader::new(holder.stdout.take().unwrap()).lines().next();
        let disk = PathBuf::from(format!("/proc/{}/root{}", holder.id(), disk.display()));
        let small = SmallDisk {
            holder,
            filler: disk.join("filler"),
        };
        assert!(said.is_some(), "this test needs root, or user namespaces");
        fs::remove_dir_all(&data).unwrap();
        symlink(disk.join("data"), &data).unwrap();
        cluster.start_again("n1", What::Engine).await;
        cluster.until_ready().await;
        small
    }

    /// Takes every byte that is free.
    fn fill(&self) {
        let mut filler = File::options().create(true).append(true).open(&self.filler).unwrap();
        let error = io::copy(&mut io::repeat(1).take(1 << 30), &mut filler).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    }

    fn free(&self) {
        fs::remove_file(&self.filler).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // This closes its input first, which ends it.
        self.holder.wait().unwrap();
    }
}

async fn until_disk_is_full(cluster: &Cluster) {
    let status = until_problem(cluster, "n1", "is full").await;
    assert_eq!(status["state"], "degraded", "{status}");
    assert!(status["problems"].to_string().contains("free space"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_waits_on_a_full_disk_and_loses_nothing() {
    let mut cluster = start().await;
    let disk = SmallDisk::under(&mut cluster).await;
    let mut written = 0;
    for restarts in [false, true] {
        disk.fill();
        for node in ["n1", "n2"] {
            noise(&cluster, node, 1).await;
            written += 1;
        }
        until_disk_is_full(&cluster).await;
        if restarts {
            cluster.kill("n1", What::Engine).await;
            disk.fill();
            cluster.start_again("n1", What::Engine).await;
            until_problem(&cluster, "n1", "cannot open the metadata log").await;
            until_disk_is_full(&cluster).await;
        } else {
            // The members agree on this in the metadata log, which n1 cannot write.
            let drained = cluster.synapsectl("n2", &["node", "resume", "n2"]);
            assert!(!drained.status.success(), "{drained:?}");
        }
        disk.free();
        until_streaming(&cluster).await;
        cluster.equal(&["noise"]).await;
        assert_eq!(cluster.number("n1", "SELECT count(*) FROM noise").await, written);
    }
    // Two nodes change the schema only if both can write their metadata logs.
    cluster.sql("n1", "ALTER TABLE t ADD b int").await;
    cluster.equal(&["t"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_the_journal_has_filled_gets_room_when_the_peer_is_back() {
    let mut cluster = start().await;
    let path = cluster.node("n1").config.clone();
    let config = fs::read_to_string(&path).unwrap();
    fs::write(&path, config + "\n[replication]\njournal-limit = \"200MB\"\n").unwrap();
    let _disk = SmallDisk::under(&mut cluster).await;
    cluster.hold("n1", "n2").await;
    noise(&cluster, "n1", 45).await;
    until_disk_is_full(&cluster).await;
    cluster.sql("n2", "INSERT INTO t VALUES (2, 'of n2')").await;
    cluster.until_value("n1", "SELECT count(*) FROM t", "2").await;
    cluster.resume("n1", "n2").await;
    cluster.until_value("n2", "SELECT count(*) FROM noise", "45").await;
    until_streaming(&cluster).await;
    cluster.equal(&["t"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_of_the_tables_is_a_problem_until_it_has_room() {
    let mut cluster = start().await;
    let disk = SmallDisk::under(&mut cluster).await;
    let (place, owner) = (
        disk.filler.with_file_name("tables"),
        fs::metadata(cluster.data_dir("n1")).unwrap(),
    );
    fs::create_dir(&place).unwrap();
    chown(&place, Some(owner.uid()), Some(owner.gid())).unwrap();
    cluster
        .sql("n1", &format!("CREATE TABLESPACE small LOCATION '{}'", place.display()))
        .await;
    cluster.sql_alone("n1", "ALTER TABLE t SET TABLESPACE small").await;
    disk.fill();
    let many = "INSERT INTO t SELECT n FROM generate_series(2, 2000) AS n";
    let error = cluster.try_sql("n1", many).await.unwrap_err();
    assert!(format!("{error:?}").contains("53100"), "{error:?}");
    let status = until_problem(&cluster, "n1", "no room in tablespace small, so").await;
    let first = status["findings"][0]["what"].as_str().unwrap();
    assert!(first.contains("53100"), "{status}");
    disk.free();
    until_streaming(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_writer_with_a_full_disk_gives_way() {
    let schema = "CREATE TABLE t (id int PRIMARY KEY, body text)";
    let mut cluster = applications::start(Some("failover-after = '3s', wait-timeout = '3m'"), schema).await;
    let disk = SmallDisk::under(&mut cluster).await;
    if cluster.writer_first().await[0] != "n1" {
        let moved = cluster.synapsectl("n1", &["writer", "move", "--to", "n1"]);
        assert!(moved.status.success(), "{moved:?}");
    }
    let client = cluster.through("n2").await;
    disk.fill();
    let insert = "INSERT INTO t SELECT 1, string_agg(md5(n::text), '') FROM generate_series(1, 50000) n";
    client.batch_execute(insert).await.unwrap();
    assert_ne!(cluster.status("n2").await["writer"]["node"], "n1");
    disk.free();
    until_streaming(&cluster).await;
    cluster.equal(&["t"]).await;
    assert_eq!(cluster.number("n1", "SELECT count(*) FROM t").await, 1);
}
