//! The shard of a key, as a server computes it: `hashint8extended(key, 1) & 255`, or the like for `text` and `uuid`.
//!
//! The functions are Bob Jenkins' lookup3, with the start and the tail of PostgreSQL's `src/common/hashfn.c`. Hash
//! partitions depend on them, so no version can change them. A big-endian server has other values for texts and UUIDs.

use crate::Shard;

/// With 0, a cell's keys would share their low bits in the server's own hash joins, and fill few buckets.
const SEED: u32 = 1;
const START: u32 = 0x9e37_79b9 + 3_923_095;

/// A value of a shard key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key<'a> {
    /// A `smallint`, `integer` or `bigint`. Equal numbers of all three have one shard.
    Integer(i64),
    /// A `text` or `varchar` of a deterministic collation, in the server's encoding.
    Text(&'a [u8]),
    /// A `uuid`.
    Uuid([u8; 16]),
}

impl Key<'_> {
    /// Its shard.
    #[must_use]
    pub fn shard(self) -> Shard {
        let hash = match self {
            Key::Integer(number) => {
                let folded = number ^ (number >> 32) ^ (number >> 63);
                hash(&folded.to_le_bytes()[..4])
            }
            Key::Text(text) => hash(text),
            Key::Uuid(bytes) => hash(&bytes),
        };
        Shard(hash.to_le_bytes()[0])
    }
}

/// The lower half of `hash_bytes_extended`.
fn hash(bytes: &[u8]) -> u32 {
    let length = u32::try_from(bytes.len()).expect("a value has at most 1 GB");
    let (blocks, tail) = bytes.as_chunks();
    let seeded = mix(add([START.wrapping_add(length); 3], [0, SEED, 0]));
    let state = blocks.iter().fold(seeded, |state, block| mix(add(state, words(block))));
    let mut padded = [0; 12];
    padded[..tail.len()].copy_from_slice(tail);
    let [first, second, third] = words(&padded);
    finish(add(state, [first, second, third << 8]))
}

fn words(block: &[u8; 12]) -> [u32; 3] {
    std::array::from_fn(|at| u32::from_le_bytes(block.as_chunks().0[at]))
}

fn add(state: [u32; 3], words: [u32; 3]) -> [u32; 3] {
    std::array::from_fn(|at| state[at].wrapping_add(words[at]))
}

fn mix(state: [u32; 3]) -> [u32; 3] {
    let round = |[a, b, c]: [u32; 3], bits| [b, c.wrapping_add(b), a.wrapping_sub(c) ^ c.rotate_left(bits)];
    [4, 6, 8, 16, 19, 4].into_iter().fold(state, round)
}

fn finish(state: [u32; 3]) -> u32 {
    let round = |[a, b, c]: [u32; 3], bits| [b, (c ^ b).wrapping_sub(b.rotate_left(bits)), a];
    [14, 11, 25, 16, 4, 14, 24].into_iter().fold(state, round)[1]
}
