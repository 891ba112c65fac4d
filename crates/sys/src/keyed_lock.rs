//! Keyed locks. Callers that use different keys never block each other.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// A separate lock of type `L` for each key.
#[derive(Debug)]
pub struct KeyedLocks<K, L> {
    held: Mutex<BTreeMap<K, Arc<L>>>,
}

impl<K, L> Default for KeyedLocks<K, L> {
    fn default() -> Self {
        Self { held: Mutex::default() }
    }
}

impl<K: Ord, L: Default> KeyedLocks<K, L> {
    /// Returns the lock for `name`, creating it if necessary. Also evicts locks that are no longer referenced.
    pub fn get(&self, name: K) -> Arc<L> {
        let mut held = self.held.lock();
        held.retain(|_, lock| Arc::strong_count(lock) > 1);
        held.entry(name).or_default().clone()
    }
}
