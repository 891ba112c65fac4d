//! The manifests and indexes that a node need not download again. Docker Hub counts each download against a limit.

use std::collections::VecDeque;
use std::sync::Arc;

use oci::Digest;
use parking_lot::Mutex;

/// Maximum number of documents in memory.
const MAX_RECENT: usize = 128;
/// Maximum size of a document in memory, in bytes.
const MAX_RECENT_BYTES: usize = 32 << 10;

/// Reads and verifies a document of the image store. It may block.
pub type ReadStored = Arc<dyn Fn(&Digest) -> Option<Vec<u8>> + Send + Sync>;

/// Finds documents by digest. It says nothing about tags or access, which only the registry decides.
pub struct ManifestCache {
    stored: ReadStored,
    /// The latest downloads, oldest first. A manager resolves many images that it never pulls.
    recent: Mutex<VecDeque<(Digest, Vec<u8>)>>,
}

impl ManifestCache {
    pub fn new(stored: ReadStored) -> ManifestCache {
        ManifestCache { stored, recent: Mutex::default() }
    }

    /// Returns the document with this digest, if the node has it.
    pub async fn get(&self, digest: Digest) -> Option<Vec<u8>> {
        let recent = self.recent.lock().iter().find(|(known, _)| *known == digest).map(|(_, bytes)| bytes.clone());
        if recent.is_some() {
            return recent;
        }

        let stored = Arc::clone(&self.stored);
        tokio::task::spawn_blocking(move || stored(&digest)).await.ok().flatten()
    }

    /// Adds a downloaded document, unless it is too large.
    pub fn insert(&self, bytes: &[u8]) {
        if bytes.len() > MAX_RECENT_BYTES {
            return;
        }

        let digest = Digest::sha256(bytes);
        let mut recent = self.recent.lock();
        recent.retain(|(known, _)| *known != digest);
        if recent.len() == MAX_RECENT {
            recent.pop_front();
        }
        recent.push_back((digest, bytes.to_vec()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn memory_is_bounded() {
        let cache = ManifestCache::new(Arc::new(|_: &Digest| None));
        let large = vec![0; MAX_RECENT_BYTES + 1];
        for number in 0..=MAX_RECENT {
            cache.insert(number.to_string().as_bytes());
        }
        cache.insert(&large);

        assert_eq!(cache.get(Digest::sha256(b"0")).await, None);
        assert_eq!(cache.get(Digest::sha256(b"1")).await, Some(b"1".to_vec()));
        assert_eq!(cache.get(Digest::sha256(&large)).await, None);
    }
}
