//! receive -> journal: dials peers, and writes the blocks that they send into the journal.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use synapse_engine_change::Part;
use synapse_engine_context::error::Error;
use synapse_engine_context::messages::{self, Beat, Subscribe};
use synapse_engine_context::shared::Shared;
use synapse_engine_context::stream::lock;
use synapse_engine_identity::{Hlc, Origin};
use synapse_engine_journal::{BlockHeader, EncodedBlock, Log};
use synapse_engine_transport::{Backoff, Endpoint, ErrorClass, FromSender, OutgoingLink, Receiver, Refusal};
use synapse_wal_types::Lsn;

use crate::post::{Linked, Post, Way, origin_of};

/// A peer that has been silent for so long counts as gone. Its transactions are then requested from other peers.
const SILENT: Duration = Duration::from_secs(3);
/// How often to look whether the link by another address has ended.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Parts of an incomplete transaction are made durable, and their credit is returned, in pieces of this size. The whole
/// transaction may be larger than all the credit of a link.
const PARTS_BYTES: u64 = 1 << 20;
/// How often blocks are offered to a disk that is full.
const ROOM_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Dials `address` again and again until the daemon stops.
pub fn run(shared: Arc<Shared>, post: Arc<Post>, endpoint: Endpoint, address: String) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut backoff = Backoff::default();
        let mut said = String::new();
        let mut peer_connected = shared.peer_connected.subscribe();
        loop {
            peer_connected.borrow_and_update();
            let attempt = tokio::select! {
                () = shared.shutdown.cancelled() => return,
                attempt = once(&shared, &post, &endpoint, &address, &mut backoff) => attempt,
            };
            let Err(error) = attempt else { continue };
            let text = error.to_string();
            note_trouble(&shared, &address, &text);
            if text == said {
                tracing::debug!(%address, error = %text, "still no link");
            } else {
                tracing::warn!(%address, error = %text, "no link to the peer; retrying");
                said = text;
            }
            let class = if let Error::Link(error) = &error {
                error.class()
            } else {
                ErrorClass::Transient
            };
            tokio::select! {
                () = shared.shutdown.cancelled() => return,
                _ = peer_connected.changed() => {}
                () = tokio::time::sleep(backoff.next(class, rand::random())) => {}
            }
        }
    })
}

/// Returns without an error if the peer is to be dialled again at once.
async fn once(
    shared: &Arc<Shared>,
    post: &Arc<Post>,
    endpoint: &Endpoint,
    address: &str,
    backoff: &mut Backoff,
) -> Result<(), Error> {
    let link = endpoint.dial(address).await?;
    let origin = origin_of(&link.peer);
    let messages = post.link(&link.peer, Way::Dialled(link.receiver.clone()));
    if link.peer.cell != shared.cell() {
        backoff.reset();
        return talk(link, messages).await;
    }
    if shared.members().was_removed(origin) {
        return talk(link, messages).await;
    }
    let linked_already = {
        let peers = shared.peers();
        let peer = peers.get(&origin.node);
        peer.is_some_and(|peer| peer.link.is_some() && peer.linked == Some(origin))
    };
    if linked_already {
        drop((link, messages));
        return other_link_ends(shared, origin).await;
    }
    {
        let mut peers = shared.peers();
        if peers.iter().any(|(node, p)| *node == origin.node && p.link.is_some()) {
            let refusal = Refusal::DuplicateNode(origin.node);
            link.receiver.refuse(refusal.clone());
            return Err(Error::Refused(format!("{address}: {refusal}")));
        }
        let peer = peers.entry(origin.node).or_default();
        (peer.link, peer.linked) = (Some(link.receiver.clone()), Some(origin));
        peer.trouble = None;
    }
    let _registered = Registered { shared, origin };
    shared.meet(origin, Some(address));
    backoff.reset();
    tracing::info!(peer = %origin, %address, "linked");
    take(shared, link, origin, messages).await
}

/// Takes a peer's link back, also when the dialling is cancelled. A peer that counts as linked is not dialled again.
struct Registered<'a> {
    shared: &'a Shared,
    origin: Origin,
}

impl Drop for Registered<'_> {
    fn drop(&mut self) {
        if let Some(peer) = self.shared.peers().get_mut(&self.origin.node) {
            peer.link = None;
        }
        self.shared.wake_applier();
    }
}

/// Waits until the link to a node ends that another of its addresses has led to.
async fn other_link_ends(shared: &Shared, origin: Origin) -> Result<(), Error> {
    while shared.is_linked(origin.node) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn note_trouble(shared: &Shared, address: &str, text: &str) {
    if let Some(node) = shared.members().at(address)
        && let Some(peer) = shared.peers().get_mut(&node)
    {
        peer.trouble = Some(text.to_owned());
    }
}

/// A link, with the received blocks whose credit has not been returned yet.
struct Link {
    origin: Origin,
    receiver: Receiver,
    /// Blocks for which the disk has no room yet. The link's credit bounds them, and its other messages go on.
    unwritten: VecDeque<EncodedBlock>,
    /// Blocks that were appended and are not durable yet: their origin, last transaction and length.
    owed: VecDeque<(Origin, Lsn, u64)>,
    /// Bytes of parts that were appended and are not durable yet. Their transaction is not complete.
    owed_parts: u64,
    /// Origins that were requested over this link.
    followed: Vec<Origin>,
}

/// Exchanges messages, and no data: with a node of another cell, or with one that has to learn that it was removed.
async fn talk(mut link: OutgoingLink, mut messages: Option<Linked>) -> Result<(), Error> {
    loop {
        if let (FromSender::Ack(payload), Some(messages)) = (link.events.recv().await?, &mut messages) {
            hear(messages, &payload)?;
        }
    }
}

fn hear(messages: &mut Linked, payload: &[u8]) -> Result<(), Error> {
    let heard = messages.take(payload);
    heard.map_err(|error| Error::Refused(format!("a peer's message cannot be read: {error}")))
}

async fn take(
    shared: &Arc<Shared>,
    link: OutgoingLink,
    origin: Origin,
    mut messages: Option<Linked>,
) -> Result<(), Error> {
    let mut events = link.events;
    let mut link = Link {
        origin,
        receiver: link.receiver,
        unwritten: VecDeque::new(),
        owed: VecDeque::new(),
        owed_parts: 0,
        followed: Vec::new(),
    };
    // Creates the peer's log if there is none. The log also records the peer's present incarnation.
    shared.logs.journal.log(origin)?;
    shared.wake_applier();
    let mut durable = shared.logs.durable.subscribe();
    let mut members = shared.members.subscribe();
    let mut look_for_room = tokio::time::interval(ROOM_POLL_INTERVAL);
    look_for_room.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        if members.borrow_and_update().was_removed(origin) {
            return Err(Error::Refused(format!("{origin} was removed from the cluster")));
        }
        tokio::select! {
            _ = members.changed() => {}
            _ = look_for_room.tick(), if !link.unwritten.is_empty() => link.write(shared).await?,
            event = events.recv() => match event? {
                FromSender::Block(bytes) => link.block(shared, bytes).await?,
                FromSender::Heartbeat(payload) => link.beat(shared, messages::decode(&payload)?).await?,
                FromSender::Ack(payload) => {
                    if let Some(messages) = &mut messages {
                        hear(messages, &payload)?;
                    }
                }
            },
            changed = durable.changed() => {
                if changed.is_err() {
                    return Ok(());
                }
                let durable = durable.borrow_and_update().clone();
                link.grant(&durable)?;
            }
        }
    }
}

impl Link {
    async fn subscribe(&self, shared: &Shared, origin: Origin) -> Result<(), Error> {
        let after = shared.logs.journal.log(origin)?.end();
        Ok(self
            .receiver
            .subscribe(messages::encode(&Subscribe { origin, after }))
            .await?)
    }

    async fn block(&mut self, shared: &Shared, bytes: Bytes) -> Result<(), Error> {
        let block = EncodedBlock::from_bytes(bytes)?;
        if block.header().origin == shared.me {
            return Err(Error::Refused("a peer sent this node's own transactions".to_owned()));
        }
        self.unwritten.push_back(block);
        self.write(shared).await
    }

    /// Appends the blocks that have come, as far as the disk has room.
    async fn write(&mut self, shared: &Shared) -> Result<(), Error> {
        let journal = &shared.logs.journal;
        while let Some(block) = self.unwritten.front() {
            let (header, length) = (*block.header(), block.bytes().len() as u64);
            let log = journal.log(header.origin)?;
            match journal.space().take(length).and_then(|()| log.append(block)) {
                Ok(_) => drop(self.unwritten.pop_front()),
                Err(error) if error.is_disk_full() => break,
                Err(error) => return Err(error.into()),
            }
            self.appended(shared, log, header, length).await?;
        }
        Ok(())
    }

    async fn appended(
        &mut self,
        shared: &Shared,
        log: Arc<Log>,
        header: BlockHeader,
        length: u64,
    ) -> Result<(), Error> {
        if let Part::Middle(_) = header.part {
            return self.part(log, length).await;
        }
        self.owed.push_back((header.origin, header.last, length));
        shared.logs.log_appended(header.origin);
        self.grant(&shared.logs.durable.borrow().clone())
    }

    /// A part has no transaction position by which its durability could be seen, so the log is made durable here.
    async fn part(&mut self, log: Arc<Log>, length: u64) -> Result<(), Error> {
        self.owed_parts += length;
        if self.owed_parts >= PARTS_BYTES {
            let synced = tokio::task::spawn_blocking(move || log.sync());
            synced.await.expect("syncing a log does not panic")?;
            self.receiver.grant(std::mem::take(&mut self.owed_parts))?;
        }
        Ok(())
    }

    /// Returns credit when blocks are durable, not when they are applied, so that a slow applier slows no sender down.
    fn grant(&mut self, durable: &synapse_engine_identity::VersionVector) -> Result<(), Error> {
        let mut bytes = 0;
        while let Some((origin, last, length)) = self.owed.front()
            && durable.get(*origin) >= *last
        {
            bytes += length;
            self.owed.pop_front();
        }
        if bytes > 0 {
            self.receiver.grant(bytes)?;
        }
        Ok(())
    }

    async fn beat(&mut self, shared: &Arc<Shared>, beat: Beat) -> Result<(), Error> {
        if let (Some(heartbeat), Some(kernel)) = (&beat.stamper, shared.stream.kernel()) {
            let mut kernel = lock(&kernel);
            kernel.own_clock(
                synapse_engine_context::clock::now_hlc(),
                shared.stream.clock.monotonic(),
            );
            kernel.heard(heartbeat, shared.stream.clock.monotonic());
        }
        shared.place(self.origin.node, beat.ordinal);
        self.follow(shared, &beat).await?;
        let got = shared
            .logs
            .journal
            .existing(self.origin)
            .map_or(Lsn::ZERO, |log| log.end());
        if let Some(peer) = shared.peers().get_mut(&self.origin.node) {
            let newest = beat.stamper.as_ref().map(|stamper| (stamper.last_txn, stamper.hlc));
            let missing = |(lsn, _): &(Lsn, Hlc)| *lsn > got;
            peer.first_missing = peer.first_missing.filter(missing).or(newest.filter(missing));
            peer.beat = Some((beat, Instant::now()));
        }
        shared.wake_applier();
        Ok(())
    }

    /// Requests what this peer can ship: its own transactions, and those of a third node if that node cannot ship them
    /// to us itself. So transactions reach every node through any peer that has them.
    async fn follow(&mut self, shared: &Arc<Shared>, beat: &Beat) -> Result<(), Error> {
        if !shared.joining.follows() {
            return Ok(());
        }
        let members = shared.members();
        let is_wanted = |(origin, _): &(Origin, Lsn)| *origin != shared.me && !members.is_past(*origin);
        for (origin, from) in beat.from.iter().copied().filter(is_wanted) {
            let end = shared.logs.journal.log(origin)?.end();
            let wanted = origin == self.origin || beat.available.get(origin) > end && needs_relay(shared, origin, end);
            if wanted && from <= end && !self.followed.contains(&origin) {
                self.subscribe(shared, origin).await?;
                self.followed.push(origin);
            }
        }
        // When the origin's own node is back, that node ships its transactions again.
        self.followed.retain(|origin| !members.is_past(*origin));
        for origin in std::mem::take(&mut self.followed) {
            if origin == self.origin || needs_relay(shared, origin, shared.logs.journal.log(origin)?.end()) {
                self.followed.push(origin);
            }
        }
        Ok(())
    }
}

/// Whether the node of `origin` cannot ship what comes after `end`: it is gone, has a new incarnation, or has pruned
/// it.
fn needs_relay(shared: &Shared, origin: Origin, end: Lsn) -> bool {
    let peers = shared.peers();
    let Some(peer) = peers.get(&origin.node).filter(|peer| peer.link.is_some()) else {
        return true;
    };
    let Some((beat, _)) = peer.beat.as_ref().filter(|(_, at)| at.elapsed() <= SILENT) else {
        return true;
    };
    !shared.members().contains(origin) || beat.from.iter().any(|(of, from)| *of == origin && *from > end)
}
