//! The content-addressed blob store, `blobs/sha256/<hex>`.
//!
//! A blob is hashed while it is written to a staging file, then fsynced and renamed into place. A file in `blobs/` is
//! therefore always complete and verified. Reads verify the digest and size again to detect disk corruption.

mod disk_reserve;
mod in_flight;
mod ingest;
mod reader;
mod spool;
#[cfg(test)]
mod tests;
mod writeback;

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub use disk_reserve::{DiskBudget, reserved_bytes};
pub use in_flight::InFlightBlob;
pub use ingest::{Ingested, compute_diff, ingest};
pub use reader::VerifiedReader;
pub use spool::Spool;

use oci::{Digest, Hasher};

use self::in_flight::InFlightBlobs;
pub use self::writeback::Writeback;
use crate::error::{Error, Result};
use crate::hashing::CHUNK_SIZE;

/// The on-disk blob store. It is safe for concurrent use, because each write has a separate staging file.
pub struct ContentStore {
    blobs: PathBuf,
    staging: PathBuf,
    next: AtomicU64,
    in_flight: InFlightBlobs,
}

impl ContentStore {
    /// Opens or creates the store under `root`. `staging` must be on the same filesystem.
    ///
    /// # Errors
    /// Returns [`Error::Io`] if a directory cannot be created.
    pub fn open(root: &Path, staging: &Path) -> Result<ContentStore> {
        let blobs = root.join("blobs/sha256");
        for dir in [&blobs, staging] {
            fs::create_dir_all(dir).map_err(|error| Error::io("create", dir.display(), error))?;
        }
        Ok(ContentStore::new(blobs, staging))
    }

    /// Opens the store under `root` for reading, without creating any directories.
    pub(crate) fn open_read_only(root: &Path) -> ContentStore {
        ContentStore::new(root.join("blobs/sha256"), &root.join("staging"))
    }

    fn new(blobs: PathBuf, staging: &Path) -> ContentStore {
        let next = AtomicU64::new(0);
        let in_flight = InFlightBlobs::default();
        ContentStore { blobs, staging: staging.to_owned(), next, in_flight }
    }

    /// Returns the path of the blob `digest`, whether or not it exists.
    pub fn path(&self, digest: &Digest) -> PathBuf {
        self.blobs.join(digest.hex())
    }

    /// Returns whether the blob exists.
    pub fn contains(&self, digest: &Digest) -> bool {
        self.path(digest).exists()
    }

    /// Returns a writer for a new blob. Dropping it without calling [`BlobWriter::finish`] deletes the staging file.
    pub fn writer(&self) -> Result<BlobWriter> {
        let path = self.staging.join(format!("blob-{}", self.next.fetch_add(1, Ordering::Relaxed)));
        let file = File::options().write(true).create_new(true).open(&path);
        let file = file.map_err(|error| Error::io("create", path.display(), error))?;
        let hasher = Hasher::new();
        let budget = DiskBudget::default();
        let writeback = Writeback::default();
        Ok(BlobWriter { file, staged: StagingFile { path }, hasher, budget, writeback, in_flight: None })
    }

    /// Returns a writer for a blob with a known digest and size. Other readers can access the partial content while it
    /// is written.
    pub fn shared_writer(&self, digest: &Digest, size: u64) -> Result<BlobWriter> {
        let writer = self.writer()?;
        let path = &writer.staged.path;
        let file = File::open(path).map_err(|error| Error::io("open", path.display(), error))?;
        Ok(BlobWriter { in_flight: Some(self.in_flight.add(*digest, file, size)), ..writer })
    }

    /// Returns the blob if it is currently being written.
    pub fn get_in_flight(&self, digest: &Digest) -> Option<Arc<InFlightBlob>> {
        self.in_flight.get(digest)
    }

    /// Stores `bytes` and returns their digest.
    pub fn put(&self, bytes: &[u8]) -> Result<Digest> {
        let digest = Digest::sha256(bytes);
        if self.contains(&digest) {
            return Ok(digest);
        }
        let mut writer = self.writer()?;
        writer.write_all(bytes).map_err(|error| Error::io("write", digest, error))?;
        self.publish(writer.finish()?)?;
        Ok(digest)
    }

    /// Stores all of `source`, which must have the digest `expected` and `size` bytes.
    ///
    /// # Errors
    /// Returns [`oci::Error::DigestMismatch`] with both digests, [`oci::Error::SizeMismatch`] or [`Error::Io`]. Nothing
    /// is stored on error.
    pub fn put_expected(&self, source: impl Read, expected: &Digest, size: u64) -> Result<()> {
        self.write_verified(self.writer()?, source, expected, size)
    }

    /// Like [`Self::put_expected`], but other readers can access the partial content while it is written.
    pub fn put_shared(&self, source: impl Read, expected: &Digest, size: u64) -> Result<()> {
        self.write_verified(self.shared_writer(expected, size)?, source, expected, size)
    }

    fn write_verified(&self, mut writer: BlobWriter, source: impl Read, expected: &Digest, size: u64) -> Result<()> {
        // One extra byte is enough to detect an oversized blob.
        let mut source = BufReader::with_capacity(CHUNK_SIZE, source.take(size.saturating_add(1)));
        io::copy(&mut source, &mut writer).map_err(|error| Error::io("store", expected, error))?;
        let blob = writer.finish()?;
        oci::verify(&format!("blob {expected}"), expected, size, &blob.digest, blob.size)?;
        self.publish(blob)
    }

    /// Renames a staged blob into place and syncs the directory.
    pub fn publish(&self, blob: StagedBlob) -> Result<()> {
        let target = self.path(&blob.digest);
        sys::fs::rename(&blob.staged.path, &target).map_err(|error| Error::io("rename", target.display(), error))?;
        sync_dir(&self.blobs)
    }

    /// Reads and verifies a blob of at most `limit` bytes.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchBlob`], [`oci::Error::TooLarge`], [`oci::Error::DigestMismatch`] or [`Error::Io`].
    pub fn read(&self, digest: &Digest, limit: u64) -> Result<Vec<u8>> {
        let (file, actual) = self.open_file(digest)?;
        if actual > limit {
            return Err(oci::Error::TooLarge { what: format!("blob {digest}"), actual, limit }.into());
        }
        let mut bytes = Vec::with_capacity(actual as usize);
        VerifiedReader::new(file, *digest, actual)
            .read_to_end(&mut bytes)
            .map_err(|error| Error::io("read blob", digest, error))?;
        Ok(bytes)
    }

    /// Opens a blob for reading. The reader returns an error instead of EOF if the content does not match `digest`.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchBlob`], [`oci::Error::SizeMismatch`] or [`Error::Io`].
    pub fn open_verified(&self, digest: &Digest, size: u64) -> Result<impl Read + use<>> {
        let (file, actual) = self.open_file(digest)?;
        if actual != size {
            return Err(Error::Oci(oci::Error::SizeMismatch {
                what: format!("blob {digest}"),
                expected: size,
                actual,
            }));
        }
        Ok(VerifiedReader::new(file, *digest, size))
    }

    /// Opens a blob and returns the file and its size. The caller must verify the content.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchBlob`] or [`Error::Io`].
    pub fn file(&self, digest: &Digest) -> Result<(File, u64)> {
        self.open_file(digest)
    }

    fn open_file(&self, digest: &Digest) -> Result<(File, u64)> {
        let path = self.path(digest);
        let file = File::open(&path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => Error::NoSuchBlob(*digest),
            _ => Error::io("open", path.display(), error),
        })?;
        let size = file.metadata().map_err(|error| Error::io("stat", path.display(), error))?.len();
        Ok((file, size))
    }

    /// Removes a blob. A missing blob is not an error.
    pub fn remove(&self, digest: &Digest) -> Result<()> {
        match fs::remove_file(self.path(digest)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::io("remove blob", digest, error)),
            _ => Ok(()),
        }
    }

    /// Returns the digests of all blobs. Files whose name is not a digest are skipped.
    pub fn list(&self) -> Result<Vec<Digest>> {
        list_digests(&self.blobs)
    }
}

/// Returns the digests that name entries of `dir`. Other names are skipped.
pub fn list_digests(dir: &Path) -> Result<Vec<Digest>> {
    let failed = |error| Error::io("read", dir.display(), error);
    let mut digests = Vec::new();
    for entry in fs::read_dir(dir).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        digests.extend(name.to_str().and_then(|name| Digest::from_hex(name).ok()));
    }
    Ok(digests)
}

/// Fsyncs the directory `dir`, so that its entries survive a crash.
pub fn sync_dir(dir: &Path) -> Result<()> {
    let handle = File::open(dir).map_err(|error| Error::io("open", dir.display(), error))?;
    handle.sync_all().map_err(|error| Error::io("sync", dir.display(), error))
}

/// A staging file that is deleted on drop, unless it was renamed.
pub(crate) struct StagingFile {
    path: PathBuf,
}

impl Drop for StagingFile {
    fn drop(&mut self) {
        // Ignore errors: a published file no longer exists at this path. Files left by a crash are removed when the
        // store is opened.
        let _ = fs::remove_file(&self.path);
    }
}

/// Writes one blob to a staging file and computes its digest.
pub struct BlobWriter {
    file: File,
    staged: StagingFile,
    hasher: Hasher,
    budget: DiskBudget,
    writeback: Writeback,
    in_flight: Option<Arc<InFlightBlob>>,
}

/// A complete blob in the staging directory that is not yet published.
pub struct StagedBlob {
    staged: StagingFile,
    /// Keeps the blob available to other readers until it is published.
    _in_flight: Option<Arc<InFlightBlob>>,
    pub digest: Digest,
    pub size: u64,
}

impl StagedBlob {
    /// Opens the staged file for reading.
    pub fn open(&self) -> Result<File> {
        File::open(&self.staged.path).map_err(|error| Error::io("open", self.staged.path.display(), error))
    }

    /// Reads the content. Fails if it is larger than `limit` bytes.
    pub fn read(&self, limit: u64) -> Result<Vec<u8>> {
        if self.size > limit {
            return Err(oci::Error::TooLarge { what: format!("blob {}", self.digest), actual: self.size, limit }.into());
        }
        fs::read(&self.staged.path).map_err(|error| Error::io("read", self.staged.path.display(), error))
    }
}

impl BlobWriter {
    /// Returns the number of bytes written so far.
    pub fn size(&self) -> u64 {
        self.hasher.size()
    }

    /// Syncs the content to disk and computes its digest.
    pub fn finish(self) -> Result<StagedBlob> {
        self.writeback.finish(&self.file).map_err(|error| Error::io("sync", self.staged.path.display(), error))?;
        let size = self.hasher.size();
        Ok(StagedBlob { staged: self.staged, _in_flight: self.in_flight, digest: self.hasher.finish(), size })
    }
}

impl Write for BlobWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.budget.consume(&self.file, &self.staged.path, bytes.len() as u64)?;
        let count = self.file.write(bytes).map_err(|error| match error.kind() {
            io::ErrorKind::Interrupted => error,
            // Add the path to the error. Otherwise a caller that tees an archive into this writer would report the
            // failure as an error reading the archive.
            _ => Error::io("write", self.staged.path.display(), error).into(),
        })?;
        self.writeback.record_write(&self.file, count);
        self.hasher.update(&bytes[..count]);
        self.in_flight.iter().for_each(|in_flight| in_flight.set_written(self.hasher.size()));
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
