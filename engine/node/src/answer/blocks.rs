use std::sync::Arc;

use synapse_engine_change::Part;
use synapse_engine_context::damage;
use synapse_engine_context::error::Error;
use synapse_engine_context::messages::Answer;
use synapse_engine_context::shared::Shared;
use synapse_engine_identity::Origin;
use synapse_wal_types::Lsn;
use tokio::sync::mpsc;

/// Sends the blocks of `origin` after `after`, up to the one that reaches `until`, to a peer whose own copies are
/// damaged. Blocks that are not durable here, or may not be shipped yet, are left out.
pub(super) async fn blocks(
    shared: &Arc<Shared>,
    origin: Origin,
    after: Lsn,
    until: Lsn,
    parts: &mpsc::Sender<Answer>,
) -> Result<(), Error> {
    if !shared.logs.journal.origins().contains(&origin) {
        return Err(Error::TryAgain(format!("nothing of {origin} is journalled here")));
    }
    let log = shared.logs.journal.log(origin)?;
    let end = if origin == shared.me {
        *shared.logs.shippable.borrow()
    } else {
        log.durable()
    };
    let begin = log.begin();
    let mut reader = log.read_after(after.max(begin))?;
    if parts.send(Answer::Held { begin, end }).await.is_err() {
        return Ok(());
    }
    loop {
        let block = match reader.next_block() {
            Ok(Some(block)) => block,
            Ok(None) => return Ok(()),
            Err(error) => {
                // The asker does not wait for a repair here: another peer may have what it wants.
                damage::note(shared, &error);
                return Err(error.into());
            }
        };
        let header = *block.header();
        if header.last > end || parts.send(Answer::Block(block.bytes().clone())).await.is_err() {
            return Ok(());
        }
        // All parts of a large transaction have the same end position.
        if header.last >= until && !matches!(header.part, Part::Middle(_)) {
            return Ok(());
        }
    }
}
