//! What the sessions of an endpoint share about statements, bounded in bytes.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use crate::lock;

/// The size of one generation.
const GENERATION_BYTES: usize = 4 << 20;

/// A map in two generations. What nobody has used for a whole generation goes.
pub(super) struct Recent<T>(Mutex<Generations<T>>);

/// Each value comes with its size.
type Generation<T> = HashMap<blake3::Hash, (Arc<T>, usize)>;

struct Generations<T> {
    young: Generation<T>,
    old: Generation<T>,
    young_bytes: usize,
}

impl<T> Default for Recent<T> {
    fn default() -> Self {
        Recent(Mutex::new(Generations {
            young: HashMap::new(),
            old: HashMap::new(),
            young_bytes: 0,
        }))
    }
}

impl<T> Recent<T> {
    pub(super) fn get(&self, key: blake3::Hash) -> Option<Arc<T>> {
        let mut all = lock(&self.0);
        if let Some((value, _)) = all.young.get(&key) {
            return Some(Arc::clone(value));
        }
        let (value, bytes) = all.old.remove(&key)?;
        drop(all);
        Some(self.put(key, value, bytes))
    }

    /// Returns the value.
    pub(super) fn put(&self, key: blake3::Hash, value: Arc<T>, bytes: usize) -> Arc<T> {
        let mut all = lock(&self.0);
        if all.young_bytes >= GENERATION_BYTES {
            (all.old, all.young_bytes) = (std::mem::take(&mut all.young), 0);
        }
        all.young_bytes += bytes;
        all.young.insert(key, (Arc::clone(&value), bytes));
        value
    }
}
