//! One connection to a server.

use std::io;
use std::pin::Pin;
use std::task::{Context, Waker};
use std::time::Duration;

use synapse_shard_coordinator::LastLook;
use synapse_shard_relay::wire::{FromClient, FromServer, HEADER, Response, header, put};
use synapse_shard_relay::{Backend, Problem, Settings};
use synapse_wal_client::Duplex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadBuf};
use tokio::time::Instant;

use crate::pool::scram::{Key, MECHANISM, Proving};

/// What a cancel request has in place of the protocol's version.
pub(crate) const CANCEL_REQUEST: u32 = 80_877_102;
/// The longest message outside of a relayed session.
const MESSAGE_BYTES_MAX: usize = 64 << 10;
/// A server process only grows, so it is replaced after this time.
const LIFE_MAX: Duration = Duration::from_secs(3600);

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The other side has gone, or does not speak the protocol.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The login was refused.
    #[error("{}", .0.message)]
    Refused(Problem),
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        Error::Refused(problem)
    }
}

/// A connection that has signed in.
pub(crate) struct Server {
    /// The connection's socket.
    pub(crate) socket: Box<dyn Duplex>,
    /// What it has.
    pub(crate) backend: Backend,
    pub(crate) last_look: LastLook,
    /// The parameters of its startup message. `RESET` goes back to them.
    pub(crate) startup: Settings,
    /// `None` without a [`Cap`](crate::pool::Cap).
    pub(crate) slot: Option<crate::pool::Slot>,
    pub(crate) retires: Instant,
    /// The body of `BackendKeyData`.
    key: Vec<u8>,
    pid: u32,
}

impl Server {
    /// Signs in.
    ///
    /// # Errors
    /// [`Error::Refused`] also when the server asks for anything but SCRAM.
    pub(crate) async fn sign_in(
        socket: Box<dyn Duplex>,
        startup: Settings,
        key: Option<Key>,
    ) -> Result<Box<Self>, Error> {
        let mut server = Box::new(Server {
            socket,
            backend: Backend::opened(),
            last_look: LastLook::default(),
            startup,
            slot: None,
            retires: Instant::now() + LIFE_MAX,
            key: Vec::new(),
            pid: 0,
        });
        let pairs = server
            .startup
            .iter()
            .flat_map(|(name, value)| [name.as_bytes(), b"\0", value, b"\0"].concat());
        let message = untagged(&[&[0, 3, 0, 0], &pairs.collect::<Vec<u8>>(), b"\0"]);
        write_all(&mut server.socket, &message).await?;
        loop {
            let (tag, body) = server.next().await?;
            match (tag, &body[..], &key) {
                (FromServer::Authentication, [0, 0, 0, 0], _) | (FromServer::Notice, ..) => {}
                (FromServer::Authentication, [0, 0, 0, 10, ..], Some(key)) => server.prove(key).await?,
                (FromServer::ParameterStatus, ..) => server.backend.reported.hear(&body),
                (FromServer::BackendKeyData, ..) => {
                    (server.pid, server.key) = (body.first_chunk().map_or(0, |pid| u32::from_be_bytes(*pid)), body)
                }
                (FromServer::ReadyForQuery, ..) => return Ok(server),
                _ => {
                    return Err(Problem::new(
                        "28000",
                        "the server asks the endpoint for a kind of login that it cannot give",
                    )
                    .into());
                }
            }
        }
    }

    /// Whether a query finds a row. It is for a connection that no client has used yet.
    pub(crate) async fn finds(&mut self, sql: &str) -> Result<bool, Error> {
        write_message(&mut self.socket, FromClient::Query, &[sql.as_bytes(), b"\0"]).await?;
        let mut is_found = false;
        loop {
            let (tag, _) = self.next().await?;
            is_found |= tag == FromServer::DataRow;
            if tag == FromServer::ReadyForQuery {
                return Ok(is_found);
            }
        }
    }

    async fn next(&mut self) -> Result<(FromServer, Vec<u8>), Error> {
        match read_message(&mut self.socket).await? {
            (tag @ FromServer::Error, body) => Err(Problem::of(Response { tag, body: &body }).into()),
            message => Ok(message),
        }
    }

    async fn prove(&mut self, key: &Key) -> Result<(), Error> {
        let mut say = async |parts: &[&[u8]]| {
            write_message(&mut self.socket, FromClient::Password, parts).await?;
            Ok::<_, Error>(String::from_utf8_lossy(self.next().await?.1.get(4..).unwrap_or_default()).into_owned())
        };
        let unproven = || Problem::new("28000", "the server has not proven that it has the role's secret");
        let proving = Proving::new();
        let length = u32::try_from(proving.first.len())
            .map_err(io::Error::other)?
            .to_be_bytes();
        let challenge = say(&[MECHANISM.as_bytes(), b"\0", &length, proving.first.as_bytes()]).await?;
        let (proof, expected) = proving.answer(key, &challenge).ok_or_else(unproven)?;
        if say(&[proof.as_bytes()]).await? == expected {
            Ok(())
        } else {
            Err(unproven().into())
        }
    }

    /// The id of its process.
    #[must_use]
    pub(crate) fn pid(&self) -> u32 {
        self.pid
    }

    /// What cancels its statement, on another connection.
    #[must_use]
    pub(crate) fn cancel_request(&self) -> Vec<u8> {
        untagged(&[&CANCEL_REQUEST.to_be_bytes(), &self.key])
    }

    /// An idle server speaks only to say goodbye. The runtime knows whether it has, so this needs no system call.
    pub(crate) fn is_quiet(&mut self) -> bool {
        Pin::new(&mut self.socket)
            .poll_read(&mut Context::from_waker(Waker::noop()), &mut ReadBuf::new(&mut [0]))
            .is_pending()
    }
}

fn untagged(parts: &[&[u8]]) -> Vec<u8> {
    let mut message = Vec::new();
    put(&mut message, 0_u8, parts);
    message.split_off(1)
}

/// Reads the tag and the body of one short message, and not a byte more.
///
/// # Errors
/// When the connection ends, or the message is above 64 kB.
pub(crate) async fn read_message<K: From<u8>>(socket: &mut Box<dyn Duplex>) -> io::Result<(K, Vec<u8>)> {
    let mut head = [0; HEADER];
    socket.read_exact(&mut head).await?;
    let fits = header(&head).filter(|(_, size)| (HEADER..MESSAGE_BYTES_MAX).contains(size));
    let (tag, size) = fits.ok_or_else(|| io::Error::other("invalid message length"))?;
    let mut body = vec![0; size - HEADER];
    socket.read_exact(&mut body).await?;
    Ok((tag, body))
}

/// Sends one message.
pub(crate) async fn write_message(socket: &mut Box<dyn Duplex>, tag: impl Into<u8>, parts: &[&[u8]]) -> io::Result<()> {
    let mut message = Vec::new();
    put(&mut message, tag, parts);
    write_all(socket, &message).await
}

/// Writes and flushes.
///
/// # Errors
/// When the connection ends.
pub(crate) async fn write_all(socket: &mut Box<dyn Duplex>, bytes: &[u8]) -> io::Result<()> {
    socket.write_all(bytes).await?;
    socket.flush().await
}
