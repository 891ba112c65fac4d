//! Leases protect content from garbage collection while an operation needs it and the catalog does not reference it
//! yet.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use oci::Digest;
use parking_lot::Mutex;

use super::Store;

/// Reference counts of leased blobs and snapshots.
#[derive(Default)]
pub(super) struct Leases {
    counts: Mutex<BTreeMap<Digest, usize>>,
    released: AtomicU64,
}

impl Leases {
    pub(super) fn digests(&self) -> BTreeSet<Digest> {
        self.counts.lock().keys().copied().collect()
    }

    /// Returns how many leases have ended.
    pub(super) fn released(&self) -> u64 {
        self.released.load(Ordering::Acquire)
    }
}

/// A guard that protects blobs and snapshots from garbage collection until it is dropped.
pub struct Lease {
    leases: Arc<Leases>,
    digests: BTreeSet<Digest>,
}

impl Store {
    /// Protects `digests` (blob digests and snapshot chain IDs) from garbage collection, whether or not they exist yet.
    /// Any of this content that exists after the call returns is kept until the lease is dropped.
    pub fn lease(&self, digests: impl IntoIterator<Item = Digest>) -> Lease {
        // Wait for a running garbage collection to finish before the caller looks for the leased content. That
        // collection has already read the leases, and would not see this one.
        let _shared = self.gc_lock.read();
        let digests: BTreeSet<Digest> = digests.into_iter().collect();
        let mut counts = self.leases.counts.lock();
        for digest in &digests {
            *counts.entry(*digest).or_default() += 1;
        }
        Lease { leases: Arc::clone(&self.leases), digests }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut counts = self.leases.counts.lock();
        self.leases.released.fetch_add(1, Ordering::AcqRel);

        for digest in &self.digests {
            if let Some(count) = counts.get_mut(digest) {
                *count -= 1;
                if *count == 0 {
                    counts.remove(digest);
                }
            }
        }
    }
}
