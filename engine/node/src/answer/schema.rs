//! Gives a node that is copied its schema: the roles and what `pg_dump` prints, or the changes that it has missed.

use std::process::Stdio;

use bytes::Bytes;
use synapse_engine_context::error::Error;
use synapse_engine_context::messages::Answer;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use tokio::process::Command;
use tokio::sync::mpsc;

pub(super) const PIECE_BYTES: usize = 256 << 10;
/// A later version may have more key words.
const OPTIONS: [&str; 8] = [
    "--schema-only",
    "--no-publications",
    "--no-subscriptions",
    "--exclude-schema=synapse",
    "--quote-all-identifiers",
    "--encoding=UTF8",
    "--lock-wait-timeout=10s",
    "--no-password",
];
const ROLES: &str = "SELECT synapse.all_roles(), synapse.all_mappings()";
const VIEWS: &str = "SELECT format('%s.%I', relnamespace::regnamespace, relname) FROM pg_class WHERE relkind = 'm' AND";
/// The newest 50 MB, which bounds the memory of both nodes.
const HISTORY: &str = "SELECT line FROM (SELECT place, line, sum(octet_length(line)) OVER (ORDER BY place DESC) AS bytes \
    FROM synapse.ddl_history h, concat(to_jsonb(h), chr(10)) AS line) AS lines WHERE bytes < 50e6 ORDER BY place";

/// The roles and the schema of this node.
#[derive(derive_more::Debug)]
#[debug("Dump of {} bytes", text.len())]
pub(super) struct Dump {
    /// What `synapse.all_roles` returns.
    pub(super) roles: String,
    pub(super) text: Bytes,
}

pub(super) async fn send_dump(shared: &Shared, parts: &mpsc::Sender<Answer>) -> Result<(), Error> {
    let Dump { roles, text } = dump(shared).await?;
    send(parts, Answer::Roles(roles)).await?;
    send_text(parts, &text).await
}

pub(super) async fn dump(shared: &Shared) -> Result<Dump, Error> {
    let (client, dsn) = (sql::connect(shared, "copy").await?, &shared.config.postgres.dsn);
    let version = "SELECT current_setting('server_version_num')::oid";
    let major = client.query_one(version, &[]).await?.try_get::<_, u32>(0)? / 10_000;
    let program = synapse_backup_restore::programs_of(major, "pg_dump").ok_or_else(|| {
        Error::Refused(format!(
            "it finds no pg_dump of PostgreSQL {major}; hint: install it, or put it into the daemon's PATH"
        ))
    })?;
    let program = program.join("pg_dump");
    let mut command = Command::new(&program);
    command.args(OPTIONS).arg("--dbname").arg(dsn.to_string());
    command.envs(dsn.password()?.map(|it| ("PGPASSWORD", it.expose().to_owned())));
    command.env("PGOPTIONS", "-c standard_conforming_strings=on");
    let done = command.stdin(Stdio::null()).kill_on_drop(true).output().await;
    let done = done.map_err(Error::file("run", &program))?;
    if !done.status.success() {
        return Err(Error::TryAgain(String::from_utf8_lossy(&done.stderr).trim().to_owned()));
    }
    // Afterwards, so that they include a role that was created meanwhile, and owns something.
    let row = client.query_one(ROLES, &[]).await?;
    let mut text = done.stdout;
    text.extend(row.try_get::<_, &str>(1)?.as_bytes());
    Ok(Dump {
        roles: row.try_get(0)?,
        text: text.into(),
    })
}

pub(super) async fn history(shared: &Shared, parts: &mpsc::Sender<Answer>) -> Result<(), Error> {
    let client = sql::connect(shared, "copy").await?;
    if !sql::has_table(&client, "synapse.ddl_history").await? {
        return Ok(());
    }
    let rows = client.query(HISTORY, &[]).await?;
    let text: String = rows.iter().map(|row| row.get::<_, &str>(0)).collect();
    send_text(parts, text.as_bytes()).await
}

pub(super) async fn filled_views(shared: &Shared) -> Result<Vec<String>, Error> {
    let client = sql::connect(shared, "copy").await?;
    // One that this node has failed to fill is not empty on purpose.
    let filled = match sql::has_table(&client, "synapse.stale_views").await? {
        true => "(relispopulated OR oid IN (SELECT view::oid FROM synapse.stale_views WHERE why = 'failed'))",
        false => "relispopulated",
    };
    let rows = client.query(&format!("{VIEWS} {filled}"), &[]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

async fn send_text(parts: &mpsc::Sender<Answer>, text: &[u8]) -> Result<(), Error> {
    for piece in text.chunks(PIECE_BYTES) {
        send(parts, Answer::CopyRows(Bytes::copy_from_slice(piece))).await?;
    }
    Ok(())
}

async fn send(parts: &mpsc::Sender<Answer>, part: Answer) -> Result<(), Error> {
    let sent = parts.send(part).await;
    sent.map_err(|_| Error::TryAgain("the new node no longer waits for the schema".to_owned()))
}
