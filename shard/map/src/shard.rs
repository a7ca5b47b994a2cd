//! Shards, and sets of them.

use std::fmt;
use std::ops::{BitAnd, BitOr, Sub};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::Error;

/// One of the 256 parts of all sharded tables. A key never changes its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Shard(pub u8);

impl Shard {
    /// How many there are.
    pub const COUNT: usize = 256;
    /// That of a row whose key is NULL.
    pub const OF_NULL: Shard = Shard(0);

    pub(crate) fn index(self) -> usize {
        self.0.into()
    }
}

impl fmt::Display for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A set of shards. Its text is like `0-15,32`.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardSet([u64; 4]);

impl ShardSet {
    /// No shard.
    pub const EMPTY: Self = ShardSet([0; 4]);
    /// Every shard.
    pub const ALL: Self = ShardSet([u64::MAX; 4]);

    /// Whether it has this one.
    #[must_use]
    pub fn contains(self, shard: Shard) -> bool {
        self.0[shard.index() / 64] >> (shard.0 % 64) & 1 == 1
    }

    /// The set's shards, from the lowest on.
    pub fn iter(self) -> impl Iterator<Item = Shard> {
        (0..=u8::MAX).map(Shard).filter(move |shard| self.contains(*shard))
    }

    /// How many it has.
    #[must_use]
    pub fn count(self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// The text of the `bit(256)` that a server stores it as.
    #[must_use]
    pub fn bits(self) -> String {
        let bit = |shard| if self.contains(Shard(shard)) { '1' } else { '0' };
        (0..=u8::MAX).map(bit).collect()
    }

    /// The inverse of [`ShardSet::bits`].
    #[must_use]
    pub fn of_bits(bits: &str) -> Self {
        let ones = bits.bytes().zip(0..=u8::MAX).filter(|(bit, _)| *bit == b'1');
        ones.map(|(_, shard)| Shard(shard)).collect()
    }

    fn combine(self, other: Self, by: impl Fn(u64, u64) -> u64) -> Self {
        ShardSet(std::array::from_fn(|at| by(self.0[at], other.0[at])))
    }
}

impl FromIterator<Shard> for ShardSet {
    fn from_iter<T: IntoIterator<Item = Shard>>(shards: T) -> Self {
        let mut set = Self::EMPTY;
        for shard in shards {
            set.0[shard.index() / 64] |= 1 << (shard.0 % 64);
        }
        set
    }
}

impl BitOr for ShardSet {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        self.combine(other, |own, other| own | other)
    }
}

impl BitAnd for ShardSet {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        self.combine(other, |own, other| own & other)
    }
}

impl Sub for ShardSet {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.combine(other, |own, other| own & !other)
    }
}

impl fmt::Display for ShardSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mut shards, mut separator) = (self.iter().peekable(), "");
        while let Some(first) = shards.next() {
            let mut last = first;
            while let Some(next) = shards.next_if(|next| next.0 - 1 == last.0) {
                last = next;
            }
            write!(f, "{separator}{first}")?;
            if last != first {
                write!(f, "-{last}")?;
            }
            separator = ",";
        }
        Ok(())
    }
}

impl fmt::Debug for ShardSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{{{self}}}")
    }
}

impl FromStr for ShardSet {
    type Err = Error;

    /// An empty text is an error: nobody means to name no shard.
    fn from_str(text: &str) -> Result<Self, Error> {
        text.split(',').try_fold(Self::EMPTY, |set, part| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            match (first.trim().parse(), last.trim().parse()) {
                (Ok(first), Ok(last)) if first <= last => Ok(set | (first..=last).map(Shard).collect()),
                _ => Err(Error::NoShards(part.to_owned())),
            }
        })
    }
}

#[cfg(test)]
mod tests;
