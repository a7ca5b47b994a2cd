//! Whether this node's stream is still the one that its peers know.
//!
//! A server, or its whole machine, may be brought back from an older copy. Its WAL then goes on at positions that peers
//! have seen with other transactions. They would take the new ones for those that they have.

use std::sync::Arc;
use std::time::Duration;

use synapse_engine_context::damage::{self, RESYNC};
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_identity::NodeId;
use synapse_engine_journal::Log;
use synapse_wal_retry::{Failures, any_error, retry};
use synapse_wal_types::Lsn;

/// The pause before the server is asked again.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Checks that this node has the last of its transactions that `peer` holds. If the journal has lost its end in a crash,
/// this waits until capture has read it from the server again.
///
/// # Errors
/// [`Error::Refused`] if the server has never made that transaction. The node then stops.
pub(crate) async fn check(shared: &Arc<Shared>, log: &Log, peer: NodeId, last: Lsn) -> Result<(), Error> {
    if last <= log.begin() {
        return Ok(());
    }
    let mut grown = shared.logs.growth.of(shared.me);
    if log.end() < last && server_end(shared).await? < last {
        return Err(went_back(shared, peer, last));
    }
    while log.end() < last {
        // The sending half is in `shared`, so this ends only when the log has grown.
        let _ = grown.changed().await;
    }
    let mut reader = log.read_transaction(last)?;
    let Some(block) = damage::next_block(shared, &mut reader).await? else {
        return Err(went_back(shared, peer, last));
    };
    let block = block.decode()?;
    let has = (0..block.transactions.len()).any(|at| block.stamp(at).txn.lsn == last);
    if has {
        Ok(())
    } else {
        Err(went_back(shared, peer, last))
    }
}

/// The end of the server's WAL. Waits for the server if it does not answer.
async fn server_end(shared: &Shared) -> Result<Lsn, Error> {
    let failures = Failures::to("ask the server for the end of its WAL").if_lasting();
    retry(failures, RETRY_DELAY, any_error, || sql::wal_end(shared)).await
}

fn went_back(shared: &Shared, peer: NodeId, last: Lsn) -> Error {
    let why = format!(
        "{peer} holds transactions of this node up to {last}, and this server does not have them: the server or its \
         machine was restored from an older copy; later writes on this node were not replicated; hint: save them with \
         pg_dump, and resync this node: {RESYNC}"
    );
    shared.server.went_back.send_replace(Some(why.clone()));
    Error::Refused(why)
}
