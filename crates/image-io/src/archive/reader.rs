//! A streaming tar reader with size limits. It accepts the archives that Go's `archive/tar` accepts.

use std::io::{self, Read};
use std::ops::Range;

use super::block::{self, BLOCK, Block};
use super::pax::{Extensions, PAX_LIMIT};
use super::sparse::{self, Run};
use super::{Entry, Kind, Limits, PATH_LIMIT, RATIO_EXEMPT_BYTES};
use crate::error::{Error, Result};

/// Maximum number of extension headers before one entry.
const EXTENSION_LIMIT: usize = 8;

/// Reads tar entries in sequence. The content of the current entry is available through [`Read`].
pub struct TarReader<R> {
    inner: R,
    limits: Limits,
    entries: u64,
    total_bytes: u64,
    /// Number of unread bytes in the current entry's content, not counting the `padding` that follows.
    content_left: u64,
    padding: u64,
    /// The unread runs of the current sparse file, last first.
    runs: Vec<Run>,
    hole_bytes: u64,
    /// Maximum total size of the holes in sparse files. Holes cost the sender nothing, like a decompression bomb.
    pub hole_limit: u64,
    /// Maximum length of a path or link target in bytes.
    pub path_limit: usize,
    /// Whether the archive has ended with two zero blocks.
    pub has_end_marker: bool,
    /// Whether the current entry has an ACL in the format of `tar --acls`, which is not decoded.
    pub has_text_acl: bool,
}

impl<R: Read> TarReader<R> {
    pub fn new(inner: R, limits: Limits) -> TarReader<R> {
        TarReader {
            inner,
            limits,
            entries: 0,
            total_bytes: 0,
            content_left: 0,
            padding: 0,
            runs: Vec::new(),
            hole_bytes: 0,
            hole_limit: RATIO_EXEMPT_BYTES,
            path_limit: PATH_LIMIT,
            has_end_marker: false,
            has_text_acl: false,
        }
    }

    /// Returns the number of entries read so far, excluding extension headers.
    pub fn entries(&self) -> u64 {
        self.entries
    }

    pub fn into_inner(self) -> R {
        self.inner
    }

    /// Returns the next entry, or `None` at the end of the archive.
    ///
    /// # Errors
    /// Returns [`Error::InvalidArchive`] or [`Error::InvalidEntry`] if the archive is malformed, is truncated or uses
    /// an unsupported feature. May also return [`Error::LimitExceeded`] or [`Error::Io`].
    pub fn next_entry(&mut self) -> Result<Option<Entry>> {
        let mut extensions = Extensions::default();
        let mut long_path = None;
        let mut long_link = None;

        for _ in 0..=EXTENSION_LIMIT {
            self.skip_content()?;
            let Some(header) = self.read_header()? else { return Ok(None) };
            let size = header.number(block::SIZE).and_then(|size| u64::try_from(size).ok());
            let size = size.ok_or_else(|| Error::archive("a header's size is malformed"))?;

            match header.type_flag() {
                b'L' => long_path = self.read_long_name(size)?,
                b'K' => long_link = self.read_long_name(size)?,
                b'x' => {
                    extensions = Extensions::default();
                    extensions.add_pax(&self.read_extension(size, PAX_LIMIT)?)?;
                }
                // Global headers hold comments such as git's commit ID. Docker ignores them too.
                b'g' => drop(self.read_extension(size, PAX_LIMIT)?),
                _ => {
                    extensions.path = extensions.sparse_path.take().or(long_path).or(extensions.path);
                    extensions.link = long_link.or(extensions.link);
                    return self.begin_entry(&header, extensions.size.unwrap_or(size), extensions).map(Some);
                }
            }
        }
        Err(Error::archive(format!("an entry has more than {EXTENSION_LIMIT} extension headers")))
    }

    /// Skips the hole at the current position of a file, if any. Returns its size and that of the data that follows.
    pub fn skip_hole(&mut self) -> (u64, u64) {
        while self.runs.pop_if(|run| run.hole == 0 && run.data == 0).is_some() {}
        self.runs.last_mut().map_or((0, self.content_left), |run| (std::mem::take(&mut run.hole), run.data))
    }

    fn begin_entry(&mut self, header: &Block, size: u64, mut extensions: Extensions) -> Result<Entry> {
        self.entries += 1;
        self.has_text_acl = extensions.has_text_acl;
        if self.entries > self.limits.entries {
            return Err(Error::LimitExceeded { what: "entries", limit: self.limits.entries });
        }

        let mut entry = decode(header, size, &mut extensions, self.path_limit)?;
        let is_file = matches!(entry.kind, Kind::File(_));
        // Some tar writers record a size for links and directories, although no content follows.
        self.begin_content(if is_file || header.type_flag() == b'0' { size } else { 0 })?;

        if is_file && (header.type_flag() == b'S' || extensions.sparse_size.is_some()) {
            let size = self.read_sparse_map(header, extensions);
            let size = size.ok_or_else(|| Error::entry(&entry.path, "its sparse map is malformed or truncated"))?;
            self.count_holes(size - self.content_left)?;
            entry.kind = Kind::File(size);
        }
        Ok(entry)
    }

    /// Sets the runs of the current file, and returns its size including the holes.
    fn read_sparse_map(&mut self, header: &Block, extensions: Extensions) -> Option<u64> {
        let (size, map) = match header.type_flag() {
            b'S' => sparse::gnu_map(header, &mut self.inner)?,
            _ if extensions.has_inline_map => (extensions.sparse_size?, sparse::inline_map(&mut *self)?),
            _ => (extensions.sparse_size?, extensions.sparse_map),
        };
        self.runs = sparse::runs(&map, size, self.content_left)?;
        Some(size)
    }

    fn count_holes(&mut self, size: u64) -> Result<()> {
        self.hole_bytes = self.hole_bytes.saturating_add(size);
        if self.hole_bytes > self.hole_limit {
            let what = "bytes of holes: create it without --sparse";
            return Err(Error::LimitExceeded { what, limit: self.hole_limit });
        }
        self.count_bytes(size)
    }

    fn count_bytes(&mut self, size: u64) -> Result<()> {
        self.total_bytes = self.total_bytes.saturating_add(size);
        if self.total_bytes > self.limits.bytes {
            return Err(Error::LimitExceeded { what: "bytes", limit: self.limits.bytes });
        }
        Ok(())
    }

    fn begin_content(&mut self, size: u64) -> Result<()> {
        self.count_bytes(size)?;
        self.content_left = size;
        self.padding = (BLOCK as u64 - size % BLOCK as u64) % BLOCK as u64;
        Ok(())
    }

    /// Skips to the next header. The padding of the last file may be missing, as in the layers that umoci wrote.
    fn skip_content(&mut self) -> Result<()> {
        self.runs.clear();
        let content = std::mem::take(&mut self.content_left);
        let count = content + std::mem::take(&mut self.padding);
        if count == 0 {
            return Ok(());
        }

        let skipped = io::copy(&mut self.inner.by_ref().take(count), &mut io::sink()).map_err(read_error)?;
        if skipped < content { Err(truncated()) } else { Ok(()) }
    }

    /// Reads a header block. Returns `None` at the end of the archive, which is two zero blocks or an earlier EOF.
    fn read_header(&mut self) -> Result<Option<Block>> {
        let Some(header) = self.read_block()? else { return Ok(None) };
        if header.is_zero() {
            let Some(second) = self.read_block()? else { return Ok(None) };
            if !second.is_zero() {
                return Err(Error::archive("it is corrupt: data follows the first half of an end-of-archive marker"));
            }
            self.has_end_marker = true;
            return Ok(None);
        }

        match self.entries {
            _ if header.has_valid_checksum() => Ok(Some(header)),
            0 => Err(Error::archive("it is not a tar archive")),
            entries => Err(Error::archive(format!("header checksum mismatch after {entries} entries: it is corrupt"))),
        }
    }

    /// Reads a block. Returns `None` if the input is already at EOF.
    fn read_block(&mut self) -> Result<Option<Block>> {
        let mut bytes = [0; BLOCK];
        let mut filled = 0;
        while filled < BLOCK {
            match self.inner.read(&mut bytes[filled..]) {
                Ok(0) if filled == 0 => return Ok(None),
                Ok(0) => return Err(truncated()),
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(read_error(error)),
            }
        }
        Ok(Some(Block(bytes)))
    }

    fn read_long_name(&mut self, size: u64) -> Result<Option<Vec<u8>>> {
        let data = self.read_extension(size, self.path_limit as u64 + 1)?;
        let name = block::text(&data);
        Ok((!name.is_empty()).then(|| name.to_vec()))
    }

    fn read_extension(&mut self, size: u64, limit: u64) -> Result<Vec<u8>> {
        if size > limit {
            return Err(Error::archive(format!("an extension header has {size} bytes, more than {limit}")));
        }
        self.begin_content(size)?;
        let mut data = vec![0; size as usize];
        self.read_exact(&mut data).map_err(read_error)?;
        Ok(data)
    }
}

impl<R: Read> Read for TarReader<R> {
    /// Reads the current entry's content. A truncated archive is an error, not EOF.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.runs.pop_if(|run| run.hole == 0 && run.data == 0).is_some() {}
        if let Some(run) = self.runs.last_mut().filter(|run| run.hole > 0) {
            let count = run.hole.min(buffer.len() as u64);
            buffer[..count as usize].fill(0);
            run.hole -= count;
            return Ok(count as usize);
        }

        let want = self.runs.last().map_or(self.content_left, |run| run.data).min(buffer.len() as u64) as usize;
        if want == 0 {
            return Ok(0);
        }

        let count = match self.inner.read(&mut buffer[..want]) {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(read_error(error).into()),
            read => read?,
        };
        if count == 0 {
            return Err(truncated().into());
        }

        self.content_left -= count as u64;
        if let Some(run) = self.runs.last_mut() {
            run.data -= count as u64;
        }
        Ok(count)
    }
}

/// Combines a header with the values that override its fields.
fn decode(header: &Block, size: u64, extensions: &mut Extensions, path_limit: usize) -> Result<Entry> {
    let path = extensions.path.take().unwrap_or_else(|| header.path());
    if path.len() > path_limit {
        return Err(Error::entry(&path[..64], format!("its name is longer than {path_limit} bytes")));
    }

    let malformed = |name: &str| Error::entry(&path, format!("its {name} is malformed"));
    let number = |field: Range<usize>, name: &str| header.number(field).ok_or_else(|| malformed(name));
    let device = |field: Range<usize>| number(field, "device number").map(|value| value as u32);
    let link = || {
        let link = extensions.link.as_deref().unwrap_or(header.link());
        if link.is_empty() || link.len() > path_limit { Err(malformed("link target")) } else { Ok(link.to_vec()) }
    };

    let kind = match header.type_flag() {
        // Before ustar, a directory was a file whose name ends with a slash.
        0 | b'0' if path.ends_with(b"/") => Kind::Directory,
        0 | b'0' | b'7' => Kind::File(size),
        b'S' if header.is_gnu() => Kind::File(size),
        b'1' => Kind::HardLink(link()?),
        b'2' => Kind::Symlink(link()?),
        b'3' => Kind::CharDevice(device(block::MAJOR)?, device(block::MINOR)?),
        b'4' => Kind::BlockDevice(device(block::MAJOR)?, device(block::MINOR)?),
        b'5' => Kind::Directory,
        b'6' => Kind::Fifo,
        other => return Err(Error::entry(&path, format!("entry type {:?} isn't supported", char::from(other)))),
    };

    // chown(2) takes 32 bits, and treats -1 as "unchanged", which would leave the file owned by root.
    let id = |value: i64| if value as u32 == u32::MAX { 0 } else { value as u32 };
    let uid = id(extensions.uid.unwrap_or(number(block::UID, "uid")?));
    let gid = id(extensions.gid.unwrap_or(number(block::GID, "gid")?));
    let mode = (number(block::MODE, "mode")? & 0o7777) as u32;
    let mtime = extensions.mtime.unwrap_or((number(block::MTIME, "mtime")?, 0));
    Ok(Entry { path, kind, mode, uid, gid, mtime, xattrs: std::mem::take(&mut extensions.xattrs) })
}

fn truncated() -> Error {
    Error::archive("it is truncated")
}

/// Converts a read error to an [`Error`]. Decoders report truncated input as an unexpected EOF.
fn read_error(error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => truncated(),
        io::ErrorKind::InvalidInput | io::ErrorKind::InvalidData
            if error.get_ref().is_none_or(|inner| !inner.is::<Error>()) =>
        {
            Error::archive(format!("its compressed data is corrupt: {error}"))
        }
        _ => Error::io("read", "the archive", error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn millionth_entry_is_rejected() {
        let mut header = crate::archive::header(tar::EntryType::Regular, 0o644, 0);
        header.set_path("file").unwrap();
        header.set_cksum();
        let last = header.as_bytes().repeat(2);
        let mut reader = TarReader::new(&last[..], Limits::default());
        // Start just below the limit, because that many real headers would take half a gigabyte.
        reader.entries = 999_998;
        assert!(reader.next_entry().unwrap().is_some());
        assert!(matches!(reader.next_entry(), Err(Error::LimitExceeded { what: "entries", .. })));
    }
}
