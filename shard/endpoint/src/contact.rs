//! The control connection to each node.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synapse_engine_identity::{CellName, Origin};
use synapse_engine_transport::{Keys, Tunnel};
use synapse_shard_control::{Answer, FromNode, Node, NodeRequest, Opening, receive, send};
use synapse_wal_client::Duplex;
use synapse_wal_retry::Failures;
use tokio::io::{AsyncReadExt, ReadHalf, split};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::pool::write_all;
use crate::{Endpoint, audit, lock};

/// The pause between two pings, and between two attempts to connect.
const PAUSE: Duration = Duration::from_millis(200);
/// A node that is silent for so many times `failover-after` is given up, with all connections to it.
const GIVE_UP: u32 = 4;
/// Questions that wait to be sent.
const QUEUED_MAX: usize = 256;

type Asker = oneshot::Sender<Result<Answer, String>>;

#[derive(Clone)]
enum Way {
    Own(Arc<dyn Node>),
    Tunnel(Arc<Keys>, String),
}

/// One control connection.
pub(crate) struct Contact {
    way: Way,
    pub(crate) number: u64,
    /// Whether its node is the one of `writes = "nearest"`.
    pub(crate) nearest: bool,
    questions: mpsc::Sender<(u64, NodeRequest)>,
    asked: Mutex<HashMap<u64, Asker>>,
    next: AtomicU64,
    is_subscribed: AtomicBool,
    ended: CancellationToken,
}

impl Contact {
    fn new(way: Way, nearest: bool) -> (Arc<Self>, mpsc::Receiver<(u64, NodeRequest)>) {
        let (questions, queued) = mpsc::channel(QUEUED_MAX);
        let contact = Contact {
            way,
            number: rand::random(),
            nearest,
            questions,
            asked: Mutex::default(),
            next: AtomicU64::new(1),
            is_subscribed: AtomicBool::new(false),
            ended: CancellationToken::new(),
        };
        (Arc::new(contact), queued)
    }

    /// Closes the connection. Nobody waits for an answer any more.
    pub(crate) fn end(&self) {
        self.ended.cancel();
    }

    pub(crate) fn address(&self) -> Option<&str> {
        match &self.way {
            Way::Own(_) => None,
            Way::Tunnel(_, address) => Some(address),
        }
    }

    pub(crate) fn is_subscribed(&self) -> bool {
        self.is_subscribed.load(Ordering::Relaxed)
    }

    /// Sends what gets no answer. Returns whether there was room for it.
    pub(crate) fn tell(&self, question: NodeRequest) -> bool {
        self.questions.try_send((0, question)).is_ok()
    }

    pub(crate) async fn ask(&self, question: NodeRequest) -> Result<Answer, String> {
        let ((asker, answer), number) = (oneshot::channel(), self.next.fetch_add(1, Ordering::Relaxed));
        let asked = async {
            let room = self.questions.reserve().await.ok()?;
            lock(&self.asked).insert(number, asker);
            room.send((number, question));
            answer.await.ok()
        };
        self.ended
            .run_until_cancelled(asked)
            .await
            .flatten()
            .ok_or("the node is gone")?
    }

    /// `None` if the node has not answered in time, or has failed to.
    pub(crate) async fn ask_within(&self, limit: Duration, question: NodeRequest) -> Option<Answer> {
        timeout(limit, self.ask(question)).await.ok()?.ok()
    }

    /// Sends a cancel request to the node's server. That closes the connection after it has signalled its process.
    pub(crate) async fn cancel(&self, request: &[u8]) -> io::Result<usize> {
        let mut socket = self.enter(None).await?;
        write_all(&mut socket, request).await?;
        socket.read(&mut [0]).await
    }

    /// Connects to the node's server through a gate, or without one for a cancel request.
    pub(crate) async fn enter(&self, gate: Option<u64>) -> io::Result<Box<dyn Duplex>> {
        match &self.way {
            Way::Own(node) => node.enter(gate).await.map_err(io::Error::other),
            Way::Tunnel(keys, address) => {
                let control = self.number;
                let opening = gate.map_or(Opening::Cancel, |gate| Opening::Session { control, gate });
                pass(keys, address, opening).await
            }
        }
    }

    /// The same for a replication connection.
    pub(crate) async fn feed(&self, gate: u64) -> io::Result<Box<dyn Duplex>> {
        let control = self.number;
        match &self.way {
            Way::Own(node) => Arc::clone(node).feed(gate).await.map_err(io::Error::other),
            Way::Tunnel(keys, address) => pass(keys, address, Opening::Feed { control, gate }).await,
        }
    }

    async fn converse(
        self: &Arc<Self>,
        endpoint: &Endpoint,
        mut questions: mpsc::Receiver<(u64, NodeRequest)>,
    ) -> io::Result<std::convert::Infallible> {
        let silence = endpoint.config().failover_after * GIVE_UP;
        let (mut from, mut to) = split(match &self.way {
            Way::Own(node) => Arc::clone(node).control(),
            Way::Tunnel(keys, address) => {
                timeout(silence, dial(keys, address, Opening::Control(self.number))).await??
            }
        });
        let asking = async {
            loop {
                let question = timeout(PAUSE, questions.recv()).await.ok().flatten();
                send(&mut to, &question.unwrap_or((0, NodeRequest::Ping))).await?;
            }
        };
        let (catalog, catalogs) = watch::channel(None);
        tokio::select! {
            biased;
            () = self.ended.cancelled() => Err(io::Error::other("it is silent, and the node answers at another address")),
            ended = asking => ended,
            ended = self.hear(endpoint, &mut from, catalog) => ended,
            ended = self.follow_types(endpoint, catalogs) => ended,
        }
    }

    /// Takes what the node sends.
    async fn hear(
        self: &Arc<Self>,
        endpoint: &Endpoint,
        from: &mut ReadHalf<Box<dyn Duplex>>,
        catalog: watch::Sender<Option<(CellName, Origin, u64)>>,
    ) -> io::Result<std::convert::Infallible> {
        let silence = endpoint.config().failover_after * GIVE_UP;
        let (mut confirmed, mut routes) = (None, false);
        let name = endpoint.cluster.audit.node().parse().ok();
        let mut untold = name.filter(|_| endpoint.cluster.own.is_none());
        loop {
            match timeout(silence, receive(from))
                .await
                .map_err(|_| io::Error::other("it is silent"))??
            {
                FromNode::Report(report) => {
                    if report.passes_signals.0 && !self.is_subscribed() {
                        self.is_subscribed
                            .store(self.tell(NodeRequest::Subscribe), Ordering::Relaxed);
                    }
                    let now = report
                        .general
                        .or(report.writer)
                        .map(|_| (report.cell.0, report.origin, report.catalog));
                    catalog.send_if_modified(|before| std::mem::replace(before, now) != now);
                    let announcement = report.announcement.0.filter(|announced| Some(*announced) != confirmed);
                    let tell = |name| self.tell(NodeRequest::KeepsLog(name, endpoint.number));
                    untold.take_if(|name| report.seal.0.is_some() && tell(*name));
                    let has_cells = report.cells.0.is_some();
                    endpoint.hear(self, *report);
                    routes = routes || has_cells && self.tell(NodeRequest::Routes);
                    if announcement.is_some_and(|number| self.tell(NodeRequest::Heard(number))) {
                        confirmed = announcement;
                    }
                }
                FromNode::Signal(signal) => endpoint.hear_signal(self, signal),
                FromNode::List(number, filter) => {
                    tokio::spawn(audit::list(
                        endpoint.cluster.audit.clone(),
                        Arc::clone(self),
                        number,
                        filter,
                    ));
                }
                // The asker may have given up.
                FromNode::Answer(number, answer) => {
                    drop(lock(&self.asked).remove(&number).map(|asker| asker.send(answer)))
                }
            }
        }
    }

    /// `catalogs` has the version of the node's catalogue, while its server can be used.
    async fn follow_types(
        &self,
        endpoint: &Endpoint,
        mut catalogs: watch::Receiver<Option<(CellName, Origin, u64)>>,
    ) -> io::Result<std::convert::Infallible> {
        let mut failures = Failures::to("read a node's types");
        loop {
            catalogs.changed().await.map_err(io::Error::other)?;
            let Some((cell, origin, _)) = *catalogs.borrow_and_update() else {
                continue;
            };
            let answer = self.ask(NodeRequest::Types).await;
            if let Ok(Answer::Types(types)) = answer {
                lock(&endpoint.cells).of(cell).types_of(origin).set(types);
                failures.reset();
            } else {
                failures.add(&format_args!("{}: {}", origin.node, answer.err().unwrap_or_default()));
                sleep(5 * PAUSE).await;
                catalogs.mark_changed();
            }
        }
    }
}

async fn dial(keys: &Arc<Keys>, address: &str, opening: Opening) -> io::Result<Box<dyn Duplex>> {
    let mut stream = Tunnel::dial(keys, address).await.map_err(io::Error::other)?.stream;
    send(&mut stream, &opening).await?;
    Ok(Box::new(stream))
}

async fn pass(keys: &Arc<Keys>, address: &str, opening: Opening) -> io::Result<Box<dyn Duplex>> {
    let mut tunnel = dial(keys, address, opening).await?;
    receive::<Result<(), String>>(&mut tunnel)
        .await?
        .map_err(io::Error::other)?;
    Ok(tunnel)
}

/// Stays in contact with the configured addresses, and with the members that none of them leads to.
pub(crate) async fn keep_all(endpoint: Arc<Endpoint>) {
    let cluster = &endpoint.cluster;
    let tunnel = |address: &String| Way::Tunnel(Arc::clone(&cluster.keys), address.clone());
    let own = cluster.own.iter().cloned().map(Way::Own);
    for (at, way) in own.chain(cluster.addresses.iter().map(tunnel)).enumerate() {
        let endpoint = Arc::clone(&endpoint);
        tokio::spawn(async move {
            loop {
                keep(Arc::clone(&endpoint), way.clone(), at == 0).await;
            }
        });
    }
    let mut learnt = BTreeMap::<String, tokio::task::JoinHandle<()>>::new();
    loop {
        sleep(PAUSE).await;
        learnt.retain(|_, task| !task.is_finished());
        let missing = {
            let mut cells = lock(&endpoint.cells);
            let missing = cells.missing();
            let is_tried = |address: &String| cluster.addresses.contains(address) || missing.contains(address);
            cells.unreachable.retain(|address, _| is_tried(address));
            missing
        };
        for address in missing
            .into_iter()
            .filter(|address| !cluster.addresses.contains(address))
        {
            learnt
                .entry(address)
                .or_insert_with_key(|address| tokio::spawn(keep(Arc::clone(&endpoint), tunnel(address), false)));
        }
    }
}

/// One connection, from the dial to the pause after its end.
async fn keep(endpoint: Arc<Endpoint>, way: Way, nearest: bool) {
    let (contact, queued) = Contact::new(way, nearest);
    let Err(error) = contact.converse(&endpoint, queued).await;
    contact.end();
    endpoint.update(|cells| cells.lose(&contact, &error));
    sleep(PAUSE).await;
}

#[cfg(test)]
mod tests;
