//! A TCP proxy in front of a node. It can cut or stall or delay a link, or lose what goes one way.

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use crate::error::{Error, Result};

/// How many reads may be on their way on a link with a delay.
const ON_THE_WAY_MAX: usize = 4_096;

/// A direction, seen from the side that connects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// To the target.
    There,
    /// From the target.
    Back,
}

/// A long wire. Each connection has its own in each direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wire {
    /// Each direction takes half of it.
    pub round_trip: Duration,
    /// What is sent faster waits in line.
    pub bytes_per_second: Option<NonZeroU32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Passes {
    All,
    Nothing,
    AllBut(Way),
}

/// A proxy for connections to one address.
#[derive(Debug)]
pub struct Proxy {
    /// Where it listens.
    pub address: SocketAddr,
    /// What passes. Existing connections are closed when this changes to [`Passes::All`].
    passes: watch::Sender<Passes>,
    wire: watch::Sender<Option<Wire>>,
    accepting: JoinHandle<()>,
}

impl Proxy {
    /// Starts a proxy on this port of 127.0.0.1, or on a free one for 0.
    pub async fn start(port: u16, target: String, wire: Option<Wire>) -> Result<Proxy> {
        let failed = || Error::io("listen on", format!("port {port}"));
        let listener = TcpListener::bind(("127.0.0.1", port)).await.map_err(failed())?;
        let address = listener.local_addr().map_err(failed())?;
        let ((passes, watched), (wire, laid)) = (watch::channel(Passes::All), watch::channel(wire));
        let accepting = tokio::spawn(async move {
            while let Ok((incoming, _)) = listener.accept().await {
                tokio::spawn(pass(incoming, target.clone(), *laid.borrow(), watched.clone()));
            }
        });
        Ok(Proxy {
            address,
            passes,
            wire,
            accepting,
        })
    }

    /// Cuts every connection, even in the middle of a message. New connections are accepted.
    pub fn cut(&self) {
        self.passes.send_modify(|_| ());
    }

    /// Stops all traffic without closing connections, so that they stall.
    pub fn shut(&self) {
        self.passes.send_replace(Passes::Nothing);
    }

    /// Stops the traffic in one direction, also on new connections.
    pub fn lose(&self, way: Way) {
        self.passes.send_replace(Passes::AllBut(way));
    }

    /// Cuts every connection. New ones go over this wire.
    pub fn delay(&self, wire: Wire) {
        self.wire.send_replace(Some(wire));
        self.cut();
    }

    /// Closes the stalled connections and lets new ones through.
    pub fn open(&self) {
        self.passes
            .send_if_modified(|passes| std::mem::replace(passes, Passes::All) != Passes::All);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn pass(mut incoming: TcpStream, target: String, wire: Option<Wire>, mut passes: watch::Receiver<Passes>) {
    let now = *passes.borrow_and_update();
    let mut outgoing = None;
    if now != Passes::Nothing {
        let Ok(connected) = TcpStream::connect(target).await else {
            return;
        };
        // The daemons set it too. Without it a small message waits up to 40 ms for the acknowledgement of the last.
        if incoming.set_nodelay(true).and(connected.set_nodelay(true)).is_err() {
            return;
        }
        let outgoing = outgoing.insert(connected);
        tokio::select! {
            _ = passes.changed() => {}
            () = copy(&mut incoming, outgoing, now, wire) => return,
        }
    }
    // Both sockets are kept open until then. An error means that the proxy is gone.
    let _ = passes.wait_for(|passes| *passes == Passes::All).await;
}

/// Copies what passes, until the connection is closed. Errors end it, as they do without a proxy.
async fn copy(dialler: &mut TcpStream, target: &mut TcpStream, passes: Passes, wire: Option<Wire>) {
    let _ = match (passes, wire) {
        (Passes::AllBut(Way::There), _) => copy_one_way(target.split().0, dialler.split().1, wire).await,
        (Passes::AllBut(Way::Back), _) => copy_one_way(dialler.split().0, target.split().1, wire).await,
        (Passes::All | Passes::Nothing, None) => tokio::io::copy_bidirectional(dialler, target).await.map(drop),
        (Passes::All | Passes::Nothing, Some(_)) => {
            let ((from_dialler, to_dialler), (from_target, to_target)) = (dialler.split(), target.split());
            tokio::select! {
                ended = copy_one_way(from_dialler, to_target, wire) => ended,
                ended = copy_one_way(from_target, to_dialler, wire) => ended,
            }
        }
    };
}

/// On a wire, reads do not wait for each other's delay.
async fn copy_one_way(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, wire: Option<Wire>) -> std::io::Result<()> {
    let Some(wire) = wire else {
        return tokio::io::copy(&mut from, &mut to).await.map(drop);
    };
    let (sender, mut on_the_way) = mpsc::channel(ON_THE_WAY_MAX);
    let read = async move {
        let mut sent = Instant::now();
        loop {
            let mut bytes = Vec::with_capacity(16 << 10);
            let count = u32::try_from(from.read_buf(&mut bytes).await?).expect("a read has a few kilobytes");
            let takes = wire
                .bytes_per_second
                .map(|rate| Duration::from_secs(count.into()) / rate.get());
            sent = sent.max(Instant::now()) + takes.unwrap_or_default();
            if count == 0 || sender.send((sent + wire.round_trip / 2, bytes)).await.is_err() {
                return Ok::<(), std::io::Error>(());
            }
        }
    };
    let write = async {
        while let Some((due, bytes)) = on_the_way.recv().await {
            sleep_until(due).await;
            to.write_all(&bytes).await?;
        }
        Ok(())
    };
    tokio::try_join!(read, write).map(drop)
}
