//! What this node knows of provisional commits. [`synapse_engine_cluster::terms`] has the laws.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synapse_engine_change::{Block, Transaction};
use synapse_engine_cluster::State as Agreed;
use synapse_engine_cluster::terms::{Certain, Fate, Terms};
pub use synapse_engine_cluster::terms::{OwnTerm, UndoStep};
use synapse_engine_identity::{CellName, Origin, TxnId, advisory};
use synapse_engine_journal::EncodedBlock;
use synapse_wal_types::Lsn;
use tokio_postgres::Client;

use crate::error::Error;
use crate::shared::Shared;

/// The prefix of the message by which `synapse.provisional()` marks a transaction.
pub const MARK: &str = "synapse-provisional";
/// How long rows that were read for a peer wait for their commits to become certain.
const QUORUM_MAX: Duration = Duration::from_secs(5);
const COMMITTING: &str = concat!(
    "SELECT min(pid) FROM pg_locks WHERE (locktype, classid, objid, objsubid, mode) = ('advisory', ",
    advisory!(lock provisional_commit),
    ", 2, 'ShareLock') \
    AND database = (SELECT oid FROM pg_database WHERE datname = current_database())"
);

/// A process that has called `synapse.provisional()`, and whose transaction has not ended.
pub async fn committing(client: &Client) -> Result<Option<i32>, Error> {
    Ok(client.query_one(COMMITTING, &[]).await?.try_get(0)?)
}

/// Void commits in the journal that have no effect in this node's database. It is known before the metadata log is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Voided {
    /// Their writer.
    pub origin: Origin,
    /// Their term.
    pub epoch: u64,
    /// The first of them.
    pub first: Lsn,
    /// The last so far.
    pub last: Lsn,
}

impl Voided {
    fn contains(&self, origin: Origin, txn: &Transaction) -> bool {
        (origin, txn.term) == (self.origin, Some(self.epoch)) && (self.first..=self.last).contains(&txn.lsn)
    }
}

/// What was heard since the daemon's start.
#[derive(Debug, Default)]
pub struct Fates {
    /// The state of the metadata log.
    pub agreed: Arc<Agreed>,
    /// This node's cell.
    pub cell: CellName,
    /// The latest epoch of the writer lease. The log may not have it yet.
    pub epoch: u64,
    /// The latest word of each writer.
    pub certain: BTreeMap<Origin, Certain>,
    /// This node's last transaction when the applier began. A crash has made those up to it visible, with a quorum or without.
    pub resumed: Option<Lsn>,
    /// Why this node still has the rows of void commits.
    pub rewinding: Option<String>,
}

impl Fates {
    /// The terms of this cell's writers.
    #[must_use]
    pub fn terms(&self) -> &Terms {
        self.agreed.terms(self.cell)
    }

    /// The fate of a provisional commit.
    #[must_use]
    pub fn of(&self, txn: TxnId, epoch: u64) -> Fate {
        let certain = self.certain.get(&txn.origin).copied().unwrap_or_default();
        match self.terms().fate(txn, epoch, certain) {
            // The log can lose a term when a majority is removed.
            Fate::Open if self.agreed.members(self.cell).was_removed(txn.origin) => Fate::Stands,
            fate @ (Fate::Open | Fate::Stands | Fate::Void) => fate,
        }
    }

    /// How far the provisional commits of a term are known to stand.
    #[must_use]
    pub fn standing(&self, writer: Origin, epoch: u64) -> Lsn {
        let certain = self.certain.get(&writer).filter(|certain| certain.epoch == epoch);
        self.terms()
            .end(writer, epoch)
            .or(certain.map(|certain| certain.until))
            .unwrap_or_default()
    }
}

impl Shared {
    /// Records how far a writer's commits are certain. Any node may have relayed that.
    pub fn hear_certain(&self, writer: Origin, certain: Certain) {
        self.fates.send_if_modified(|fates| {
            let known = fates.certain.entry(writer).or_default();
            std::mem::replace(known, certain.max(*known)) < certain
        });
    }

    /// Whether the database may show rows of a void commit. Nothing is applied on top of them.
    pub fn is_in_doubt(&self) -> bool {
        self.state().term.is_some_and(|term| {
            let fates = self.fates.borrow();
            term.is_in_doubt(fates.epoch, fates.resumed, fates.standing(self.me, term.epoch))
        })
    }

    /// Whether the fate of all provisional commits of this node is known.
    pub fn has_term_ended(&self) -> bool {
        let end = |epoch| self.fates.borrow().terms().end(self.me, epoch);
        self.state().term.is_none_or(|term| end(term.epoch).is_some())
    }

    /// How far this node's own transactions are known to stand.
    pub fn standing(&self) -> Lsn {
        self.state()
            .term
            .map_or(Lsn::MAX, |term| self.fates.borrow().standing(self.me, term.epoch))
    }

    /// Makes sure that rows which were read for a peer hold no void commit. `voided` is the state's from before they were read.
    /// Capture has read all that had committed by then.
    pub async fn require_standing(&self, voided: &[Voided]) -> Result<(), Error> {
        let (last, mut fates) = (
            Lsn(self.stream.provisional.load(Ordering::SeqCst)),
            self.fates.subscribe(),
        );
        let stands = async { while (self.is_in_doubt() || self.standing() < last) && fates.changed().await.is_ok() {} };
        let own = |voided: &[Voided]| voided.iter().rfind(|void| void.origin == self.me).copied();
        if tokio::time::timeout(QUORUM_MAX, stands).await.is_err() || own(&self.state().voided) != own(voided) {
            self.logs.note_blocked_applier();
            return Err(Error::TryAgain(format!(
                "{} has commits that no quorum has",
                self.me.node
            )));
        }
        Ok(())
    }

    /// A block as it has taken effect here: void commits are empty.
    pub fn decode(&self, block: &EncodedBlock) -> Result<Block, Error> {
        Ok(self.emptied(block.decode()?))
    }

    /// The same for a block that is still to be applied. It waits for the fate of each commit.
    pub async fn decide(&self, block: &EncodedBlock) -> Result<Block, Error> {
        let block = block.decode()?;
        let (origin, mut void) = (block.origin, None);
        for (lsn, epoch) in block.transactions.iter().filter_map(|txn| Some((txn.lsn, txn.term?))) {
            let fate = |fates: &Fates| fates.of(TxnId { origin, lsn }, epoch);
            let decided = self
                .fates
                .subscribe()
                .wait_for(|fates| fate(fates) != Fate::Open)
                .await
                .map(|fates| fate(&fates));
            if decided.map_err(|_| Error::Stopping)? == Fate::Void {
                // A term's blocks are durable before the next term of their node begins, so no block has two terms.
                void.get_or_insert(Voided {
                    origin,
                    epoch,
                    first: lsn,
                    last: lsn,
                })
                .last = lsn;
            }
        }
        if let Some(void) = void {
            self.note_void(void)?;
        }
        Ok(self.emptied(block))
    }

    /// From now on these commits are read as empty, also after a crash. If they are this node's own, that ends its term.
    pub fn note_void(&self, void: Voided) -> Result<(), Error> {
        let same = |known: &Voided| (known.origin, known.epoch) == (void.origin, void.epoch);
        if self
            .state()
            .voided
            .iter()
            .any(|known| same(known) && known.last >= void.last)
        {
            return Ok(());
        }
        self.change_state(|state| {
            let is_pruned = |known: &Voided| {
                self.logs
                    .journal
                    .existing(known.origin)
                    .is_some_and(|log| log.begin() > known.last)
                    || self.members().is_past(known.origin)
            };
            state.voided.retain(|known| !is_pruned(known));
            match state.voided.iter_mut().find(|known| same(known)) {
                Some(known) => known.last = known.last.max(void.last),
                None => state.voided.push(void),
            }
            state.term.take_if(|_| void.origin == self.me);
        })
    }

    fn emptied(&self, block: Block) -> Block {
        let (state, mut block) = (self.state(), crate::feeds::without_messages(block));
        for txn in &mut block.transactions {
            if state.voided.iter().any(|void| void.contains(block.origin, txn)) {
                txn.changes.end = txn.changes.start;
            }
        }
        block
    }
}
