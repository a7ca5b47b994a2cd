//! Tests timelines that branch, and times in which nothing was committed.

use synapse_backup_archive::Archive;
use synapse_backup_catalog::target::{Side, Target};
use synapse_backup_catalog::{Heard, Object};
use synapse_backup_restore::{Error, Restore, Timeline};
use synapse_wal_testing::Server;
use synapse_wal_types::{PgTimestamp, TimelineId};
use synapse_wal_xlog::Version;

use crate::source::Source;

fn rows(server: &Server) -> String {
    server.value("SELECT string_agg(v, ' ' ORDER BY v) FROM t")
}

#[tokio::test]
async fn of_two_servers_that_go_on_one_is_recovered_by_its_timeline() {
    let source = Source::start(Version::V15);
    source
        .server
        .psql("CREATE TABLE t (v text); INSERT INTO t VALUES ('a')");
    source.back_up().await;
    source
        .server
        .psql("INSERT INTO t VALUES ('b'); SELECT pg_create_restore_point('fork')");
    source.server.psql("INSERT INTO t VALUES ('c')");
    let archive = source.archive().await;
    let forked = source
        .restore(&archive, |options| options.target = Target::Name(b"fork".to_vec()))
        .await;
    assert_eq!(rows(&forked), "a b");
    forked.psql("INSERT INTO t VALUES ('d')");
    // The time at which a timeline began is only exact to the second.
    source.server.psql(
        "SELECT pg_sleep_until(date_trunc('second', clock_timestamp()) + interval '1 s'); INSERT INTO t VALUES ('e')",
    );
    source.archive().await;
    let archive = source.archive_of(&forked).await;
    drop(forked);
    let cases = [
        (Timeline::Current, "a b c e"),
        (Timeline::Number(TimelineId(1)), "a b c e"),
        (Timeline::Number(TimelineId(2)), "a b d"),
    ];
    for (timeline, expected) in cases {
        let server = source.restore(&archive, |options| options.timeline = timeline).await;
        assert_eq!(rows(&server), expected, "{timeline:?}");
    }
    let mut options = source.options(Target::Latest, &source.empty());
    let error = Restore::prepare(&archive, options.clone()).await.unwrap_err();
    assert!(matches!(error, Error::Rivals(_)), "{error}");
    options.timeline = Timeline::Number(TimelineId(7));
    let error = Restore::prepare(&archive, options).await.unwrap_err();
    assert!(matches!(error, Error::NoTimeline { .. }), "{error}");
}

/// The time on the server's clock.
pub(crate) fn now(server: &Server) -> PgTimestamp {
    let micros = server.value("SELECT (1000000 * extract(epoch FROM clock_timestamp()))::bigint");
    PgTimestamp::from_unix_micros(micros.parse().unwrap())
}

#[tokio::test]
async fn a_cluster_that_went_back_lives_on_its_new_timeline() {
    let source = Source::start(Version::V15);
    source
        .server
        .psql("CREATE TABLE t (v text); INSERT INTO t VALUES ('a')");
    source.back_up().await;
    source.server.psql("SELECT pg_create_restore_point('good')");
    source.server.psql("INSERT INTO t VALUES ('bad')");
    let bad = now(&source.server);
    // Each backup needs a second of its own, because its name is the second in which it began.
    source
        .server
        .psql("SELECT pg_sleep_until(date_trunc('second', clock_timestamp()) + interval '1 s'); INSERT INTO t VALUES ('worse')");
    source.back_up().await;
    let archive = source.archive().await;
    let back = source
        .restore(&archive, |options| options.target = Target::Name(b"good".to_vec()))
        .await;
    back.psql("INSERT INTO t VALUES ('new')");
    let new = now(&back);
    back.psql("INSERT INTO t VALUES ('newer')");
    let archive = source.archive_of(&back).await;
    drop(back);
    for (target, expected) in [
        (Target::Latest, "a new newer"),
        (Target::Time(new, Side::Inclusive), "a new"),
        // The part of the old timeline that was left behind can still be restored.
        (Target::Time(bad, Side::Inclusive), "a bad"),
    ] {
        let server = source
            .restore(&archive, |options| options.target = target.clone())
            .await;
        assert_eq!(rows(&server), expected, "{target}");
    }
    let windows = synapse_backup_restore::windows(&archive).await.unwrap();
    let lives: Vec<bool> = windows.iter().map(|window| window.lives).collect();
    assert_eq!(lives, [true, false]);
}

async fn hear(archive: &Archive, time: PgTimestamp) {
    let end = archive.coverage().await.unwrap().stretches(TimelineId(1))[0].end;
    let heard = serde_json::to_vec(&Heard { end, time }).unwrap();
    let path = Object::Heard(TimelineId(1)).to_string();
    archive.store().replace(&path, heard.into()).await.unwrap();
}

/// PostgreSQL's own recovery fails for such a time: "recovery ended before configured recovery target was reached".
#[tokio::test]
async fn a_time_in_a_quiet_hour_can_be_named() {
    const HOUR: i64 = 3_600_000_000;
    let source = Source::start(Version::V18);
    source.server.psql("CREATE TABLE t (v text)");
    let manifest = source.back_up().await;
    source.server.psql("INSERT INTO t VALUES ('last')");
    let archive = source.archive().await;
    let time = |hours: i64| Target::Time(PgTimestamp(manifest.stopped.0 + hours * HOUR), Side::Inclusive);
    let at = async |hours| Restore::prepare(&archive, source.options(time(hours), &source.empty())).await;
    assert!(matches!(at(1).await, Err(Error::Late { .. })));
    hear(&archive, PgTimestamp(manifest.stopped.0 + 2 * HOUR)).await;
    assert!(matches!(at(3).await, Err(Error::Late { .. })));
    let server = source.restore(&archive, |options| options.target = time(1)).await;
    assert_eq!(rows(&server), "last");
}

#[tokio::test]
async fn commits_that_a_clock_has_put_behind_the_target_are_named() {
    let source = Source::start(Version::V15);
    source.server.psql("CREATE TABLE t (v text)");
    source.back_up().await;
    source.server.stop("fast");
    source.server.again_ahead(3600);
    source.server.psql("INSERT INTO t VALUES ('ahead')");
    source.server.stop("fast");
    source.server.again();
    source.server.psql("INSERT INTO t VALUES ('b')");
    let last = source
        .server
        .value("INSERT INTO t VALUES ('c') RETURNING pg_current_xact_id()");
    let now = now(&source.server);
    source.server.psql("INSERT INTO t VALUES ('later')");
    let archive = source.archive().await;
    let plan = |target| Restore::prepare(&archive, source.options(target, &source.empty()));
    let restore = plan(Target::Time(now, Side::Inclusive)).await.unwrap();
    let missed = restore.plan().missed.clone().unwrap();
    assert!(missed.contains(&format!("transaction {last},")), "{missed}");
    let restore = plan(Target::Latest).await.unwrap();
    assert_eq!(restore.plan().missed, None);
}

#[tokio::test]
async fn an_old_primary_whose_clock_was_ahead_is_no_second_server() {
    let source = Source::start(Version::V15);
    source.server.stop("fast");
    source.server.again_ahead(5);
    source
        .server
        .psql("CREATE TABLE t (v text); INSERT INTO t VALUES ('a')");
    source.back_up().await;
    source.server.psql("INSERT INTO t VALUES ('b')");
    let archive = source.archive().await;
    let next = source.restore(&archive, |_| {}).await;
    next.psql("INSERT INTO t VALUES ('c')");
    let archive = source.archive_of(&next).await;
    let latest = source.restore(&archive, |_| {}).await;
    assert_eq!(rows(&latest), "a b c");
}

#[tokio::test]
async fn of_two_servers_one_can_be_retired() {
    let source = Source::start(Version::V15);
    source
        .server
        .psql("CREATE TABLE t (v text); INSERT INTO t VALUES ('a')");
    source.back_up().await;
    let archive = source.archive().await;
    let copy = source.restore(&archive, |_| {}).await;
    copy.psql("INSERT INTO t VALUES ('copy')");
    let wait = "SELECT pg_sleep_until(date_trunc('second', clock_timestamp()) + interval '1 s')";
    source.server.psql(&format!("{wait}; INSERT INTO t VALUES ('b')"));
    source.archive_of(&copy).await;
    let archive = source.archive().await;
    let prepare = || Restore::prepare(&archive, source.options(Target::Latest, &source.empty()));
    assert!(matches!(prepare().await.unwrap_err(), Error::Rivals(_)));
    archive.retire(TimelineId(2)).await.unwrap();
    assert_eq!(prepare().await.unwrap().plan().timeline, 1);
    for (backup, refused) in synapse_backup_restore::restorable(&archive).await.unwrap() {
        assert!(refused.is_none(), "{backup}: {refused:?}");
    }
}

#[tokio::test]
async fn a_moment_behind_missing_wal_is_refused_also_when_the_cluster_has_gone_on_elsewhere() {
    let source = Source::start(Version::V15);
    source.server.psql("CREATE TABLE t (v text)");
    source.back_up().await;
    source.server.psql("SELECT pg_switch_wal()");
    source.server.psql("INSERT INTO t VALUES ('a')");
    let segment = source.server.value("SELECT pg_walfile_name(pg_current_wal_lsn())");
    let time = now(&source.server);
    source.server.psql("SELECT pg_switch_wal()");
    // Each backup needs a second of its own, because its name is the second in which it began.
    source.server.psql(
        "INSERT INTO t VALUES ('b'); SELECT pg_sleep_until(date_trunc('second', clock_timestamp()) + interval '1 s')",
    );
    let archive = source.archive().await;
    let missing = format!("wal/00000001/{segment}.zst");
    archive.store().delete(&missing).await.unwrap();
    let prepare = || {
        Restore::prepare(
            &archive,
            source.options(Target::Time(time, Side::Inclusive), &source.empty()),
        )
    };
    assert!(matches!(prepare().await.unwrap_err(), Error::Late { .. }));
    let latest = Restore::prepare(&archive, source.options(Target::Latest, &source.empty()))
        .await
        .unwrap();
    assert!(latest.plan().gap.is_some());
    source.back_up().await;
    let next = source.restore(&source.archive().await, |_| {}).await;
    next.psql("INSERT INTO t VALUES ('c')");
    source.archive_of(&next).await;
    assert!(matches!(prepare().await.unwrap_err(), Error::Late { .. }));
}
