//! Messages of the metadata log, and about who is alive, between nodes.
//!
//! They travel in the acknowledgements of both links between two nodes. Acknowledgements overtake blocks, and nodes of
//! protocol version 1 do not read them. One of the two links is enough.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_identity::{NodeId, Origin};
use synapse_engine_transport::{Applicant, Error as LinkError, Hello, Holder, PROTOCOLS, Receiver, Sender};
use tokio::sync::{Semaphore, oneshot};

/// The protocol version from which on acknowledgements carry messages.
const PROTOCOL: u16 = 2;
/// Longer messages go out in parts, because an acknowledgement has at most 16 KiB.
const PART: usize = 15 << 10;
/// Longest message. That is many times the state of a cluster.
const MESSAGE_MAX: usize = 16 << 20;
/// Questions of one link that are answered at once. More of them are dropped: whoever asks repeats.
const ANSWERING_MAX: usize = 64;

/// Nodes without a certificate that are answered at once. More of them are dropped: they ask again.
const APPLICANTS_MAX: usize = 16;

/// Takes the messages of other nodes.
pub trait Addressee: Send + Sync {
    /// Answers a question of another node.
    fn answer(self: Arc<Self>, from: Origin, question: Vec<u8>) -> BoxFuture<'static, Vec<u8>>;

    /// Answers somebody who asks for a certificate. Without `holder`, anybody may have sent this.
    fn answer_applicant(self: Arc<Self>, holder: Option<Holder>, application: Vec<u8>) -> BoxFuture<'static, Vec<u8>>;

    /// Takes a notice of another node. It needs no answer.
    fn hear(&self, from: Origin, notice: &[u8]);
}

/// A link over which messages go.
#[derive(Clone, Debug)]
pub enum Way {
    /// This node has dialled it.
    Dialled(Receiver),
    /// The peer has dialled it.
    Accepted(Sender),
}

impl Way {
    async fn send(&self, note: &Note<'_>) -> Result<(), LinkError> {
        let payload = Bytes::from(postcard::to_vec(note).expect("bytes and numbers always encode"));
        match self {
            Way::Dialled(link) => link.send_ack(payload).await,
            Way::Accepted(link) => link.send_ack(payload).await,
        }
    }

    async fn send_all(&self, kind: Kind, number: u64, message: &[u8]) -> Result<(), LinkError> {
        let mut rest = message;
        loop {
            let (part, later) = rest.split_at(rest.len().min(PART));
            rest = later;
            let note = Note {
                kind,
                number,
                last: rest.is_empty(),
                part,
            };
            self.send(&note).await?;
            if rest.is_empty() {
                return Ok(());
            }
        }
    }
}

/// The node at the other end of a link.
pub(crate) fn origin_of(peer: &Hello) -> Origin {
    Origin {
        node: peer.node,
        incarnation: peer.incarnation,
    }
}

/// A part of a message.
#[derive(Debug, Serialize, Deserialize)]
struct Note<'a> {
    kind: Kind,
    /// The question's number among those of its sender. The answer has the same.
    number: u64,
    last: bool,
    #[serde(borrow)]
    part: &'a [u8],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Kind {
    Question,
    Answer,
    Notice,
}

/// Who waits for an answer, and over which link it has to come.
struct Asker {
    link: u64,
    answer: oneshot::Sender<Vec<u8>>,
}

/// The messages of one node.
#[derive(derive_more::Debug)]
#[debug("Post {{ ways: {ways:?}, .. }}")]
pub struct Post {
    addressee: Weak<dyn Addressee>,
    ways: Mutex<BTreeMap<Origin, Vec<(u64, Way)>>>,
    waiting: Mutex<HashMap<u64, Asker>>,
    numbers: AtomicU64,
    applicants: Semaphore,
}

impl Post {
    /// The messages of a node. `addressee` takes those of others.
    #[must_use]
    pub fn new(addressee: Weak<dyn Addressee>) -> Arc<Self> {
        Arc::new(Post {
            addressee,
            ways: Mutex::default(),
            waiting: Mutex::default(),
            numbers: AtomicU64::new(0),
            applicants: Semaphore::new(APPLICANTS_MAX),
        })
    }

    /// Answers somebody who asks for a certificate.
    pub(crate) async fn answer_applicant(self: Arc<Self>, applicant: Applicant) {
        let (Ok(_one_of_a_few), Some(addressee)) = (self.applicants.try_acquire(), self.addressee.upgrade()) else {
            return;
        };
        let (holder, application) = (applicant.holder.clone(), applicant.application.to_vec());
        let answer = addressee.answer_applicant(holder, application).await;
        applicant.answer(answer.into()).await;
    }

    /// Uses a link until the returned value is dropped. That value takes what comes over the link. `None` if the peer's
    /// program does not know these messages.
    pub fn link(self: &Arc<Self>, peer: &Hello, way: Way) -> Option<Linked> {
        PROTOCOLS
            .common(peer.protocols)
            .filter(|version| *version >= PROTOCOL)?;
        let peer = origin_of(peer);
        let number = self.next_number();
        self.ways().entry(peer).or_default().push((number, way.clone()));
        Some(Linked {
            post: Arc::clone(self),
            peer,
            number,
            way,
            parts: HashMap::new(),
            answering: Arc::new(Semaphore::new(ANSWERING_MAX)),
        })
    }

    /// The nodes to which there is a way.
    #[must_use]
    pub fn linked(&self) -> Vec<Origin> {
        self.ways().keys().copied().collect()
    }

    fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    fn ways(&self) -> MutexGuard<'_, BTreeMap<Origin, Vec<(u64, Way)>>> {
        self.ways.lock().expect(UNPOISONED)
    }

    fn waiting(&self) -> MutexGuard<'_, HashMap<u64, Asker>> {
        self.waiting.lock().expect(UNPOISONED)
    }

    /// Sends a notice, if there is a way. Nobody learns whether it arrives.
    pub async fn tell(&self, to: NodeId, notice: &[u8]) {
        let way = {
            let ways = self.ways();
            let of_node = ways.iter().rev().find(|(peer, _)| peer.node == to);
            // After a cut the older links are dead, and may not know it yet.
            of_node.and_then(|(_, ways)| ways.last().map(|(_, way)| way.clone()))
        };
        if let Some(way) = way {
            // The link may have just ended.
            let _ = way.send_all(Kind::Notice, self.next_number(), notice).await;
        }
    }

    /// Asks another node, and waits for the answer as long as the link lasts.
    ///
    /// # Errors
    /// Why there is no answer.
    pub async fn ask(&self, to: Origin, message: &[u8]) -> Result<Vec<u8>, Unreachable> {
        // Over the link that carries this node's blocks, a question about a block can share its packet.
        let carries_blocks = |(_, way): &&(u64, Way)| matches!(way, Way::Accepted(_));
        let way = self
            .ways()
            .get(&to)
            .and_then(|ways| ways.iter().rfind(carries_blocks).or(ways.last()).cloned());
        let (link, way) = way.ok_or(Unreachable::NoLink(to))?;
        let number = self.next_number();
        let (sender, answer) = oneshot::channel();
        self.waiting().insert(number, Asker { link, answer: sender });
        let _waiting = Waiting { post: self, number };
        way.send_all(Kind::Question, number, message).await?;
        answer.await.map_err(|_| Unreachable::Ended(to))
    }
}

/// Forgets a question when nobody waits for its answer any more.
struct Waiting<'a> {
    post: &'a Post,
    number: u64,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.post.waiting().remove(&self.number);
    }
}

/// Why a question has not reached a node, or its answer has not come back.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the texts say it")]
pub enum Unreachable {
    #[error("there is no link to {0}")]
    NoLink(Origin),
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error("the link to {0} has ended")]
    Ended(Origin),
}

/// What is wrong with a peer's message.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the texts say it")]
pub enum BadMessage {
    #[error("it cannot be decoded: {0:?}")]
    Encoding(#[from] synapse_engine_context::messages::Unreadable),
    #[error("too many messages have begun")]
    TooMany,
    #[error("a message is too long")]
    TooLong,
}

/// A link that is in use.
#[derive(Debug)]
pub struct Linked {
    post: Arc<Post>,
    peer: Origin,
    number: u64,
    way: Way,
    parts: HashMap<(Kind, u64), Vec<u8>>,
    answering: Arc<Semaphore>,
}

impl Linked {
    /// Takes an acknowledgement that has come over the link.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn take(&mut self, payload: &[u8]) -> Result<(), BadMessage> {
        let note: Note<'_> = postcard::from_bytes(payload)?;
        let key = (note.kind, note.number);
        if self.parts.len() >= ANSWERING_MAX && !self.parts.contains_key(&key) {
            return Err(BadMessage::TooMany);
        }
        let message = self.parts.entry(key).or_default();
        if message.len() + note.part.len() > MESSAGE_MAX {
            self.parts.remove(&key);
            return Err(BadMessage::TooLong);
        }
        message.extend_from_slice(note.part);
        if !note.last {
            return Ok(());
        }
        let message = self.parts.remove(&key).unwrap_or_default();
        match note.kind {
            Kind::Question => self.answer(note.number, message),
            Kind::Notice => {
                // A daemon that stops does not listen any more.
                if let Some(addressee) = self.post.addressee.upgrade() {
                    addressee.hear(self.peer, &message);
                }
            }
            Kind::Answer => {
                // Whoever has asked may have given up. Then the number is not known any more.
                if let Some(asker) = self.post.waiting().remove(&note.number) {
                    let _ = asker.answer.send(message);
                }
            }
        }
        Ok(())
    }

    fn answer(&self, number: u64, question: Vec<u8>) {
        let Ok(place) = Arc::clone(&self.answering).try_acquire_owned() else {
            tracing::debug!(peer = %self.peer, "dropped a question of the metadata log: too many at once");
            return;
        };
        let Some(addressee) = self.post.addressee.upgrade() else {
            return;
        };
        let (way, answer) = (self.way.clone(), addressee.answer(self.peer, question));
        tokio::spawn(async move {
            let answer = answer.await;
            // If the link has ended, whoever has asked learns that.
            let _ = way.send_all(Kind::Answer, number, &answer).await;
            drop(place);
        });
    }
}

impl Drop for Linked {
    fn drop(&mut self) {
        let mut ways = self.post.ways();
        if let Some(links) = ways.get_mut(&self.peer) {
            links.retain(|(number, _)| *number != self.number);
            if links.is_empty() {
                ways.remove(&self.peer);
            }
        }
        drop(ways);
        // Dropping the senders tells those who wait that no answer comes.
        self.post.waiting().retain(|_, asker| asker.link != self.number);
    }
}

#[cfg(test)]
mod tests;
