//! Hashes streams while they are read.

use std::io::{self, Read};

use oci::{Digest, Hasher};

/// A reader that hashes all bytes read through it.
pub struct HashingReader<R> {
    inner: R,
    hasher: Hasher,
}

impl<R: Read> HashingReader<R> {
    pub fn new(inner: R) -> Self {
        HashingReader { inner, hasher: Hasher::new() }
    }

    /// Returns the digest and size of the bytes read.
    pub fn finish(self) -> (Digest, u64) {
        let size = self.hasher.size();
        (self.hasher.finish(), size)
    }
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.hasher.update(&buffer[..count]);
        Ok(count)
    }
}

/// Buffer size, in bytes, for streams that are only hashed or copied.
pub(crate) const CHUNK_SIZE: usize = 256 << 10;

/// Reads `source` to the end and discards the data, so that wrapping readers such as hashers see all of it.
pub fn drain(mut source: impl Read) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK_SIZE];
    loop {
        match source.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
            _ => {}
        }
    }
}
