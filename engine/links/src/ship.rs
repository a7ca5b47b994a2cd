//! ship: sends blocks to the peers that have dialled this node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_context::clock;
use synapse_engine_context::damage;
use synapse_engine_context::error::Error;
use synapse_engine_context::messages::{self, Beat, Subscribe};
use synapse_engine_context::peer::SPARE_REST;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::state::State;
use synapse_engine_context::stream::lock;
use synapse_engine_identity::{NodeId, Origin};
use synapse_engine_journal::Log;
use synapse_engine_transport::{Accepted, Acceptor, Error as LinkError, FromReceiver, IncomingLink, Sender, Tunnel};
use synapse_wal_types::Lsn;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::post::{Post, Way, origin_of};
use crate::{past, peer_rpc};

/// The longest time between two heartbeats to a peer. What the peer knows of stability, clocks, lag and pauses may be
/// as old as that.
const BEAT: Duration = Duration::from_millis(500);
/// The shortest time between two heartbeats. They come that often while capture moves on.
const BEAT_MIN: Duration = Duration::from_millis(20);
/// The pause after a link could not be accepted. As a rule the process has run out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(200);

/// Accepts links until the daemon stops.
pub fn run(
    shared: Arc<Shared>,
    post: Arc<Post>,
    mut acceptor: Acceptor,
    tunnels: Box<dyn Fn(Tunnel) + Send>,
) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let links = TaskTracker::new();
        loop {
            match acceptor.accept().await {
                Ok(None) => break,
                Ok(Some(Accepted::Link(link))) => {
                    tracing::debug!(peer = %link.peer.node, address = %link.address, "a peer linked");
                    if link.peer.cell == shared.cell() {
                        links.spawn(serve(Arc::clone(&shared), Arc::clone(&post), *link));
                    } else {
                        links.spawn(talk(Arc::clone(&post), *link));
                    }
                }
                Ok(Some(Accepted::Applicant(applicant))) => {
                    if applicant.holder.is_none() {
                        tracing::info!(address = %applicant.address, "a node asks for a certificate");
                    }
                    links.spawn(Arc::clone(&post).answer_applicant(*applicant));
                }
                Ok(Some(Accepted::Tunnel(tunnel))) => tunnels(*tunnel),
                // An endpoint hangs up when its client cancels, and so does a probe of the port.
                Ok(Some(Accepted::Refused {
                    address,
                    error: error @ (LinkError::Torn { .. } | LinkError::Io { .. }),
                })) => tracing::debug!(%address, %error, "a connection has ended before it became a link"),
                Ok(Some(Accepted::Refused { address, error })) => {
                    tracing::warn!(%address, %error, "refused a link");
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept links");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
        links.close();
        links.wait().await;
        Ok(())
    })
}

/// Serves a node of another cell. The law **cells are apart**: it gets no block, and its requests get no answer.
async fn talk(post: Arc<Post>, mut link: IncomingLink) {
    let mut messages = post.link(&link.peer, Way::Accepted(link.sender.clone()));
    while let Ok(event) = link.events.recv().await {
        if let (FromReceiver::Ack(payload), Some(messages)) = (event, &mut messages)
            && let Err(error) = messages.take(&payload)
        {
            tracing::warn!(peer = %link.peer.node, %error, "cannot read a peer's message");
        }
    }
}

/// Serves one peer's link.
async fn serve(shared: Arc<Shared>, post: Arc<Post>, link: IncomingLink) {
    let peer = link.peer.node;
    let origin = origin_of(&link.peer);
    let mut messages = post.link(&link.peer, Way::Accepted(link.sender.clone()));
    shared.meet(origin, None);
    shared.peer_connected.send_modify(|n| *n += 1);
    let tasks = TaskTracker::new();
    let ended = shared.shutdown.child_token();
    let mut shipping: BTreeMap<Origin, CancellationToken> = BTreeMap::new();
    tasks.spawn(beat(Arc::clone(&shared), link.sender.clone(), peer, ended.clone()));
    let mut events = link.events;
    let mut members = shared.members.subscribe();
    let cause = loop {
        let removed = members.borrow_and_update().was_removed(origin);
        if removed {
            std::mem::take(&mut shipping)
                .values()
                .for_each(CancellationToken::cancel);
        }
        let event = tokio::select! {
            _ = members.changed() => continue,
            event = events.recv() => event,
        };
        match event {
            Err(error) => break error,
            Ok(FromReceiver::Ack(payload)) => {
                let heard = messages.as_mut().map(|messages| messages.take(&payload));
                if let Some(Err(error)) = heard {
                    tracing::warn!(%peer, %error, "cannot read a peer's message");
                }
            }
            Ok(FromReceiver::Heartbeat(_)) => {}
            Ok(FromReceiver::Subscribe(_)) if removed => {}
            Ok(FromReceiver::Subscribe(payload)) => match messages::decode::<Subscribe>(&payload) {
                Err(error) => tracing::warn!(%peer, %error, "cannot read a peer's subscription"),
                Ok(wanted) => {
                    let stop = ended.child_token();
                    if let Some(before) = shipping.insert(wanted.origin, stop.clone()) {
                        before.cancel();
                    }
                    tasks.spawn(ship(Arc::clone(&shared), link.sender.clone(), peer, wanted, stop));
                }
            },
            Ok(FromReceiver::Request { payload, responder }) => {
                tasks.spawn(peer_rpc::serve(Arc::clone(&shared), payload, responder));
            }
        }
    };
    tracing::debug!(%peer, %cause, "a peer's link ended");
    ended.cancel();
    tasks.close();
    tasks.wait().await;
}

/// Ships one origin's blocks as they are appended to its log.
async fn ship(shared: Arc<Shared>, sender: Sender, peer: NodeId, wanted: Subscribe, stop: CancellationToken) {
    let origin = wanted.origin;
    if let Some(Err(error)) = stop.run_until_cancelled(blocks(&shared, &sender, peer, wanted)).await {
        tracing::warn!(%peer, %origin, %error, "stopped shipping");
    }
}

async fn blocks(shared: &Arc<Shared>, sender: &Sender, peer: NodeId, wanted: Subscribe) -> Result<(), Error> {
    let log = shared.logs.journal.log(wanted.origin)?;
    let own = wanted.origin == shared.me;
    if own {
        past::check(shared, &log, peer, wanted.after).await?;
    }
    // A peer that has none of our transactions begins where our stream began, if the log still holds all of it.
    let begin = if own { shared.state().start } else { Lsn::ZERO };
    let mut reader = log.read_after(wanted.after.max(begin))?;
    let mut grown = shared.logs.growth.of(wanted.origin);
    let mut applier_wakeup = shared.applier_wakeup.subscribe();
    let mut shippable = shared.logs.shippable.subscribe();
    let mut durable = shared.logs.durable.subscribe();
    loop {
        grown.borrow_and_update();
        applier_wakeup.borrow_and_update();
        // The sending halves of these channels are in `shared`, so each wait ends only when something has changed.
        if shared.state().held.contains(&peer) {
            let _ = applier_wakeup.changed().await;
            continue;
        }
        let Some(block) = damage::next_block(shared, &mut reader).await? else {
            if own && shared.peers().get(&peer).is_some_and(|peer| peer.is_spare) {
                tokio::time::sleep(SPARE_REST).await;
            }
            let _ = grown.changed().await;
            continue;
        };
        let last = block.header().last;
        // Our own blocks go out before they are durable, unless one of their stamps must be durable first. Blocks of
        // other origins must be durable here before we relay them.
        let done = if own {
            shippable.wait_for(|up_to| *up_to >= last).await.is_ok()
        } else {
            durable
                .wait_for(|durable| durable.get(wanted.origin) >= last)
                .await
                .is_ok()
        };
        if !done {
            return Ok(());
        }
        while shared.state().held.contains(&peer) {
            let _ = applier_wakeup.changed().await;
        }
        sender.send_block(block.bytes().clone()).await?;
    }
}

/// Sends the peer heartbeats that say how far this node is.
async fn beat(shared: Arc<Shared>, sender: Sender, peer: NodeId, stop: CancellationToken) {
    let mut captured = shared.stream.captured.subscribe();
    loop {
        captured.borrow_and_update();
        let beat = word(&shared, peer);
        tokio::select! {
            () = stop.cancelled() => return,
            sent = sender.send_heartbeat(messages::encode(&beat)) => if sent.is_err() { return },
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(BEAT_MIN) => {}
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(BEAT) => {}
            _ = captured.changed() => {}
        }
    }
}

/// From where each origin can be shipped. Our own stream is not offered before we are a member, because until then it
/// may begin again.
fn begins(shared: &Shared, state: &State) -> Vec<(Origin, Lsn)> {
    let begin = |(origin, log): (Origin, Arc<Log>)| {
        let begin = log.begin();
        if origin != shared.me {
            return Some((origin, begin));
        }
        // The stream has nothing before its start.
        let from = if begin <= state.start { Lsn::ZERO } else { begin };
        (state.join.streams() && state.slot_created).then_some((origin, from))
    };
    shared.logs.journal.open_logs().into_iter().filter_map(begin).collect()
}

fn word(shared: &Shared, peer: NodeId) -> Beat {
    let stamper = shared.stream.kernel().and_then(|kernel| {
        let heartbeat = lock(&kernel).heartbeat(clock::now_hlc(), &shared.logs.durable.borrow());
        (heartbeat.captured > Lsn::ZERO).then_some(heartbeat)
    });
    let logs = shared.logs.journal.open_logs().into_iter();
    let ends = logs.map(|(origin, log)| (origin, log.durable()));
    let state = shared.state();
    Beat {
        stamper,
        durable: shared.logs.durable.borrow().clone(),
        available: ends.collect(),
        from: begins(shared, &state),
        held: state.held.contains(&peer),
        ordinal: state.ordinal,
    }
}
