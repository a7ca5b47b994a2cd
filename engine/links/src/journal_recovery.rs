//! Repairs damaged blocks of journals: fetches what they held from a peer that has it, and writes it back.
//!
//! A task that reads a journal and meets damage waits for the repair (`damage`). Damage that is found when a log is
//! opened is repaired before anybody reads it. What cannot be repaired now is retried for ever, because a peer that has
//! the blocks may come back.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_context::damage::Place;
use synapse_engine_context::error::AskError;
use synapse_engine_context::error::Error;
use synapse_engine_context::messages::{Answer, Request};
use synapse_engine_context::shared::Shared;
use synapse_engine_identity::{NodeId, Origin};
use synapse_engine_journal::{Damage, EncodedBlock, Held};
use synapse_wal_types::Lsn;

use crate::peer_rpc::ask;

/// The pause before a failed repair is retried. A link may have come up meanwhile, or a peer may have caught up.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Why damage is not repaired yet.
#[derive(Debug, thiserror::Error)]
enum Unrepaired {
    #[error(transparent)]
    Journal(#[from] synapse_engine_journal::Error),
    #[error("the changes after {0} must be fetched from a peer, and no peer can be reached")]
    NoPeer(Lsn),
    #[error("the changes after {after} must be fetched from a peer: {}", reasons.join("; "))]
    NoBlocks { after: Lsn, reasons: Vec<String> },
}

/// Repairs damaged blocks until the daemon stops.
pub fn run(shared: Arc<Shared>) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        shared.shutdown.run_until_cancelled(mend_all(&shared)).await;
        Ok(())
    })
}

async fn mend_all(shared: &Arc<Shared>) {
    let mut damaged = shared.logs.damaged.subscribe();
    loop {
        let places: Vec<Place> = damaged.borrow_and_update().keys().cloned().collect();
        for place in &places {
            let attempt = mend(shared, place).await;
            shared.logs.damaged.send_modify(|places| match attempt {
                Ok(()) => drop(places.remove(place)),
                Err(error) => {
                    let why = error.to_string();
                    if places.get(place) != Some(&why) {
                        let (origin, path, offset) = (place.origin, place.path.display(), place.offset);
                        tracing::warn!(%origin, %path, offset, %why, "cannot repair the journal yet; retrying");
                    }
                    places.insert(place.clone(), why);
                }
            });
        }
        if shared.logs.damaged.borrow().is_empty() {
            // This fails only without a sender, and `shared` holds the sender.
            let _ = damaged.wait_for(|places| !places.is_empty()).await;
        } else {
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Repairs a segment up to and including `place`.
async fn mend(shared: &Arc<Shared>, place: &Place) -> Result<(), Unrepaired> {
    if !shared.logs.journal.origins().contains(&place.origin) {
        return Ok(());
    }
    let log = shared.logs.journal.log(place.origin)?;
    loop {
        let (log, path) = (Arc::clone(&log), place.path.clone());
        let found = tokio::task::spawn_blocking(move || log.damage(&path)).await;
        let found = found.expect("looking at a segment does not panic");
        match found? {
            Some(damage) if damage.offset() <= place.offset => fill(shared, place, Arc::new(damage)).await?,
            Some(_) | None => return Ok(()),
        }
    }
}

/// Repairs the damage with blocks from a peer. It asks the peers one after the other until one has blocks that fit.
async fn fill(shared: &Arc<Shared>, place: &Place, damage: Arc<Damage>) -> Result<(), Unrepaired> {
    if damage.needs_no_peer() {
        let nothing = Held {
            begin: Lsn::ZERO,
            end: Lsn::ZERO,
        };
        return put(shared, place, &damage, Vec::new(), nothing, None).await;
    }
    let mut peers: Vec<NodeId> = shared.peers().keys().copied().collect();
    peers.sort_by_key(|node| *node != place.origin.node);
    let mut reasons = Vec::new();
    for node in peers {
        match fetch(shared, node, place.origin, &damage).await {
            Ok((held, blocks)) => match put(shared, place, &damage, blocks, held, Some(node)).await {
                Ok(()) => return Ok(()),
                Err(error) => reasons.push(format!("{node}: {error}")),
            },
            Err(error) => reasons.push(error.to_string()),
        }
    }
    let after = damage.after();
    Err(match reasons.is_empty() {
        true => Unrepaired::NoPeer(after),
        false => Unrepaired::NoBlocks { after, reasons },
    })
}

/// Fetches what `node` has of the damaged part: at most as many bytes as a segment has.
async fn fetch(
    shared: &Arc<Shared>,
    node: NodeId,
    origin: Origin,
    damage: &Damage,
) -> Result<(Held, Vec<EncodedBlock>), AskError> {
    let (after, until) = (damage.after(), damage.until());
    let mut asked = ask(shared, node, Request::Blocks { origin, after, until }).await?;
    let Some(Answer::Held { begin, end }) = asked.next().await? else {
        return Err(AskError::unexpected_answer(node));
    };
    let mut blocks = Vec::new();
    while let Some(answer) = asked.next().await? {
        let Answer::Block(bytes) = answer else {
            return Err(AskError::unexpected_answer(node));
        };
        let block = EncodedBlock::from_bytes(bytes).map_err(|_| AskError::unexpected_answer(node))?;
        blocks.push(block);
    }
    Ok((Held { begin, end }, blocks))
}

async fn put(
    shared: &Arc<Shared>,
    place: &Place,
    damage: &Arc<Damage>,
    blocks: Vec<EncodedBlock>,
    held: Held,
    from: Option<NodeId>,
) -> Result<(), Unrepaired> {
    let repairing = Arc::clone(damage);
    let repaired = tokio::task::spawn_blocking(move || repairing.repair(&blocks, held)).await;
    let count = repaired.expect("repairing a segment does not panic")?;
    shared.counters.repaired_blocks.add(count);
    let (path, offset) = (place.path.display(), damage.offset());
    let from = from.map_or_else(
        || "nobody: a later progress item supersedes it".to_owned(),
        |node| node.to_string(),
    );
    tracing::warn!(origin = %place.origin, %path, offset, blocks = count, %from, "repaired the journal");
    Ok(())
}
