//! Cuts data at points that depend on its content, so that an insertion changes only the chunks around it.
//!
//! The format allows any cuts. This is the gear hash of FastCDC, with a table that is secret to the repository.

use std::io::{self, Read};

use super::keys::Key;

const MIN_BYTES: usize = 512 << 10;
const MAX_BYTES: usize = 4 << 20;
const READ_BYTES: u64 = 128 << 10;

/// A cut follows `MIN_BYTES` after 512 KiB on average.
const CUT_BELOW: u64 = 1 << (64 - 19);

/// The number of bytes that determine the hash.
const WINDOW: usize = 64;

pub struct Chunker {
    table: [u64; 256],
    /// What has been read beyond the last cut.
    buffer: Vec<u8>,
}

impl Chunker {
    pub fn new(key: &Key) -> Self {
        Self { table: std::array::from_fn(|byte| key.gear(byte as u8)), buffer: Vec::new() }
    }

    /// Returns the next chunk. After `None`, the chunker can be used for another source.
    pub fn next_chunk(&mut self, source: &mut dyn Read) -> io::Result<Option<Vec<u8>>> {
        let mut scanned = MIN_BYTES;
        let cut = loop {
            let end = self.buffer.len().min(MAX_BYTES);
            if let Some(cut) = self.find_cut(scanned, end) {
                break cut;
            }

            scanned = scanned.max(end);
            if end == MAX_BYTES || Read::take(&mut *source, READ_BYTES).read_to_end(&mut self.buffer)? == 0 {
                break end;
            }
        };

        let chunk = self.buffer[..cut].to_vec();
        self.buffer.drain(..cut);
        Ok((cut > 0).then_some(chunk))
    }

    fn find_cut(&self, start: usize, end: usize) -> Option<usize> {
        let candidates = self.buffer.get(start..end)?;
        let roll = |hash: u64, byte: &u8| (hash << 1).wrapping_add(self.table[usize::from(*byte)]);
        let mut hash = self.buffer[start - WINDOW..start].iter().fold(0, roll);

        let last = candidates.iter().position(|byte| {
            hash = roll(hash, byte);
            hash < CUT_BELOW
        });
        last.map(|last| start + last + 1)
    }
}
