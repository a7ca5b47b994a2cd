//! Transactions that are larger than the daemons' memory.

use std::time::Duration;

use synapse_wal_testing::volume;
use tokio::time::Instant;

use crate::cluster::{Cluster, Server};

/// Rows of one transaction. With [`MEMORY_LIMIT`] a daemon cannot keep registers for so many, and together they exceed
/// the memory that it may ever have.
const ROWS: i64 = 220_000;
/// The size of each row in bytes. The cost depends on the number of rows, so few wide rows are faster than many narrow
/// ones.
const ROW_BYTES: usize = 640;
/// The least that the configuration allows.
const MEMORY_LIMIT: &str = "64MB";
/// The most resident memory that a daemon may ever have, in bytes. The limit is for transactions and registers; the
/// program itself and its allocator come on top.
const MEMORY_MAX: u64 = 128 << 20;
/// About the size of the packaged program. An unoptimised build has more code, and the excess does not count.
const CODE: u64 = 24 << 20;
/// How long a test waits while no node applies any row. The total time is not limited, because it depends on the
/// machine.
const STANDSTILL_MAX: Duration = Duration::from_secs(300);
/// The pause between two checks.
const LOOK_EVERY: Duration = Duration::from_millis(250);

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_larger_than_their_memory_passes_daemons_of_128_megabytes() {
    assert!(ROWS.unsigned_abs() * ROW_BYTES as u64 > MEMORY_MAX);
    let mut cluster = Cluster::start(&vec![Server::Own; volume(2, 3)]).await;
    for node in cluster.names() {
        let limited = |text: &str| format!("{text}\n[replication]\nmemory-limit = \"{MEMORY_LIMIT}\"\n");
        cluster.reconfigure(&node, limited).await;
    }
    cluster.until_ready().await;
    let mut code = 0;
    assert_peaks(&cluster, 0, &mut code);
    let table = "CREATE TABLE big (id int8 PRIMARY KEY, a int, b text)";
    cluster.ddl(table).await;
    // Digests do not compress well.
    let digests: Vec<String> = (0..ROW_BYTES / 32)
        .map(|i| format!("md5((g * 31 + {i})::text)"))
        .collect();
    let text = digests.join(" || ");
    let insert = format!("INSERT INTO big SELECT g, g, {text} FROM generate_series(1, {ROWS}) g");
    cluster.sql("n1", &insert).await;
    until_everywhere(&cluster, ROWS, &mut code).await;
    cluster.sql("n2", "DELETE FROM big WHERE id > 1000").await;
    until_everywhere(&cluster, 1_000, &mut code).await;
    cluster.equal(&["big"]).await;
}

/// Waits until every node has applied the transaction that leaves this many rows, and checks each daemon's peak memory.
/// The transaction becomes visible as a whole. So only its last row is looked for, and rows are counted once that is
/// there.
async fn until_everywhere(cluster: &Cluster, rows: i64, code: &mut u64) {
    let since = Instant::now();
    let last = format!("SELECT count(*) FROM big WHERE id = {ROWS}");
    let mut applied = (0.0, since);
    for node in cluster.names() {
        while cluster.number(&node, &last).await != i64::from(rows == ROWS) {
            assert_peaks(cluster, rows, code);
            let now = rows_applied(cluster).await;
            if now != applied.0 {
                applied = (now, Instant::now());
            }
            if applied.1.elapsed() > STANDSTILL_MAX {
                panic!(
                    "{node} has not {rows} rows, and nothing moves\n{}",
                    cluster.report().await
                );
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        assert_eq!(cluster.number(&node, "SELECT count(*) FROM big").await, rows, "{node}");
    }
    println!(
        "{rows} rows everywhere after {:?}; {}",
        since.elapsed(),
        assert_peaks(cluster, rows, code)
    );
}

/// How many rows the nodes have applied from each other, including uncommitted ones.
async fn rows_applied(cluster: &Cluster) -> f64 {
    let mut rows = 0.0;
    for node in cluster.names() {
        rows += cluster.metric(&node, "synapse_apply_rows_total", "").await;
    }
    rows
}

/// Checks the system's own record of the peak (`VmHWM`), which also covers the time between two checks.
fn assert_peaks(cluster: &Cluster, rows: i64, code: &mut u64) -> String {
    let mut peaks = Vec::new();
    for node in cluster.names() {
        let pid = cluster.node(&node).engine_pid.expect("the daemon runs");
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let read = |name| {
            let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
            line.trim().trim_end_matches("kB").trim().parse::<u64>().unwrap()
        };
        // The system may take pages of code away again after the peak. A copy of the program in tmpfs counts as shared memory.
        *code = (read("RssFile:") + read("RssShmem:")).max(*code);
        let kilobytes = read("VmHWM:") - code.saturating_sub(CODE >> 10);
        assert!(
            kilobytes << 10 < MEMORY_MAX,
            "{node} took {kilobytes} kB on the way to {rows} rows"
        );
        peaks.push(format!("{node}: {kilobytes} kB"));
    }
    format!("peaks: {}", peaks.join(", "))
}
