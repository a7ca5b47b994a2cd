//! A client's first packets: TLS, a cancel request, or who it is.

use std::io;

use synapse_shard_pool::{CANCEL_REQUEST, write_all};
use synapse_shard_relay::wire::{put, text};
use synapse_shard_relay::{Pooling, Problem, Settings};
use synapse_shard_socket::Socket;
use synapse_wal_client::Duplex;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use crate::tls::Tls;
use crate::{Endpoint, lock};

const SSL_REQUEST: u32 = 80_877_103;
const GSS_REQUEST: u32 = 80_877_104;
/// The first byte of a TLS handshake, with `sslnegotiation=direct`.
const HANDSHAKE: u8 = 0x16;
/// `MAX_STARTUP_PACKET_LENGTH`
const PACKET_BYTES_MAX: u32 = 10_000;

/// A client that has sent its startup message.
pub(crate) struct Arrival {
    pub(crate) socket: Box<dyn Duplex>,
    /// `None` in clear text.
    pub(crate) tls: Option<Tls>,
    pub(crate) startup: Result<Startup, Problem>,
}

#[derive(Debug, Default)]
pub(crate) struct Startup {
    pub(crate) role: String,
    pub(crate) database: String,
    pub(crate) pooling: Option<Pooling>,
    pub(crate) settings: Settings,
    /// `NegotiateProtocolVersion`, if the client has asked for more than 3.0.
    pub(crate) negotiation: Vec<u8>,
}

/// Nothing is read ahead, so no clear text can slip into the encrypted session (CVE-2021-23214). `None` after a cancel request.
pub(crate) async fn arrive(endpoint: &Endpoint, socket: TcpStream) -> io::Result<Option<Arrival>> {
    let (mut offered, mut tls, mut first) = (lock(&endpoint.tls).clone(), None, [0]);
    socket.peek(&mut first).await?;
    let (mut socket, mut shakes_hands): (Box<dyn Duplex>, _) =
        (Box::new(Socket::of_tcp(socket)?), first == [HANDSHAKE]);
    loop {
        if let Some(offered) = offered.take_if(|_| shakes_hands) {
            socket = Box::new(offered.acceptor.accept(socket).await?);
            tls = Some(offered);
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
                    .clients
                    .cancel(u32::from_be_bytes(*pid), u32::from_be_bytes(*secret))
                    .await;
                return tokio::io::AsyncWriteExt::shutdown(&mut socket).await.map(|()| None);
            }
            _ => {
                return Ok(Some(Arrival {
                    socket,
                    tls,
                    startup: Startup::parse(code, &body),
                }));
            }
        }
    }
}

impl Startup {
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
        startup.take_options(&String::from_utf8_lossy(options))?;
        if !matches!(
            startup.settings.take("replication").as_deref(),
            None | Some(b"false" | b"off" | b"no" | b"0")
        ) {
            return Err(Problem::new("0A000", "the endpoint takes no replication connections")
                .hint("Connect to a server directly."));
        }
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
        if startup.database.is_empty() {
            startup.database.clone_from(&startup.role);
        }
        if version & 0xffff > 0 || unknown.0 > 0 {
            put(
                &mut startup.negotiation,
                b'v',
                &[&[0, 3, 0, 0], &unknown.0.to_be_bytes(), &unknown.1],
            );
        }
        Ok(startup)
    }

    /// As `pg_split_opts` reads them. A parameter of the message itself goes before them.
    fn take_options(&mut self, options: &str) -> Result<(), Problem> {
        let (mut words, mut word, mut letters) = (Vec::new(), String::new(), options.chars());
        while let Some(letter) = letters.next() {
            match letter {
                '\\' => word.extend(letters.next()),
                _ if letter.is_ascii_whitespace() => words.push(std::mem::take(&mut word)),
                _ => word.push(letter),
            }
        }
        let (named, mut words) = (
            self.settings.clone(),
            words.iter().chain([&word]).filter(|word| !word.is_empty()),
        );
        while let Some(word) = words.next() {
            let setting = if word == "-c" {
                words.next().map(String::as_str)
            } else {
                word.strip_prefix("-c").or(word.strip_prefix("--"))
            };
            let setting = setting
                .and_then(|setting| setting.split_once('='))
                .filter(|(name, _)| !name.is_empty());
            let (name, value) = setting
                .ok_or_else(|| Problem::new("42601", format!("invalid option {word}: expected -c name=value")))?;
            let name = name.to_lowercase().replace('-', "_");
            self.settings.set(&name, named.get(&name).unwrap_or(value.as_bytes()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
