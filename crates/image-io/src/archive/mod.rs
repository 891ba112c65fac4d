//! Reads and writes tar archives. Input is untrusted: compression is detected from magic bytes, and all sizes and
//! counts are limited.

mod block;
mod compression;
mod entry;
mod pax;
mod ratio_limit;
mod read_ahead;
mod reader;
mod sparse;
#[cfg(test)]
mod tests;
mod writer;

use std::io::{self, Read};

use tar::{EntryType, Header};

pub use compression::Compression;
pub use compression::Decoder;
pub use entry::{Entry, Kind};
pub(crate) use ratio_limit::{CountingReader, RatioLimited};
pub use read_ahead::read_ahead;
pub use reader::TarReader;
pub use writer::TarWriter;

use crate::error::Error;

/// Size limits above which an archive is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of entries in one archive.
    pub entries: u64,
    /// Maximum uncompressed size of one archive, in bytes. This also limits decompression bombs.
    pub bytes: u64,
}

impl Default for Limits {
    /// Allows 999,999 entries and 64 GiB.
    fn default() -> Limits {
        Limits { entries: 999_999, bytes: 64 << 30 }
    }
}

/// Maximum length of a path or link target (Linux's `PATH_MAX`).
pub const PATH_LIMIT: usize = 4096;
/// Maximum number of path components. Walking or removing a tree needs one file descriptor per level.
pub const DEPTH_LIMIT: usize = 256;

/// Maximum ratio of uncompressed to compressed size. No gzip stream exceeds 1,032, so every layer that Orca or Docker
/// has compressed is accepted, even one that holds only a preallocated file.
const MAX_COMPRESSION_RATIO: u64 = 1100;
/// Uncompressed size, in bytes, that is accepted regardless of the compression ratio.
const RATIO_EXEMPT_BYTES: u64 = 1 << 30;

/// Returns the maximum uncompressed size allowed for `compressed` bytes of input.
pub fn max_uncompressed_size(compressed: u64) -> u64 {
    compressed.saturating_mul(MAX_COMPRESSION_RATIO).max(RATIO_EXEMPT_BYTES)
}

/// Returns whether `head`, the first 512 bytes of a stream, starts a tar archive or compressed data.
pub fn is_archive(mut head: &[u8]) -> bool {
    head.first_chunk().is_some_and(|first| block::Block(*first).has_valid_checksum())
        || Compression::detect(&mut head).is_ok_and(|(compression, _)| compression != Compression::None)
}

/// A reader that fails with [`Error::LimitExceeded`] after `limit` bytes.
pub struct LimitedReader<R> {
    inner: R,
    remaining: u64,
    limit: u64,
    limit_name: &'static str,
}

impl<R: Read> LimitedReader<R> {
    pub fn new(inner: R, limit: u64, limit_name: &'static str) -> LimitedReader<R> {
        LimitedReader { inner, remaining: limit, limit, limit_name }
    }

    pub fn bytes_read(&self) -> u64 {
        self.limit - self.remaining
    }
}

impl<R: Read> Read for LimitedReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.remaining = self
            .remaining
            .checked_sub(count as u64)
            .ok_or(Error::LimitExceeded { what: self.limit_name, limit: self.limit })?;
        Ok(count)
    }
}

/// Returns a reproducible tar header whose UID, GID and mtime are 0.
pub fn header(kind: EntryType, mode: u32, size: u64) -> Header {
    let mut header = Header::new_ustar();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(size);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header
}
