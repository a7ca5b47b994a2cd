//! Tests starting a restored server, and the report of where it stopped.

use synapse_backup_catalog::target::Target;
use synapse_backup_restore::{Action, Error, Options, Restore, Standing, Starting};
use synapse_wal_testing::{Server, server_bin};
use synapse_wal_xlog::Version;

use crate::source::Source;

pub(crate) fn starting(server: &Server) -> Starting {
    Starting {
        user: None,
        psql: server_bin("own").join("psql"),
        bin: server_bin("15"),
        log: server.path().join("log"),
        options: format!("-k {}", server.path().display()),
    }
}

#[tokio::test]
async fn a_started_server_does_what_it_was_told_to_do_at_the_target() {
    let source = Source::start(Version::V15);
    source.server.psql("CREATE TABLE t (i int)");
    source.back_up().await;
    source
        .server
        .psql("INSERT INTO t VALUES (1); SELECT pg_create_restore_point('here'); INSERT INTO t VALUES (2)");
    let archive = source.archive().await;
    let cases = [
        (Action::Pause, Standing::Paused),
        (Action::Promote, Standing::Promoted),
        (Action::Shutdown, Standing::Stopped),
    ];
    for (action, standing) in cases {
        let server = source.empty();
        let options = Options {
            action,
            ..source.options(Target::Name(b"here".to_vec()), &server)
        };
        let restore = Restore::prepare(&archive, options).await.unwrap();
        restore.carry_out(&|_| {}).await.unwrap();
        let reached = restore.start(&starting(&server), &|_| {}).await.unwrap();
        assert_eq!(
            (reached.standing, &reached.end),
            (standing, &restore.plan().end),
            "{action}"
        );
        if standing != Standing::Stopped {
            // The last transaction is the one that the plan named.
            let transaction = restore.plan().last_transaction.as_ref().unwrap();
            assert!(
                transaction.ends_with(&format!("time {}", reached.time.unwrap())),
                "{transaction}"
            );
            assert_eq!(server.value("SELECT string_agg(i::text, ' ') FROM t"), "1");
        }
    }
}

#[tokio::test]
async fn a_server_that_cannot_recover_is_an_error_with_its_last_words() {
    let source = Source::start(Version::V15);
    source.back_up().await;
    let archive = source.archive().await;
    let server = source.empty();
    let options = Options {
        restore_command: Some("false".to_owned()),
        ..source.options(Target::Latest, &server)
    };
    let restore = Restore::prepare(&archive, options).await.unwrap();
    restore.carry_out(&|_| {}).await.unwrap();
    let error = restore.start(&starting(&server), &|_| {}).await.unwrap_err();
    assert!(
        matches!(&error, Error::Start { said, .. } if said.contains("FATAL")),
        "{error}"
    );
}
