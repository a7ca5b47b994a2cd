//! A unique key holds across cells, although no cell knows the values of another.
//!
//! A statement writes its row, which *claims* the value in its own cell. Only then does it search the other shards, and that search
//! waits for their open claims. So of two statements with one value, at least the later one finds the other.

use crate::{Shard, ShardSet};

/// A transaction whose statement has claimed some values.
pub trait Searching {
    /// Why a search has failed.
    type Error;

    /// Has the present writers look for the values in these shards, as far as they are believed to serve them. Each first waits for
    /// the open transactions that have claimed one. It then takes one snapshot, for its rows and for the shards that it serves.
    fn search(&mut self, shards: ShardSet) -> impl Future<Output = Result<Vec<Sighting>, Self::Error>>;
    /// Waits for a move to go on. It fails after too long a time.
    fn pause(&mut self) -> impl Future<Output = Result<(), Self::Error>>;
}

/// What one cell has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sighting {
    /// It serves these shards, and they lack the values.
    Free(ShardSet),
    /// A row of this shard has one.
    Taken(Shard),
}

/// The law **a value has one row**. `own` are the shards that the claiming cell has served after its claims: its index has seen to
/// these. Returns the shard that has one of the values.
///
/// # Errors
/// When the host fails. The statement must not stand then.
pub async fn find_claimed<H: Searching>(host: &mut H, own: ShardSet) -> Result<Option<Shard>, H::Error> {
    let mut left = ShardSet::ALL - own;
    while left != ShardSet::EMPTY {
        for sighting in host.search(left).await? {
            match sighting {
                Sighting::Free(shards) => left = left - shards,
                Sighting::Taken(shard) => return Ok(Some(shard)),
            }
        }
        // A shard has moved meanwhile.
        if left != ShardSet::EMPTY {
            host.pause().await?;
        }
    }
    Ok(None)
}

/// The same, if the values are explicit ids of a sequence that the cells share.
pub trait SearchingIds: Searching {
    /// As [`Searching::search`], in these cells, also if they serve no shard. Each first stops generating the ids, and waits
    /// for its transactions that may have generated one. The cell with the claims has done so already. It is left out, unless
    /// `main` could still lend it one of the ids then.
    fn search_in(
        &mut self,
        cells: LoanRole,
        shards: ShardSet,
    ) -> impl Future<Output = Result<Vec<Sighting>, Self::Error>>;
}

/// What cells do with the numbers of sequences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoanRole {
    /// `main`.
    Lends,
    /// All others.
    Borrows,
}

/// [`find_claimed`] for such ids. Those that a sequence generates get no search of their own.
///
/// `main` has to stop lending an id before the others look into their blocks. And any cell can generate the id of another
/// cell's row, so that one has to look again afterwards.
///
/// # Errors
/// When the host fails. The statement must not stand then.
pub async fn find_explicit_id<H: SearchingIds>(host: &mut H, own: ShardSet) -> Result<Option<Shard>, H::Error> {
    let (others, mut all) = (ShardSet::ALL - own, Vec::new());
    for role in [LoanRole::Lends, LoanRole::Borrows] {
        for sighting in host.search_in(role, others).await? {
            match sighting {
                Sighting::Free(shards) => all.push(shards),
                Sighting::Taken(shard) => return Ok(Some(shard)),
            }
        }
    }
    if all == [others] {
        Ok(None)
    } else {
        find_claimed(host, own).await
    }
}
