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
