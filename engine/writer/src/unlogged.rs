//! Only the writer has unlogged rows. A switchover copies them to the next one, and after a failover that begins without
//! any. Applications expect to lose such rows in a crash, but not in planned work, and not that old ones return.

use std::pin::{Pin, pin};

use bytes::Bytes;
use futures_util::stream::Fuse;
use futures_util::{SinkExt, StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use synapse_engine_context::config::endpoint::Writes;
use synapse_engine_context::sql;
use synapse_engine_failover::{DISK_TIMEOUT, Network};
use synapse_engine_identity::Origin;
use synapse_shard_control::Gate;
use tokio::sync::{Mutex, Notify};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, CopyOutStream};

use crate::error::Error;
use crate::host::FailoverHost;
use crate::local::Local;
use crate::messages::PeerRequest;

const TABLES: &str = include_str!("../sql/unlogged.sql");
const HAS_TABLES: &str = "SELECT FROM pg_class \
    WHERE relpersistence = 'u' AND relkind IN ('r', 'S') AND relnamespace <> 'synapse'::regnamespace LIMIT 1";
/// The writer's reservations cover logged sequences only.
const SEQUENCES: &str = "SELECT oid::regclass::text FROM pg_class \
    WHERE relpersistence = 'u' AND relkind = 'S' AND relnamespace <> 'synapse'::regnamespace";
const SET_SEQUENCE: &str = "SELECT setval($1::text::regclass, $2, $3)";
const KEEP_MARKS: &str = "DELETE FROM synapse.emptied WHERE relation::text <> ALL ($1)";
/// Renewals of the lease share the link with the pieces.
const PIECE_BYTES: usize = 512 << 10;

/// A step of the copy.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Piece {
    /// Empties all tables.
    Begin,
    /// Whole rows in the text format of `COPY`, for a table with its list of columns.
    Rows { table: String, rows: Vec<u8> },
    /// Where an unlogged sequence stands.
    Sequence { name: String, last: i64, is_called: bool },
    /// The copy is whole. These tables had lost their rows in a failover before.
    End { emptied: Vec<String> },
}

/// Whose rows this node's unlogged tables have. Each epoch is that of the writer who has sent them.
#[derive(Debug, Default)]
enum Held {
    /// Its own if it was the last writer, and otherwise outdated ones.
    #[default]
    Own,
    /// Its own, of which a successor has a copy.
    Given {
        epoch: u64,
    },
    Receiving {
        copy: u64,
        session: Client,
    },
    /// A crash of the server would empty them.
    Received {
        epoch: u64,
        server_run: u64,
    },
}

/// This node's part in moving unlogged rows with the writer lease.
#[derive(Debug, Default)]
pub(crate) struct Unlogged {
    /// It is locked while the tables change.
    held: Mutex<Held>,
    given: Notify,
}

impl Unlogged {
    /// Runs on the writer, whose gate lets no transaction begin.
    pub(crate) async fn give(&self, host: &FailoverHost, to: Origin, epoch: u64, gate: &Gate) -> Result<(), Error> {
        let (local, copy) = (&*host.local, rand::random());
        if !has_tables(local).await? {
            return Ok(());
        }
        gate.state().ok_or(Error::CutOff)?;
        let send = async |piece| {
            let request = PeerRequest::Unlogged { epoch, copy, piece };
            let stored = host.ask::<()>(to, &request, 2 * DISK_TIMEOUT).await;
            stored.map_err(Error::Protocol)
        };
        let (session, mut emptied) = (connect(local).await?, Vec::new());
        send(Piece::Begin).await?;
        for it in session.query_typed(TABLES, &[]).await? {
            let (name, table): (String, String) = (it.try_get("name")?, it.try_get("with_columns")?);
            if it.try_get("has_pages")? {
                let mut all = pin!(session.copy_out(&format!("COPY {table} TO STDOUT")).await?.fuse());
                while let Some(rows) = next_piece(all.as_mut()).await? {
                    if it.try_get("fires")? {
                        return Err(Error::TriggerFires(name));
                    }
                    let table = table.clone();
                    send(Piece::Rows { table, rows }).await?;
                }
            }
            emptied.extend(it.try_get::<_, bool>("was_emptied")?.then_some(name));
        }
        for it in session.query_typed(SEQUENCES, &[]).await? {
            let name: String = it.try_get(0)?;
            let read = format!("SELECT last_value, is_called FROM {name}");
            let position = session.query_typed_one(&read, &[]).await?;
            let (last, is_called) = (position.try_get(0)?, position.try_get(1)?);
            send(Piece::Sequence { name, last, is_called }).await?;
        }
        gate.shut();
        send(Piece::End { emptied }).await?;
        *self.held.lock().await = Held::Given { epoch };
        self.given.notify_one();
        Ok(())
    }

    /// Runs on the successor.
    pub(crate) async fn receive(&self, local: &Local, epoch: u64, copy: u64, piece: Piece) -> Result<(), Error> {
        let mut held = self.held.lock().await;
        if local.gates.memory.lock().epoch() > epoch {
            return Err(Error::CopyOvertaken);
        }
        if let Piece::Begin = piece {
            *held = Held::Own;
            let session = connect(local).await?;
            *held = Held::Receiving { copy, session };
        }
        let session = match &*held {
            Held::Receiving { copy: begun, session } if *begun == copy => session,
            Held::Own | Held::Given { .. } | Held::Receiving { .. } | Held::Received { .. } => {
                return Err(Error::CopyOvertaken);
            }
        };
        match piece {
            Piece::Begin => drop(empty(local, session).await?),
            Piece::Rows { table, rows } => {
                let mut sink = pin!(session.copy_in(&format!("COPY {table} FROM STDIN")).await?);
                sink.send(Bytes::from(rows)).await?;
                sink.finish().await?;
            }
            Piece::Sequence { name, last, is_called } => {
                session.execute(SET_SEQUENCE, &[&name, &last, &is_called]).await?;
            }
            Piece::End { emptied } => {
                session.query_typed(KEEP_MARKS, &[(&emptied, Type::TEXT_ARRAY)]).await?;
                let server_run = sql::server_run(session).await?;
                *held = Held::Received { epoch, server_run };
            }
        }
        Ok(())
    }

    /// Runs before this node follows another as the writer.
    pub(crate) async fn take_over(&self, local: &Local, last_epoch: u64) -> Result<(), Error> {
        let mut held = self.held.lock().await;
        if let Held::Received { epoch, server_run } = *held
            && (epoch, server_run) == (last_epoch, sql::server_run(&*local.session().await?).await?)
        {
            return Ok(());
        }
        *held = Held::Own;
        if has_tables(local).await? {
            match empty(local, &connect(local).await?).await {
                Err(Error::OlderSchema) => tracing::warn!(
                    "the unlogged tables of this new writer may have old rows; hint: synapsed --admin-script"
                ),
                Ok(tables) if !tables.is_empty() => {
                    tracing::info!(tables, "emptied the unlogged tables, as after a crash");
                }
                emptied => drop(emptied?),
            }
        }
        Ok(())
    }

    /// Empties the tables once a successor writes with their copy. Old rows could fail a later schema change.
    pub(crate) async fn run(&self, host: &FailoverHost) {
        let local = &*host.local;
        loop {
            tokio::select! {
                () = self.given.notified() => {}
                () = host.until_agreed() => {}
            }
            let mut held = self.held.lock().await;
            let last = host
                .agreed()
                .and_then(|it| it.terms(local.shared.cell()).last().copied());
            if let (Held::Given { epoch }, Some(last)) = (&*held, last)
                && last.epoch > *epoch
            {
                *held = Held::Own;
                if last.writer.node != local.shared.me.node
                    && let Err(error) = async { empty(local, &connect(local).await?).await }.await
                {
                    tracing::warn!(%error, "cannot empty the unlogged tables of this former writer");
                }
            }
        }
    }
}

/// With `writes = "nearest"` each node has its own rows.
async fn has_tables(local: &Local) -> Result<bool, Error> {
    Ok(local.config.writes == Writes::One && !local.rows(HAS_TABLES, &[]).await?.is_empty())
}

/// A session of its own, because it may wait for locks, and logins must not wait with it.
async fn connect(local: &Local) -> Result<Client, Error> {
    let session = sql::connect(&local.shared, "unlogged").await?;
    session.batch_execute(sql::WITHOUT_TRIGGERS).await?;
    Ok(session)
}

/// Returns the names of the tables that had pages.
async fn empty(local: &Local, session: &Client) -> Result<String, Error> {
    let key = [(&local.key(session).await? as _, Type::BYTEA)];
    let emptied = session.query_typed_one("SELECT array_to_string(synapse.empty_unlogged($1), ', ')", &key);
    Ok(emptied.await?.try_get(0)?)
}

/// The server sends each row as one message.
async fn next_piece(mut all: Pin<&mut Fuse<CopyOutStream>>) -> Result<Option<Vec<u8>>, Error> {
    let mut rows = Vec::new();
    while rows.len() < PIECE_BYTES
        && let Some(row) = all.try_next().await?
    {
        rows.extend_from_slice(&row);
    }
    Ok((!rows.is_empty()).then_some(rows))
}
