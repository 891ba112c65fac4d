//! Guards against decompression bombs by limiting the compression ratio.

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::max_uncompressed_size;
use crate::error::Error;

/// A reader that adds the number of bytes read to a shared counter.
pub(crate) struct CountingReader<R> {
    inner: R,
    bytes_read: Arc<AtomicU64>,
}

impl<R: Read> CountingReader<R> {
    /// Wraps `inner`, and returns the reader and its byte counter.
    pub fn new(inner: R) -> (Self, Arc<AtomicU64>) {
        let bytes_read = Arc::new(AtomicU64::new(0));
        (Self { inner, bytes_read: Arc::clone(&bytes_read) }, bytes_read)
    }
}

impl<R: Read> Read for CountingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.bytes_read.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }
}

/// A reader that wraps a decompressor and fails with [`Error::LimitExceeded`] if the output exceeds
/// [`max_uncompressed_size`] for the input read so far.
pub(crate) struct RatioLimited<R> {
    inner: R,
    bytes_read: Arc<AtomicU64>,
    bytes_produced: u64,
}

impl<R: Read> RatioLimited<R> {
    pub fn new(inner: R, bytes_read: Arc<AtomicU64>) -> Self {
        Self { inner, bytes_read, bytes_produced: 0 }
    }
}

impl<R: Read> Read for RatioLimited<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.bytes_produced += count as u64;
        let limit = max_uncompressed_size(self.bytes_read.load(Ordering::Relaxed));
        if self.bytes_produced > limit {
            return Err(Error::LimitExceeded { what: "uncompressed bytes for its compressed size", limit }.into());
        }
        Ok(count)
    }
}
