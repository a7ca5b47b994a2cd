//! Digests, by which a node asks only for what differs from its own.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

/// Another build may compute another digest. It then only sends the list each time.
pub(crate) fn digest(value: &impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}
