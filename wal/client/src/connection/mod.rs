//! One session in command mode.

mod login;
mod results;
mod session;
mod standing;
mod statement;
mod version;

use postgres_protocol::message::frontend;

pub use results::ResultSet;
pub(crate) use results::{Collector, Step};
pub use session::{DecodingMemory, Kind, Session};
pub use statement::{Column, Cut, Parameter, Rows, RowsMax};
pub use version::ServerVersion;

use crate::dsn::Dsn;
use crate::error::Error;
use crate::server_error::ServerError;
use crate::socket::{ReadHalf, WriteHalf};
use crate::wire::{Frame, FrameReader, Outbox};

/// Whose turn it is to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    /// The client's: a command may be sent.
    Ours,
    /// The server's: it owes the result of a command. If that command's future was dropped, the result is still unread.
    Servers,
}

/// What is known of the session since its start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Facts {
    pub(crate) version: ServerVersion,
    pub(crate) backend_pid: i32,
}

/// A replication session that takes commands: `replication=database` or `replication=true`.
///
/// Commands are not cancel-safe: one that is dropped half-way leaves its result in the socket, and every later command
/// then fails with [`Error::Interrupted`].
#[derive(derive_more::Debug)]
pub struct Connection {
    #[debug(skip)]
    pub(crate) frames: FrameReader<ReadHalf>,
    #[debug(skip)]
    pub(crate) outbox: Outbox<WriteHalf>,
    pub(crate) facts: Facts,
    turn: Turn,
}

impl Connection {
    /// Connects, starts TLS as `sslmode` says, logs in and sets the session's parameters. Each endpoint has
    /// [`Dsn::connect_timeout`] for all of that. Endpoints are tried in the order of [`Dsn::endpoints`], until one is
    /// reached, is ready and is of the wanted kind.
    ///
    /// # Errors
    /// Any of [`Error`]'s connection, TLS and login variants. After several attempts [`Error::Tried`] has the error of
    /// each.
    pub async fn connect(dsn: &Dsn, kind: Kind, session: &Session) -> Result<Self, Error> {
        login::connect(dsn, kind, session).await
    }

    pub(crate) fn resume(frames: FrameReader<ReadHalf>, outbox: Outbox<WriteHalf>, facts: Facts) -> Self {
        Connection {
            frames,
            outbox,
            facts,
            turn: Turn::Ours,
        }
    }

    /// The server's version.
    #[must_use]
    pub fn server_version(&self) -> ServerVersion {
        self.facts.version
    }

    /// The server process of this session, as in `pg_stat_activity` and `active_pid` of `pg_replication_slots`.
    #[must_use]
    pub fn backend_pid(&self) -> i32 {
        self.facts.backend_pid
    }

    /// Sends one command and reads all it returns. A `replication=database` session also takes any SQL.
    ///
    /// # Errors
    /// [`Error::Server`] leaves the session usable, unless [`ServerError::is_fatal`]; [`Error::TooLong`] when the
    /// results exceed 64 MiB.
    pub async fn query(&mut self, sql: &str) -> Result<Vec<ResultSet>, Error> {
        self.send(sql).await?;
        let mut collector = Collector::default();
        loop {
            let frame = self.frames.next("run a command").await?;
            match collector.take(&frame)? {
                Step::More => {}
                Step::CopyBoth => return Err(frame.unexpected("run a command")),
                Step::Failed(error) if error.is_fatal() => return Err(Error::Server(Box::new(error))),
                Step::Failed(error) => {
                    self.ready().await?;
                    return Err(Error::Server(Box::new(error)));
                }
                Step::Ready => {
                    self.turn = Turn::Ours;
                    return Ok(collector.finish());
                }
            }
        }
    }

    /// The rows of the last statement in `sql` that returns rows, as text.
    ///
    /// # Errors
    /// As [`Connection::query`]; [`Error::Result`] when a value is not UTF-8.
    pub async fn rows(&mut self, sql: &str) -> Result<Vec<Vec<Option<String>>>, Error> {
        match self.query(sql).await?.pop() {
            Some(result) => result.into_text(),
            None => Ok(Vec::new()),
        }
    }

    /// Announces the end of the session, so that the server does not log a lost connection.
    ///
    /// # Errors
    /// [`Error::Io`] or [`Error::Closed`] when the server has closed the connection first.
    pub async fn close(mut self) -> Result<(), Error> {
        self.outbox.push(|out| {
            frontend::terminate(out);
            Ok(())
        })?;
        self.outbox.flush("close the session").await
    }

    /// Sends a command; its result is the next thing to read.
    pub(crate) async fn send(&mut self, command: &str) -> Result<(), Error> {
        if self.turn == Turn::Servers {
            return Err(Error::Interrupted);
        }
        self.outbox.push(|out| frontend::query(command, out))?;
        self.turn = Turn::Servers;
        self.outbox.flush("send a command").await
    }

    /// Skips what follows an error, up to `ReadyForQuery`.
    async fn ready(&mut self) -> Result<(), Error> {
        let mut rest = Collector::default();
        loop {
            let frame = self.frames.next("recover from an error").await?;
            if let Step::Ready = rest.take(&frame)? {
                self.turn = Turn::Ours;
                return Ok(());
            }
        }
    }
}

/// Logs a notice's severity and code, for the operator. The notice's text can quote values, so it is not logged.
pub(crate) fn note(frame: &Frame) -> Result<(), Error> {
    let notice = ServerError::read(&mut frame.cursor())?;
    tracing::debug!(severity = %notice.severity, code = %notice.code, "the server sent a notice");
    Ok(())
}

#[cfg(test)]
mod tests;
