//! Tests that PostgreSQL's own recovery, with the settings for a target, stops at the same
//! record as ours, which uses an LSN.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use synapse_backup_archive::Archive;
use synapse_backup_catalog::Manifest;
use synapse_backup_catalog::target::{Landmark, Moment, Side, Target};
use synapse_backup_restore::Restore;
use synapse_wal_testing::{Server, output, read};
use synapse_wal_types::{Lsn, PgTimestamp, Xid};
use synapse_wal_xlog::control::Control;
use synapse_wal_xlog::transaction::Transaction;
use synapse_wal_xlog::{Event, Reader, Version};

use crate::source::Source;

/// How many targets are tried on each version.
fn count() -> u32 {
    std::env::var("SYNAPSE_PITR_TARGETS").map_or(8, |count| count.parse::<u32>().unwrap().div_ceil(2))
}

fn seed() -> u64 {
    std::env::var("SYNAPSE_PITR_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap())
}

/// Transactions that end in every way, in four concurrent sessions, so that their times are out of order.
const SCRIPT: &str = "
\\set what random(1, 10)
\\set i random(1, 1000000)
\\if :what <= 5
INSERT INTO t VALUES (:i, repeat('x', :i % 3000));
\\elif :what = 6
BEGIN; INSERT INTO t VALUES (:i); SAVEPOINT a; INSERT INTO t VALUES (:i); COMMIT;
\\elif :what = 7
BEGIN; INSERT INTO t VALUES (:i); ROLLBACK;
\\elif :what = 8
BEGIN; INSERT INTO t VALUES (:i); PREPARE TRANSACTION 'p:client_id'; COMMIT PREPARED 'p:client_id';
\\elif :what = 9
BEGIN; INSERT INTO t VALUES (:i); PREPARE TRANSACTION 'p:client_id'; ROLLBACK PREPARED 'p:client_id';
\\else
SELECT pg_create_restore_point('point ' || :i % 8);
\\endif
";

async fn source(version: Version) -> (Source, Manifest, Archive) {
    let source = Source::start(version);
    source.server.psql("CREATE TABLE t (i int, v text)");
    let manifest = source.back_up().await;
    let script = source.server.path().join("script");
    std::fs::write(&script, SCRIPT).unwrap();
    let mut bench = source.server.client("pgbench", "");
    output(
        bench
            .args(["-n", "-c", "4", "-j", "2", "-t", "150", "-f"])
            .arg(script)
            .arg("postgres"),
    );
    let archive = source.archive().await;
    (source, manifest, archive)
}

/// The possible targets in the WAL that a recovery from a backup replays.
#[derive(Default)]
struct Named {
    ends: Vec<(Xid, PgTimestamp)>,
    names: Vec<Vec<u8>>,
    records: Vec<Lsn>,
}

fn named(source: &Source, manifest: &Manifest) -> Named {
    let mut named = Named::default();
    let mut segments = source.server.segments();
    segments.retain(|segment| segment.end() > manifest.start);
    segments.pop();
    let mut reader = Reader::at_page(segments[0].start(), source.server.size).unwrap();
    for segment in segments {
        let bytes = source.server.read(segment);
        let mut feed = reader.feed(&bytes);
        while let Some(event) = feed.poll().unwrap() {
            let Event::Record(record) = event else { continue };
            if record.lsn < manifest.stop {
                continue;
            }
            named.records.push(record.lsn);
            if let Some(Control::RestorePoint(point)) = Control::read(&record).unwrap() {
                named.names.push(point.name.to_vec());
            }
            if let Some(Transaction::Committed(end) | Transaction::Aborted(end)) = Transaction::read(&record).unwrap() {
                named.ends.push((end.xid, end.time));
            }
        }
    }
    named
}

fn pick(random: &mut StdRng, named: &Named) -> Target {
    let side = *[Side::Inclusive, Side::Exclusive].choose(random).unwrap();
    let (xid, time) = *named.ends.choose(random).unwrap();
    match random.random_range(0..10) {
        0..4 => {
            // A time after the last commit is not a valid target.
            let last = named.ends.iter().map(|(_, time)| time.0).max().unwrap();
            Target::Time(PgTimestamp((time.0 + random.random_range(-2..=2)).min(last)), side)
        }
        4..7 => Target::Xid(xid, side),
        7..9 => Target::Lsn(
            Lsn(named.records.choose(random).unwrap().0 + random.random_range(0..3)),
            side,
        ),
        _ => Target::Name(named.names.choose(random).unwrap().clone()),
    }
}

/// The settings for recovery to a target without our programs.
fn stock(target: &Target) -> String {
    let (name, value, side) = match target {
        Target::Time(time, side) => ("time", Moment(*time).to_string(), *side),
        Target::Xid(xid, side) => ("xid", xid.to_string(), *side),
        Target::Lsn(lsn, side) => ("lsn", lsn.to_string(), *side),
        Target::Name(name) => ("name", String::from_utf8(name.clone()).unwrap(), Side::Inclusive),
        Target::Latest | Target::Immediate => unreachable!("not picked"),
    };
    let inclusive = if side == Side::Inclusive { "on" } else { "off" };
    format!("recovery_target_{name} = '{value}'\nrecovery_target_inclusive = {inclusive}\n")
}

/// The server's log, the position at which its timeline branched off, and a summary of its table.
fn outcome(server: &Server) -> (String, String, String) {
    // The server accepts queries as soon as it is consistent, so that this waits until recovery has ended.
    while server.value("SELECT pg_is_in_recovery()") == "t" {}
    let log = String::from_utf8(read(&server.path().join("log"))).unwrap();
    let history = String::from_utf8(read(&server.data().join("pg_wal/00000002.history"))).unwrap();
    let branch = history.split('\t').nth(1).unwrap().to_owned();
    let rows = server.value("SELECT count(*) || ' ' || coalesce(sum(hashtext(t::text)), 0) FROM t");
    server.stop("immediate");
    (log, branch, rows)
}

async fn stops_where_stock_recovery_does(version: Version) {
    let (seed, count) = (seed(), count());
    println!(
        "to try these again: SYNAPSE_PITR_SEED={seed} SYNAPSE_PITR_TARGETS={}",
        2 * count
    );
    let mut random = StdRng::seed_from_u64(seed);
    let (source, manifest, archive) = source(version).await;
    let named = named(&source, &manifest);
    // All of PostgreSQL's own recoveries start from one copy of the backup.
    let plain = source.empty();
    let options = source.options(Target::Immediate, &plain);
    Restore::prepare(&archive, options)
        .await
        .unwrap()
        .carry_out(&|_| {})
        .await
        .unwrap();
    let command = source.restore_command().replace('\'', "''");
    for round in 0..count {
        let target = pick(&mut random, &named);
        let theirs = source.empty();
        output(theirs.as_owner("cp").arg("-a").arg(plain.data()).arg(theirs.data()));
        let settings = format!(
            "restore_command = '{command}'\nrecovery_target_action = promote\n{}",
            stock(&target)
        );
        let mut write = theirs.as_owner("sh");
        write.args(["-c", "printf %s \"$0\" > \"$1\""]).arg(settings);
        output(write.arg(theirs.data().join("postgresql.auto.conf")));
        let server = source.empty();
        let restore = Restore::prepare(&archive, source.options(target.clone(), &server)).await;
        let restore: Restore = restore.unwrap_or_else(|error| panic!("round {round}, {target}: {error}"));
        restore.carry_out(&|_| {}).await.unwrap();
        theirs.again();
        let (log, branch, rows) = outcome(&theirs);
        server.again();
        let (our_log, our_branch, our_rows) = outcome(&server);
        let context = format!("round {round}, {target}, {:?}\n{log}\n{our_log}", restore.stop());
        assert_eq!((&our_branch, &our_rows), (&branch, &rows), "{context}");
        assert_eq!(restore.plan().end, branch, "{context}");
        if let Landmark::Before(_) | Landmark::After(_) = restore.stop().landmark {
            assert!(
                log.contains(&format!("recovery stopping {}\n", restore.stop().landmark)),
                "{context}"
            );
        }
        let ours = format!(
            "recovery stopping after WAL location (LSN) \"{}\"",
            restore.plan().last_record
        );
        assert!(our_log.contains(&ours), "{context}");
    }
}

#[tokio::test]
async fn recovery_of_15_stops_where_stock_recovery_does() {
    stops_where_stock_recovery_does(Version::V15).await;
}

#[tokio::test]
async fn recovery_of_18_stops_where_stock_recovery_does() {
    stops_where_stock_recovery_does(Version::V18).await;
}
