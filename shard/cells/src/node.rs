//! What a move uses of this node: its sessions, and the way to other nodes.

use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use serde::de::DeserializeOwned;
use synapse_engine_cluster::LeaseName;
use synapse_engine_context::messages::encode;
use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_context::sql;
use synapse_engine_identity::{CellName, Origin};
use synapse_engine_membership::Membership;
use synapse_engine_writer::Writer;
use synapse_wal_client::{Connection, Kind, Session};
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::types::{FromSqlOwned, ToSql, Type};
use tokio_postgres::{Client, Row};

use crate::error::Error;
use crate::messages::{CHUNK_BYTES, OfWriter, Question, Response};
use crate::points::archive::Archiver;
use crate::writers::in_cell;

/// A lock on the placement is held for as long as a commit waits for its quorum.
const SETTINGS: &str = "SET lock_timeout = '30s'; SET jit = off";
/// Sessions are kept because a new one would take longer than the rest of a pause.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// A process that takes longer for a short statement counts as hung. Waits for the quorum do not count.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// `status` names a hung process for so long.
const HUNG_SHOWN_FOR: Duration = Duration::from_secs(60);

pub(crate) type Parameters<'a> = [(&'a (dyn ToSql + Sync), Type)];

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) shared: Arc<Shared>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) writer: Arc<Writer>,
    pub(crate) archiver: OnceLock<Weak<dyn Archiver>>,
    idle: Mutex<Vec<(Client, Instant)>>,
    /// When a process was last found hung, and how often that has happened in turn.
    hung: Mutex<Option<(Instant, u32)>>,
}

impl Node {
    pub(crate) fn new(shared: Arc<Shared>, membership: Arc<Membership>, writer: Arc<Writer>) -> Self {
        Node {
            shared,
            membership,
            writer,
            archiver: OnceLock::new(),
            idle: Mutex::default(),
            hung: Mutex::default(),
        }
    }

    /// A session in which no trigger fires. If it is dropped, that ends its transaction.
    pub(crate) async fn session(&self) -> Result<Client, Error> {
        let kept = self.idle.lock().expect(UNPOISONED).pop();
        if let Some((session, _)) = kept {
            let began = Instant::now();
            match timeout(ANSWER_MAX, session.check_connection()).await {
                Ok(Ok(())) => return Ok(session),
                Ok(Err(error)) => tracing::debug!(%error, "an idle session has ended"),
                Err(_) => drop(self.has_hung(began)),
            }
        }
        let session = sql::connect(&self.shared, "move").await?;
        let settings = format!("{}; {SETTINGS}", sql::WITHOUT_TRIGGERS);
        session.batch_execute(&settings).await?;
        Ok(session)
    }

    /// The law **nothing waits in silence**, for short statements and their commit. Their sessions are dropped if they hang.
    pub(crate) async fn briefly<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let began = Instant::now();
        let hangs = async {
            sleep(ANSWER_MAX).await;
            self.writer.positions.until_quorum_has_all().await?;
            sleep(ANSWER_MAX).await;
            Err(self.has_hung(began))
        };
        tokio::select! {
            biased;
            done = work => done,
            hung = hangs => hung,
        }
    }

    /// What has begun before the last such finding says nothing of the new sessions.
    pub(crate) fn has_hung(&self, began: Instant) -> Error {
        self.idle.lock().expect(UNPOISONED).clear();
        let mut hung = self.hung.lock().expect(UNPOISONED);
        let (at, times) = hung
            .filter(|(at, _)| at.elapsed() < HUNG_SHOWN_FOR)
            .unwrap_or((began, 0));
        *hung = Some((Instant::now(), times + u32::from(began >= at)));
        tracing::warn!("a process of the server does not answer the daemon, which opens new sessions");
        Error::Hung
    }

    /// The server may have been frozen as a whole, and that has ended the last term.
    pub(crate) fn forget_hangs(&self) {
        *self.hung.lock().expect(UNPOISONED) = None;
    }

    /// How often in turn processes have hung lately.
    pub(crate) fn hangs(&self) -> u32 {
        let hung = *self.hung.lock().expect(UNPOISONED);
        hung.filter(|(at, _)| at.elapsed() < HUNG_SHOWN_FOR)
            .map_or(0, |(_, times)| times)
    }

    /// The rows of one statement, which may take long.
    pub(crate) async fn rows(&self, sql: &str, parameters: &Parameters<'_>) -> Result<Vec<Row>, Error> {
        let session = self.session().await?;
        let rows = session.query_typed(sql, parameters).await?;
        self.keep(session);
        Ok(rows)
    }

    /// The same for a statement that has one value.
    pub(crate) async fn value<T: FromSqlOwned>(&self, sql: &str, parameters: &Parameters<'_>) -> Result<T, Error> {
        let session = self.session().await?;
        let row = session.query_typed_one(sql, parameters).await?;
        self.keep(session);
        Ok(row.try_get(0)?)
    }

    /// The rows of one short statement.
    pub(crate) async fn read(&self, sql: &str, parameters: &Parameters<'_>) -> Result<Vec<Row>, Error> {
        self.briefly(self.rows(sql, parameters)).await
    }

    /// A connection for a temporary slot, in the encoding of this session. It need not be read for a long time.
    pub(crate) async fn walsender(&self, session: &Client, purpose: &str) -> Result<Connection, Error> {
        let encoding = session.query_typed_one("SHOW client_encoding", &[]).await?;
        // With capture's name it would be a synchronous standby.
        let parameters = [
            ("application_name", &*format!("synapsed {purpose}")),
            ("wal_sender_timeout", "0"),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let walsender = Session {
            client_encoding: encoding.try_get(0)?,
            parameters: parameters.into(),
            ..Session::default()
        };
        Ok(Connection::connect(&self.shared.config.postgres.dsn, Kind::Logical, &walsender).await?)
    }

    /// Takes back a session that has no open transaction.
    pub(crate) fn keep(&self, session: Client) {
        self.idle.lock().expect(UNPOISONED).push((session, Instant::now()));
    }

    pub(crate) fn close_idle_sessions(&self) {
        let mut idle = self.idle.lock().expect(UNPOISONED);
        idle.retain(|(_, since)| since.elapsed() < IDLE_MAX);
    }

    /// The holder of a cell's writer lease.
    pub(crate) fn writer_of(&self, cell: CellName) -> Result<Origin, Error> {
        let agreed = self.membership.state();
        let holder = agreed.and_then(|agreed| agreed.lease(&LeaseName::writer(cell))?.holder);
        holder.ok_or(Error::NoWriter)
    }

    /// A cell without members has no prepared branch. It comes back only from its archive, and brings none.
    pub(crate) fn has_ended(&self, cell: CellName) -> bool {
        let agreed = self.membership.state();
        agreed.is_some_and(|agreed| {
            agreed
                .cells()
                .any(|(name, members)| name == cell && members.count() == 0)
        })
    }

    /// Asks the writer of another cell.
    pub(crate) async fn ask_writer<T: DeserializeOwned>(
        &self,
        cell: CellName,
        question: OfWriter,
        patience: Duration,
    ) -> Result<T, Error> {
        self.ask(self.writer_of(cell)?, &Question::Writer(question), patience)
            .await
    }

    /// The same, and an error names the cell.
    pub(crate) async fn ask_cell<T: DeserializeOwned>(
        &self,
        cell: CellName,
        question: OfWriter,
        patience: Duration,
    ) -> Result<T, Error> {
        in_cell(cell, self.ask_writer(cell, question, patience).await)
    }

    /// Asks another node.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        to: Origin,
        question: &Question,
        patience: Duration,
    ) -> Result<T, Error> {
        let mut rest = encode(question);
        let response = if rest.len() > CHUNK_BYTES {
            let number = rand::random();
            while rest.len() > CHUNK_BYTES {
                self.send(to, &Question::Chunk(number, rest.split_to(CHUNK_BYTES)), patience)
                    .await?;
            }
            self.send(to, &Question::LastChunk(number, rest), patience).await?
        } else {
            drop(rest);
            self.send(to, question, patience).await?
        };
        response.read().map_err(Error::Malformed)
    }

    async fn send(&self, to: Origin, question: &Question, patience: Duration) -> Result<Response, Error> {
        self.membership
            .request(to, question, patience)
            .await
            .map_err(Error::Peer)
    }
}
