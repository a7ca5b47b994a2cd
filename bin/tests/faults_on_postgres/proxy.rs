//! A TCP proxy in front of a node. It can cut or stall or delay a link, or lose what goes one way.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

/// How many reads may be on their way on a link with a delay.
const ON_THE_WAY_MAX: usize = 4_096;

/// A direction, seen from the side that connects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    There,
    Back,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Passes {
    All,
    Nothing,
    AllBut(Way),
    Late(Duration),
}

/// A proxy for connections to one address.
pub(crate) struct Proxy {
    /// Where it listens.
    pub(crate) address: SocketAddr,
    /// What passes. Existing connections are closed when this changes to [`Passes::All`] or [`Passes::Late`].
    passes: watch::Sender<Passes>,
    accepting: JoinHandle<()>,
}

impl Proxy {
    /// Starts a proxy that forwards to `target`.
    pub(crate) async fn start(target: String) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (passes, watched) = watch::channel(Passes::All);
        let accepting = tokio::spawn(async move {
            while let Ok((incoming, _)) = listener.accept().await {
                tokio::spawn(pass(incoming, target.clone(), watched.clone()));
            }
        });
        Proxy {
            address,
            passes,
            accepting,
        }
    }

    /// Cuts every connection, even in the middle of a message. New connections are accepted.
    pub(crate) fn cut(&self) {
        self.passes.send_modify(|_| ());
    }

    /// Stops all traffic without closing connections, so that they stall.
    pub(crate) fn shut(&self) {
        self.passes.send_replace(Passes::Nothing);
    }

    /// Stops the traffic in one direction, also on new connections.
    pub(crate) fn lose(&self, way: Way) {
        self.passes.send_replace(Passes::AllBut(way));
    }

    /// Cuts every connection. On new ones, all takes this long each way.
    pub(crate) fn delay(&self, by: Duration) {
        self.passes.send_replace(Passes::Late(by));
    }

    /// Closes the stalled connections and lets new ones through.
    pub(crate) fn open(&self) {
        self.passes
            .send_if_modified(|passes| std::mem::replace(passes, Passes::All) != Passes::All);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn pass(mut incoming: TcpStream, target: String, mut passes: watch::Receiver<Passes>) {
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
            () = copy(&mut incoming, outgoing, now) => return,
        }
    }
    // Both sockets are kept open until then. An error means that the proxy is gone.
    let _ = passes
        .wait_for(|passes| matches!(passes, Passes::All | Passes::Late(_)))
        .await;
}

/// Copies what passes, until the connection is closed. Errors end it, as they do without a proxy.
async fn copy(dialler: &mut TcpStream, target: &mut TcpStream, passes: Passes) {
    let _ = match passes {
        Passes::AllBut(Way::There) => {
            let (mut from, mut to) = (target.split().0, dialler.split().1);
            tokio::io::copy(&mut from, &mut to).await.map(|_| ())
        }
        Passes::AllBut(Way::Back) => {
            let (mut from, mut to) = (dialler.split().0, target.split().1);
            tokio::io::copy(&mut from, &mut to).await.map(|_| ())
        }
        Passes::Late(by) => {
            let ((from_dialler, to_dialler), (from_target, to_target)) = (dialler.split(), target.split());
            tokio::select! {
                ended = copy_late(from_dialler, to_target, by) => ended,
                ended = copy_late(from_target, to_dialler, by) => ended,
            }
        }
        Passes::All | Passes::Nothing => tokio::io::copy_bidirectional(dialler, target).await.map(|_| ()),
    };
}

/// Passes on each read `by` later. Reads do not wait for each other, as on a long wire.
async fn copy_late(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, by: Duration) -> std::io::Result<()> {
    let (sender, mut on_the_way) = mpsc::channel(ON_THE_WAY_MAX);
    let read = async move {
        loop {
            let mut bytes = Vec::with_capacity(16 << 10);
            if from.read_buf(&mut bytes).await? == 0 || sender.send((Instant::now() + by, bytes)).await.is_err() {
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
