//! The receiving side of a pass.
//!
//! A file is verified once a pass has read it on both sides and found equal digests. Later passes skip it for as long
//! as its stamp stays the same. Writing a file never counts as verifying it.

use std::collections::HashSet;
use std::fs::File;
use std::io::{Read, Write};
use std::num::NonZeroU64;
use std::ops::Range;
use std::path::PathBuf;

use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use rustix::fs::{Advice, OFlags};

use super::chunks::{CHUNK, Content};
use super::inode::set_metadata;
use super::mirror::Mirror;
use super::omissions::Omissions;
use super::send::Writers;
use super::wire::{BATCH, Connection, RANGES_MAX, Stamp, malformed};
use crate::archive::Entry;
use crate::content::DiskBudget;
use crate::error::{Error, Result};
use crate::fs_archive::node::Node;

/// Maximum number of stamps that are remembered, which take 13 MiB. Further files are compared in every pass.
const STAMPS_MAX: usize = 900_000;
/// The number of written bytes after which their writeback is started.
const WRITEBACK_BYTES: u64 = 8 << 20;
/// Maximum number of passes in a row over one tree.
pub const MAX_PASSES: u32 = 4;
/// The number of bytes that may be left to compare while the writers are stopped, without trying another pass first.
const SMALL_REMAINDER: u64 = 16 << 20;

/// The result of one pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pass {
    /// The number of files whose content differed. If it is 0 and the source was not written to, the copy is exact.
    pub differing_files: u64,
    /// The total size of the files that the next pass has to read, even if they do not change.
    pub unverified_bytes: u64,
}

impl Pass {
    /// Returns whether no further pass is needed. While writers run, passes continue for as long as they shorten the
    /// downtime.
    pub fn is_last(self, previous: Option<Self>, writers: Writers) -> bool {
        if writers == Writers::Stopped {
            return self.differing_files == 0;
        }
        previous.is_some_and(|previous| {
            self.unverified_bytes < SMALL_REMAINDER || self.unverified_bytes > previous.unverified_bytes / 2
        })
    }
}

/// A copy of a tree on another machine. It continues from whatever its directory contains.
pub struct Receiver {
    root: PathBuf,
    /// The root, opened before the first write, because syncfs(2) may not report earlier write errors.
    disk: Option<File>,
    /// The stamps of the files that the latest pass found or left verified.
    verified: HashSet<Stamp>,
    is_flushed: bool,
    omissions: Omissions,
}

impl Receiver {
    /// Creates a receiver that writes to the existing directory `root`.
    pub fn new(root: PathBuf) -> Self {
        Self { root, disk: None, verified: HashSet::new(), is_flushed: false, omissions: Omissions::default() }
    }

    /// Receives one pass from [`send`](super::send). The sender is untrusted.
    ///
    /// # Errors
    /// Returns [`Error::DiskFull`], [`Error::Peer`] or [`Error::Io`], or fails if the sender violates the protocol.
    pub fn receive(&mut self, connection: &mut Connection<impl Read + Write>) -> Result<Pass> {
        if self.disk.is_none() {
            self.disk = Some(File::open(&self.root).map_err(|error| Error::io("open", self.root.display(), error))?);
        }

        let known = std::mem::take(&mut self.verified);
        let was_flushed = std::mem::take(&mut self.is_flushed);
        let mut mirror = Mirror::new(&self.root)?;
        let mut buffer = vec![0; CHUNK];
        let mut pass = Pass::default();
        while connection.has_item()? {
            let mut files = Vec::new();
            while connection.has_item()? {
                let (entry, stamp) = connection.entry()?;
                let Some((node, size)) = mirror.put(&entry)? else { continue };
                if files.len() == BATCH {
                    return Err(malformed("too many files in a batch"));
                }
                files.push(Incoming::new(entry, node, size, stamp, &known)?);
            }

            files.iter().try_for_each(|file| connection.put(&[file.wants_digests.into()]))?;
            for file in files.iter_mut().filter(|file| file.wants_digests) {
                file.compare(connection, &mut buffer)?;
            }

            for file in &files {
                file.needed.iter().try_for_each(|range| connection.put_item(&[range.start, range.end]))?;
                connection.put_end()?;
            }

            for mut file in files {
                file.write(connection, &mut buffer, &mut mirror.budget)?;
                mirror.has_changed |= set_metadata(file.node, &file.entry, &mut mirror.omissions)? || file.differs;
                pass.differing_files += u64::from(file.differs);
                match file.stamp.filter(|_| !file.differs && self.verified.len() < STAMPS_MAX) {
                    Some(stamp) => drop(self.verified.insert(stamp)),
                    None => pass.unverified_bytes = pass.unverified_bytes.saturating_add(file.size),
                }
            }
        }

        self.omissions = connection.omissions()?;
        self.omissions.merge(&mirror.omissions);
        self.is_flushed = !mirror.finish()? && was_flushed;
        Ok(pass)
    }

    /// Returns what either side has left out of the latest pass.
    pub fn omissions(&self) -> &Omissions {
        &self.omissions
    }

    /// Makes the received passes durable, and checks that the copy has room to be used.
    ///
    /// # Errors
    /// Returns [`Error::DiskFull`], or [`Error::Io`] if the filesystem could not write the copy.
    pub fn flush(&mut self) -> Result<()> {
        let Some(disk) = &self.disk else { return Ok(()) };
        if !self.is_flushed {
            rustix::fs::syncfs(disk).map_err(|error| Error::io("flush", self.root.display(), error))?;
            self.is_flushed = true;
        }

        DiskBudget::check_usable(disk, &self.root)
    }
}

/// A regular file of the current batch.
struct Incoming {
    entry: Entry,
    node: Node,
    content: Content,
    size: u64,
    stamp: Option<Stamp>,
    wants_digests: bool,
    needed: Vec<Range<u64>>,
    differs: bool,
}

impl Incoming {
    fn new(entry: Entry, node: Node, size: u64, stamp: Option<Stamp>, known: &HashSet<Stamp>) -> Result<Self> {
        let content = Content::open(&node, &entry.path, OFlags::RDWR)?;
        let old_size = node.stat.st_size.cast_unsigned();
        let differs = old_size != size;
        if differs {
            content.set_len(size)?;
        }
        let wants_digests = old_size > 0 && (differs || stamp.is_none_or(|stamp| !known.contains(&stamp)));
        let needed = Vec::from_iter((old_size == 0 && differs).then_some(0..size));
        Ok(Self { entry, node, content, size, stamp, wants_digests, needed, differs })
    }

    /// Reads the offset and length of a chunk, which must lie between `from` and the end of the file.
    fn next_chunk(&self, connection: &mut Connection<impl Read + Write>, from: u64) -> Result<(u64, usize)> {
        let offset = connection.number()?;
        let length = connection.below(CHUNK as u32 + 1)?;
        let is_valid = length > 0 && offset >= from && offset.saturating_add(length.into()) <= self.size;
        if is_valid { Ok((offset, length as usize)) } else { Err(malformed("a chunk is outside its file")) }
    }

    /// Finds the ranges that differ from the sender's digests, and reproduces the holes between its chunks.
    fn compare(&mut self, connection: &mut Connection<impl Read + Write>, buffer: &mut [u8]) -> Result<()> {
        let mut end = 0;
        let mut expected = [0; SHA256_OUTPUT_LEN];
        while connection.has_item()? {
            let (offset, length) = self.next_chunk(connection, end)?;
            connection.fill(&mut expected)?;
            self.differs |= self.content.clear(end..offset, buffer)?;
            end = offset + length as u64;
            self.content.read(offset, &mut buffer[..length])?;

            if digest(&SHA256, &buffer[..length]).as_ref() != expected {
                self.differs = true;
                let is_full = self.needed.len() == RANGES_MAX;
                match self.needed.last_mut().filter(|last| last.end == offset || is_full) {
                    Some(last) => last.end = end,
                    None => self.needed.push(offset..end),
                }
            }
        }

        self.differs |= self.content.clear(end..self.size, buffer)?;
        Ok(())
    }

    fn write(
        &mut self,
        connection: &mut Connection<impl Read + Write>,
        buffer: &mut [u8],
        budget: &mut DiskBudget,
    ) -> Result<()> {
        let mut end = 0;
        let mut written_back = 0;
        while connection.has_item()? {
            let (offset, length) = self.next_chunk(connection, end)?;
            connection.fill(&mut buffer[..length])?;
            self.content.write(offset, &buffer[..length], budget)?;
            (end, self.differs) = (offset + length as u64, true);
            if end - written_back >= WRITEBACK_BYTES {
                // This starts writing dirty pages without waiting for them (posix_fadvise(2)), so that the disk works
                // during the transfer and not only after it.
                let _ = rustix::fs::fadvise(
                    &self.content.file,
                    written_back,
                    NonZeroU64::new(end - written_back),
                    Advice::DontNeed,
                );
                written_back = end;
            }
        }
        Ok(())
    }
}
