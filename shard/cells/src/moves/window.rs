//! How many pieces of a copy are on their way to another region. It does no IO.
//!
//! They share their link with the messages of the metadata log, which must not wait long behind them. So the window follows the
//! time that a piece takes, as in TCP Vegas (Brakmo and Peterson, 1995), and keeps about half a round trip in the queues.

use std::time::Duration;

use crate::messages::CHUNK_BYTES;

/// Commits stall behind a large transaction, so the target writes about this much in one.
pub(super) const COPY_BYTES: usize = 64 << 10;
/// A node drops the questions of a link beyond 64.
const PIECES_MAX: usize = 32;
/// A shorter round trip takes less than the writing of a piece.
const FAR_MIN: Duration = Duration::from_millis(2);

#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    /// To the target's farthest member. Its commits may wait for that one.
    round_trip: Duration,
    /// The least time that a piece has taken.
    fastest: Duration,
    pub(super) pieces: usize,
    /// The most that `pieces` has been.
    pub(super) widest: usize,
}

impl Window {
    pub(super) fn new(round_trip: Duration) -> Self {
        Window {
            round_trip,
            fastest: Duration::MAX,
            pieces: 1,
            widest: 1,
        }
    }

    /// A piece with a large row counts as if all were so large. So no two go in chunks at once, which the target could not tell
    /// apart.
    pub(super) fn has_room(&self, on_the_way: usize, bytes: usize) -> bool {
        on_the_way < self.pieces && (on_the_way + 1) * bytes <= CHUNK_BYTES
    }

    /// A piece was sent when the window had so many, and has taken this long.
    pub(super) fn note(&mut self, pieces: usize, took: Duration) {
        if self.round_trip < FAR_MIN {
            return;
        }
        self.fastest = self.fastest.min(took);
        let allowed = (self.fastest + self.round_trip / 2).as_micros();
        let fitting = (pieces as u128 * allowed).div_ceil(took.as_micros().max(1));
        let fitting = usize::try_from(fitting).unwrap_or(PIECES_MAX).clamp(1, PIECES_MAX);
        self.pieces = fitting.clamp(self.pieces - 1, self.pieces + 1);
        self.widest = self.widest.max(self.pieces);
    }
}

#[cfg(test)]
mod tests;
