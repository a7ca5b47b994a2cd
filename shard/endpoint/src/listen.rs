//! The ports.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustix::net::sockopt;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use synapse_engine_context::error::Error;
use synapse_wal_retry::{Failures, any_error, retry};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::Semaphore;

use crate::Endpoint;
use crate::login::admit;
use crate::node_pools::Access;

/// File descriptors that clients never get. The journal must not run out of them.
const FILES_RESERVED: u64 = 1024;
/// Connections beyond `max-clients`: cancel requests, the console, and clients that are told of the limit.
const SPARE: usize = 64;
const BACKLOG: u32 = 4096;
/// A client whose machine has gone gives up its locks after about four times this.
const KEEPALIVE: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_millis(200);

pub(crate) fn start(endpoint: &Arc<Endpoint>) -> Result<(), Error> {
    let (config, max) = (endpoint.config(), clients_max(endpoint.config().max_clients.get()));
    let room = Arc::new(Semaphore::new(max + SPARE));
    for (key, address, port) in [
        ("listen", config.listen, Access::Write),
        ("read-listen", config.read_listen, Access::Read),
    ] {
        let Some(address) = address else { continue };
        let listener = bind(address).map_err(|error| {
            Error::Refused(format!("[endpoint] {key} {address}: {error}; hint: choose a free port"))
        })?;
        tracing::info!(%address, port = port.name(), "the endpoint listens");
        tokio::spawn(accept(Arc::clone(endpoint), listener, port, Arc::clone(&room), max));
    }
    Ok(())
}

/// Raises the limit of open files as far as this process may.
fn clients_max(wanted: u32) -> usize {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let files = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    )
    .map_or(current, |()| maximum)
    .unwrap_or(u64::MAX);
    let possible = u32::try_from(files - FILES_RESERVED.min(files / 2)).unwrap_or(u32::MAX);
    if possible < wanted {
        tracing::warn!(
            files,
            possible,
            "the limit of open files allows fewer clients than max-clients; hint: raise LimitNOFILE"
        );
    }
    wanted.min(possible) as usize
}

/// Accepted sockets inherit these options.
fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }?;
    socket.set_reuseaddr(true)?;
    socket.set_nodelay(true)?;
    socket.set_keepalive(true)?;
    sockopt::set_tcp_keepidle(&socket, KEEPALIVE)?;
    sockopt::set_tcp_keepintvl(&socket, KEEPALIVE)?;
    sockopt::set_tcp_keepcnt(&socket, 3)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

async fn accept(endpoint: Arc<Endpoint>, listener: TcpListener, port: Access, room: Arc<Semaphore>, max: usize) {
    let next = || {
        retry(Failures::to("accept clients"), RETRY_DELAY, any_error, || {
            listener.accept()
        })
    };
    while let Ok(permit) = Arc::clone(&room).acquire_owned().await
        && let Ok((socket, address)) = next().await
    {
        // The login's state is large, and an idle client should not keep its memory.
        let login = Box::pin(admit(Arc::clone(&endpoint), socket, address, port, max));
        tokio::spawn(async move {
            let admitted = login.await;
            match admitted {
                Ok(Some(mut session)) => session.run().await,
                Ok(None) => {}
                Err(error) => tracing::debug!(%address, %error, "a client has left before it signed in"),
            }
            drop(permit);
        });
    }
}
