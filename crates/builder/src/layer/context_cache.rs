//! Keeps the digests and contents of a build context's files between builds.
//!
//! The cache is a directory with two files. `contents` only grows, until more than half of it is unused. The index
//! says where each content is, and which digest belongs to each fingerprint. Neither is synced, so both have checksums:
//! whatever a power loss has damaged is requested again.

use std::collections::HashMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use image::content::Spool;
use oci::Digest;
use prost::Message;
use sys::fs::{AtomicFile, Durability};

const CONTENTS: &str = "contents";
/// The name includes the version of the format.
const INDEX: &str = "index-1";
/// The size of buffers for file contents, in bytes.
pub(super) const BUFFER_BYTES: usize = 256 << 10;

/// The position of one file's content in a file of concatenated contents.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(super) struct Place {
    #[prost(uint64, tag = "1")]
    pub offset: u64,
    #[prost(uint64, tag = "2")]
    pub size: u64,
    #[prost(fixed32, tag = "3")]
    pub crc32: u32,
}

impl Place {
    /// Returns a reader for this part of `contents`. It does not move the file's position.
    pub fn reader(self, contents: &File) -> impl Read + '_ {
        ReaderAt { file: contents, offset: self.offset }.take(self.size)
    }

    /// Returns whether this part of `contents` still has what was written to it.
    pub fn is_intact(self, contents: &File, buffer: &mut [u8]) -> bool {
        let mut reader = self.reader(contents);
        let mut hasher = crc32fast::Hasher::new();
        let mut size = 0;
        while let Ok(count @ 1..) = reader.read(buffer) {
            hasher.update(&buffer[..count]);
            size += count as u64;
        }
        size == self.size && hasher.finalize() == self.crc32
    }
}

struct ReaderAt<'a> {
    file: &'a File,
    offset: u64,
}

impl Read for ReaderAt<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}

/// What is known about the files of a context.
#[derive(Default)]
pub(super) struct Index {
    /// The digest of each file, by a hash of its path, size and stamp.
    pub digests: HashMap<Digest, Digest>,
    /// The place of each content, by its digest.
    pub places: HashMap<Digest, Place>,
}

/// One entry of either map of an [`Index`].
#[derive(Message)]
struct Record {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    digest: Vec<u8>,
    #[prost(message, optional, tag = "3")]
    place: Option<Place>,
}

impl Index {
    fn encode(&self) -> Vec<u8> {
        let bytes = |digest: &Digest| digest.to_bytes().to_vec();
        let digests = self.digests.iter().map(|(key, it)| Record { key: bytes(key), digest: bytes(it), place: None });
        let places =
            self.places.iter().map(|(key, it)| Record { key: bytes(key), digest: Vec::new(), place: Some(*it) });

        let mut encoded = Vec::new();
        for record in digests.chain(places) {
            // A vector has room for any message.
            let _ = record.encode_length_delimited(&mut encoded);
        }
        encoded.extend(crc32fast::hash(&encoded).to_le_bytes());
        encoded
    }

    fn decode(encoded: &[u8]) -> Option<Index> {
        let (mut records, checksum) = encoded.split_last_chunk()?;
        if crc32fast::hash(records) != u32::from_le_bytes(*checksum) {
            return None;
        }

        let digest = |bytes: Vec<u8>| bytes.try_into().ok().map(Digest::from_bytes);
        let mut index = Index::default();
        while !records.is_empty() {
            let record = Record::decode_length_delimited(&mut records).ok()?;
            if let Some(place) = record.place {
                index.places.insert(digest(record.key)?, place);
            } else {
                index.digests.insert(digest(record.key)?, digest(record.digest)?);
            }
        }
        Some(index)
    }

    /// Returns the offset after the last content.
    fn end(&self) -> u64 {
        self.places.values().map(|place| place.offset + place.size).max().unwrap_or(0)
    }

    fn contains(&self, other: &Index) -> bool {
        other.digests.iter().all(|(key, digest)| self.digests.get(key) == Some(digest))
            && other.places.iter().all(|(key, place)| self.places.get(key) == Some(place))
    }
}

/// The cache of one build context. One build uses it at a time.
pub struct ContextCache {
    directory: PathBuf,
    _lock: File,
    /// Open for reading and appending.
    pub(super) contents: File,
    pub(super) index: Index,
    /// The length of `contents` that the stored index refers to.
    saved_bytes: AtomicU64,
}

impl ContextCache {
    /// Opens or creates the cache in `directory`. Returns `None` if another build is using it.
    ///
    /// # Errors
    /// Fails if its files cannot be opened.
    pub fn open(directory: &Path) -> io::Result<Option<ContextCache>> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let lock = File::open(directory)?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => return Ok(None),
            locked => locked?,
        }

        let index = fs::read(directory.join(INDEX)).ok().and_then(|bytes| Index::decode(&bytes)).unwrap_or_default();
        let contents = File::options().read(true).append(true).create(true).open(directory.join(CONTENTS))?;
        // A daemon that was killed may have added contents that the index lacks.
        let saved_bytes = index.end();
        contents.set_len(saved_bytes)?;

        let directory = directory.to_owned();
        Ok(Some(ContextCache { directory, _lock: lock, contents, index, saved_bytes: saved_bytes.into() }))
    }

    /// Replaces the index with `current`, unless that adds nothing. Call this at most once.
    pub(super) fn save(&self, mut current: Index) -> io::Result<()> {
        if self.index.contains(&current) {
            return Ok(());
        }

        let used: u64 = current.places.values().map(|place| place.size).sum();
        if self.contents.metadata()?.len() / 2 > used {
            self.compact(&mut current).inspect_err(|_| drop(fs::remove_file(self.directory.join(CONTENTS))))?;
        }

        AtomicFile::create(&self.directory.join(INDEX), 0o600, Durability::Unsynced)?.commit_with(&current.encode())?;
        self.saved_bytes.store(current.end(), Ordering::Relaxed);
        Ok(())
    }

    /// Replaces the file of contents with one that has only those of `index`.
    fn compact(&self, index: &mut Index) -> io::Result<()> {
        let path = self.directory.join(CONTENTS);
        fs::write(self.directory.join(INDEX), [])?;
        fs::remove_file(&path)?;
        let compacted = File::create_new(&path)?;
        let mut writer = BufWriter::with_capacity(BUFFER_BYTES, Spool::new(&compacted));

        let mut offset = 0;
        for place in index.places.values_mut() {
            let size = io::copy(&mut place.reader(&self.contents), &mut writer)?;
            place.offset = offset;
            offset += size;
        }
        writer.flush()
    }
}

/// Frees what a cancelled or failed transfer has added, which may have filled the disk.
impl Drop for ContextCache {
    fn drop(&mut self) {
        // The next build tries again.
        let _ = self.contents.set_len(*self.saved_bytes.get_mut());
    }
}
