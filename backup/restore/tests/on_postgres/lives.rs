//! Tests a cluster that is backed up, recovered to earlier times and written on, at random. Each moment must be
//! restorable as it was then.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use synapse_backup_catalog::target::{Side, Target};
use synapse_backup_restore::{Existing, Options, Restore};
use synapse_wal_testing::Server;
use synapse_wal_types::PgTimestamp;
use synapse_wal_xlog::Version;

use crate::source::Source;
use crate::timelines::now;

/// How many steps a test run has. Each is a backup, a recovery or a write.
const STEPS: u32 = 12;

fn lives() -> u32 {
    std::env::var("SYNAPSE_PITR_LIVES").map_or(2, |count| count.parse().unwrap())
}

fn seed() -> u64 {
    std::env::var("SYNAPSE_PITR_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap())
}

/// The table's rows at a certain time, to compare with a restored server.
#[derive(Clone, Debug)]
struct Memory {
    time: PgTimestamp,
    rows: String,
}

fn rows(server: &Server) -> String {
    server.value("SELECT coalesce(string_agg(i::text, ' ' ORDER BY i), 'none') FROM t")
}

fn remember(server: &Server) -> Memory {
    let rows = rows(server);
    let time = now(server);
    // A later commit proves that no other commit came before that time.
    server.psql("INSERT INTO ticks VALUES (1)");
    Memory { time, rows }
}

/// Recovers the server in place to an earlier time, and checks its rows.
async fn go_back(source: &Source, to: &Memory) {
    let archive = source.archive().await;
    source.server.stop("fast");
    let options = Options {
        existing: Existing::Reuse,
        ..source.options(Target::Time(to.time, Side::Inclusive), &source.server)
    };
    let restore = Restore::prepare(&archive, options).await.unwrap();
    restore.carry_out(&|_| {}).await.unwrap();
    source.server.again();
    while source.server.value("SELECT pg_is_in_recovery()") == "t" {}
    assert_eq!(rows(&source.server), to.rows);
}

async fn live(seed: u64) {
    println!("to try it again: SYNAPSE_PITR_SEED={seed} SYNAPSE_PITR_LIVES=1");
    let mut random = StdRng::seed_from_u64(seed);
    let source = Source::start(Version::V15);
    source.server.psql("CREATE TABLE t (i int); CREATE TABLE ticks (i int)");
    source.back_up().await;
    let mut memories = vec![remember(&source.server)];
    for step in 0..STEPS {
        match random.random_range(0..10) {
            0..2 => {
                // Each backup needs a second of its own, because its name is the second in which it began.
                source
                    .server
                    .psql("SELECT pg_sleep_until(date_trunc('second', clock_timestamp()) + interval '1 s')");
                source.back_up().await;
            }
            2..4 => {
                let to = memories.choose(&mut random).unwrap().clone();
                println!("{step}: back to {to:?}");
                go_back(&source, &to).await;
            }
            _ => {
                source.server.psql(&format!("INSERT INTO t VALUES ({step})"));
            }
        }
        memories.push(remember(&source.server));
    }
    source.server.psql("INSERT INTO t VALUES (1000)");
    let latest = rows(&source.server);
    let archive = source.archive().await;
    let wanted = memories.sample(&mut random, 3);
    let wanted = wanted.map(|memory| (Target::Time(memory.time, Side::Inclusive), &memory.rows));
    for (target, expected) in wanted.chain([(Target::Latest, &latest)]) {
        let server = source
            .restore(&archive, |options| options.target = target.clone())
            .await;
        assert_eq!(rows(&server), *expected, "seed {seed}, {target}: {memories:#?}");
    }
}

#[tokio::test]
async fn each_moment_of_a_life_comes_back_as_it_was() {
    let first = seed();
    for life in 0..lives() {
        live(first.wrapping_add(u64::from(life))).await;
    }
}
