//! A plain server subscribes to a feed. It has the primary keys and unique constraints of the tables, and must end with their rows.

use std::time::Duration;

use synapse_wal_testing::Server;
use synapse_wal_xlog::Version;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use crate::checks::{Kind, Violation};
use crate::stage::{Stage, patiently};

const SETTINGS: &str = "wal_retrieve_retry_interval = 200ms\nwal_receiver_timeout = 10s\nfsync = off";
const TABLES: &str = "SELECT tablename FROM pg_tables WHERE schemaname = 'app' AND tablename !~ '^(made|paid)_'";
const DEFINITIONS: &str = "SELECT format('CREATE TABLE %s (%s)', c.oid::regclass, string_agg(part, ', ' ORDER BY place)) FROM pg_class c, LATERAL (
        SELECT attnum, format('%I %s', attname, format_type(atttypid, atttypmod)) FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0
        UNION ALL SELECT 1000, pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = c.oid AND contype IN ('p', 'u')) p (place, part)
    WHERE relnamespace = 'app'::regnamespace AND relkind = 'r' GROUP BY c.oid";
/// No subscription carries schema changes.
const NEW_COLUMNS: &str = "SELECT format('ALTER TABLE %s ADD IF NOT EXISTS %I int DEFAULT 1', attrelid::regclass, attname) \
    FROM pg_attribute WHERE attrelid IN (to_regclass('app.transfers_ledger'), to_regclass('app.entries')) AND attname ~ '^made_'";
const LOOK_EVERY: Duration = Duration::from_millis(500);

pub(crate) struct Subscriber {
    server: Server,
    own: Client,
    /// The writer ports of all endpoints.
    cluster: String,
    tables: Vec<String>,
}

async fn connect(dsn: &str) -> Result<Client, String> {
    let (client, connection) = tokio_postgres::connect(dsn, NoTls)
        .await
        .map_err(|it| format!("{it:?}"))?;
    tokio::spawn(connection);
    texts(&client, "SET search_path = app; SET timezone = 'UTC'")
        .await
        .map(|_| client)
}

async fn texts(client: &Client, sql: &str) -> Result<Vec<String>, String> {
    let messages = client
        .simple_query(sql)
        .await
        .map_err(|error| format!("{sql}: {error:?}"))?;
    let text = |message| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        SimpleQueryMessage::CommandComplete(_) | SimpleQueryMessage::RowDescription(_) | _ => None,
    };
    Ok(messages.into_iter().filter_map(text).collect())
}

async fn rows(client: &Client, table: &str) -> Result<Vec<String>, String> {
    let mut rows = texts(client, &format!("SELECT to_jsonb(t) FROM {table} t")).await?;
    rows.sort();
    Ok(rows)
}

impl Subscriber {
    /// No client writes yet.
    pub(crate) async fn new(stage: &Stage) -> Subscriber {
        let server = Server::start_with(Version::V18, 16, SETTINGS);
        let own = connect(&server.dsn()).await.unwrap();
        let ports = Vec::from_iter(stage.endpoints().iter().map(|it| it.0[0].to_string()));
        let hosts = vec!["127.0.0.1"; ports.len()].join(",");
        let cluster = format!("host={hosts} port={} dbname=app connect_timeout=3", ports.join(","));
        let (app, ctl) = (
            patiently(async || connect(&format!("{cluster} user=app")).await)
                .await
                .unwrap(),
            stage.ctl("n1"),
        );
        let tables = texts(&app, TABLES).await.unwrap();
        let definitions = texts(&app, DEFINITIONS).await.unwrap().join(";");
        own.batch_execute(&format!("CREATE SCHEMA app; {definitions}"))
            .await
            .unwrap();
        for table in &tables {
            let insert = format!(
                "INSERT INTO {table} SELECT (jsonb_populate_record(NULL::{table}, it::jsonb)).* FROM unnest($1::text[]) it"
            );
            own.execute(&insert, &[&rows(&app, table).await.unwrap()])
                .await
                .unwrap();
        }
        let password = stage.cluster.dir().join("password");
        std::fs::write(&password, "secret").unwrap();
        let (password, admin) = (password.to_str().unwrap(), format!("{cluster} user=postgres"));
        let role = [
            "role",
            "create",
            "cdc",
            "--preset",
            "feed",
            "--password-file",
            password,
            "--dsn",
            &admin,
        ];
        patiently(async || ctl.run(&role).await).await.unwrap();
        let publish = format!(
            "DROP PUBLICATION IF EXISTS everything; CREATE PUBLICATION everything FOR TABLE {}",
            tables.join(", ")
        );
        let create = async || {
            texts(&connect(&format!("{cluster} user=app")).await?, &publish).await?;
            ctl.run(&["feed", "create", "copy", "--publication", "everything"])
                .await
        };
        patiently(create).await.unwrap();
        let subscribe = format!(
            "CREATE SUBSCRIPTION copy CONNECTION '{cluster} user=cdc password=secret' PUBLICATION everything \
             WITH (create_slot = false, copy_data = false)"
        );
        patiently(async || texts(&own, &subscribe).await).await.unwrap();
        Subscriber {
            server,
            own,
            cluster,
            tables,
        }
    }

    /// Returns a session of the cluster.
    async fn add_columns(&self) -> Result<Client, String> {
        let app = connect(&format!("{} user=app", self.cluster)).await?;
        texts(&self.own, &texts(&app, NEW_COLUMNS).await?.join(";"))
            .await
            .map(|_| app)
    }

    pub(crate) async fn follow_schema(&self) -> ! {
        loop {
            // Under faults any attempt may fail. The check makes the last.
            drop(tokio::time::timeout(LOOK_EVERY * 10, self.add_columns()).await);
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    pub(crate) async fn check(&self, stage: &Stage) -> Vec<Violation> {
        let is_equal = async || {
            stage.ctl("n1").run(&["feed", "list"]).await?;
            let (app, mut count) = (self.add_columns().await?, 0);
            for table in &self.tables {
                let (theirs, own) = (rows(&app, table).await?, rows(&self.own, table).await?);
                let lacking = theirs.iter().find(|it| own.binary_search(it).is_err());
                if theirs != own {
                    return Err(format!(
                        "{table} has {} rows of {}, and lacks {lacking:?}",
                        own.len(),
                        theirs.len()
                    ));
                }
                count += own.len();
            }
            Ok(count)
        };
        let equal = patiently(is_equal).await;
        let log = std::fs::read_to_string(self.server.path().join("log")).unwrap();
        let starts = log
            .lines()
            .filter(|it| it.contains("apply worker") && it.contains("has started"))
            .count();
        println!("subscriber: {equal:?} equal rows, after {starts} starts");
        let last = Vec::from_iter(log.lines().rev().filter(|it| it.contains("ERROR")).take(3));
        // The rows that it has begun with are its own.
        let conflicts = log.lines().filter(|it| {
            it.contains("conflict detected") && !it.contains("origin_differs") || it.contains("duplicate key")
        });
        let conflicts = conflicts.map(|it| Kind::Doubled.of(it.to_owned()));
        conflicts
            .chain(equal.err().map(|why| Kind::Lost.of(format!("{why}; {last:?}"))))
            .collect()
    }
}
