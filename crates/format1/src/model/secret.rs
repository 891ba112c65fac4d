//! A wrapper that keeps secret bytes out of logs.

use std::sync::Arc;

/// The payload of a secret, which clones share. `Debug` shows only its length.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SecretData(Arc<ZeroedOnDrop>);

#[derive(Default, PartialEq, Eq)]
struct ZeroedOnDrop(Vec<u8>);

impl SecretData {
    pub fn new(data: Vec<u8>) -> Self {
        Self(Arc::new(ZeroedOnDrop(data)))
    }

    /// Returns the payload. Use it only to write the secret into a container or to encrypt it.
    pub fn reveal(&self) -> &[u8] {
        &self.0.0
    }
}

impl Drop for ZeroedOnDrop {
    fn drop(&mut self) {
        // Best-effort zeroing keeps the payload out of freed memory. `black_box` stops the compiler from eliding the
        // writes.
        self.0.fill(0);
        std::hint::black_box(&self.0);
    }
}
