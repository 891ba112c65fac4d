//! The receiving side of a pass.
//!
//! A file is verified once a pass has read it on both sides and found equal digests. Later passes skip it for as long
//! as its stamps on both sides stay the same. Writing a file never counts as verifying it.

use std::collections::HashSet;
use std::fs::File;
use std::io::{Read, Write};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};

use image_io::archive::Entry;
use image_io::content::DiskBudget;
use image_io::tree::node::Node;
use image_io::{Error, Result};
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use rustix::fs::{Advice, FileType, OFlags};
use rustix::io::Errno;

use super::chunks::{BLOCK, CHUNK, Content, differing_runs};
use super::inode::{open_root, set_metadata};
use super::mirror::Mirror;
use super::omissions::Omissions;
use super::ranges::{RANGES_MAX, Ranges};
use super::walk::Writers;
use super::wire::{BATCH, Connection, Stamp, malformed};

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
    basis: Option<PathBuf>,
    has_room: fn(&Path) -> bool,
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
        Self {
            root,
            basis: None,
            has_room: |_| true,
            disk: None,
            verified: HashSet::new(),
            is_flushed: false,
            omissions: Omissions::default(),
        }
    }

    /// Takes blocks from the same files under `basis` instead of requesting them, if they have the sender's digests.
    /// That tree is only read, and may be missing.
    pub fn with_basis(self, basis: PathBuf) -> Self {
        Self { basis: Some(basis), ..self }
    }

    /// Makes a pass fail as on a full disk as soon as `has_room` returns `false` for the root.
    pub fn with_room_check(self, has_room: fn(&Path) -> bool) -> Self {
        Self { has_room, ..self }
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
        let basis = self.basis.as_deref().and_then(|basis| open_root(basis).ok());
        let mut work = Workspace {
            disk: Disk { root: &self.root, has_room: self.has_room, budget: DiskBudget::default() },
            buffer: vec![0; CHUNK],
            basis_buffer: vec![0; CHUNK],
        };
        let mut pass = Pass::default();
        while connection.has_item()? {
            let mut files = Vec::new();
            while connection.has_item()? {
                let (entry, stamp) = connection.entry()?;
                work.disk.check_room()?;
                let Some((node, size)) = mirror.put(&entry)? else { continue };
                if files.len() == BATCH {
                    return Err(malformed("too many files in a batch"));
                }
                files.push(Incoming::new(entry, node, size, stamp, &known, basis.as_ref())?);
            }

            request_differences(connection, &mut files, &mut work)?;
            for mut file in files {
                file.write(connection, &mut work)?;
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

/// What the files of a pass share.
struct Workspace<'a> {
    disk: Disk<'a>,
    buffer: Vec<u8>,
    basis_buffer: Vec<u8>,
}

/// Limits what a pass writes.
struct Disk<'a> {
    root: &'a Path,
    has_room: fn(&Path) -> bool,
    budget: DiskBudget,
}

impl Disk<'_> {
    fn check_room(&self) -> Result<()> {
        if (self.has_room)(self.root) { Ok(()) } else { Err(Error::io("write", self.root.display(), Errno::NOSPC)) }
    }

    fn write(&mut self, content: &Content, offset: u64, bytes: &[u8]) -> Result<()> {
        self.check_room()?;
        content.write(offset, bytes, &mut self.budget)
    }
}

/// Compares the files of a batch by chunks, and the differing chunks by blocks. Requests the differing blocks.
fn request_differences(
    connection: &mut Connection<impl Read + Write>,
    files: &mut [Incoming],
    work: &mut Workspace<'_>,
) -> Result<()> {
    files.iter().try_for_each(|file| connection.put(&[file.wants_digests.into()]))?;
    let mut compared = Vec::from_iter(files.iter_mut().filter(|file| file.wants_digests));

    let mut room = RANGES_MAX;
    compared.iter_mut().try_for_each(|file| file.compare_chunks(connection, work, &mut room))?;
    compared.iter_mut().try_for_each(|file| std::mem::take(&mut file.needed).send(connection))?;

    let mut room = RANGES_MAX;
    compared.iter_mut().try_for_each(|file| file.compare_blocks(connection, work, &mut room))?;
    files.iter_mut().try_for_each(|file| std::mem::take(&mut file.needed).send(connection))
}

/// Opens the file at `path` under `basis`, if it is a regular file with content.
fn open_basis(basis: &Node, path: &[u8]) -> Option<Content> {
    let node = basis.beneath(path).ok().filter(|node| node.kind() == FileType::RegularFile && node.stat.st_size > 0)?;
    Content::open(&node, path, OFlags::RDONLY).ok()
}

/// A regular file of the current batch.
struct Incoming {
    entry: Entry,
    node: Node,
    content: Content,
    basis: Option<Content>,
    size: u64,
    stamp: Option<Stamp>,
    wants_digests: bool,
    needed: Ranges,
    differs: bool,
}

impl Incoming {
    fn new(
        entry: Entry,
        node: Node,
        size: u64,
        stamp: Option<Stamp>,
        known: &HashSet<Stamp>,
        basis: Option<&Node>,
    ) -> Result<Self> {
        let content = Content::open(&node, &entry.path, OFlags::RDWR)?;
        let old_size = node.stat.st_size.cast_unsigned();
        let differs = old_size != size;
        // Another process on this machine may have changed the copy.
        let stamp = stamp.and_then(|sent| super::send::stamp(&sent, &node.stat));
        let is_verified = !differs && stamp.is_some_and(|stamp| known.contains(&stamp));

        let basis = basis.filter(|_| size > 0 && !is_verified).and_then(|basis| open_basis(basis, &entry.path));
        if let Some(basis) = basis.as_ref().filter(|_| old_size == 0) {
            // Without reflinks, the comparison copies the blocks.
            let _ = rustix::fs::ioctl_ficlone(&content.file, &basis.file);
        }
        if differs {
            content.set_len(size)?;
        }

        let wants_digests = !is_verified && (old_size > 0 || basis.is_some());
        let needed = Ranges(Vec::from_iter((differs && !wants_digests).then_some(0..size)));
        Ok(Self { entry, node, content, basis, size, stamp, wants_digests, needed, differs })
    }

    /// Reads the offset and length of a chunk, which must lie between `from` and the end of the file.
    fn next_chunk(&self, connection: &mut Connection<impl Read + Write>, from: u64) -> Result<(u64, usize)> {
        let offset = connection.number()?;
        let length = connection.below(CHUNK as u32 + 1)?;
        let is_valid = length > 0 && offset >= from && offset.saturating_add(length.into()) <= self.size;
        if is_valid { Ok((offset, length as usize)) } else { Err(malformed("a chunk is outside its file")) }
    }

    /// Finds the ranges that differ from the sender's digests, and reproduces the holes between its chunks.
    fn compare_chunks(
        &mut self,
        connection: &mut Connection<impl Read + Write>,
        work: &mut Workspace<'_>,
        room: &mut usize,
    ) -> Result<()> {
        let mut end = 0;
        while connection.has_item()? {
            let (offset, length) = self.next_chunk(connection, end)?;
            self.differs |= self.content.clear(end..offset, &mut work.buffer)?;
            end = offset + length as u64;
            if !self.match_digest(connection, offset, length, work)? {
                self.needed.push(offset..end, room);
            }
        }

        self.differs |= self.content.clear(end..self.size, &mut work.buffer)?;
        Ok(())
    }

    /// Finds the blocks that differ within the requested chunks.
    fn compare_blocks(
        &mut self,
        connection: &mut Connection<impl Read + Write>,
        work: &mut Workspace<'_>,
        room: &mut usize,
    ) -> Result<()> {
        let mut end = 0;
        while connection.has_item()? {
            let (start, length) = self.next_chunk(connection, end)?;
            end = start + length as u64;
            for offset in (start..end).step_by(BLOCK) {
                let length = (end - offset).min(BLOCK as u64);
                if !self.match_digest(connection, offset, length as usize, work)? {
                    self.needed.push(offset..offset + length, room);
                }
            }
        }
        Ok(())
    }

    /// Reads a digest, and returns whether the bytes at `offset` have it, if necessary after a copy from the basis.
    fn match_digest(
        &mut self,
        connection: &mut Connection<impl Read + Write>,
        offset: u64,
        length: usize,
        work: &mut Workspace<'_>,
    ) -> Result<bool> {
        let mut expected = [0; SHA256_OUTPUT_LEN];
        connection.fill(&mut expected)?;
        let own = &mut work.buffer[..length];
        self.content.read(offset, own)?;
        if digest(&SHA256, own).as_ref() == expected {
            return Ok(true);
        }

        self.differs = true;
        let Some(basis) = &self.basis else { return Ok(false) };
        let other = &mut work.basis_buffer[..length];
        if basis.read(offset, other).is_err() || other == own || digest(&SHA256, other).as_ref() != expected {
            return Ok(false);
        }

        for run in differing_runs(other, own) {
            work.disk.write(&self.content, offset + run.start as u64, &other[run])?;
        }
        Ok(true)
    }

    fn write(&mut self, connection: &mut Connection<impl Read + Write>, work: &mut Workspace<'_>) -> Result<()> {
        let mut end = 0;
        let mut written_back = 0;
        while connection.has_item()? {
            let (offset, length) = self.next_chunk(connection, end)?;
            connection.fill(&mut work.buffer[..length])?;
            work.disk.write(&self.content, offset, &work.buffer[..length])?;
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
