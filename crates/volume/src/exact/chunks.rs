//! Reads and writes the content of regular files in chunks, without filling their holes.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;

use image_io::content::DiskBudget;
use image_io::tree::node::Node;
use image_io::{Error, Result};
use rustix::fs::{FallocateFlags, OFlags, SeekFrom};
use rustix::io::Errno;

use super::inode;

/// The maximum size of a chunk in bytes.
pub(super) const CHUNK: usize = 256 << 10;
/// The unit in which differences are written, in bytes.
pub(super) const BLOCK: usize = 4096;
/// A run of this many zero bytes can become a hole.
const HOLE: usize = 64 << 10;

pub(super) fn is_zero(mut bytes: &[u8]) -> bool {
    const ZEROS: [u8; 4096] = [0; 4096];
    while let Some(rest) = bytes.strip_prefix(&ZEROS) {
        bytes = rest;
    }
    ZEROS.starts_with(bytes)
}

/// An open file, with its path for error messages.
pub(super) struct Content {
    pub(super) file: File,
    path: Vec<u8>,
}

impl Content {
    pub(super) fn open(node: &Node, path: &[u8], access: OFlags) -> Result<Self> {
        let file =
            inode::open(node, access).map_err(|error| Error::io("open", String::from_utf8_lossy(path), error))?;
        Ok(Self { file, path: path.to_vec() })
    }

    pub(super) fn error(&self, action: &'static str, error: impl Into<io::Error>) -> Error {
        Error::io(action, String::from_utf8_lossy(&self.path), error)
    }

    /// Calls `visit` with the offset and bytes of each chunk in `range` that is not a hole. `buffer` must have
    /// [`CHUNK`] bytes.
    pub(super) fn for_each_chunk(
        &self,
        mut range: Range<u64>,
        buffer: &mut [u8],
        mut visit: impl FnMut(u64, &mut [u8]) -> Result<()>,
    ) -> Result<()> {
        while let Some(Range { start, end }) = self.next_extent(&range)? {
            for offset in (start..end).step_by(CHUNK) {
                let chunk = &mut buffer[..(end - offset).min(CHUNK as u64) as usize];
                self.read(offset, chunk)?;
                visit(offset, chunk)?;
            }
            range.start = end;
        }
        Ok(())
    }

    /// Returns the first part of `range` that is not a hole.
    pub(super) fn next_extent(&self, range: &Range<u64>) -> Result<Option<Range<u64>>> {
        let seek = |from| match rustix::fs::seek(&self.file, from) {
            Err(Errno::NXIO) => Ok(None),
            found => found.map(Some).map_err(|error| self.error("read", error)),
        };
        if range.is_empty() {
            return Ok(None);
        }

        let Some(start) = seek(SeekFrom::Data(range.start))?.filter(|start| *start < range.end) else {
            return Ok(None);
        };
        // The two offsets are equal if a hole was punched between the calls.
        Ok(seek(SeekFrom::Hole(start))?.map(|end| start..end.clamp(start + 1, range.end)))
    }

    /// Fills `chunk`. If the file has shrunk meanwhile, fills it with zeros.
    pub(super) fn read(&self, offset: u64, chunk: &mut [u8]) -> Result<()> {
        match self.file.read_exact_at(chunk, offset) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => chunk.fill(0),
            read => read.map_err(|error| self.error("read", error))?,
        }
        Ok(())
    }

    /// Fails if `bytes` more bytes would use the disk space that is reserved for running containers.
    pub(super) fn reserve(&self, bytes: usize, budget: &mut DiskBudget) -> Result<()> {
        budget.consume(&self.file, OsStr::from_bytes(&self.path).as_ref(), bytes as u64)
    }

    pub(super) fn write(&self, offset: u64, chunk: &[u8], budget: &mut DiskBudget) -> Result<()> {
        self.reserve(chunk.len().max(4096), budget)?;
        self.file.write_all_at(chunk, offset).map_err(|error| self.error("write", error))
    }

    /// Writes into a hole, and skips long runs of zeros.
    pub(super) fn write_sparse(&self, offset: u64, bytes: &[u8], budget: &mut DiskBudget) -> Result<()> {
        let mut start = 0;
        while start < bytes.len() {
            let length: usize = bytes[start..].chunks(HOLE).take_while(|part| !is_zero(part)).map(<[u8]>::len).sum();
            if length > 0 {
                self.write(offset + start as u64, &bytes[start..start + length], budget)?;
            }
            start += length + HOLE;
        }
        Ok(())
    }

    pub(super) fn set_len(&self, size: u64) -> Result<()> {
        self.file.set_len(size).map_err(|error| self.error("write", error))
    }

    /// Makes `range` read as zeros, and returns whether it held anything else.
    pub(super) fn clear(&self, range: Range<u64>, buffer: &mut [u8]) -> Result<bool> {
        let mut had_data = false;
        self.for_each_chunk(range, buffer, |offset, chunk| {
            if is_zero(chunk) {
                return Ok(());
            }
            had_data = true;
            chunk.fill(0);
            let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            let punched = rustix::fs::fallocate(&self.file, flags, offset, chunk.len() as u64);
            punched.or_else(|_| self.file.write_all_at(chunk, offset)).map_err(|error| self.error("write", error))
        })?;
        Ok(had_data)
    }
}

/// Returns the ranges of adjacent blocks that differ.
pub(super) fn differing_runs(new: &[u8], old: &[u8]) -> Vec<Range<usize>> {
    let mut runs: Vec<Range<usize>> = Vec::new();
    let blocks = (0..new.len()).step_by(BLOCK).map(|start| start..new.len().min(start + BLOCK));
    for block in blocks.filter(|block| new[block.clone()] != old[block.clone()]) {
        match runs.last_mut().filter(|last| last.end == block.start) {
            Some(last) => last.end = block.end,
            None => runs.push(block),
        }
    }
    runs
}
