//! A wrapper that keeps secret bytes out of logs.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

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

impl fmt::Debug for SecretData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretData({} bytes)", self.reveal().len())
    }
}

impl Serialize for SecretData {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.reveal().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for SecretData {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::<u8>::deserialize(deserializer).map(Self::new)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_hides_secret_content() {
        assert_eq!(format!("{:?}", SecretData::new(b"hunter2".to_vec())), "SecretData(7 bytes)");
    }
}
