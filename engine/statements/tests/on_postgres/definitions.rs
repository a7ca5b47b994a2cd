//! A transaction does not commit if a table that it wrote was altered, also where sentinels spare it the check.

use std::collections::HashMap;
use std::sync::Arc;

use synapse_engine_plan::{Owner, Step, Table};
use synapse_engine_statements::{Error, Session, Ways};
use tokio_postgres::{Client, NoTls};

use crate::fixture::{WAYS, answer, batch, begin, options, origin, rows, table, texts};
use crate::server::Server;

/// A table's columns and indexes. The sequence counts how often they are looked at.
const VERSION: &str = "left(nextval('public.checks')::text, 0) || rel.oid \
    || (SELECT string_agg(xmin::text, '.' ORDER BY attnum) FROM pg_attribute WHERE attrelid = rel.oid) \
    || (SELECT count(*) FROM pg_index WHERE indrelid = rel.oid)";
const SCHEMAS: &str = "DROP SCHEMA IF EXISTS s, other CASCADE; CREATE SCHEMA s; CREATE SCHEMA other; \
    CREATE TABLE s.\"t'1\" (id int PRIMARY KEY, v varchar(5)); CREATE INDEX by_v ON s.\"t'1\" (v); \
    CREATE TABLE other.\"t'1\" (LIKE s.\"t'1\" INCLUDING ALL)";

struct Applying {
    server: Server,
    client: Client,
    session: Session,
    last: u64,
}

impl Applying {
    async fn start() -> Self {
        let server = Server::start().await;
        let client = server.application("postgres").await;
        client.batch_execute("CREATE SEQUENCE checks").await.unwrap();
        let ways = Ways {
            table_version: VERSION,
            ..WAYS
        };
        let (config, options) = (server.config("postgres"), options());
        let session = Session::connect(&config, NoTls, &options, origin("n1"), ways);
        Applying {
            session: session.await.unwrap(),
            server,
            client,
            last: 0,
        }
    }

    /// A new table, written until its sentinel spares the check.
    async fn quiet_table(&mut self, owner: Option<Owner>) -> Arc<Table> {
        self.client.batch_execute(SCHEMAS).await.unwrap();
        let sql = format!("SELECT {VERSION} FROM pg_class rel WHERE oid = 's.\"t''1\"'::regclass");
        let t = Arc::new(Table {
            version: Some(answer(&self.client, &sql).await.into()),
            owner,
            ..Table::clone(&*table(&self.client, 1, "s", "t'1").await)
        });
        assert!(self.checks_of_inserts(&t, 2).await > 0);
        assert_eq!(self.checks_of_inserts(&t, 3).await, 0);
        t
    }

    async fn insert(&mut self, t: &Arc<Table>) -> Result<(), Error> {
        self.last += 1;
        let id = self.last.to_string();
        let steps = vec![Step::Insert(rows(t, &[texts(&[&id, &id])]))];
        let mut transaction = begin(&mut self.session, &self.client, self.last, None).await;
        transaction.execute(&batch(steps), &HashMap::new()).await?;
        transaction.commit().await
    }

    async fn checks(&self) -> u64 {
        let checks = answer(&self.client, "SELECT last_value FROM checks").await;
        checks.parse().unwrap()
    }

    async fn checks_of_inserts(&mut self, t: &Arc<Table>, count: usize) -> u64 {
        let before = self.checks().await;
        for _ in 0..count {
            self.insert(t).await.unwrap();
        }
        self.checks().await - before
    }
}

#[tokio::test]
async fn no_change_of_a_table_gets_past_its_sentinel() {
    let mut applying = Applying::start().await;
    let changes = [
        "ALTER TABLE s.\"t'1\" ADD w int",
        "ALTER TABLE s.\"t'1\" ALTER v TYPE varchar(9)",
        "CREATE UNIQUE INDEX ON s.\"t'1\" (v)",
        "CREATE UNIQUE INDEX CONCURRENTLY ON s.\"t'1\" (v)",
        "DROP INDEX CONCURRENTLY s.by_v",
        "DROP TABLE s.\"t'1\"; CREATE TABLE s.\"t'1\" (LIKE other.\"t'1\" INCLUDING ALL)",
        "ALTER TABLE s.\"t'1\" RENAME TO old; CREATE TABLE s.\"t'1\" (LIKE s.old INCLUDING ALL)",
        "ALTER SCHEMA s RENAME TO x; ALTER SCHEMA other RENAME TO s; ALTER SCHEMA x RENAME TO other",
    ];
    let owner = Owner {
        path: "pg_catalog, s, pg_temp".into(),
        role: Some("postgres".into()),
    };
    for owner in [None, Some(owner)] {
        for change in changes {
            let t = applying.quiet_table(owner.clone()).await;
            applying.client.batch_execute(change).await.unwrap();
            // A check that has failed makes no later one needless.
            for attempt in 0..3 {
                let done = applying.insert(&t).await;
                assert!(matches!(done, Err(Error::Altered)), "{change}, {attempt}: {done:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_transaction_runs_the_sentinel_of_a_table_once() {
    let mut applying = Applying::start().await;
    let t = applying.quiet_table(None).await;
    applying
        .client
        .batch_execute("ALTER ROLE ALL SET log_statement = 'all'")
        .await
        .unwrap();
    let mut session = crate::fixture::session_of(&applying.server, "postgres", "n2").await;
    let mut transaction = begin(&mut session, &applying.client, 1, None).await;
    for ids in [["101", "102"], ["103", "104"]] {
        let steps = ids.map(|id| Step::Insert(rows(&t, &[texts(&[id, id])])));
        transaction
            .execute(&batch(steps.into()), &HashMap::new())
            .await
            .unwrap();
    }
    assert_eq!(applying.server.log().matches("nullif('now'").count(), 1);
}

#[tokio::test]
async fn maintenance_of_a_table_costs_two_checks() {
    let mut applying = Applying::start().await;
    let t = applying.quiet_table(None).await;
    applying.client.batch_execute("ANALYZE s.\"t'1\"").await.unwrap();
    assert_eq!(applying.checks_of_inserts(&t, 5).await, 2);
}

#[tokio::test]
async fn a_change_that_the_write_has_waited_for_is_seen() {
    let mut applying = Applying::start().await;
    let t = applying.quiet_table(None).await;
    let migration = applying.server.application("postgres").await;
    let alter = "BEGIN; ALTER TABLE s.\"t'1\" ADD w int";
    migration.batch_execute(alter).await.unwrap();
    let (done, ()) = tokio::join!(applying.insert(&t), async {
        while answer(&migration, "SELECT count(*) FROM pg_locks WHERE NOT granted").await != "1" {
            tokio::task::yield_now().await;
        }
        migration.batch_execute("COMMIT").await.unwrap();
    });
    assert!(matches!(done, Err(Error::Altered)), "{done:?}");
}

#[tokio::test]
async fn a_later_part_prepares_for_a_schema_that_the_last_owner_cannot_see() {
    let mut applying = Applying::start().await;
    let roles = "CREATE ROLE ann; CREATE SCHEMA AUTHORIZATION ann; CREATE TABLE ann.t (id int PRIMARY KEY, v text); \
        ALTER TABLE ann.t OWNER TO ann";
    applying.client.batch_execute(roles).await.unwrap();
    let anns = Arc::new(Table {
        owner: Some(Owner {
            path: "pg_catalog, ann, pg_temp".into(),
            role: Some("ann".into()),
        }),
        ..Table::clone(&*table(&applying.client, 2, "ann", "t").await)
    });
    let hidden = applying.quiet_table(None).await;
    applying.session.forget_tables();
    let mut transaction = begin(&mut applying.session, &applying.client, 100, None).await;
    for t in [&anns, &hidden] {
        let steps = vec![Step::Insert(rows(t, &[texts(&["100", "x"])]))];
        let done = transaction.execute(&batch(steps), &HashMap::new()).await;
        assert_eq!(done.unwrap().rows_inserted, 1);
    }
    transaction.commit().await.unwrap();
}
