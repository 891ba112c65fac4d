//! A reader that verifies the digest and size of a blob.

use std::io::{self, Read};

use oci::{Digest, Hasher};

use crate::error::Error;

/// A reader that fails at EOF unless the blob had the expected digest and size.
pub struct VerifiedReader<R> {
    inner: R,
    expected: Digest,
    size: u64,
    hasher: Option<Hasher>,
}

impl<R: Read> VerifiedReader<R> {
    pub fn new(inner: R, expected: Digest, size: u64) -> Self {
        VerifiedReader { inner, expected, size, hasher: Some(Hasher::new()) }
    }
}

impl<R: Read> Read for VerifiedReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        if count > 0 || buffer.is_empty() {
            if let Some(hasher) = &mut self.hasher {
                hasher.update(&buffer[..count]);
            }
            return Ok(count);
        }

        if let Some(hasher) = self.hasher.take() {
            let actual = hasher.size();
            oci::verify(&format!("blob {}", self.expected), &self.expected, self.size, &hasher.finish(), actual)
                .map_err(Error::from)?;
        }
        Ok(0)
    }
}
