//! Runs migrations on one node. The server's side is `setup/sql/ddl/versions.sql`.

use std::future::poll_fn;

use serde::Serialize;
use synapse_wal_client::Dsn;
use synapse_wal_sql::Server;
use tokio_postgres::types::Type;
use tokio_postgres::{AsyncMessage, Client};

use crate::{Error, Migration, Script, Version};

/// How often a migration is run that loses against other transactions.
const ATTEMPTS_MAX: usize = 5;
const APPLIED: &str = "SELECT version, name, checksum, applied_on, applied_by, \
    to_char(applied_at AT TIME ZONE 'UTC', 'YYYY-MM-DD\"T\"HH24:MI:SS\"Z\"') FROM synapse.schema_versions ORDER BY position";
/// What one file has set must not reach the next.
const FORGET: &str = "RESET SESSION AUTHORIZATION; RESET ROLE; RESET ALL; DISCARD TEMP";
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT synapse.lock_versions()";

/// A row of `synapse.schema_versions`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Applied {
    #[serde(skip)]
    pub(crate) version: Version,
    #[serde(skip)]
    pub(crate) name: String,
    /// BLAKE3 of its up file.
    pub checksum: String,
    /// The node.
    pub on: String,
    /// The role.
    pub by: String,
    /// The time, in RFC 3339.
    pub at: String,
}

/// Which of a migration's files runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// It is applied.
    Up,
    /// It is rolled back.
    Down,
}

/// A session on one node.
#[derive(Debug)]
pub struct Database {
    client: Client,
    hear: fn(&str),
}

impl Database {
    /// Connects as libpq would. `hear` gets the server's warnings and notices.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub async fn connect(dsn: &str, hear: fn(&str)) -> Result<Database, Error> {
        let failed = |error: &dyn std::error::Error| {
            let cause = error.source().map_or_else(String::new, |cause| format!(": {cause}"));
            Error::Unreachable(format!(
                "cannot connect: {error}{cause}\nhint: --dsn names a node, its database, and the role that owns the schema"
            ))
        };
        let dsn: Dsn = dsn.parse().map_err(|error| failed(&error))?;
        let Server { config, tls } = Server::of(&dsn).map_err(|error| failed(&error))?;
        let (client, mut connection) = config.connect(tls).await.map_err(|error| failed(&error))?;
        // The client's next call reports how the connection has ended.
        tokio::spawn(async move {
            while let Some(Ok(message)) = poll_fn(|context| connection.poll_message(context)).await {
                if let AsyncMessage::Notice(notice) = message {
                    hear(&notice.to_string());
                }
            }
        });
        Ok(Database { client, hear })
    }

    /// What is applied, in its order.
    ///
    /// # Errors
    /// The server's.
    pub async fn applied(&self) -> Result<Vec<Applied>, Error> {
        let rows = self.client.query_typed(APPLIED, &[]).await;
        let rows =
            rows.map_err(|error| Error::at("cannot read the migrations; is this the database of a node?", &error))?;
        let read = |row: &tokio_postgres::Row| Applied {
            version: Version(row.get(0)),
            name: row.get(1),
            checksum: row.get(2),
            on: row.get(3),
            by: row.get(4),
            at: row.get(5),
        };
        Ok(rows.iter().map(read).collect())
    }

    /// The same, once this node has what the others have applied.
    ///
    /// # Errors
    /// The server's, as when a node is down.
    pub async fn applied_anywhere(&self) -> Result<Vec<Applied>, Error> {
        let caught_up = self.client.batch_execute("SELECT synapse.lock_versions()").await;
        caught_up.map_err(|error| Error::at("cannot ask the other nodes for their migrations", &error))?;
        self.applied().await
    }

    /// Cuts a file into statements, each with its line. A BEGIN and a COMMIT around all of them are left out.
    ///
    /// # Errors
    /// [`Error::File`] if it would end its transaction, or is written for psql.
    pub async fn statements(&self, script: &Script) -> Result<Vec<(usize, String)>, Error> {
        let rows = self
            .client
            .query_typed("SELECT * FROM synapse.statements($1)", &[(&script.text, Type::TEXT)])
            .await;
        let rows = rows.map_err(|error| Error::at(&script.path.display().to_string(), &error))?;
        let (mut rest, mut line, mut statements) = (script.text.as_str(), 1, Vec::new());
        let commits = |row: &tokio_postgres::Row| {
            ["commit", "end"]
                .iter()
                .any(|word| row.get::<_, &str>(1).starts_with(word))
        };
        for (at, row) in rows.iter().enumerate() {
            let (text, shape): (&str, &str) = (row.get(0), row.get(1));
            let (before, after) = rest.split_once(text).unwrap_or(("", rest));
            line += before.matches('\n').count();
            let wrong = |why: &str| Error::file(&script.path, format!("line {line}: {why}"));
            match shape.split(' ').next().unwrap_or_default() {
                "\\" => return Err(wrong("commands of psql cannot be run")),
                "copy" if text.to_lowercase().contains("from stdin") => {
                    return Err(wrong("COPY FROM STDIN cannot be run; hint: use INSERT"));
                }
                "begin" | "start" if !script.atomic && !rows[at..].iter().any(commits) => {
                    return Err(wrong("no COMMIT follows"));
                }
                "begin" | "start" if script.atomic && at == 0 => {}
                "commit" | "end" if script.atomic && at + 1 == rows.len() => {}
                "commit" | "end" | "abort" | "rollback" if script.atomic && !shape.contains(" to ") => {
                    return Err(wrong(
                        "a file is one transaction; hint: split it, or begin it with: -- transaction: off",
                    ));
                }
                _ => statements.push((line, text.to_owned())),
            }
            (rest, line) = (after, line + text.matches('\n').count());
        }
        Ok(statements)
    }

    /// Runs one file of a migration, if `after` is still all that is applied. Returns whether it was.
    ///
    /// # Errors
    /// The server's, with file and line.
    pub async fn run(&self, migration: &Migration, direction: Direction, after: &[Applied]) -> Result<bool, Error> {
        let script = migration.script(direction);
        for _ in 1..if script.atomic { ATTEMPTS_MAX } else { 0 } {
            match self.attempt(migration, direction, after).await {
                Err(Error::Failed { transient: true, .. }) => self.say(script, "ROLLBACK").await?,
                outcome => return outcome,
            }
        }
        self.attempt(migration, direction, after).await
    }

    async fn attempt(&self, migration: &Migration, direction: Direction, after: &[Applied]) -> Result<bool, Error> {
        let script = migration.script(direction);
        let (statements, path) = (self.statements(script).await?, script.path.display());
        self.say(script, BEGIN).await?;
        let due = self.applied().await? == after;
        if !due || !script.atomic {
            self.say(script, "ROLLBACK").await?;
        }
        if !due {
            return Ok(false);
        }
        for (line, statement) in statements {
            let done = self.client.batch_execute(&statement).await;
            done.map_err(|error| Error::at(&format!("{path}, line {line}"), &error))?;
            if stays_on_its_node(&statement) {
                (self.hear)(&format!(
                    "WARNING: {path}, line {line} is not replicated; run it on the other nodes too"
                ));
            }
        }
        self.say(script, FORGET).await?;
        if !script.atomic {
            self.say(script, BEGIN).await?;
        }
        // Without a transaction, another client may have run it at the same time.
        if self
            .applied()
            .await?
            .iter()
            .any(|applied| applied.version == migration.version)
            == (direction == Direction::Down)
        {
            let checksum = (direction == Direction::Up).then(|| script.checksum());
            let sql = "SELECT synapse.record_version($1, $2, $3)";
            let noted = self
                .client
                .execute(sql, &[&migration.version.0, &migration.name, &checksum])
                .await;
            noted.map_err(|error| Error::at(&path.to_string(), &error))?;
        }
        self.say(script, "COMMIT").await?;
        Ok(true)
    }

    async fn say(&self, script: &Script, sql: &str) -> Result<(), Error> {
        let done = self.client.batch_execute(sql).await;
        done.map_err(|error| Error::at(&script.path.display().to_string(), &error))
    }
}

/// Whether a statement is about roles or the server. PostgreSQL reports no event for those.
fn stays_on_its_node(statement: &str) -> bool {
    let statement = statement.to_lowercase();
    match statement.split_whitespace().collect::<Vec<_>>()[..] {
        [_, "user", "mapping", ..] => false,
        [
            "create" | "alter" | "drop",
            "role" | "user" | "group" | "database" | "tablespace" | "system",
            ..,
        ]
        | ["reassign", ..] => true,
        ["grant" | "revoke", ref rest @ ..] => {
            !rest.contains(&"on") || rest.windows(2).any(|pair| pair == ["on", "database"])
        }
        _ => false,
    }
}

impl Migration {
    /// The file that runs in a direction.
    ///
    /// # Panics
    /// If it has no down file. A plan names no such migration.
    #[must_use]
    pub fn script(&self, direction: Direction) -> &Script {
        match direction {
            Direction::Up => &self.up,
            Direction::Down => self.down.as_ref().expect("a plan rolls back only what has a down file"),
        }
    }
}
