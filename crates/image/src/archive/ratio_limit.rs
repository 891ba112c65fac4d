//! Guards against decompression bombs by limiting the compression ratio.

use std::cell::Cell;
use std::io::{self, Read};
use std::rc::Rc;

use super::max_uncompressed_size;
use crate::error::Error;

/// A reader that adds the number of bytes read to a shared counter.
pub(crate) struct CountingReader<R> {
    inner: R,
    bytes_read: Rc<Cell<u64>>,
}

impl<R: Read> CountingReader<R> {
    /// Wraps `inner`, and returns the reader and its byte counter.
    pub(crate) fn new(inner: R) -> (Self, Rc<Cell<u64>>) {
        let bytes_read = Rc::new(Cell::new(0));
        (Self { inner, bytes_read: Rc::clone(&bytes_read) }, bytes_read)
    }
}

impl<R: Read> Read for CountingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.bytes_read.set(self.bytes_read.get() + count as u64);
        Ok(count)
    }
}

/// A reader that wraps a decompressor and fails with [`Error::LimitExceeded`] if the output exceeds
/// [`max_uncompressed_size`] for the input read so far.
pub(crate) struct RatioLimited<R> {
    inner: R,
    bytes_read: Rc<Cell<u64>>,
    bytes_produced: u64,
}

impl<R: Read> RatioLimited<R> {
    pub(crate) fn new(inner: R, bytes_read: Rc<Cell<u64>>) -> Self {
        Self { inner, bytes_read, bytes_produced: 0 }
    }
}

impl<R: Read> Read for RatioLimited<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.bytes_produced += count as u64;
        let limit = max_uncompressed_size(self.bytes_read.get());
        if self.bytes_produced > limit {
            return Err(Error::LimitExceeded { what: "uncompressed bytes for its compressed size", limit }.into());
        }
        Ok(count)
    }
}
