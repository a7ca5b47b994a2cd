//! Puts the commits of all cells in one order.
//!
//! Within a cell that is the order of hybrid time, which respects causality. Across cells the clocks decide, but for this:
//!
//! - A commit is *ripe* when all cells have been looked at after the look that has shown it. All that was acknowledged before it
//!   is known then. A round has all ripe commits, so a wrong clock can reorder only those of neighbouring looks.
//! - A prepared branch comes with its decision, after what its cell had committed when it was stored.
//! - A target takes shards after their source has given them.
//!
//! Each of these waits is for something that has happened earlier, so they form no cycle.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use synapse_engine_identity::{CellName, Hlc, Origin, TxnId, VersionVector};
use synapse_wal_types::Lsn;

use crate::pending::Pending;
use crate::{Id, Reach, Round, Step, Summary, Tie};

/// A round without transactions is stored after so many changes that nobody wants, so that journals can be pruned. Rounds and
/// confirmations are such changes too, but few: an idle feed does not feed itself.
const PASSED_MAX: u64 = 10_000;

/// The writer of `main` in one term.
pub trait Host {
    /// Why a step has failed.
    type Error: From<CellGone>;

    /// The cells that have members.
    fn cells(&self) -> Vec<CellName>;
    /// Asks the holder of a cell's lease. With `is_thorough` it names the open branches, and then waits until a quorum has all
    /// that has committed. Otherwise only commits that have waited for a quorum are sure to be shown.
    fn look(&self, cell: CellName, is_thorough: bool) -> impl Future<Output = Result<Look, Self::Error>>;
    /// The first commits of a log after `after`, and not beyond `until`. A void one has no changes and no ties.
    fn read(
        &self,
        cell: CellName,
        origin: Origin,
        after: Lsn,
        until: Lsn,
    ) -> impl Future<Output = Result<Summaries, Self::Error>>;
    /// Returns when a quorum has the round. It fails if another begins at its position.
    fn store(&self, round: &Round) -> impl Future<Output = Result<(), Self::Error>>;
}

/// What a cell's writer says.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Look {
    /// How far each of its logs stands, whatever fails.
    pub ends: VersionVector,
    /// The prepared branches that may commit behind these ends.
    pub open: BTreeSet<Id>,
}

/// A piece of a log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Summaries {
    /// In their order.
    pub commits: Vec<Summary>,
    /// How far it reaches.
    pub until: Lsn,
}

/// No round can follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cell {0} was removed before its last changes were read")]
pub struct CellGone(pub CellName);

/// Makes rounds.
#[derive(Debug)]
pub struct Sequencer {
    end: Lsn,
    reach: Reach,
    pending: Pending,
    /// The last looks, and the ends in those before them.
    looks: BTreeMap<CellName, Look>,
    ripe: VersionVector,
    passed: u64,
}

/// What a commit waits for.
enum Wait {
    /// Earlier commits of that cell.
    Cell(CellName),
    /// Another look, or more of a log.
    News,
}

impl Sequencer {
    /// Continues after the last round, which a quorum has.
    #[must_use]
    pub fn after(last: Round) -> Self {
        Sequencer {
            end: last.end,
            reach: last.reach,
            pending: Pending::default(),
            looks: BTreeMap::new(),
            ripe: VersionVector::new(),
            passed: 0,
        }
    }

    /// The end of the last round.
    #[must_use]
    pub const fn end(&self) -> Lsn {
        self.end
    }

    /// Whether the rounds have all that a consumer may want of these commits.
    #[must_use]
    pub fn covers(&self, ends: &VersionVector) -> bool {
        self.reach.until.covers_all(ends)
    }

    /// Whether it has left something unread that it has heard of.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        !self.pending.unread().is_empty()
    }

    /// Looks at all cells, and stores a round if there is something new.
    ///
    /// # Errors
    /// The round may be stored all the same, so the next sequencer begins with [`Sequencer::after`].
    pub async fn advance<H: Host>(mut self, host: &H) -> Result<Self, H::Error> {
        self.look(host).await?;
        let unread = self.pending.unread();
        let reads = unread.iter().map(|it| host.read(it.0, it.1, it.2, it.3));
        for (summaries, (_, origin, ..)) in try_join_all(reads).await?.into_iter().zip(&unread) {
            self.pending.push(*origin, summaries);
        }
        let mut round = Round::empty(self.end, self.reach.clone());
        while let Some(origin) = self.choose()? {
            self.take(origin, &mut round);
        }
        self.reach.until.join(&self.pending.exhausted().collect());
        if !round.steps.is_empty() || self.passed >= PASSED_MAX || round.reach.given != self.reach.given {
            round.reach = self.reach.clone();
            host.store(&round).await?;
            (self.end, self.passed) = (round.end, 0);
        }
        Ok(self)
    }

    async fn look<H: Host>(&mut self, host: &H) -> Result<(), H::Error> {
        let cells = host.cells();
        let has_several = cells.len() > 1;
        let looks = try_join_all(cells.iter().map(|cell| host.look(*cell, has_several))).await?;
        let before = std::mem::replace(&mut self.looks, cells.into_iter().zip(looks).collect());
        for look in if has_several { &before } else { &self.looks }.values() {
            self.ripe.join(&look.ends);
        }
        for (cell, look) in &self.looks {
            for (origin, end) in look.ends.iter() {
                self.pending.extend(*cell, origin, self.reach.until.get(origin), end);
            }
        }
        Ok(())
    }

    /// The log whose first commit is next.
    fn choose(&self) -> Result<Option<Origin>, CellGone> {
        let is_ripe = |(_, origin, it): (_, Origin, &Summary)| self.ripe.get(origin) >= it.lsn;
        let earliest = self.pending.earliest(None);
        let Some(mut next) = earliest.filter(|_| self.pending.heads().any(is_ripe)) else {
            return Ok(None);
        };
        // What a ripe commit waits for has happened before it.
        let is_ripe = is_ripe(next);
        // Any role can note a commit of several cells. Forged notes that form a cycle must not stop the feed.
        for _ in 0..self.looks.len() {
            let earlier = match self.wait_of(next, is_ripe)? {
                None => break,
                Some(Wait::Cell(cell)) => self.pending.earliest(Some(cell)),
                Some(Wait::News) => None,
            };
            let Some(earlier) = earlier else { return Ok(None) };
            next = earlier;
        }
        Ok(Some(next.1))
    }

    fn wait_of(
        &self,
        (own, origin, it): (CellName, Origin, &Summary),
        is_ripe: bool,
    ) -> Result<Option<Wait>, CellGone> {
        if self.reach.ahead.contains(&TxnId { origin, lsn: it.lsn }) {
            return Ok(None);
        }
        for tie in &it.ties {
            let (id, cell) = match *tie {
                Tie::Takes(id, _) if self.reach.given.contains(&id) => continue,
                Tie::Decides(id, cell) | Tie::Branch(id, cell) | Tie::Takes(id, cell) if cell != own => (id, cell),
                Tie::Decides(..) | Tie::Branch(..) | Tie::Takes(..) | Tie::Stores(_) | Tie::Gives(_) => continue,
            };
            if self.pending.precedes(cell, id) {
                return Ok(Some(Wait::Cell(cell)));
            }
            let decides = matches!(tie, Tie::Decides(..));
            let is_known = match (self.pending.branch(cell, id).filter(|_| decides), self.looks.get(&cell)) {
                (Some((_, branch)), _) => self.pending.has_read(cell, branch.time),
                (None, None) if matches!(tie, Tie::Takes(..)) => return Err(CellGone(cell)),
                (None, None) => true,
                // The other commit lies before the first round, or there is none.
                (None, Some(look)) => {
                    let may_come = decides && look.open.contains(&id) && !self.pending.is_full(cell);
                    is_ripe && !may_come && self.pending.has_read(cell, Hlc(u64::MAX))
                }
            };
            if !is_known {
                return Ok(Some(Wait::News));
            }
        }
        Ok(None)
    }

    fn take(&mut self, origin: Origin, round: &mut Round) {
        let ((cell, it), previous) = (self.pending.pop(origin), self.reach.until.get(origin));
        self.reach.until.advance(origin, it.lsn);
        if let Some(at) = self
            .reach
            .ahead
            .iter()
            .position(|txn| *txn == TxnId { origin, lsn: it.lsn })
        {
            self.reach.ahead.swap_remove(at);
            return;
        }
        let mut branches = Vec::new();
        for tie in &it.ties {
            match *tie {
                Tie::Gives(id) => self.reach.given.push(id),
                Tie::Takes(id, _) => self.reach.given.retain(|given| *given != id),
                Tie::Decides(id, other) if other != cell => {
                    branches.extend(self.pending.branch(other, id).map(|(origin, it)| (other, *origin, it)));
                }
                Tie::Decides(..) | Tie::Branch(..) | Tie::Stores(_) => {}
            }
        }
        let txn = |(_, origin, it): &(_, Origin, &Summary)| TxnId {
            origin: *origin,
            lsn: it.lsn,
        };
        branches
            .retain(|branch| !self.reach.ahead.contains(&txn(branch)) && self.pending.may_overtake(branch.0, branch.2));
        self.reach.ahead.extend(branches.iter().map(txn));
        branches.push((cell, origin, &it));
        let changes = branches.iter().map(|branch| branch.2.changes).sum();
        if !branches.iter().any(|branch| branch.2.is_wanted) {
            self.passed += changes;
            return;
        }
        round.count(changes);
        let published = branches.iter().filter_map(|branch| branch.2.published).max();
        self.reach.published = self.reach.published.max(published.unwrap_or(0));
        let branches = Vec::from_iter(branches.iter().map(|it| (round.log(it.0, it.1), it.2.lsn)));
        let step = match (&branches[..], round.steps.last_mut()) {
            (all, _) if all.len() > 1 || it.is_split || published.is_some() => Step::Joint {
                branches,
                changes,
                published,
            },
            (all, Some(Step::Run { log, last, .. })) if (*log, *last) == (all[0].0, previous) => {
                *last = it.lsn;
                return;
            }
            (all, _) => Step::Run {
                log: all[0].0,
                first: it.lsn,
                last: it.lsn,
            },
        };
        round.steps.push(step);
    }
}
