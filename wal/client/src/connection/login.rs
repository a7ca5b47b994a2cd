use std::io;

use postgres_protocol::message::frontend;

use super::standing::Standing;
use super::{Connection, Facts, Kind, ServerVersion, Session, note};
use crate::auth::{Login, Progress};
use crate::dsn::{Dsn, Endpoint};
use crate::error::Error;
use crate::server_error::ServerError;
use crate::socket::{self, Link, ReadHalf, WriteHalf};
use crate::tls::Way;
use crate::wire::{FrameReader, Outbox};

const LOG_IN: &str = "log in";

/// SQLSTATE `cannot_connect_now`: the server starts up, shuts down, or is a standby that takes no sessions.
const CANNOT_CONNECT_NOW: &str = "57P03";

/// The name of the password file's database column for a session without a database (libpq's `dbname=replication`).
const PHYSICAL_DATABASE: &str = "replication";

/// Tries one endpoint after the other, as libpq does. It goes on to the next one when a server cannot be reached, is
/// not ready, or is not of the kind that `target_session_attrs` wants. If a server refuses the login, no other one is
/// tried.
pub(super) async fn connect(dsn: &Dsn, kind: Kind, session: &Session) -> Result<Connection, Error> {
    let mut tried = Vec::new();
    for endpoint in &dsn.endpoints() {
        let limit = dsn.connect_timeout();
        let timeout = || Error::ConnectTimeout {
            address: endpoint.to_string(),
            after: limit,
        };
        let attempt = tokio::time::timeout(limit, at(dsn, endpoint, kind, session)).await;
        match attempt.unwrap_or_else(|_| Err(timeout())) {
            Ok(connection) => return Ok(connection),
            Err(error) if leaves_others(&error) => tried.push(error),
            Err(error) => return Err(error),
        }
    }
    Err(all(tried))
}

/// Whether the next endpoint is tried after this error.
fn leaves_others(error: &Error) -> bool {
    if let Error::Tried { tried } = error {
        return tried.last().is_some_and(leaves_others);
    }
    let is_starting = matches!(error, Error::Login { server, .. } if server.code == CANNOT_CONNECT_NOW);
    is_starting
        || matches!(
            error,
            Error::Resolve { .. }
                | Error::Refused { .. }
                | Error::Unreachable { .. }
                | Error::ConnectTimeout { .. }
                | Error::Target { .. }
        )
}

fn all(mut tried: Vec<Error>) -> Error {
    match tried.pop() {
        Some(only) if tried.is_empty() => only,
        last => Error::Tried {
            tried: tried.into_iter().chain(last).collect(),
        },
    }
}

/// Why an attempt failed.
enum Failure {
    /// Another attempt may succeed: with TLS if this one was without it, or without TLS if this one used it.
    OfThisWay(Error),
    Of(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Failure::Of(error)
    }
}

/// Tries one endpoint with and without TLS, in the order that `sslmode` gives.
async fn at(dsn: &Dsn, endpoint: &Endpoint, kind: Kind, session: &Session) -> Result<Connection, Error> {
    let ways = match endpoint {
        Endpoint::Unix { .. } => &[Way::Plain],
        Endpoint::Tcp { .. } => dsn.ssl_mode().ways(),
    };
    let mut tried = Vec::new();
    for way in ways {
        match attempt(dsn, endpoint, *way, kind, session).await {
            Ok(connection) => return Ok(connection),
            Err(Failure::OfThisWay(error)) => tried.push(error),
            Err(Failure::Of(error)) => {
                tried.push(error);
                break;
            }
        }
    }
    Err(all(tried))
}

async fn attempt(
    dsn: &Dsn,
    endpoint: &Endpoint,
    way: Way,
    kind: Kind,
    session: &Session,
) -> Result<Connection, Failure> {
    let socket = socket::connect(dsn, endpoint, way).await.map_err(|error| {
        if error.is_of_tls() {
            Failure::OfThisWay(error)
        } else {
            Failure::Of(error)
        }
    })?;
    // If the server offered no TLS, this session is already one without it: there is no need to try that again.
    let (end_point, is_this_way) = match socket.link {
        Link::Plain => (None, way == Way::Plain),
        Link::Encrypted { end_point } => (end_point, true),
    };
    let dropped = |error| dropped(error, endpoint);
    let mut frames = FrameReader::new(socket.reader);
    let mut outbox = Outbox::new(socket.writer);
    let parameters = session.startup(dsn, kind);
    let pairs = parameters.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    outbox.push(|out| frontend::startup_message(pairs, out))?;
    outbox.flush(LOG_IN).await.map_err(dropped)?;
    let database = match kind {
        Kind::Logical | Kind::Ordinary => dsn.database(),
        Kind::Physical => PHYSICAL_DATABASE,
    };
    let mut login = Login::new(dsn, endpoint, database, end_point);
    let entered = authenticate(dsn, endpoint, &mut login, &mut frames, &mut outbox).await;
    entered.map_err(|error| {
        if matches!(error, Error::Auth { .. }) && is_this_way && login.is_open() {
            Failure::OfThisWay(error)
        } else {
            Failure::Of(dropped(error))
        }
    })?;
    let (facts, found) = start(dsn, endpoint, &mut frames).await.map_err(dropped)?;
    frames.login_done();
    let mut connection = Connection::resume(frames, outbox, facts);
    if let Err(found) = found.fits(dsn.target_session()) {
        // The session is closed in order. If that fails, it does not matter.
        drop(connection.close().await);
        let address = endpoint.to_string();
        return Err(Failure::Of(Error::Target { address, found }));
    }
    if let Some(statement) = session.after_login(kind, facts.version) {
        connection.query(statement).await.map_err(dropped)?;
    }
    tracing::debug!(%endpoint, version = %facts.version, pid = facts.backend_pid, "a replication session is ready");
    Ok(connection)
}

/// Turns a lost connection into [`Error::Dropped`], which says that the server had been reached.
fn dropped(error: Error, endpoint: &Endpoint) -> Error {
    let of = |during, source| Error::Dropped {
        address: endpoint.to_string(),
        during,
        source,
    };
    if let Error::Closed { during } = error {
        of(during, io::ErrorKind::UnexpectedEof.into())
    } else if let Error::Io { during, source } = error {
        of(during, source)
    } else {
        error
    }
}

/// Logs in, up to `AuthenticationOk`.
async fn authenticate(
    dsn: &Dsn,
    endpoint: &Endpoint,
    login: &mut Login<'_>,
    frames: &mut FrameReader<ReadHalf>,
    outbox: &mut Outbox<WriteHalf>,
) -> Result<(), Error> {
    loop {
        let frame = frames.next(LOG_IN).await?;
        match frame.tag {
            b'R' => {
                let progress = login.answer(&frame, outbox)?;
                outbox.flush(LOG_IN).await?;
                if progress == Progress::Accepted {
                    return Ok(());
                }
            }
            b'N' => note(&frame)?,
            b'E' => return Err(ServerError::read(&mut frame.cursor())?.into_login(endpoint, dsn.user())),
            _ => return Err(frame.unexpected(LOG_IN)),
        }
    }
}

/// Reads what the server sends between `AuthenticationOk` and the first `ReadyForQuery`.
async fn start(dsn: &Dsn, endpoint: &Endpoint, frames: &mut FrameReader<ReadHalf>) -> Result<(Facts, Standing), Error> {
    let mut standing = Standing::default();
    let mut version = None;
    let mut backend_pid = 0;
    loop {
        let frame = frames.next(LOG_IN).await?;
        let mut cursor = frame.cursor();
        match frame.tag {
            b'S' => {
                let name = cursor.cstr("a parameter's name")?;
                let value = cursor.cstr("a parameter's value")?;
                cursor.end()?;
                match name {
                    b"server_version" => version = Some(ServerVersion::read(&String::from_utf8_lossy(value))?),
                    b"in_hot_standby" => standing.is_standby = value == b"on",
                    b"default_transaction_read_only" => standing.is_read_only = value == b"on",
                    _ => {}
                }
            }
            // The secret key behind the pid is for cancel requests, which this client does not send.
            b'K' => backend_pid = cursor.i32("a process id")?,
            b'N' => note(&frame)?,
            b'E' => return Err(ServerError::read(&mut cursor)?.into_login(endpoint, dsn.user())),
            b'Z' => {
                let missing = Error::Result {
                    command: "the login",
                    expected: "the parameter server_version",
                };
                let facts = Facts {
                    version: version.ok_or(missing)?,
                    backend_pid,
                };
                return Ok((facts, standing));
            }
            _ => return Err(frame.unexpected(LOG_IN)),
        }
    }
}
