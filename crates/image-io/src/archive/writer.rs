//! Writes tar archives with ustar headers, and PAX records for values that do not fit in them.

use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;

use tar::{EntryType, Header};

use super::pax::{PAX_LIMIT, XATTR_PREFIX};
use super::{Entry, Kind};
use crate::error::{Error, Result};

const BLOCK: u64 = 512;
/// Capacity of the ustar header fields: name and link target, UID and GID, and size.
const NAME_LIMIT: usize = 100;
const ID_LIMIT: u64 = 0o777_7777;
const SIZE_LIMIT: u64 = 0o777_7777_7777;
const COPY_BUFFER: usize = 128 << 10;

/// Writes tar entries in sequence.
pub struct TarWriter<W> {
    out: W,
    buffer: Vec<u8>,
}

impl<W: Write> TarWriter<W> {
    pub fn new(out: W) -> TarWriter<W> {
        TarWriter { out, buffer: vec![0; COPY_BUFFER] }
    }

    /// Writes the headers of an entry. For a regular file, call [`TarWriter::content`] next.
    ///
    /// # Errors
    /// Returns [`Error::InvalidEntry`] if the extended attributes exceed the reader's limit, or [`Error::Io`].
    pub fn entry(&mut self, entry: &Entry) -> Result<()> {
        self.headers(entry, &records(entry))
    }

    /// Writes the headers and content of a regular file of `size` bytes in GNU tar's sparse format 1.0. `extents` are
    /// the ranges with data, in order.
    ///
    /// # Errors
    /// Fails like [`TarWriter::entry`].
    pub fn sparse_file(
        &mut self,
        entry: &Entry,
        source: &mut (impl Read + Seek),
        size: u64,
        extents: &[Range<u64>],
    ) -> Result<()> {
        // GNU tar takes the file's size from a last, empty extent.
        let mut map = format!("{}\n", extents.len() + 1).into_bytes();
        for extent in extents {
            map.extend(format!("{}\n{}\n", extent.start, extent.end - extent.start).into_bytes());
        }
        map.extend(format!("{size}\n0\n").into_bytes());
        map.resize(map.len().next_multiple_of(BLOCK as usize), 0);

        // A program that does not know the format must not extract the map under the file's name.
        let stored = map.len() as u64 + extents.iter().map(|extent| extent.end - extent.start).sum::<u64>();
        let path = [b"GNUSparseFile.0/", entry.path.as_slice()].concat();
        let packed = Entry { path, kind: Kind::File(stored), ..entry.clone() };
        let mut records = records(&packed);
        record(&mut records, b"GNU.sparse.major", b"1");
        record(&mut records, b"GNU.sparse.minor", b"0");
        record(&mut records, b"GNU.sparse.name", &entry.path);
        record(&mut records, b"GNU.sparse.realsize", size.to_string().as_bytes());
        self.headers(&packed, &records)?;

        self.write(&map, &entry.path)?;
        for extent in extents {
            let moved = source.seek(SeekFrom::Start(extent.start));
            moved.map_err(|error| Error::io("read", String::from_utf8_lossy(&entry.path), error))?;
            self.copy(&entry.path, source, extent.end - extent.start)?;
        }
        self.pad(stored, &entry.path)
    }

    fn headers(&mut self, entry: &Entry, records: &[u8]) -> Result<()> {
        if records.len() as u64 > PAX_LIMIT {
            return Err(Error::entry(&entry.path, "it has more than 1 MiB of extended attributes"));
        }

        if !records.is_empty() {
            let mut header = blank_header(EntryType::XHeader, b"PaxHeaders/entry");
            header.set_size(records.len() as u64);
            header.set_mode(0o644);
            self.header(&mut header, &entry.path)?;
            self.write(records, &entry.path)?;
            self.pad(records.len() as u64, &entry.path)?;
        }

        let mut header = main_header(entry)?;
        self.header(&mut header, &entry.path)
    }

    /// Copies exactly `size` bytes of the entry's content. The header is already written, so a file that has shrunk is
    /// padded with zeros and a file that has grown is truncated.
    pub fn content(&mut self, path: &[u8], source: &mut impl Read, size: u64) -> Result<()> {
        self.copy(path, source, size)?;
        self.pad(size, path)
    }

    fn copy(&mut self, path: &[u8], source: &mut impl Read, size: u64) -> Result<()> {
        let mut left = size;
        let mut ended = false;
        while left > 0 {
            let want = usize::try_from(left).unwrap_or(usize::MAX).min(self.buffer.len());
            let read = if ended { Ok(want) } else { source.read(&mut self.buffer[..want]) };
            let count = match read {
                Ok(0) => {
                    ended = true;
                    self.buffer.fill(0);
                    continue;
                }
                Ok(count) => count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(Error::io("read", String::from_utf8_lossy(path), error)),
            };

            self.out.write_all(&self.buffer[..count]).map_err(|error| write_failed(path, error))?;
            left -= count as u64;
        }
        Ok(())
    }

    /// Writes the end-of-archive marker and returns the underlying writer.
    pub fn finish(mut self) -> Result<W> {
        self.write(&[0; 2 * BLOCK as usize], b"the archive's end")?;
        self.out.flush().map_err(|error| write_failed(b"the archive's end", error))?;
        Ok(self.out)
    }

    fn header(&mut self, header: &mut Header, path: &[u8]) -> Result<()> {
        header.set_cksum();
        self.write(header.as_bytes(), path)
    }

    fn pad(&mut self, size: u64, path: &[u8]) -> Result<()> {
        let padding = (BLOCK - size % BLOCK) % BLOCK;
        self.write(&[0; BLOCK as usize][..padding as usize], path)
    }

    fn write(&mut self, bytes: &[u8], path: &[u8]) -> Result<()> {
        self.out.write_all(bytes).map_err(|error| write_failed(path, error))
    }
}

fn write_failed(path: &[u8], error: io::Error) -> Error {
    Error::io("write the archive at", String::from_utf8_lossy(path), error)
}

fn blank_header(kind: EntryType, name: &[u8]) -> Header {
    let mut header = super::header(kind, 0, 0);
    copy_truncated(&mut header.as_old_mut().name, name);
    header
}

/// Copies `value` into `field`, truncating it to fit.
fn copy_truncated(field: &mut [u8], value: &[u8]) {
    let length = value.len().min(field.len());
    field[..length].copy_from_slice(&value[..length]);
}

fn main_header(entry: &Entry) -> Result<Header> {
    let (kind, size, link) = match &entry.kind {
        Kind::Directory => (EntryType::Directory, 0, None),
        Kind::File(size) => (EntryType::Regular, *size, None),
        Kind::Symlink(target) => (EntryType::Symlink, 0, Some(target)),
        Kind::HardLink(target) => (EntryType::Link, 0, Some(target)),
        Kind::Fifo => (EntryType::Fifo, 0, None),
        Kind::CharDevice(..) => (EntryType::Char, 0, None),
        Kind::BlockDevice(..) => (EntryType::Block, 0, None),
    };

    let mut header = blank_header(kind, &entry.path);
    header.set_size(size.min(SIZE_LIMIT));
    header.set_mode(entry.mode & 0o7777);
    header.set_uid(u64::from(entry.uid).min(ID_LIMIT));
    header.set_gid(u64::from(entry.gid).min(ID_LIMIT));
    header.set_mtime(u64::try_from(entry.mtime.0).unwrap_or(0).min(SIZE_LIMIT));
    if let Some(target) = link {
        copy_truncated(&mut header.as_old_mut().linkname, target);
    }

    if let Kind::CharDevice(major, minor) | Kind::BlockDevice(major, minor) = entry.kind {
        let set = header.set_device_major(major).and_then(|()| header.set_device_minor(minor));
        set.map_err(|error| Error::entry(&entry.path, error))?;
    }
    Ok(header)
}

/// Returns PAX records for the values that do not fit in the ustar header.
fn records(entry: &Entry) -> Vec<u8> {
    let mut records = Vec::new();
    if entry.path.len() > NAME_LIMIT {
        record(&mut records, b"path", &entry.path);
    }

    match &entry.kind {
        Kind::Symlink(target) | Kind::HardLink(target) if target.len() > NAME_LIMIT => {
            record(&mut records, b"linkpath", target);
        }
        Kind::File(size) if *size > SIZE_LIMIT => record(&mut records, b"size", size.to_string().as_bytes()),
        _ => {}
    }

    for (key, id) in [(&b"uid"[..], entry.uid), (b"gid", entry.gid)] {
        if u64::from(id) > ID_LIMIT {
            record(&mut records, key, id.to_string().as_bytes());
        }
    }

    if entry.mtime.0 < 0 || entry.mtime.0.unsigned_abs() > SIZE_LIMIT {
        record(&mut records, b"mtime", entry.mtime.0.to_string().as_bytes());
    }

    for (name, value) in &entry.xattrs {
        record(&mut records, &[XATTR_PREFIX, name.as_slice()].concat(), value);
    }
    records
}

/// Appends a `"%d %s=%s\n"` record. The length includes its own digits.
fn record(records: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    let payload = key.len() + value.len() + 3;
    let mut length = payload + payload.to_string().len();
    length = payload + length.to_string().len();
    records.extend(format!("{length} ").into_bytes());
    records.extend_from_slice(key);
    records.push(b'=');
    records.extend_from_slice(value);
    records.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::{Limits, TarReader};

    fn entry(path: &[u8], kind: Kind) -> Entry {
        Entry { path: path.to_vec(), kind, mode: 0o4755, uid: 1000, gid: 1000, mtime: (7, 0), xattrs: Vec::new() }
    }

    #[test]
    fn written_entries_round_trip() {
        let long = [b"directory/".repeat(20), b"name".to_vec()].concat();
        let mut entries = vec![
            entry(b"dir/", Kind::Directory),
            entry(b"dir/file", Kind::File(5)),
            entry(&long, Kind::File(0)),
            entry(b"link", Kind::Symlink(long.clone())),
            entry(b"same", Kind::HardLink(b"dir/file".to_vec())),
            entry(b"null", Kind::CharDevice(1, 3)),
            entry(b"pipe", Kind::Fifo),
        ];

        entries[1].xattrs = vec![(b"user.x".to_vec(), b"a\0=\n".to_vec())];
        entries[2].uid = 4_000_000_000;
        entries[2].mtime = (-5, 0);
        let mut writer = TarWriter::new(Vec::new());
        for entry in &entries {
            writer.entry(entry).unwrap();
            if let Kind::File(size) = entry.kind {
                // The content is shorter than the declared size, so it is padded with zeros.
                writer.content(&entry.path, &mut &b"abc"[..], size).unwrap();
            }
        }

        let bytes = writer.finish().unwrap();
        let mut reader = TarReader::new(bytes.as_slice(), Limits::default());
        for expected in &entries {
            let found = reader.next_entry().unwrap().unwrap();
            assert_eq!(&found, expected);
            if expected.kind == Kind::File(5) {
                let mut content = Vec::new();
                reader.read_to_end(&mut content).unwrap();
                assert_eq!(content, b"abc\0\0");
            }
        }
        assert!(reader.next_entry().unwrap().is_none());
    }
}
