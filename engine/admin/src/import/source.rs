//! A server that is imported: all that is changed there, and how that is undone.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use synapse_engine_context::sql;
use synapse_wal_client::{Dsn, Endpoint};
use synapse_wal_retry::{Schedule, poll};
use tokio::time::Instant;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::passfile::Passfile;
use super::{POLL_INTERVAL, sequences};

pub(super) const TABLES: &str = include_str!("tables.sql");
/// How long applications may queue behind us, in successive tries. A table with longer transactions gets the longest again.
const QUEUE_MILLISECONDS: [u32; 8] = [50, 50, 100, 100, 200, 200, 400, 800];
const RETRY_DELAY: Duration = Duration::from_millis(200);
const LOCK_MAX: Duration = Duration::from_secs(60);
/// A transaction that has written gets this long to commit, so that its client knows the outcome.
const COMMIT_MAX: Duration = Duration::from_millis(300);
/// There is one import of a database at a time.
const SLOT: &str = "(SELECT 'synapse_import_' || oid FROM pg_database WHERE datname = current_database())";
/// Open transactions that have written to a table with our trigger. A prepared one has no process.
const WRITERS: &str = "SELECT DISTINCT virtualtransaction FROM pg_locks l JOIN pg_trigger ON tgrelid = relation \
    JOIN pg_database d ON d.oid = l.database \
    WHERE datname = current_database() AND mode = 'RowExclusiveLock' AND tgname = 'synapse_import'";
/// Only a superuser may end a superuser's session. The type of another role's session is hidden.
const END_CLIENTS: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity JOIN pg_roles r ON r.oid = usesysid \
    WHERE datname = current_database() AND application_name <> 'synapsed import' \
      AND coalesce(backend_type, 'client backend') = 'client backend' \
      AND (NOT rolsuper OR current_setting('is_superuser')::bool) \
      AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = pid)";
const READ_ONLY: &str = "SELECT option_value FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, \
    pg_options_to_table(setconfig) WHERE (datname, setrole, option_name) = (current_database(), 0, 'default_transaction_read_only')";

/// It begins the name of a sequence's increment and bounds, in which several sources may differ.
pub(super) const STEPS: &str = "the increment or bounds of sequence ";

/// A digest of each object's definition.
pub(super) type Facts = BTreeMap<String, String>;

pub(super) struct Source {
    /// From 1.
    pub(super) number: i32,
    pub(super) dsn: Dsn,
    pub(super) client: Client,
}

impl Source {
    pub(super) async fn connect(number: i32, dsn: Dsn) -> anyhow::Result<Source> {
        let client = sql::open(&dsn, "import").await;
        let client = client.with_context(|| format!("cannot connect to the source ({dsn})"))?;
        // The server refuses a name that is no UTF-8, which a database in SQL_ASCII can have.
        let settings = "SET jit = off; SET row_security = off; SET client_encoding = 'UTF8'";
        client.batch_execute(settings).await?;
        Ok(Source { number, dsn, client })
    }

    /// Connects as the new server's subscription does, whose connection string this is.
    pub(super) async fn of_subscription(target: &Client, number: i32, conninfo: &str) -> anyhow::Result<Source> {
        let password = passfile(target, number).await?.read().await?;
        let password = password.map(|it| format!(" password={}", quoted(&it)));
        Source::connect(number, format!("{conninfo}{}", password.unwrap_or_default()).parse()?).await
    }

    /// For the new server, which has neither our environment nor our password file. So it gets a file of its own.
    pub(super) async fn conninfo(&self, target: &Client) -> anyhow::Result<String> {
        let options = format!(
            "{} -c row_security=off -c datestyle=ISO -c intervalstyle=postgres -c extra_float_digits=3 \
             -c statement_timeout=0 -c idle_in_transaction_session_timeout=0",
            self.dsn.options().unwrap_or_default()
        );
        let conninfo = format!("{} options={}", self.dsn, quoted(options.trim()));
        let Some(password) = self.dsn.password()? else {
            return Ok(conninfo);
        };
        let file = passfile(target, self.number).await?;
        file.write(password.expose()).await?;
        Ok(format!("{conninfo} {}", file.keyword()))
    }

    pub(super) async fn names(&self, sql: &str) -> anyhow::Result<Vec<String>> {
        let rows = self.client.query_typed(sql, &[]).await?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }

    pub(super) async fn slot(&self) -> anyhow::Result<String> {
        Ok(self.client.query_one(&format!("SELECT {SLOT}"), &[]).await?.get(0))
    }

    /// The import that has prepared it, and its number in that.
    pub(super) async fn claimed_by(&self) -> anyhow::Result<Option<(String, i32)>> {
        if !sql::has_table(&self.client, "synapse_import.target").await? {
            return Ok(None);
        }
        let sql = "SELECT id, source FROM synapse_import.target, synapse_import.marks";
        let row = self.client.query_one(sql, &[]).await?;
        Ok(Some((row.get(0), row.get(1))))
    }

    /// Leaves out what the import itself changes, and the right that its way back needs.
    pub(super) async fn facts(&self) -> anyhow::Result<Facts> {
        let sql = format!(
            "SELECT object, md5(string_agg(part || ' ' || definition, chr(10) ORDER BY part COLLATE \"C\")) \
               FROM ({}) AS it (object, part, definition) \
              WHERE object !~ '[ ]synapse_import([.]|$)' AND part !~ ' pg_create_subscription$' \
                AND part NOT IN ('trigger synapse_import', 'setting default_transaction_read_only') GROUP BY 1 \
              UNION ALL SELECT '{STEPS}' || name, concat_ws(' ', seqincrement, seqmin, seqmax) \
               FROM ({}) AS it JOIN pg_sequence ON seqrelid = it.oid",
            synapse_engine_setup::plain_facts(),
            sequences::ALL
        );
        let rows = self.client.query_typed(&sql, &[]).await?;
        Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
    }

    /// Begins a transaction that has this lock. The weak lock before it holds no application up, and makes autovacuum give way.
    pub(super) async fn lock(&self, table: &str, mode: &str) -> anyhow::Result<()> {
        let (mut limits, mut schedule) = (
            QUEUE_MILLISECONDS.into_iter(),
            Schedule::every(RETRY_DELAY).within(LOCK_MAX),
        );
        let mut limit = 0;
        loop {
            limit = limits.next().unwrap_or(limit);
            let begin = format!(
                "BEGIN; SET LOCAL lock_timeout = '10s'; LOCK TABLE ONLY {table} IN SHARE UPDATE EXCLUSIVE MODE; \
                 SET LOCAL lock_timeout = {limit}; LOCK TABLE ONLY {table} IN {mode} MODE"
            );
            let Err(error) = self.client.batch_execute(&begin).await else {
                return Ok(());
            };
            self.client.batch_execute("ROLLBACK").await?;
            if !matches!(
                error.code(),
                Some(&SqlState::LOCK_NOT_AVAILABLE | &SqlState::T_R_DEADLOCK_DETECTED)
            ) {
                return Err(error).with_context(|| format!("cannot lock {table} on {self}"));
            } else if !schedule.wait().await {
                bail!(
                    "{table} stays locked on {self}; hint: end the long transactions that use it, and run this again"
                );
            }
        }
    }

    async fn change(&self, table: &str, mode: &str, statements: &str) -> anyhow::Result<()> {
        self.lock(table, mode).await?;
        let done = self.client.batch_execute(&format!("{statements}; COMMIT")).await;
        done.with_context(|| format!("cannot change {table} on {self}"))
    }

    /// Makes the schema, and puts the trigger on each table. `same` is `None` for the only source.
    pub(super) async fn publish(&self, (id, system_id): (&str, i64), same: Option<&[String]>) -> anyhow::Result<()> {
        if self.claimed_by().await?.is_none() {
            let schema = format!(
                "{} INSERT INTO synapse_import.target VALUES ({}, {system_id}, ({READ_ONLY})); \
                 INSERT INTO synapse_import.marks VALUES ({}, 0)",
                include_str!("source.sql"),
                escape_literal(id),
                self.number
            );
            let made = self.client.batch_execute(&schema).await;
            made.with_context(|| format!("cannot create the schema synapse_import on {self}"))?;
        }
        let left = format!(
            "SELECT name, is_published, key IS NULL AND relreplident <> 'f', relreplident = 'n' FROM ({TABLES}) AS t \
              WHERE NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = t.oid AND tgname = 'synapse_import')"
        );
        for row in self.client.query_typed(&left, &[]).await? {
            let name: String = row.get(0);
            let is_same = same.is_some_and(|same| same.contains(&name));
            let is_published = row.get(1) && (self.number == 1 || !is_same);
            let argument = if same.is_some() && !is_same { "'shared'" } else { "" };
            let mut mode = "SHARE ROW EXCLUSIVE";
            let mut statements = format!(
                "CREATE TRIGGER synapse_import BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON {name} \
                 EXECUTE FUNCTION synapse_import.refuse({argument})"
            );
            // The source would refuse to update a published table without an identity.
            if is_published && row.get(2) {
                let (table, was) = (escape_literal(&name), if row.get(3) { "NOTHING" } else { "DEFAULT" });
                mode = "ACCESS EXCLUSIVE";
                statements += &format!(
                    "; INSERT INTO synapse_import.identities VALUES ({table}::regclass, '{was}'); \
                     ALTER TABLE ONLY {name} REPLICA IDENTITY FULL"
                );
            }
            if is_published {
                statements += &format!("; ALTER PUBLICATION synapse_import ADD TABLE ONLY {name}");
            }
            self.change(&name, mode, &statements).await?;
        }
        let slot = format!(
            "SELECT pg_create_logical_replication_slot({SLOT}, 'pgoutput') \
              WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = {SLOT})"
        );
        let made = self.client.batch_execute(&slot).await;
        made.with_context(|| format!("cannot create a replication slot on {self}"))
    }

    /// It commits with the open transaction, if there is one.
    pub(super) async fn mark(&self) -> anyhow::Result<i64> {
        let sql = "UPDATE synapse_import.marks SET mark = mark + 1 RETURNING mark";
        Ok(self.client.query_typed_one(sql, &[]).await?.get(0))
    }

    pub(super) async fn is_stopped(&self) -> anyhow::Result<bool> {
        let sql = "SELECT pg_sequence_last_value(to_regclass('synapse_import.stopped')) IS NOT NULL";
        Ok(self.client.query_typed_one(sql, &[]).await?.get(0))
    }

    /// When it returns, nothing more is written. Clients that connect again find the server read-only, and try their next host.
    pub(super) async fn stop(&self) -> anyhow::Result<()> {
        let database = escape_identifier(self.dsn.database());
        // The value comes first: a source that may be read-only counts as stopped.
        let stop = format!(
            "SELECT setval('synapse_import.stopped', 1); ALTER DATABASE {database} SET default_transaction_read_only = on"
        );
        self.client.batch_execute(&stop).await?;
        // A later writer meets the trigger.
        let writers = self.names(WRITERS).await?;
        let have_ended = || async { anyhow::Ok(!self.names(WRITERS).await?.iter().any(|it| writers.contains(it))) };
        poll("writers", Schedule::every(POLL_INTERVAL).within(COMMIT_MAX), have_ended).await?;
        self.client.batch_execute(END_CLIENTS).await?;
        poll("writers", POLL_INTERVAL, have_ended).await.map(drop)
    }

    /// Lets it take writes again. The sessions that have begun meanwhile are read-only, so they are ended.
    pub(super) async fn resume(&self) -> anyhow::Result<()> {
        if !self.is_stopped().await? {
            return Ok(());
        }
        let was = self
            .client
            .query_one("SELECT read_only FROM synapse_import.target", &[])
            .await?;
        let was = was
            .get::<_, Option<&str>>(0)
            .map_or("DEFAULT".to_owned(), escape_literal);
        let database = escape_identifier(self.dsn.database());
        let reset = format!("ALTER DATABASE {database} SET default_transaction_read_only = {was}");
        // In this order an interruption leaves the source counted as stopped.
        for statement in [&reset, END_CLIENTS, "SELECT setval('synapse_import.stopped', 1, false)"] {
            self.client.batch_execute(statement).await?;
        }
        Ok(())
    }

    /// Drops the slots and the publication, and gives the tables their replica identities back.
    pub(super) async fn unpublish(&self) -> anyhow::Result<()> {
        if self.claimed_by().await?.is_none() {
            return Ok(());
        }
        // The slot of a table's first copy has the subscriber's system identifier in its name.
        let slots = format!(
            "FROM pg_replication_slots, synapse_import.target WHERE database = current_database() \
              AND (slot_name = {SLOT} OR slot_name ~ ('^pg_[0-9]+_sync_[0-9]+_' || system_id || '$'))"
        );
        let drop = format!(
            "SELECT pg_terminate_backend(active_pid, 5000) {slots}; SELECT pg_drop_replication_slot(slot_name) {slots}"
        );
        let began = Instant::now();
        // A subscriber that has just been disabled may drop one of them itself.
        while let Err(error) = self.client.batch_execute(&drop).await {
            let may_pass = matches!(
                error.code(),
                Some(&SqlState::OBJECT_IN_USE | &SqlState::UNDEFINED_OBJECT)
            );
            ensure!(
                may_pass && began.elapsed() < LOCK_MAX,
                anyhow::Error::new(error).context(format!("cannot drop the slots on {self}"))
            );
            tokio::time::sleep(RETRY_DELAY).await;
        }
        self.client
            .batch_execute("DROP PUBLICATION IF EXISTS synapse_import")
            .await?;
        let replaced = "SELECT c.oid::regclass::text, was, c.oid FROM synapse_import.identities JOIN pg_class c ON c.oid = relation";
        for row in self.client.query_typed(replaced, &[]).await? {
            let (name, was, oid): (&str, &str, u32) = (row.get(0), row.get(1), row.get(2));
            let restore = format!(
                "ALTER TABLE ONLY {name} REPLICA IDENTITY {was}; DELETE FROM synapse_import.identities WHERE relation = {oid}"
            );
            self.change(name, "ACCESS EXCLUSIVE", &restore).await?;
        }
        Ok(())
    }

    /// Leaves it as it was before the import.
    pub(super) async fn release(&self) -> anyhow::Result<()> {
        self.resume().await?;
        self.unpublish().await?;
        let guarded =
            "SELECT tgrelid::regclass::text FROM pg_trigger WHERE tgfoid = to_regproc('synapse_import.refuse')";
        for name in self.names(guarded).await? {
            let drop = format!("DROP TRIGGER synapse_import ON {name}");
            self.change(&name, "ACCESS EXCLUSIVE", &drop).await?;
        }
        if self.claimed_by().await?.is_some() {
            self.client.batch_execute("DROP SCHEMA synapse_import CASCADE").await?;
        }
        Ok(())
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.dsn.endpoints().first() {
            Some(Endpoint::Tcp { host, port, .. }) => write!(f, "{host}:{port}"),
            Some(Endpoint::Unix { directory, port }) => write!(f, "{}:{port}", directory.display()),
            None => write!(f, "source {}", self.number),
        }
    }
}

/// The new server's file with the password of this source.
pub(super) async fn passfile(target: &Client, number: i32) -> anyhow::Result<Passfile<'_>> {
    Passfile::of(target, &format!("import_{number}")).await
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\\', "\\\\").replace('\'', "\\'"))
}
