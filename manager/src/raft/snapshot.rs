//! Raft snapshots, stored in one encrypted file that is replaced atomically.
//!
//! Format: `"orcasnap" | length: u32 LE, encrypted header | (length: u32 LE, encrypted chunk)…`. A chunk holds at most
//! 1 MiB of the state. It is bound to its snapshot, its index and a final-chunk flag, so chunks cannot be dropped,
//! reordered or mixed between snapshots.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use prost::Message;

use super::encryption::{ClusterCipher, RecordAad};
use super::record::{self, SnapshotRecord};
use super::types::{LogId, SnapshotMeta, StoredMembership};
use crate::error::Error;
use crate::state::DecryptError;

/// Name of the snapshot file in the Raft directory.
pub const FILE: &str = "snapshot";
const MAGIC: &[u8; 8] = b"orcasnap";
/// Maximum bytes of state per chunk, both on disk and when sent to another manager.
pub const CHUNK_SIZE: usize = 1 << 20;
/// Maximum size of an encrypted record: one chunk plus encryption overhead. Anything larger is invalid.
const MAX_RECORD_SIZE: usize = CHUNK_SIZE + 4096;

/// Storage for the snapshot in a Raft directory.
pub struct SnapshotStore {
    path: PathBuf,
    cipher: Arc<ClusterCipher>,
    /// Held while a snapshot is written, because writers share their temporary files.
    writing: Mutex<()>,
}

/// An open snapshot file. It stays readable after a newer snapshot replaces it.
#[derive(Clone)]
pub struct SnapshotFile {
    file: Arc<File>,
    path: PathBuf,
    cipher: Arc<ClusterCipher>,
}

impl SnapshotStore {
    /// Opens the snapshot store in `dir` and removes any partial file left by an interrupted write.
    pub fn new(dir: &Path, cipher: Arc<ClusterCipher>) -> Result<Self, Error> {
        let partial = dir.join(FILE).with_extension("partial");
        match fs::remove_file(&partial) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::file("remove", &partial, error)),
            _ => Ok(Self::read_only(dir, cipher)),
        }
    }

    /// Opens the snapshot store in `dir` without changing a file.
    pub fn read_only(dir: &Path, cipher: Arc<ClusterCipher>) -> Self {
        Self { path: dir.join(FILE), cipher, writing: Mutex::default() }
    }

    /// Writes `state` unless the stored snapshot is at least as new, and returns the stored snapshot. A follower can
    /// receive the leader's snapshot while it still encodes an older one.
    pub fn write_if_newer(
        &self,
        last: Option<LogId>,
        membership: &StoredMembership,
        state: &[u8],
    ) -> Result<SnapshotFile, Error> {
        let _writing = self.writing.lock();
        match self.current() {
            Ok(Some((current, file))) if current.last_log_id >= last => Ok(file),
            _ => self.write(last, membership, state),
        }
    }

    /// Durably writes `state` as the new snapshot, replacing the previous one.
    pub fn write(
        &self,
        last: Option<LogId>,
        membership: &StoredMembership,
        state: &[u8],
    ) -> Result<SnapshotFile, Error> {
        let partial = self.path.with_extension("partial");
        let result = self.write_to(&partial, last, membership, state).and_then(|()| self.publish(&partial));
        if result.is_err() {
            // Report the original error. A leftover file is removed at the next startup.
            let _ = fs::remove_file(&partial);
        }
        result?;
        self.current()?.map(|(_, file)| file).ok_or_else(|| self.snapshot_error(DecryptError::Truncated))
    }

    /// Writes a snapshot received from another manager. The file is unlinked, so it disappears when its last reader
    /// closes it.
    pub fn receive(&self, meta: &SnapshotMeta, state: &[u8]) -> Result<SnapshotFile, Error> {
        let _writing = self.writing.lock();
        let path = self.path.with_extension("received");
        let opened = self
            .write_to(&path, meta.last_log_id, &meta.last_membership, state)
            .and_then(|()| File::open(&path).map_err(|source| Error::file("open", &path, source)));
        // Report the original error. A leftover file is overwritten by the next received snapshot.
        let _ = fs::remove_file(&path);
        Ok(SnapshotFile { file: Arc::new(opened?), path: self.path.clone(), cipher: self.cipher.clone() })
    }

    fn publish(&self, partial: &Path) -> Result<(), Error> {
        sys::fs::rename_synced(partial, &self.path).map_err(|source| Error::file("rename", partial, source))
    }

    fn write_to(
        &self,
        path: &Path,
        last: Option<LogId>,
        membership: &StoredMembership,
        state: &[u8],
    ) -> Result<(), Error> {
        let failed = |source| Error::file("write", path, source);
        let nonce = self.cipher.snapshot_nonce().map_err(|flaw| self.snapshot_error(flaw))?;
        let file =
            fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path).map_err(failed)?;
        let mut out = BufWriter::new(file);
        out.write_all(MAGIC).map_err(failed)?;

        let header = SnapshotRecord::new(nonce, last, membership).encode_to_vec();
        let mut put = |aad, plain: &[u8]| {
            let encrypted = self.cipher.encrypt(aad, plain).map_err(|flaw| self.snapshot_error(flaw))?;
            let length = u32::try_from(encrypted.len()).unwrap_or(u32::MAX);
            out.write_all(&length.to_le_bytes()).and_then(|()| out.write_all(&encrypted)).map_err(failed)
        };

        put(RecordAad::SnapshotHeader, &header)?;
        // An empty state still has one (final) chunk.
        let count = state.len().div_ceil(CHUNK_SIZE).max(1);
        for index in 0..count {
            let chunk = &state[index * CHUNK_SIZE..state.len().min((index + 1) * CHUNK_SIZE)];
            put(RecordAad::SnapshotChunk { snapshot: nonce, index: index as u64, last: index + 1 == count }, chunk)?;
        }
        out.into_inner().map_err(|error| failed(error.into_error()))?.sync_all().map_err(failed)
    }

    /// Returns the latest snapshot and its metadata, if there is one.
    pub fn current(&self) -> Result<Option<(SnapshotMeta, SnapshotFile)>, Error> {
        let file = match File::open(&self.path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Error::file("open", &self.path, error)),
        };
        let snapshot = SnapshotFile { file: Arc::new(file), path: self.path.clone(), cipher: self.cipher.clone() };
        Ok(Some((snapshot.meta()?, snapshot)))
    }

    fn snapshot_error(&self, flaw: DecryptError) -> Error {
        Error::Snapshot { path: self.path.clone(), flaw }
    }
}

/// A reader with a private offset, so that several readers can share one open file.
struct Cursor<'a> {
    file: &'a File,
    offset: u64,
}

impl Read for Cursor<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}

impl SnapshotFile {
    /// Reads the snapshot's metadata.
    pub fn meta(&self) -> Result<SnapshotMeta, Error> {
        let (header, _) = self.header()?;
        let last_membership = header.stored_membership().map_err(|flaw| self.snapshot_error(flaw))?;
        Ok(SnapshotMeta { last_log_id: header.last.map(Into::into), last_membership })
    }

    /// Reads and decrypts the entire state.
    pub fn read(&self) -> Result<Vec<u8>, Error> {
        let (header, mut input) = self.header()?;
        let snapshot = header.nonce.as_slice().try_into().map_err(|_| self.snapshot_error(DecryptError::Truncated))?;
        let mut state = Vec::new();
        let mut next = self.read_record(&mut input)?;
        let mut index = 0;
        while let Some(encrypted) = next {
            next = self.read_record(&mut input)?;
            let aad = RecordAad::SnapshotChunk { snapshot, index, last: next.is_none() };
            state.extend(self.cipher.decrypt(aad, &encrypted).map_err(|flaw| self.snapshot_error(flaw))?);
            index += 1;
        }

        // The file was truncated right after its header.
        if index == 0 {
            return Err(self.snapshot_error(DecryptError::Truncated));
        }
        Ok(state)
    }

    fn header(&self) -> Result<(SnapshotRecord, BufReader<Cursor<'_>>), Error> {
        let mut input = BufReader::new(Cursor { file: &self.file, offset: 0 });
        let mut magic = [0; MAGIC.len()];
        input.read_exact(&mut magic).map_err(|error| self.read_error(error))?;
        if magic != *MAGIC {
            return Err(self.snapshot_error(DecryptError::Framing("missing raft snapshot magic number".into())));
        }
        let encrypted = self.read_record(&mut input)?.ok_or_else(|| self.snapshot_error(DecryptError::Truncated))?;
        let plain =
            self.cipher.decrypt(RecordAad::SnapshotHeader, &encrypted).map_err(|flaw| self.snapshot_error(flaw))?;
        let header = record::decode(&plain).map_err(|flaw| self.snapshot_error(flaw))?;
        Ok((header, input))
    }

    /// Reads the next record. Returns `None` at the end of the file.
    fn read_record(&self, input: &mut impl Read) -> Result<Option<Vec<u8>>, Error> {
        let mut length = [0; 4];
        let first = input.read(&mut length).map_err(|error| self.read_error(error))?;
        if first == 0 {
            return Ok(None);
        }

        input.read_exact(&mut length[first..]).map_err(|error| self.read_error(error))?;
        let length = u32::from_le_bytes(length) as usize;
        if length > MAX_RECORD_SIZE {
            return Err(self.snapshot_error(DecryptError::Framing(format!("chunk of {length} bytes is too large"))));
        }

        let mut record = vec![0; length];
        input.read_exact(&mut record).map_err(|error| self.read_error(error))?;
        Ok(Some(record))
    }

    fn read_error(&self, error: io::Error) -> Error {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => self.snapshot_error(DecryptError::Truncated),
            _ => Error::file("read", &self.path, error),
        }
    }

    fn snapshot_error(&self, flaw: DecryptError) -> Error {
        Error::Snapshot { path: self.path.clone(), flaw }
    }
}

#[cfg(test)]
mod tests {
    use super::super::encryption::tests::test_cipher;
    use super::*;
    use crate::raft::types::LeaderId;
    use openraft::vote::RaftLeaderId;

    fn store(dir: &Path, key: u8) -> SnapshotStore {
        SnapshotStore::new(dir, Arc::new(test_cipher(key, 1))).unwrap()
    }

    fn read(dir: &Path, key: u8) -> Result<Vec<u8>, Error> {
        store(dir, key).current()?.unwrap().1.read()
    }

    fn at(index: u64) -> Option<LogId> {
        Some(LogId { leader_id: LeaderId::new(3, 9), index })
    }

    #[test]
    fn states_of_all_sizes_round_trip() {
        let dir = tempfile::tempdir().unwrap();
        assert!(store(dir.path(), 1).current().unwrap().is_none());
        for size in [0, 1, CHUNK_SIZE - 1, CHUNK_SIZE, CHUNK_SIZE + 1, 3 * CHUNK_SIZE] {
            let state: Vec<u8> = (0..size).map(|byte| byte as u8).collect();
            store(dir.path(), 1).write(at(7), &StoredMembership::default(), &state).unwrap();
            assert_eq!(read(dir.path(), 1).unwrap(), state);
            assert_eq!(store(dir.path(), 1).current().unwrap().unwrap().0.last_log_id, at(7));
        }
    }

    #[test]
    fn open_snapshot_stays_readable_after_replacement() {
        let dir = tempfile::tempdir().unwrap();
        let old = store(dir.path(), 1).write(at(1), &StoredMembership::default(), b"old").unwrap();
        store(dir.path(), 1).write(at(2), &StoredMembership::default(), b"new").unwrap();
        assert_eq!(old.read().unwrap(), b"old");
        assert_eq!(read(dir.path(), 1).unwrap(), b"new");
    }

    #[test]
    fn older_snapshot_does_not_replace_a_newer_one() {
        let dir = tempfile::tempdir().unwrap();
        for (index, expected) in [(2, 2), (1, 2), (3, 3)] {
            store(dir.path(), 1).write_if_newer(at(index.into()), &StoredMembership::default(), &[index]).unwrap();
            assert_eq!(read(dir.path(), 1).unwrap(), [expected]);
        }
    }

    #[test]
    fn truncation_and_corruption_are_detected() {
        let dir = tempfile::tempdir().unwrap();
        store(dir.path(), 1).write(at(7), &StoredMembership::default(), &vec![5; CHUNK_SIZE + 10]).unwrap();
        let path = dir.path().join(FILE);
        let original = fs::read(&path).unwrap();
        assert!(read(dir.path(), 2).is_err(), "wrong key");

        // Offset of the second chunk's record. Truncating exactly here leaves only complete records.
        let boundary = original.len() - (4 + 1 + 12 + 10 + 16);
        for length in [0, 4, 8, 10, 60, boundary - 1, boundary, boundary + 3, original.len() - 1] {
            fs::write(&path, &original[..length]).unwrap();
            let error = read(dir.path(), 1).err().unwrap().to_string();
            assert!(error.contains(path.to_str().unwrap()), "{length}: {error}");
        }

        for at in [0, 9, 40, 200, boundary, boundary + 9, original.len() - 1] {
            let mut changed = original.clone();
            changed[at] ^= 1;
            fs::write(&path, &changed).unwrap();
            assert!(read(dir.path(), 1).is_err(), "byte {at}");
        }
    }

    #[test]
    fn format_1_snapshot_is_still_readable() {
        // Written by the first release: key 32 x 0x01, cluster 1.
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE), include_bytes!("golden/snapshot-1.bin")).unwrap();
        assert_eq!(read(dir.path(), 1).unwrap(), b"the state");
        assert_eq!(store(dir.path(), 1).current().unwrap().unwrap().0.last_log_id, at(7));
    }
}
