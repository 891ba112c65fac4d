//! Tracks blobs that are still being written, so that other readers can use the partial content.

use std::collections::HashMap;
use std::fs::File;
use std::sync::{Arc, Weak};
use std::time::Duration;

use oci::Digest;
use parking_lot::Mutex;
use tokio::sync::watch;

/// A blob that is still being written. Its content is unverified until it is complete.
pub struct InFlightBlob {
    /// The partially written file.
    pub file: File,
    /// Expected final size, in bytes.
    pub size: u64,
    written: watch::Sender<u64>,
}

impl InFlightBlob {
    /// Publishes the number of bytes written so far.
    pub(super) fn set_written(&self, written: u64) {
        self.written.send_replace(written);
    }

    /// Waits until at least `bytes` bytes are written. Returns `None` if there is no progress within the timeout.
    pub async fn wait_for(&self, bytes: u64, timeout: Duration) -> Option<()> {
        let mut written = self.written.subscribe();
        while *written.borrow_and_update() < bytes {
            // `changed` fails only if the sender is dropped, and `self` owns the sender.
            let _ = tokio::time::timeout(timeout, written.changed()).await.ok()?;
        }
        Some(())
    }
}

/// The in-flight blobs of a store. An entry lives as long as a writer or reader holds the blob.
#[derive(Default)]
pub(super) struct InFlightBlobs(Mutex<HashMap<Digest, Weak<InFlightBlob>>>);

impl InFlightBlobs {
    /// Registers a blob, replacing any earlier entry with the same digest.
    pub(super) fn add(&self, digest: Digest, file: File, size: u64) -> Arc<InFlightBlob> {
        let blob = Arc::new(InFlightBlob { file, size, written: watch::Sender::new(0) });
        let mut blobs = self.0.lock();
        blobs.retain(|_, other| other.strong_count() > 0);
        blobs.insert(digest, Arc::downgrade(&blob));
        blob
    }

    pub(super) fn get(&self, digest: &Digest) -> Option<Arc<InFlightBlob>> {
        self.0.lock().get(digest)?.upgrade()
    }
}
