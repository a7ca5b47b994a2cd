//! A client's first packets: TLS, a cancel request, or who it is.

use std::io;

use synapse_engine_identity::CellName;
use synapse_engine_transport::cert::common_name;
use synapse_shard_control::Channel;
use synapse_shard_relay::wire::{FromServer, put, text};
use synapse_shard_relay::{Pooling, Problem, Settings};
use synapse_shard_socket::Socket;
use synapse_wal_client::Duplex;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use crate::pool::{CANCEL_REQUEST, write_all};
use crate::tls::Tls;
use crate::{Endpoint, lock};

const SSL_REQUEST: u32 = 80_877_103;
const GSS_REQUEST: u32 = 80_877_104;
/// The first byte of a TLS handshake, with `sslnegotiation=direct`.
const HANDSHAKE: u8 = 0x16;
/// `MAX_STARTUP_PACKET_LENGTH`
const PACKET_BYTES_MAX: u32 = 10_000;
/// These take effect only while a server connection starts. So does a role that `RESET ROLE` in any code goes back to.
const AT_START: [&str; 9] = [
    "role",
    "local_preload_libraries",
    "session_preload_libraries",
    "log_connections",
    "log_disconnections",
    "ignore_system_indexes",
    "post_auth_delay",
    "jit_debugging_support",
    "jit_profiling_support",
];

/// A client that has sent its startup message.
pub(crate) struct Arrival {
    pub(crate) socket: Box<dyn Duplex>,
    /// `None` in clear text.
    pub(crate) tls: Option<Tls>,
    pub(crate) channel: Channel,
}

#[derive(Debug, Default)]
pub(crate) struct Startup {
    pub(crate) role: String,
    pub(crate) database: String,
    pub(crate) pooling: Option<Pooling>,
    /// The cell that gets all its statements, without a route.
    pub(crate) cell: Option<CellName>,
    /// Whether it wants a change feed.
    pub(crate) replicates: bool,
    pub(crate) settings: Settings,
    /// What only a startup message can say. The client shares server connections only with those that have the same.
    pub(crate) at_start: Settings,
    /// `NegotiateProtocolVersion`, if the client has asked for more than 3.0.
    pub(crate) negotiation: Vec<u8>,
}

/// Nothing is read ahead, so no clear text can slip into the encrypted session (CVE-2021-23214). `None` after a cancel request.
pub(crate) async fn arrive(
    endpoint: &Endpoint,
    socket: TcpStream,
) -> io::Result<Option<(Arrival, Result<Startup, Problem>)>> {
    let (mut offered, mut tls, mut first) = (lock(&endpoint.tls).clone(), None, [0]);
    socket.peek(&mut first).await?;
    let mut channel = Channel::Clear;
    let (mut socket, mut shakes_hands): (Box<dyn Duplex>, _) =
        (Box::new(Socket::of_tcp(socket)?), first == [HANDSHAKE]);
    loop {
        if let Some(offered) = offered.take_if(|_| shakes_hands) {
            let stream = offered.acceptor.accept(socket).await?;
            let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
            channel = shown.map_or(Channel::Encrypted, |own| Channel::Certified(common_name(own)));
            (socket, tls) = (Box::new(stream) as _, Some(offered));
        }
        let length = Some(socket.read_u32().await?).filter(|length| (8..=PACKET_BYTES_MAX).contains(length));
        let mut body =
            vec![0; length.ok_or_else(|| io::Error::other("invalid length of startup packet"))? as usize - 8];
        let code = socket.read_u32().await?;
        socket.read_exact(&mut body).await?;
        shakes_hands = code == SSL_REQUEST && offered.is_some();
        match (code, body.as_chunks().0) {
            (SSL_REQUEST | GSS_REQUEST, _) => write_all(&mut socket, if shakes_hands { b"S" } else { b"N" }).await?,
            (CANCEL_REQUEST, [pid, secret]) => {
                endpoint
                    .cancel(u32::from_be_bytes(*pid), u32::from_be_bytes(*secret))
                    .await;
                return tokio::io::AsyncWriteExt::shutdown(&mut socket).await.map(|()| None);
            }
            _ => {
                let arrival = Arrival { socket, tls, channel };
                return Ok(Some((arrival, Startup::parse(code, &body))));
            }
        }
    }
}

impl Startup {
    /// A replication connection is for the cluster's database, and for all its cells.
    pub(crate) fn require_feed_of(&self, database: &str) -> Result<(), Problem> {
        if self.replicates && (self.database != database || self.cell.is_some_and(|it| !it.is_main())) {
            let what = format!("only the whole database \"{database}\" has change feeds");
            return Err(
                Problem::new("0A000", what).hint("Name that database and no cell, or connect to a server directly.")
            );
        }
        Ok(())
    }

    fn parse(version: u32, mut body: &[u8]) -> Result<Self, Problem> {
        if version >> 16 != 3 {
            return Err(Problem::new(
                "0A000",
                "unsupported frontend protocol: the endpoint speaks 3.0",
            ));
        }
        let (mut startup, mut options, mut unknown) = (Startup::default(), &[][..], (0_u32, Vec::new()));
        while let (name @ [_, ..], rest) = text(body) {
            let value;
            (value, body) = text(rest);
            match name {
                b"user" => startup.role = String::from_utf8_lossy(value).into_owned(),
                b"database" => startup.database = String::from_utf8_lossy(value).into_owned(),
                b"options" => options = value,
                [b'_', b'p', b'q', b'_', b'.', ..] => unknown = (unknown.0 + 1, [&unknown.1, name, b"\0"].concat()),
                _ => startup
                    .settings
                    .set(&String::from_utf8_lossy(name).to_lowercase(), value),
            }
        }
        startup.take_options(options)?;
        startup.replicates = match startup.settings.take("replication").as_deref() {
            None | Some(b"false" | b"off" | b"no" | b"0") => false,
            Some(b"database") => true,
            Some(_) => {
                return Err(
                    Problem::new("0A000", "the endpoint takes no physical replication connections")
                        .hint("Connect to a server directly, or with replication=database for a change feed."),
                );
            }
        };
        startup.pooling = match startup.settings.take("synapse.pool").as_deref() {
            None => None,
            Some(b"session") => Some(Pooling::Session),
            Some(b"transaction") => Some(Pooling::Transaction),
            Some(b"statement") => Some(Pooling::Statement),
            Some(_) => {
                return Err(Problem::new(
                    "22023",
                    "synapse.pool: expected session, transaction or statement",
                ));
            }
        };
        let cell = startup.settings.take("synapse.cell");
        let cell = cell.map(|name| String::from_utf8_lossy(&name).parse()).transpose();
        startup.cell = cell.map_err(|error| Problem::new("22023", format!("synapse.cell: {error}")))?;
        for (name, value) in startup.settings.clone().iter() {
            if AT_START.contains(&name) || str::from_utf8(value).is_err() {
                startup.settings.take(name);
                startup.at_start.set(name, value);
            }
        }
        if startup.database.is_empty() {
            startup.database.clone_from(&startup.role);
        }
        if version & 0xffff > 0 || unknown.0 > 0 {
            put(
                &mut startup.negotiation,
                FromServer::NegotiateVersion,
                &[&[0, 3, 0, 0], &unknown.0.to_be_bytes(), &unknown.1],
            );
        }
        Ok(startup)
    }

    /// A parameter of the message itself goes before an option. Switches like `-e` are left to the server.
    fn take_options(&mut self, options: &[u8]) -> Result<(), Problem> {
        let (named, mut words, mut switches) = (self.settings.clone(), words(options).into_iter(), Vec::new());
        while let Some(word) = words.next() {
            let setting = match &word[..] {
                b"-c" => words.next().unwrap_or_default(),
                [b'-', b'c' | b'-', setting @ ..] => setting.to_vec(),
                _ => {
                    switches.extend(word.iter().flat_map(|byte| [b'\\', *byte]).chain(*b" "));
                    continue;
                }
            };
            let Some(end @ 1..) = setting.iter().position(|byte| *byte == b'=') else {
                return Err(Problem::new(
                    "42601",
                    format!("invalid option {}: expected -c name=value", word.escape_ascii()),
                ));
            };
            let name = String::from_utf8_lossy(&setting[..end])
                .to_lowercase()
                .replace('-', "_");
            self.settings
                .set(&name, named.get(&name).unwrap_or(&setting[end + 1..]));
        }
        if !switches.is_empty() {
            self.at_start.set("options", &switches);
        }
        Ok(())
    }
}

/// As `pg_split_opts` reads them.
fn words(options: &[u8]) -> Vec<Vec<u8>> {
    let (mut words, mut word, mut bytes) = (Vec::new(), Vec::new(), options.iter().copied());
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => word.extend(bytes.next()),
            _ if byte.is_ascii_whitespace() => words.push(std::mem::take(&mut word)),
            _ => word.push(byte),
        }
    }
    words
        .into_iter()
        .chain([word])
        .filter(|word| !word.is_empty())
        .collect()
}

#[cfg(test)]
mod tests;
