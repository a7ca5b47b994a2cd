//! Damaged blocks of journals. A task that reads one waits here until it is mended.

use std::collections::BTreeMap;
use std::path::PathBuf;

use futures_util::future::BoxFuture;
use synapse_engine_identity::Origin;
use synapse_engine_journal::{EncodedBlock, Error as JournalError, Reader};
use tokio::sync::watch;

use crate::error::Error;
use crate::shared::Shared;

/// The command that copies a node anew. Every message about lasting damage ends with it.
pub const RESYNC: &str = "synapsectl node join --from PEER --replace-local --confirm";
/// What is left to a node that has nobody to be copied from.
const WITHOUT_PEER: &str = "hint: no other node has these rows, so do not delete them. Bring back the server and the data \
    directory as they last were. Otherwise create a new cluster from this database or from a backup; with several cells, \
    from a restore point of all cells: synapsectl cell restore";

/// A message for an operator. If it advises a resync and the cell has no other node, it gets another hint.
pub fn with_fitting_hint(shared: &Shared, message: String) -> String {
    let advised = message.rsplit_once("hint: ");
    match advised.filter(|(_, hint)| hint.contains("resync this node") && !may_have_peer(shared)) {
        Some((what, _)) => [what, WITHOUT_PEER].concat(),
        None => message,
    }
}

/// A daemon that refuses its server has not opened the metadata log. Its journal has a log for each peer.
fn may_have_peer(shared: &Shared) -> bool {
    if shared.members_are_agreed() {
        return shared.members().count() > 1;
    }
    let is_new = !shared.state().slot_created && !shared.config.cluster.join.is_empty();
    is_new || shared.logs.journal.origins().iter().any(|it| it.node != shared.me.node)
}

/// Where a journal is damaged.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The origin whose log it is.
    pub origin: Origin,
    /// The segment.
    pub path: PathBuf,
    /// The position of the damaged block, in bytes from the start of the file.
    pub offset: u64,
}

/// Damage that is not mended yet. The text says why the last attempt failed; it is empty before the first.
pub type Places = BTreeMap<Place, String>;

/// The damage that was found in each log when it was opened.
pub(crate) fn found_at_open(journal: &synapse_engine_journal::Journal) -> Result<watch::Sender<Places>, Error> {
    let mut places = Places::new();
    for origin in journal.origins() {
        for damaged in journal.log(origin)?.damaged() {
            let (path, offset) = (damaged.path.clone(), damaged.offset);
            tracing::error!(%origin, path = %path.display(), offset, what = damaged.what, "the journal is damaged");
            places.insert(Place { origin, path, offset }, String::new());
        }
    }
    Ok(watch::Sender::new(places))
}

/// Registers the damage that `error` reports, so that it is mended. Returns its place, or `None` if `error` reports
/// something else.
pub fn note(shared: &Shared, error: &JournalError) -> Option<Place> {
    let JournalError::Damaged { path, offset, .. } = error else {
        return None;
    };
    let of_log = |origin: &Origin| {
        let log = shared.logs.journal.log(*origin).ok();
        log.is_some_and(|log| path.parent() == Some(log.dir()))
    };
    let origin = shared.logs.journal.origins().into_iter().find(of_log)?;
    let (path, offset) = (path.clone(), *offset);
    let place = Place { origin, path, offset };
    shared.logs.damaged.send_if_modified(|places| {
        let new = !places.contains_key(&place);
        if new {
            tracing::error!(%error, %origin, "the journal is damaged");
            places.insert(place.clone(), String::new());
        }
        new
    });
    Some(place)
}

/// Waits until the damage that `error` reports is mended.
///
/// # Errors
/// `error` itself if it reports something other than damage. [`Error::Stopping`] if the daemon stops.
pub fn mended<'a>(shared: &'a Shared, error: JournalError) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let Some(place) = note(shared, &error) else {
            return Err(error.into());
        };
        let mut damaged = shared.logs.damaged.subscribe();
        let gone = tokio::select! {
            () = shared.shutdown.cancelled() => return Err(Error::Stopping),
            gone = damaged.wait_for(|places| !places.contains_key(&place)) => gone.is_ok(),
        };
        if gone { Ok(()) } else { Err(Error::Stopping) }
    })
}

/// The next block of `reader`. If it is damaged, this waits until it is mended.
pub fn next_block<'a>(
    shared: &'a Shared,
    reader: &'a mut Reader,
) -> BoxFuture<'a, Result<Option<EncodedBlock>, Error>> {
    Box::pin(async move {
        loop {
            match reader.next_block() {
                Ok(block) => return Ok(block),
                Err(error) => mended(shared, error).await?,
            }
        }
    })
}

/// Descriptions, for operators, of the damage that could not be mended so far.
pub fn unrepaired(shared: &Shared) -> Vec<String> {
    let places = shared.logs.damaged.borrow();
    let tried = places.iter().filter(|(_, why)| !why.is_empty());
    tried
        .map(|(place, why)| {
            format!(
                "the journal of {} is damaged: {} at byte {}: {why}; this is retried automatically; hint: start a \
                 peer that has the missing changes, or resync this node: {RESYNC}",
                place.origin,
                place.path.display(),
                place.offset
            )
        })
        .collect()
}
