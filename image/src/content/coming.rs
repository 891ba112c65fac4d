//! Tracks blobs that are still being written, so that other readers can use the partial content.

use std::collections::HashMap;
use std::fs::File;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::watch;

use crate::digest::Digest;

/// A blob that is still being written. Its content is unverified until it is complete.
pub(crate) struct Coming {
    /// The partially written file.
    pub(crate) file: File,
    /// Expected final size, in bytes.
    pub(crate) size: u64,
    have: watch::Sender<u64>,
}

impl Coming {
    /// Publishes the number of bytes written so far.
    pub(super) fn grow(&self, have: u64) {
        self.have.send_replace(have);
    }

    /// Waits until at least `bytes` bytes are written. Returns `None` if there is no progress within the timeout.
    pub(crate) async fn reach(&self, bytes: u64, patience: Duration) -> Option<()> {
        let mut have = self.have.subscribe();
        while *have.borrow_and_update() < bytes {
            // `changed` fails only if the sender is dropped, and `self` owns the sender.
            let _ = tokio::time::timeout(patience, have.changed()).await.ok()?;
        }
        Some(())
    }
}

/// The in-flight blobs of a store. An entry lives as long as a writer or reader holds the blob.
#[derive(Default)]
pub(super) struct Arrivals(Mutex<HashMap<Digest, Weak<Coming>>>);

impl Arrivals {
    /// Registers a blob, replacing any earlier entry with the same digest.
    pub(super) fn add(&self, digest: Digest, file: File, size: u64) -> Arc<Coming> {
        let coming = Arc::new(Coming { file, size, have: watch::Sender::new(0) });
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|_, other| other.strong_count() > 0);
        known.insert(digest, Arc::downgrade(&coming));
        coming
    }

    pub(super) fn get(&self, digest: &Digest) -> Option<Arc<Coming>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(digest)?.upgrade()
    }
}
