//! The prepared parts of transactions in several cells, on this node's server.

use std::collections::{BTreeMap, BTreeSet};

use synapse_engine_setup::parts_in_doubt;
use synapse_shard_twophase::{CommitKind, PreparedBranch};
use synapse_wal_types::Xid;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Row};

use crate::error::Error;
use crate::schema::Turn;
use crate::shared::Shared;
use crate::sql;

/// The prefix of the message by which a prepared transaction says that it will have a carrier.
pub const CARRIED: &str = "synapse-carried";
const PREPARED: &str = "SELECT gid FROM pg_prepared_xacts WHERE database = current_database()";
/// Only its own role may end a prepared transaction. No other session sees the membership.
const BECOME_OWNER: &str = "SELECT synapse.lend_role($1, owner, true), set_config('role', owner, false), \
    synapse.lend_role($1, owner, false) FROM pg_prepared_xacts WHERE gid = $2";

const STORES_CARRIED: &str = "SELECT FROM synapse.parts p WHERE piece < 0 AND NOT EXISTS (SELECT FROM synapse.commits c WHERE c.id = p.id) LIMIT 1";
/// The id of a prepared transaction, and the tables whose writers it keeps out.
const LOCKED: &str = "SELECT transaction::text::int8, ARRAY( \
        SELECT l.relation::regclass::text FROM pg_locks own JOIN pg_locks l USING (virtualtransaction) \
         WHERE own.transactionid = transaction AND own.mode = 'ExclusiveLock' AND l.relation IN (SELECT oid FROM pg_class) \
           AND l.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')) \
    FROM pg_prepared_xacts WHERE gid = $1";

/// The prefix of the messages in which a carrier has the changes of its prepared transaction. It is secret.
pub fn carrier_prefix(shared: &Shared) -> String {
    format!("{}:carrier", shared.prefix)
}

/// Appends a message of pgoutput behind its length. Stored parts and carriers have that form.
pub fn append(piece: &mut Vec<u8>, message: &[u8]) {
    let length = u32::try_from(message.len()).expect("the server sends no message of 4 GB");
    piece.extend(length.to_be_bytes());
    piece.extend(message);
}

/// The messages that were appended.
pub fn messages(mut piece: &[u8]) -> impl Iterator<Item = Result<&[u8], Error>> {
    std::iter::from_fn(move || {
        let rest = Some(std::mem::take(&mut piece)).filter(|it| !it.is_empty())?;
        let split = rest
            .split_first_chunk()
            .and_then(|(length, rest)| rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?));
        let message = split.map(|(message, rest)| {
            piece = rest;
            message
        });
        Some(message.ok_or_else(|| Error::Refused("the changes of a part are cut short".to_owned())))
    })
}

/// A table that an earlier schema lacks has no rows.
async fn rows_if_installed(client: &Client, table: &str, sql: &str) -> Result<Vec<Row>, Error> {
    match sql::has_table(client, table).await? {
        true => Ok(client.query_typed(sql, &[]).await?),
        false => Ok(Vec::new()),
    }
}

/// Whether the database has a prepared branch of [`CommitKind::Carried`] that has not ended. Such a branch keeps the
/// DDL lock and the fences of its transaction.
pub async fn stores_carried(client: &Client) -> Result<bool, Error> {
    Ok(!rows_if_installed(client, "synapse.parts", STORES_CARRIED)
        .await?
        .is_empty())
}

/// The names and ids of the last transactions whose carriers have committed on this server.
pub async fn carried(client: &Client) -> Result<BTreeMap<String, Xid>, Error> {
    let rows = rows_if_installed(client, "synapse.carried", "SELECT name, xid::oid FROM synapse.carried").await?;
    rows.iter()
        .map(|row| Ok((row.try_get(0)?, Xid(row.try_get(1)?))))
        .collect()
}

/// Fails if a carrier was ahead of its transaction at some moment of `work`. A snapshot then lacks a part of the stream before it.
pub async fn without_carrier<T>(shared: &Shared, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let client = sql::connect(shared, "part").await?;
    let look = async || Ok::<_, Error>((parts_in_doubt(&client).await?.is_empty(), carried(&client).await?));
    let (before, done, after) = (look().await?, work.await?, look().await?);
    let is_quiet = before.0 && before == after;
    is_quiet
        .then_some(done)
        .ok_or_else(|| Error::TryAgain("a change of all cells is committing".to_owned()))
}

/// All that there are.
pub async fn prepared(client: &Client) -> Result<BTreeSet<PreparedBranch>, Error> {
    let rows = client.query_typed(PREPARED, &[]).await?;
    Ok(rows
        .iter()
        .filter_map(|row| PreparedBranch::named(row.get(0)))
        .collect())
}

/// For a node that does not write. Whatever was decided: the next writer has their rows. Those with a carrier stay until its fate
/// is known.
pub async fn roll_back_all(shared: &Shared, client: &Client) -> Result<(), Error> {
    let in_doubt = parts_in_doubt(client).await?;
    for part in prepared(client).await? {
        if !in_doubt.contains(&part.to_string()) {
            give_up(shared, client, part).await?;
        }
    }
    Ok(())
}

/// Ends the rest. A part commits if its carrier has, and is not among the void commits with these ids.
pub async fn end_carried(shared: &Shared, client: &Client, void: &BTreeSet<Xid>) -> Result<(), Error> {
    let carried = carried(client).await?;
    for part in prepared(client).await? {
        let stands = carried.get(&part.to_string()).is_some_and(|xid| !void.contains(xid));
        tracing::info!(%part, stands, "the carrier of a prepared part has its fate");
        match stands {
            true => end(shared, part, true).await?,
            false => give_up(shared, client, part).await?,
        }
    }
    Ok(())
}

/// The next writer may make the change again, and without a turn. So a fence takes the place of the part's locks.
async fn give_up(shared: &Shared, client: &Client, part: PreparedBranch) -> Result<(), Error> {
    let locked = client
        .query_typed_opt(LOCKED, &[(&part.to_string(), Type::TEXT)])
        .await?;
    end(shared, part, false).await?;
    if let Some(row) = locked.filter(|_| part.kind == CommitKind::Carried)
        && stores_carried(client).await?
    {
        let (holder, xid, tables): (_, _, Vec<String>) = (shared.me, row.try_get(0)?, row.try_get(1)?);
        shared.fence(client, Turn { holder, xid }, &tables).await?;
    }
    Ok(())
}

/// Commits one, or rolls it back, unless it has ended. It fails while another session ends it.
pub async fn end(shared: &Shared, part: PreparedBranch, commits: bool) -> Result<(), Error> {
    let (session, name) = (sql::connect(shared, "part").await?, part.to_string());
    let ended = async {
        let parameters = [(&&shared.schema.key[..] as _, Type::BYTEA), (&name as _, Type::TEXT)];
        session.query_typed(BECOME_OWNER, &parameters).await?;
        let verb = if commits { "COMMIT" } else { "ROLLBACK" };
        session.batch_execute(&format!("{verb} PREPARED '{name}'")).await
    };
    match ended.await {
        Err(error) if error.code() == Some(&SqlState::UNDEFINED_OBJECT) => Ok(()),
        ended => Ok(ended?),
    }
}
