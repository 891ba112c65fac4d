//! A wrapper that keeps secret bytes out of logs.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The payload of a secret. `Debug` shows only its length.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretData(Vec<u8>);

impl SecretData {
    pub const fn new(data: Vec<u8>) -> Self {
        Self(data)
    }

    /// Returns the payload. Use it only to write the secret into a container or to encrypt it.
    pub fn reveal(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for SecretData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretData({} bytes)", self.0.len())
    }
}

impl Drop for SecretData {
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
