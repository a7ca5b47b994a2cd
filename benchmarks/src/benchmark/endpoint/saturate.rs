//! Makes the pool's core the limit. PostgreSQL and pgbench need several cores for that, so one thread stands in for both.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures_util::future::try_join_all;
use synapse_shard_relay::wire::put;
use synapse_shard_socket::{Socket, hold_rounds};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio::process::Command;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use crate::sql;

/// Both pools hold so many server connections at once, and the server has 200.
pub(super) const CLIENTS: u32 = 80;
/// That of `pgbench -S`, up to its key.
const QUERY: &[u8] = b"SELECT abalance FROM pgbench_accounts WHERE aid = ";
pub(super) const READY: &[u8] = b"Z\0\0\0\x05I";

#[derive(Clone, Copy)]
pub(super) enum Protocol {
    Simple,
    Extended,
}

impl Protocol {
    pub(super) fn request(self, key: u32) -> Vec<u8> {
        let (mut out, key) = (Vec::new(), format!("{key:06}"));
        if let Protocol::Simple = self {
            put(&mut out, b'Q', &[QUERY, key.as_bytes(), b"\0"]);
            return out;
        }
        put(&mut out, b'P', &[b"\0", QUERY, b"$1\0\0\0"]);
        put(&mut out, b'B', &[&[0; 4], &[0, 1, 0, 0, 0, 6], key.as_bytes(), &[0; 2]]);
        put(&mut out, b'D', &[b"P\0"]);
        put(&mut out, b'E', &[&[0; 5]]);
        put(&mut out, b'S', &[]);
        out
    }

    fn answer(self) -> Vec<u8> {
        let mut out = Vec::new();
        if let Protocol::Extended = self {
            put(&mut out, b'1', &[]);
            put(&mut out, b'2', &[]);
        }
        let int4 = [0, 0, 0, 23, 0, 4, 255, 255, 255, 255, 0, 0];
        put(&mut out, b'T', &[b"\0\x01abalance\0", &[0; 6], &int4]);
        put(&mut out, b'D', &[&[0, 1, 0, 0, 0, 1], b"7"]);
        put(&mut out, b'C', &[b"SELECT 1\0"]);
        [&out, READY].concat()
    }
}

/// The thread with the clients, and with a socket in front of the server. It ends when this is dropped.
pub(super) struct Load {
    runtime: Handle,
    /// The core that it leaves to the pools.
    other_core: String,
    _stop: oneshot::Sender<()>,
}

impl Load {
    /// Answers the query at once on the socket `own`. All else goes on to the socket `server`.
    pub(super) async fn start(own: &Path, server: PathBuf) -> anyhow::Result<Load> {
        let status = std::fs::read_to_string("/proc/self/status")?;
        let allowed = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
        let cores: Vec<_> = allowed.unwrap_or_default().trim().split([',', '-']).collect();
        ensure!(cores.len() >= 2, "this benchmark needs two cores");
        let (runtime, (stop, stopped)) = (Builder::new_current_thread().enable_all().build()?, oneshot::channel());
        let load = Load {
            runtime: runtime.handle().clone(),
            other_core: cores[0].to_owned(),
            _stop: stop,
        };
        std::thread::spawn(move || runtime.block_on(stopped));
        let (own, core) = (own.to_owned(), cores[cores.len() - 1].to_owned());
        let listening = load.runtime.spawn(async move {
            hold_rounds();
            pin(&std::fs::read_link("/proc/thread-self")?, &core).await?;
            let listener = UnixListener::bind(&own)?;
            std::fs::set_permissions(&own, PermissionsExt::from_mode(0o777))?;
            tokio::spawn(async move {
                while let Ok((socket, _)) = listener.accept().await {
                    // A failure closes the connection, and its client says so.
                    tokio::spawn(serve(socket, server.clone()));
                }
            });
            anyhow::Ok(())
        });
        listening.await??;
        Ok(load)
    }

    /// Gives a pool's thread the other core, and signs the clients in.
    pub(super) async fn connect(&self, thread: &Path, port: u16) -> anyhow::Result<Vec<Socket>> {
        pin(thread, &self.other_core).await?;
        let clients = try_join_all((0..CLIENTS).map(move |_| sign_in(port)));
        self.runtime.spawn(clients).await?
    }

    /// Each client asks again as soon as it has its answer. Returns how many answers have come.
    pub(super) async fn run(
        &self,
        clients: &mut Vec<Socket>,
        protocol: Protocol,
        time: Duration,
    ) -> anyhow::Result<u64> {
        let (end, mut total) = (Instant::now() + time, 0);
        let start = |(key, client)| self.runtime.spawn(ask(client, protocol, key, end));
        for done in try_join_all((1..).zip(clients.drain(..)).map(start)).await? {
            let (client, count) = done?;
            clients.push(client);
            total += count;
        }
        Ok(total)
    }
}

/// `thread` is its directory in `/proc`.
async fn pin(thread: &Path, core: &str) -> anyhow::Result<()> {
    let id = thread.file_name().context("a thread has a number")?;
    let done = Command::new("taskset").args(["-pc", core]).arg(id).output().await?;
    ensure!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    Ok(())
}

async fn serve(pool: UnixStream, server: PathBuf) -> anyhow::Result<()> {
    let (mut pool, mut server) = (Socket::of_unix(pool)?, UnixStream::connect(server).await?);
    let (mut asked, mut told) = (Vec::with_capacity(8 << 10), Vec::with_capacity(8 << 10));
    let (simple, extended) = (Protocol::Simple.answer(), Protocol::Extended.answer());
    loop {
        asked.clear();
        told.clear();
        let count = tokio::select! {
            biased;
            count = pool.read_buf(&mut asked) => count?,
            count = server.read_buf(&mut told) => count?,
        };
        match &asked[..] {
            _ if count == 0 => return Ok(()),
            [] => pool.write_all(&told).await?,
            [b'Q', _, _, _, _, text @ ..] if text.starts_with(QUERY) => pool.write_all(&simple).await?,
            [b'P', _, _, _, _, 0, text @ ..] if text.starts_with(QUERY) => pool.write_all(&extended).await?,
            other => server.write_all(other).await?,
        }
    }
}

pub(super) async fn sign_in(port: u16) -> anyhow::Result<Socket> {
    let socket = TcpStream::connect(("127.0.0.1", port)).await?;
    socket.set_nodelay(true)?;
    let (mut socket, mut startup, mut told) = (Socket::of_tcp(socket)?, Vec::new(), Vec::new());
    let names = format!("user\0postgres\0database\0{}\0\0", sql::DATABASE);
    put(&mut startup, 0_u8, &[&[0, 3, 0, 0], names.as_bytes()]);
    socket.write_all(&startup[1..]).await?;
    while !told.ends_with(READY) {
        ensure!(socket.read_buf(&mut told).await? > 0, "{}", told.escape_ascii());
    }
    Ok(socket)
}

async fn ask(mut socket: Socket, protocol: Protocol, key: u32, end: Instant) -> anyhow::Result<(Socket, u64)> {
    let (request, answer) = (protocol.request(key), protocol.answer());
    let (mut told, mut count) = (Vec::with_capacity(1 << 10), 0);
    while Instant::now() < end {
        socket.write_all(&request).await?;
        told.clear();
        while !told.ends_with(READY) && socket.read_buf(&mut told).await? > 0 {}
        ensure!(told == answer, "the pool has answered {}", told.escape_ascii());
        count += 1;
    }
    Ok((socket, count))
}
