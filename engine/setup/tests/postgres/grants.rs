//! GRANT, REVOKE and DROP OWNED beside the daemon, which changes the same rows of `pg_class`.

use synapse_engine_setup::{Outcome, bring_back, guard_tables, install};
use tokio_postgres::Client;

use crate::server::{FIT, Server, value, wanted_as};

/// A node whose table `t` lacks its first trigger, and whose sequence `s` stands in another node's window.
async fn with_work_for_the_daemon(server: &Server, database: &str) -> Client {
    let mut client = server.database(database).await;
    let objects = format!(
        "CREATE ROLE {database}; CREATE TABLE t (id int PRIMARY KEY); CREATE SEQUENCE s; GRANT SELECT ON t, s TO {database}"
    );
    client.batch_execute(&objects).await.unwrap();
    install(&mut client, &wanted_as("n2", 1)).await.unwrap();
    let work = "UPDATE synapse.node SET writer_place = 0; SELECT setval('s', 200)";
    client.batch_execute(work).await.unwrap();
    assert!(!value::<bool>(&client, "SELECT relhastriggers FROM pg_class WHERE relname = 't'").await);
    client
}

#[tokio::test]
async fn a_change_of_rights_waits_for_the_daemon_and_does_not_fail() {
    let works = [
        "synapse.guard_table('t'::regclass)",
        "synapse.bring_back('s'::regclass)",
    ];
    let statements = ["GRANT UPDATE ON t, s TO", "REVOKE SELECT ON t, s FROM", "DROP OWNED BY"];
    for server in Server::each(FIT) {
        for (number, (work, statement)) in works.iter().flat_map(|it| statements.map(|sql| (it, sql))).enumerate() {
            let name = format!("app_{number}");
            let daemon = with_work_for_the_daemon(&server, &name).await;
            let application = server.connect(&name).await;
            let pid: i32 = value(&application, "SELECT pg_backend_pid()").await;
            daemon.batch_execute(&format!("BEGIN; SELECT {work}")).await.unwrap();
            let commit = format!(
                "SET LOCAL statement_timeout = '1min'; \
                 DO $$ BEGIN WHILE pg_blocking_pids({pid}) = '{{}}' LOOP PERFORM pg_sleep(0.01); END LOOP; END $$; COMMIT"
            );
            let statement = format!("{statement} {name}");
            let (changed, committed) =
                tokio::join!(application.batch_execute(&statement), daemon.batch_execute(&commit));
            committed.unwrap();
            changed.unwrap_or_else(|error| panic!("{statement} beside {work}: {error:?}"));
        }
    }
}

#[tokio::test]
async fn the_daemon_goes_on_beside_an_open_change_of_rights() {
    for server in Server::each(FIT) {
        let daemon = with_work_for_the_daemon(&server, "app").await;
        let application = server.connect("app").await;
        application
            .batch_execute("BEGIN; GRANT UPDATE ON t, s TO app")
            .await
            .unwrap();
        let moved = bring_back(&daemon, value(&daemon, "SELECT 's'::regclass::oid").await).await;
        assert_eq!(moved.unwrap().unwrap().outcome, Outcome::Disjoint);
        assert_eq!(guard_tables(&daemon).await.unwrap(), ["t"]);
        application.batch_execute("COMMIT").await.unwrap();
        assert!(guard_tables(&daemon).await.unwrap().is_empty());
    }
}
