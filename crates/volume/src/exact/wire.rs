//! The protocol between [`send`](super::send) and [`Receiver`](super::Receiver).
//!
//! Numbers are 64-bit and big-endian, and byte strings start with their length. Each item of a list starts with the
//! tag `ITEM`, and `END` follows the last one. The tag `ERROR` and a message may take the place of either.
//!
//! A pass is a list of batches. Only one side writes at a time, so neither can block the other:
//!
//! 1. Sender: a list of entries, each with a stamp.
//! 2. Receiver: for each regular file, 1 if it wants digests, and otherwise 0.
//! 3. Sender: for each such file, a list of chunks as offset, length and SHA-256 digest.
//! 4. Receiver: for each such file, a list of the byte ranges that differ.
//! 5. Sender: for each such file, a list of their chunks as offset, length and the digest of each 4 KiB block.
//! 6. Receiver: for each regular file, a list of the byte ranges that it needs.
//! 7. Sender: for each regular file, a list of chunks as offset, length and bytes.
//!
//! The sender's omissions follow the last batch. A path is sent as the number of bytes that it shares with the previous
//! one, and the rest.

use std::io::{self, BufReader, Read, Write};

use image_io::archive::{Entry, Kind, PATH_LIMIT};
use image_io::tree::cursor::PATH_MAX;
use image_io::{Error, Result};

use super::inode::{XATTRS_MAX, xattr_size};
use super::omissions::Omissions;

const END: u64 = 0;
const ITEM: u64 = 1;
const ERROR: u64 = 2;

/// Maximum number of regular files in a batch. Both sides keep them open.
pub(super) const BATCH: usize = 128;
const MESSAGE_MAX: usize = 1 << 20;
const BUFFER: usize = 64 << 10;

/// Identifies one version of the file at one path. It changes whenever the file does.
pub(super) type Stamp = [u8; 12];

/// A buffered connection between the two sides.
pub struct Connection<S> {
    stream: BufReader<S>,
    unsent: Vec<u8>,
    /// The path of the latest entry.
    path: Vec<u8>,
}

fn lost(error: io::Error) -> Error {
    Error::io("use", "the connection to the other node", error)
}

pub(super) fn malformed(what: &str) -> Error {
    Error::document("message from the other node", what)
}

impl<S: Read + Write> Connection<S> {
    pub fn new(stream: S) -> Self {
        Self { stream: BufReader::with_capacity(BUFFER, stream), unsent: Vec::new(), path: Vec::new() }
    }

    /// Sends a message between two passes.
    ///
    /// # Errors
    /// Returns [`Error::Io`] if the connection is lost.
    pub fn send_message(&mut self, message: &[u8]) -> Result<()> {
        self.put_item(&[])?;
        self.put_bytes(message)?;
        self.flush()
    }

    /// Receives a message of up to 1 MiB.
    ///
    /// # Errors
    /// Fails if the connection is lost, or if the other side has sent an error.
    pub fn receive_message(&mut self) -> Result<Vec<u8>> {
        if self.has_item()? { self.bytes(MESSAGE_MAX) } else { Err(malformed("expected a message")) }
    }

    /// Makes the receiver fail with `reason`, if it is still connected.
    pub fn send_error(&mut self, reason: &str) {
        let _ = self.put(&[ERROR]).and_then(|()| self.put_bytes(reason.as_bytes())).and_then(|()| self.flush());
    }

    pub(super) fn flush(&mut self) -> Result<()> {
        if !self.unsent.is_empty() {
            let stream = self.stream.get_mut();
            stream.write_all(&self.unsent).and_then(|()| stream.flush()).map_err(lost)?;
            self.unsent.clear();
        }
        Ok(())
    }

    pub(super) fn put_raw(&mut self, bytes: &[u8]) -> Result<()> {
        self.unsent.extend_from_slice(bytes);
        if self.unsent.len() < BUFFER { Ok(()) } else { self.flush() }
    }

    pub(super) fn put(&mut self, numbers: &[u64]) -> Result<()> {
        numbers.iter().try_for_each(|number| self.put_raw(&number.to_be_bytes()))
    }

    fn put_bytes(&mut self, bytes: &[u8]) -> Result<()> {
        self.put(&[bytes.len() as u64]).and_then(|()| self.put_raw(bytes))
    }

    pub(super) fn put_item(&mut self, numbers: &[u64]) -> Result<()> {
        self.put(&[ITEM]).and_then(|()| self.put(numbers))
    }

    pub(super) fn put_end(&mut self) -> Result<()> {
        self.put(&[END])
    }

    pub(super) fn fill(&mut self, buffer: &mut [u8]) -> Result<()> {
        self.flush()?;
        self.stream.read_exact(buffer).map_err(lost)
    }

    pub(super) fn number(&mut self) -> Result<u64> {
        let mut bytes = [0; 8];
        self.fill(&mut bytes).map(|()| u64::from_be_bytes(bytes))
    }

    /// Reads a number that is less than `limit`.
    pub(super) fn below(&mut self, limit: u32) -> Result<u32> {
        let number = u32::try_from(self.number()?).ok();
        number.filter(|number| *number < limit).ok_or_else(|| malformed("a number or a length is too large"))
    }

    fn bytes(&mut self, limit: usize) -> Result<Vec<u8>> {
        let mut bytes = vec![0; self.below(limit as u32 + 1)? as usize];
        self.fill(&mut bytes).map(|()| bytes)
    }

    /// Reads a tag, and returns whether the current list has another item.
    pub(super) fn has_item(&mut self) -> Result<bool> {
        match self.number()? {
            END => Ok(false),
            ITEM => Ok(true),
            ERROR => Err(Error::Peer(String::from_utf8_lossy(&self.bytes(4 * PATH_LIMIT)?).into_owned())),
            _ => Err(malformed("unknown tag")),
        }
    }

    pub(super) fn put_entry(&mut self, entry: &Entry, stamp: Option<Stamp>) -> Result<()> {
        let Entry { path, kind, mode, uid, gid, mtime, xattrs } = entry;
        match kind {
            Kind::Directory => self.put_item(&[0]),
            Kind::File(size) => self.put_item(&[1, *size]),
            Kind::Symlink(target) => self.put_item(&[2]).and_then(|()| self.put_bytes(target)),
            Kind::HardLink(first) => self.put_item(&[3]).and_then(|()| self.put_bytes(first)),
            Kind::Fifo => self.put_item(&[4]),
            Kind::CharDevice(major, minor) => self.put_item(&[5, (*major).into(), (*minor).into()]),
            Kind::BlockDevice(major, minor) => self.put_item(&[6, (*major).into(), (*minor).into()]),
        }?;

        self.put_path(path)?;
        self.put(&[(*mode).into(), (*uid).into(), (*gid).into(), mtime.0.cast_unsigned(), mtime.1.into()])?;
        for (name, value) in xattrs {
            self.put_item(&[])?;
            self.put_bytes(name)?;
            self.put_bytes(value)?;
        }

        self.put_end()?;
        self.put_bytes(stamp.as_ref().map_or(&[][..], |stamp| stamp))
    }

    /// Reads the entry that follows an `ITEM` tag.
    pub(super) fn entry(&mut self) -> Result<(Entry, Option<Stamp>)> {
        let kind = match self.number()? {
            0 => Kind::Directory,
            1 => Kind::File(self.number()?),
            2 => Kind::Symlink(self.bytes(PATH_LIMIT)?),
            3 => Kind::HardLink(self.bytes(PATH_MAX)?),
            4 => Kind::Fifo,
            5 => Kind::CharDevice(self.below(u32::MAX)?, self.below(u32::MAX)?),
            6 => Kind::BlockDevice(self.below(u32::MAX)?, self.below(u32::MAX)?),
            _ => return Err(malformed("unknown file type")),
        };

        let path = self.path()?;
        let mode = self.below(0o10000)?;
        let uid = self.below(u32::MAX)?;
        let gid = self.below(u32::MAX)?;
        let mtime = (self.number()?.cast_signed(), self.below(1_000_000_000)?);
        let mut xattrs = Vec::new();
        let mut room = XATTRS_MAX;
        while self.has_item()? {
            let xattr = (self.bytes(room)?, self.bytes(room)?);
            room = room
                .checked_sub(xattr_size(&xattr.0, &xattr.1))
                .ok_or_else(|| malformed("too many extended attributes"))?;
            xattrs.push(xattr);
        }

        let stamp = self.bytes(size_of::<Stamp>())?.try_into().ok();
        Ok((Entry { path, kind, mode, uid, gid, mtime, xattrs }, stamp))
    }

    fn put_path(&mut self, path: &[u8]) -> Result<()> {
        let parent = path.iter().rposition(|byte| *byte == b'/');
        let shared = parent.filter(|length| self.path.starts_with(&path[..*length])).unwrap_or(0);
        path.clone_into(&mut self.path);
        self.put(&[shared as u64]).and_then(|()| self.put_bytes(&path[shared..]))
    }

    fn path(&mut self) -> Result<Vec<u8>> {
        let shared = self.below(self.path.len() as u32 + 1)? as usize;
        let rest = self.bytes(PATH_MAX - shared)?;
        self.path.truncate(shared);
        self.path.extend(rest);
        Ok(self.path.clone())
    }

    pub(super) fn put_omissions(&mut self, omissions: &Omissions) -> Result<()> {
        self.put(&[omissions.count]).and_then(|()| self.put_bytes(omissions.first.as_bytes()))
    }

    pub(super) fn omissions(&mut self) -> Result<Omissions> {
        let count = self.number()?;
        let first = String::from_utf8_lossy(&self.bytes(PATH_LIMIT)?).replace(char::is_control, " ");
        Ok(Omissions { count, first })
    }
}
