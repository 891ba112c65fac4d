//! Guards against decompression bombs by limiting the compression ratio.

use std::cell::Cell;
use std::io::{self, Read};
use std::rc::Rc;

use super::most_uncompressed;
use crate::error::Error;

/// A reader that adds the number of bytes read to a shared counter.
pub(crate) struct Counted<R> {
    inner: R,
    taken: Rc<Cell<u64>>,
}

impl<R: Read> Counted<R> {
    /// Wraps `inner`, and returns the reader and its byte counter.
    pub(crate) fn new(inner: R) -> (Self, Rc<Cell<u64>>) {
        let taken = Rc::new(Cell::new(0));
        (Self { inner, taken: Rc::clone(&taken) }, taken)
    }
}

impl<R: Read> Read for Counted<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.taken.set(self.taken.get() + count as u64);
        Ok(count)
    }
}

/// A reader that fails with [`Error::LimitExceeded`] if the decoder `inner` exceeds the compression ratio of any
/// legitimate archive.
pub(crate) struct Proportionate<R> {
    inner: R,
    taken: Rc<Cell<u64>>,
    given: u64,
}

impl<R: Read> Proportionate<R> {
    pub(crate) fn new(inner: R, taken: Rc<Cell<u64>>) -> Self {
        Self { inner, taken, given: 0 }
    }
}

impl<R: Read> Read for Proportionate<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.given += count as u64;
        let limit = most_uncompressed(self.taken.get());
        if self.given > limit {
            return Err(Error::LimitExceeded { what: "uncompressed bytes for its compressed size", limit }.into());
        }
        Ok(count)
    }
}
