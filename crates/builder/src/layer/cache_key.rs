//! Build cache keys. A key is a digest of everything that the result of a step depends on.

use image::store::CacheKey;
use oci::Hasher;

/// Version of the key format. Changing it invalidates all cache entries written by earlier releases.
const VERSION: &str = "orca-build-1";

/// Derives the cache key for a step whose file timestamps are clamped to `epoch`. A different epoch produces a
/// different layer.
pub fn key_with_epoch(key: &CacheKey, epoch: i64) -> CacheKey {
    let mut writer = KeyWriter::new("dated");
    writer.field(key.to_string()).field(epoch.to_le_bytes());
    writer.finish()
}

/// Builds a cache key by hashing the inputs of a step.
pub struct KeyWriter(Hasher);

impl KeyWriter {
    /// Starts a key for a step of the given kind.
    pub fn new(kind: &str) -> KeyWriter {
        let mut writer = KeyWriter(Hasher::new());
        writer.field(VERSION).field(kind);
        writer
    }

    /// Adds one field. It is prefixed with its length, so that field boundaries are unambiguous.
    pub fn field(&mut self, part: impl AsRef<[u8]>) -> &mut KeyWriter {
        let part = part.as_ref();
        self.0.update(&(part.len() as u64).to_le_bytes());
        self.0.update(part);
        self
    }

    /// Adds a list of fields, prefixed with their count.
    pub fn list<T: AsRef<[u8]>>(&mut self, parts: impl IntoIterator<Item = T>) -> &mut KeyWriter {
        let parts: Vec<T> = parts.into_iter().collect();
        self.0.update(&(parts.len() as u64).to_le_bytes());
        for part in parts {
            self.field(part);
        }
        self
    }

    pub fn finish(self) -> CacheKey {
        self.0.finish()
    }
}
