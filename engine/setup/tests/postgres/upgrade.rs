//! Databases that version 0.1.0 (f56b5d0) set up.

use synapse_engine_setup::{admin_script, install};
use tokio_postgres::Client;

use crate::server::{FIT, Server, value, wanted};

/// A database as version 0.1.0 left it for a role that is no superuser, with a table of the application.
async fn of_0_1_0(server: &Server) -> (Client, Client) {
    let admin = server.database("app").await;
    admin
        .batch_execute(
            "CREATE ROLE synapse LOGIN REPLICATION; GRANT pg_read_all_data, pg_write_all_data, pg_monitor TO synapse; \
             GRANT CREATE ON DATABASE app TO synapse; CREATE TABLE t (id serial PRIMARY KEY, a text)",
        )
        .await
        .unwrap();
    admin.batch_execute(include_str!("synapse-0.1.0.sql")).await.unwrap();
    let daemon = server.connect_as("app", "synapse").await;
    daemon
        .batch_execute(
            "INSERT INTO synapse.node VALUES (true, 'n1', 'c', 7, 0, 16, \
               (SELECT system_identifier FROM pg_control_system()), 1, '0.1.0'); \
             SELECT synapse.sweep(false)",
        )
        .await
        .unwrap();
    admin
        .batch_execute("INSERT INTO t (a) VALUES ('x'), ('y')")
        .await
        .unwrap();
    assert_eq!(
        value::<i32>(&admin, "SELECT max(id) FROM t").await,
        17,
        "it counts in steps"
    );
    (admin, daemon)
}

async fn is_outdated(client: &Client) -> bool {
    let advice = synapse_engine_setup::advice(client).await.unwrap();
    advice.iter().any(|it| it.contains("of an earlier version"))
}

#[tokio::test]
async fn a_role_that_is_no_superuser_goes_on_with_what_is_there_until_an_administrator_comes() {
    for server in Server::each(FIT) {
        let (admin, mut daemon) = of_0_1_0(&server).await;
        install(&mut daemon, &wanted()).await.unwrap();
        assert!(is_outdated(&admin).await);
        admin
            .batch_execute("INSERT INTO t (a) VALUES ('z'); DROP TABLE t")
            .await
            .unwrap();

        admin.batch_execute(&admin_script("synapse")).await.unwrap();
        install(&mut daemon, &wanted()).await.unwrap();
        assert!(!is_outdated(&admin).await);
        admin
            .batch_execute("CREATE TABLE u (a int); DROP TABLE u")
            .await
            .unwrap();
        assert_eq!(value::<i64>(&admin, "SELECT count(*) FROM synapse.dropped").await, 1);
    }
}

#[tokio::test]
async fn a_superuser_brings_it_up_to_date_and_sequences_get_their_own_step_back() {
    for server in Server::each(FIT) {
        let (mut admin, _daemon) = of_0_1_0(&server).await;
        let owner = "CREATE ROLE earlier; CREATE ROLE later; CREATE SCHEMA own AUTHORIZATION earlier";
        admin.batch_execute(owner).await.unwrap();
        install(&mut admin, &wanted()).await.unwrap();
        assert!(!is_outdated(&admin).await);
        let trusted = "SELECT synapse.is_trusted('earlier') AND NOT synapse.is_trusted('later')";
        assert!(value::<bool>(&admin, trusted).await);
        let step = "SELECT increment_by FROM pg_sequences WHERE sequencename = 't_id_seq'";
        assert_eq!(value::<i64>(&admin, step).await, 1);
        admin.batch_execute("INSERT INTO t (a) VALUES ('z')").await.unwrap();
        assert!(value::<i32>(&admin, "SELECT max(id) FROM t").await > 17);
    }
}
