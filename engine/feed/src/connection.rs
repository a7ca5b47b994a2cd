//! A replication connection. Its login and its SQL go to the server, as those of any session. Its commands are answered here.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_identity::CellName;
use synapse_shard_feed::{Command, Snapshot};
use synapse_shard_relay::wire::{FromClient, FromServer, HEADER, Message, put, text};
use synapse_wal_client::Duplex;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf, split};
use tokio::time::sleep;
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::frames::Frames;
use crate::registry::{Claim, Registry};
use crate::snapshot::{self, Exported};
use crate::store::Store;
use crate::stream;

/// The longest message of a consumer, and that of a server.
const BYTES_MAX: (usize, usize) = (1 << 20, 1 << 30);
/// Answers are passed on in pieces of about this size.
const PIECE_BYTES: usize = 64 << 10;
/// How often `DROP_REPLICATION_SLOT … WAIT` tries.
const WAIT_INTERVAL: Duration = Duration::from_millis(100);
const RIGHTS: &str = "SELECT synapse.may_read_feeds($1), current_setting('client_encoding')";
const PRESET: &str = "use a role of `synapsectl role create --preset feed`, or one with REPLICATION";

/// One side of the connection.
pub(crate) struct Side {
    pub(crate) from: Frames<ReadHalf<Box<dyn Duplex>>>,
    pub(crate) to: WriteHalf<Box<dyn Duplex>>,
}

struct Connection<'a> {
    registry: &'a Arc<Registry>,
    client: Side,
    server: Side,
    role: String,
    database: String,
    /// The session's settings, as the server has reported them.
    settings: BTreeMap<String, String>,
    /// That of the journal.
    encoding: String,
    /// As the last `ReadyForQuery` of the server had it.
    status: u8,
    temporaries: Vec<Claim>,
    exported: Option<Exported>,
}

/// `client` is an endpoint, which signs in for its client.
pub(crate) async fn run(
    registry: &Arc<Registry>,
    mut client: Box<dyn Duplex>,
    mut server: Box<dyn Duplex>,
) -> Result<(), Error> {
    let length = client.read_u32().await?;
    let mut startup = vec![0; (length as usize).clamp(8, BYTES_MAX.0) - 4];
    client.read_exact(&mut startup).await?;
    server
        .write_all(&[&length.to_be_bytes()[..], &startup].concat())
        .await?;
    let words = Vec::from_iter(startup[4..].split(|byte| *byte == 0));
    let parameter = |name: &[u8]| {
        let pair = words.as_chunks::<2>().0.iter().rfind(|pair| pair[0] == name);
        pair.map_or_else(String::new, |pair| String::from_utf8_lossy(pair[1]).into_owned())
    };
    let mut connection = Connection {
        registry,
        client: Side::of(client, BYTES_MAX.0),
        server: Side::of(server, BYTES_MAX.1),
        role: parameter(b"user"),
        database: parameter(b"database"),
        settings: BTreeMap::new(),
        encoding: String::new(),
        status: b'I',
        temporaries: Vec::new(),
        exported: None,
    };
    connection.server.to.flush().await?;
    connection.relay().await?;
    if let Err(error) = connection.admit().await {
        let problem = error
            .problem()
            .detail(error.to_string().split_once("; ").unwrap_or_default().1);
        return Ok(connection
            .client
            .say(FromServer::Error, &[&problem.body("FATAL")])
            .await?);
    }
    connection.converse().await
}

impl Side {
    fn of(socket: Box<dyn Duplex>, bytes_max: usize) -> Self {
        let (from, to) = split(socket);
        let from = Frames::new(from, bytes_max);
        Side { from, to }
    }

    async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.to.write_all(bytes).await?;
        self.to.flush().await
    }

    pub(crate) async fn say(&mut self, kind: impl Into<u8>, parts: &[&[u8]]) -> io::Result<()> {
        let mut message = Vec::new();
        put(&mut message, kind, parts);
        self.write(&message).await
    }
}

impl Connection<'_> {
    async fn admit(&mut self) -> Result<(), Error> {
        let store = Store::open(&self.registry.node).await?;
        let row = store.0.query_typed_one(RIGHTS, &[(&self.role, Type::TEXT)]).await?;
        self.encoding = row.try_get(1)?;
        let denied = || Error::Denied(format!("feeds, to role \"{}\"", self.role), PRESET);
        row.try_get::<_, bool>(0)?.then_some(()).ok_or_else(denied)
    }

    async fn converse(&mut self) -> Result<(), Error> {
        loop {
            self.client.say(FromServer::ReadyForQuery, &[&[self.status]]).await?;
            let (kind, message) = loop {
                // These may follow the error that has ended a stream.
                let next = self.client.from.next().await?;
                if ![FromClient::CopyData, FromClient::CopyDone, FromClient::CopyFail].contains(&next.0) {
                    break next;
                }
            };
            let exported = self.exported.take();
            let query = String::from_utf8_lossy(text(&message[HEADER..]).0);
            let done = match (kind == FromClient::Query).then(|| Command::parse(&query)) {
                Some(Some(command)) => self.obey(command.map_err(Error::Command)).await,
                Some(None) => {
                    self.server.write(&message).await?;
                    self.relay().await.map_err(Error::Io)
                }
                None if kind == FromClient::Terminate => return Ok(()),
                None => {
                    let error = Error::unsupported("the extended query protocol", "use simple queries");
                    return Ok(self
                        .client
                        .say(FromServer::Error, &[&error.problem().body("FATAL")])
                        .await?);
                }
            };
            drop(exported);
            match done {
                Ok(()) => {}
                Err(Error::Io(error)) => return Err(error.into()),
                Err(error) => {
                    tracing::info!(role = self.role, %error, "a replication command has failed");
                    self.client
                        .say(FromServer::Error, &[&error.problem().body("ERROR")])
                        .await?;
                }
            }
        }
    }

    /// Passes on what the server says, up to its `ReadyForQuery`.
    async fn relay(&mut self) -> io::Result<()> {
        let mut piece = Vec::new();
        loop {
            if piece.len() > PIECE_BYTES || !self.server.from.has_next() {
                self.client.write(&std::mem::take(&mut piece)).await?;
            }
            let (kind, message) = self.server.from.next::<FromServer>().await?;
            match (kind, &message[HEADER..]) {
                (FromServer::ReadyForQuery, [status]) => {
                    self.status = *status;
                    return self.client.write(&piece).await;
                }
                (FromServer::CopyIn, _) => {
                    let why = b"a replication connection takes no rows\0";
                    self.server.say(FromClient::CopyFail, &[why]).await?;
                    continue;
                }
                // The two challenges of SCRAM.
                (FromServer::Authentication, [0, 0, 0, 10 | 11, ..]) => {
                    self.client.write(&message).await?;
                    let (_, answer) = self.client.from.next::<u8>().await?;
                    self.server.write(&answer).await?;
                    continue;
                }
                (FromServer::ParameterStatus, body) => {
                    let [name, value] = [body, text(body).1].map(|it| String::from_utf8_lossy(text(it).0).into_owned());
                    self.settings.insert(name, value);
                }
                _ => {}
            }
            piece.extend_from_slice(&message);
        }
    }

    async fn obey(&mut self, command: Result<Command, Error>) -> Result<(), Error> {
        let registry = self.registry;
        let tag = match command? {
            Command::Identify => {
                let cluster = registry.node.shared.state().cluster.clone();
                let system = cluster
                    .bytes()
                    .fold(1_u64, |sum, it| sum.wrapping_mul(31) ^ u64::from(it))
                    >> 1;
                let (head, database) = (*registry.order.head.borrow(), self.database.clone());
                let values = [system.to_string(), "1".to_owned(), head.to_string(), database];
                self.row(["systemid", "timeline", "xlogpos", "dbname"], values.map(Some))
                    .await?;
                "IDENTIFY_SYSTEM"
            }
            Command::Create {
                name,
                is_temporary,
                snapshot,
            } => {
                self.create(name.as_str(), is_temporary, snapshot).await?;
                "CREATE_REPLICATION_SLOT"
            }
            Command::Drop { name, waits } => {
                self.temporaries.retain(|it| it.name != name.as_str());
                loop {
                    match registry.remove(name.as_str()).await {
                        Err(Error::Active(_)) if waits => sleep(WAIT_INTERVAL).await,
                        dropped => break dropped.map(|()| "DROP_REPLICATION_SLOT")?,
                    }
                }
            }
            Command::Start(start) => {
                self.require_styles()?;
                stream::run(registry, &mut self.client, &self.role, start).await?;
                self.client.say(FromServer::CommandComplete, &[b"COPY 0\0"]).await?;
                "START_REPLICATION"
            }
        };
        Ok(self
            .client
            .say(FromServer::CommandComplete, &[tag.as_bytes(), b"\0"])
            .await?)
    }

    /// The journal has values as texts. Time zones and the form of `bytea` show in these, and the other styles do not.
    fn require_styles(&self) -> Result<(), Error> {
        for (name, value) in &self.settings {
            let hint = match name.as_str() {
                // A client in SQL_ASCII asks for no conversion, and a database in it has none.
                "client_encoding"
                    if *value != self.encoding && value != "SQL_ASCII" && self.encoding != "SQL_ASCII" =>
                {
                    "set client_encoding to UTF8"
                }
                "DateStyle" if !value.starts_with("ISO") => "set DateStyle to ISO, for the connection or its role",
                "IntervalStyle" if value != "postgres" => {
                    "set IntervalStyle to postgres, for the connection or its role"
                }
                _ => continue,
            };
            return Err(Error::unsupported(format!("the {name} {value}"), hint));
        }
        Ok(())
    }

    async fn create(&mut self, name: &str, is_temporary: bool, wanted: Snapshot) -> Result<(), Error> {
        let registry = self.registry;
        if wanted != Snapshot::Nothing && registry.node.cells() != [CellName::MAIN] {
            *registry.refused_snapshot.lock().expect(UNPOISONED) = Some(Instant::now());
            let hint = "run `synapsectl feed create` before the consumer reads the tables, or subscribe with copy_data = false";
            return Err(Error::unsupported("a snapshot of several cells", hint));
        } else if wanted == Snapshot::Use && self.status != b'T' {
            let hint = "begin a transaction with REPEATABLE READ first";
            return Err(Error::unsupported("using a snapshot outside of a transaction", hint));
        }
        let (claim, mut position) = registry.create(name, is_temporary).await?;
        if wanted != Snapshot::Nothing {
            match self.take_snapshot(wanted, position).await {
                Ok(exported) => position = self.exported.insert(exported).position,
                Err(error) => {
                    drop(claim);
                    return registry.remove(name).await.and(Err(error));
                }
            }
            claim.confirm(position);
            registry.store_positions().await?;
        }
        self.temporaries.extend(is_temporary.then_some(claim));
        let exported = self.exported.as_ref().filter(|_| wanted == Snapshot::Export);
        let (position, snapshot) = (Some(position.to_string()), exported.map(|it| it.name.clone()));
        let values = [Some(name.to_owned()), position, snapshot, Some("pgoutput".to_owned())];
        Ok(self
            .row(
                ["slot_name", "consistent_point", "snapshot_name", "output_plugin"],
                values,
            )
            .await?)
    }

    async fn take_snapshot(&mut self, wanted: Snapshot, start: synapse_wal_types::Lsn) -> Result<Exported, Error> {
        let exported = snapshot::export(self.registry, start).await?;
        if wanted == Snapshot::Use {
            let set = format!("SET TRANSACTION SNAPSHOT '{}'\0", exported.name);
            self.server.say(FromClient::Query, &[set.as_bytes()]).await?;
            let mut refusal = None;
            loop {
                let (tag, message) = self.server.from.next::<FromServer>().await?;
                let body = &message[HEADER..];
                if tag == FromServer::Error {
                    refusal = Some(synapse_shard_relay::Problem::of(Message { tag, body }).message);
                } else if let (FromServer::ReadyForQuery, [status]) = (tag, body) {
                    self.status = *status;
                    break;
                }
            }
            if let Some(why) = refusal {
                return Err(synapse_engine_context::error::Error::Refused(why).into());
            }
        }
        Ok(exported)
    }

    /// One row of texts.
    async fn row(&mut self, names: [&str; 4], values: [Option<String>; 4]) -> io::Result<()> {
        /// No table, the type `text`, no size, no modifier, the format of text.
        const TEXT: &[u8] = b"\0\0\0\0\0\0\0\0\0\0\x19\xff\xff\xff\xff\xff\xff\0\0";
        let names = names.map(|name| [name.as_bytes(), TEXT].concat());
        let values = values.map(|value| {
            let length = value.as_ref().and_then(|it| i32::try_from(it.len()).ok());
            [
                &length.unwrap_or(-1).to_be_bytes(),
                value.unwrap_or_default().as_bytes(),
            ]
            .concat()
        });
        self.client
            .say(FromServer::RowDescription, &[&[0, 4], &names.concat()])
            .await?;
        self.client.say(FromServer::DataRow, &[&[0, 4], &values.concat()]).await
    }
}
