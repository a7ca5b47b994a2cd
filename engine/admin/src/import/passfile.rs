//! Gives a subscription its password, so that neither a server's log nor its archive gets it.
//!
//! A statement and its parameters may be logged, and the rows of a `COPY` are not. So a password reaches a server in a
//! temporary table. `pg_subscription` is in the WAL and in each backup, so it names a password file where it can.

use std::pin::pin;

use anyhow::{Context, ensure};
use tokio_postgres::Client;
use tokio_postgres::binary_copy::BinaryCopyInWriter;
use tokio_postgres::types::Type;

/// In a data directory, base backups leave out the files that begin like this, and a restart does not remove them.
const PREFIX: &str = "SELECT 'pgsql_tmp.synapse_' || oid FROM pg_database WHERE datname = current_database()";

/// A password file in a server's data directory. Only a superuser can use it.
pub(super) struct Passfile<'a> {
    server: &'a Client,
    /// The server's processes run in that directory.
    name: String,
}

impl<'a> Passfile<'a> {
    /// That of this subscription in the session's database.
    pub(super) async fn of(server: &'a Client, subscription: &str) -> anyhow::Result<Passfile<'a>> {
        let prefix: String = server.query_typed_one(PREFIX, &[]).await?.get(0);
        let name = format!("{prefix}.{subscription}.pgpass");
        Ok(Passfile { server, name })
    }

    /// What a connection string has in place of the password.
    pub(super) fn keyword(&self) -> String {
        format!("passfile={}", self.name)
    }

    pub(super) async fn write(&self, password: &str) -> anyhow::Result<()> {
        ensure!(
            !password.contains(char::is_control),
            "a password file cannot hold a password with a control character; hint: change the password"
        );
        let line = format!("*:*:*:*:{}", password.replace('\\', r"\\").replace(':', r"\:"));
        // `COPY` to a file would let everybody read it. With these options it quotes nothing.
        let copy = format!(
            "COPY pg_temp.secret TO PROGRAM 'umask 077 && cat >{0}.new && sync {0}.new && mv {0}.new {0}' \
             (FORMAT csv, DELIMITER E'\\x01', QUOTE E'\\x02', ENCODING 'UTF8')",
            self.name
        );
        let written = with_secret(self.server, &line, &copy).await;
        written.with_context(|| format!("the server cannot write {} into its data directory", self.name))
    }

    /// `None` if there is no such file.
    pub(super) async fn read(&self) -> anyhow::Result<Option<String>> {
        let sql = format!("SELECT pg_read_binary_file('{}', 0, 1 << 20, true)", self.name);
        let Some(line) = self
            .server
            .query_typed_one(&sql, &[])
            .await?
            .get::<_, Option<Vec<u8>>>(0)
        else {
            return Ok(None);
        };
        let line = String::from_utf8(line).with_context(|| format!("{} is damaged", self.name))?;
        let escaped = line.strip_prefix("*:*:*:*:").unwrap_or(&line).trim_end_matches('\n');
        let parts = escaped.split(r"\\").map(|part| part.replace(r"\:", ":"));
        Ok(Some(Vec::from_iter(parts).join("\\")))
    }

    pub(super) async fn remove(&self) -> anyhow::Result<()> {
        let remove = format!("COPY (SELECT WHERE false) TO PROGRAM 'rm -f {}'", self.name);
        let removed = self.server.batch_execute(&remove).await;
        removed.with_context(|| format!("the server cannot remove {} from its data directory", self.name))
    }
}

/// Runs a statement whose text has a password. An error has its message only, because its context would repeat the text.
pub(super) async fn execute_unlogged(server: &Client, statement: &str) -> anyhow::Result<()> {
    let run = "DO $$ BEGIN EXECUTE (TABLE pg_temp.secret); \
        EXCEPTION WHEN OTHERS OR query_canceled THEN RAISE USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM; END $$";
    with_secret(server, statement, run).await
}

/// Runs `sql` in a transaction in which the table `pg_temp.secret` has this text.
async fn with_secret(server: &Client, secret: &str, sql: &str) -> anyhow::Result<()> {
    let run = async {
        let begin = "BEGIN; CREATE TEMPORARY TABLE secret (text text) ON COMMIT DROP";
        server.batch_execute(begin).await?;
        let sink = server.copy_in("COPY pg_temp.secret FROM STDIN (FORMAT binary)").await?;
        let mut rows = pin!(BinaryCopyInWriter::new(sink, &[Type::TEXT]));
        rows.as_mut().write(&[&secret]).await?;
        rows.finish().await?;
        server.batch_execute(sql).await
    };
    let done = run.await;
    // After an error this rolls back.
    let ended = server.batch_execute("COMMIT").await;
    Ok(done.and(ended)?)
}
