//! restic's repository format, version 2. Only the helper process runs this code.
//!
//! Specification: "References" in restic's documentation. Everything that is read is checked against its ID and bounded
//! in size, because workers have the master key.

pub mod chunker;
pub mod documents;
mod escape;
pub mod index;
pub mod keys;
pub mod listing;
pub mod pack;
pub mod reader;
pub mod tree;

use std::collections::BTreeMap;
use std::io::Read;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;

use crate::error::{Error, ErrorKind};
use crate::id::Id;
use crate::job::{Password, Progress};
use crate::layout::{FileKind, LOST};
use crate::link::{IDLE, REPOSITORY, to_json};
use crate::parallel;
use crate::store::{SharedStore, join, relative};
use documents::SnapshotFile;
use keys::Key;

/// The first byte of a compressed index or snapshot.
const COMPRESSED: u8 = 2;
const COMPRESSION_LEVEL: i32 = 3;
const MAX_SNAPSHOT_BYTES: u64 = 256 << 10;

/// Turns missing or corrupt data into `None`. Other failures, such as a timeout, say nothing about the data.
pub fn if_intact<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.is_loss() => Ok(None),
        result => result.map(Some),
    }
}

/// What a job has done.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Activity {
    pub progress: Progress,
    /// Completed calls, which show that the job has not stalled.
    calls: u64,
    pub written_bytes: u64,
}

/// Blocking access to the store that the daemon serves.
#[derive(Clone)]
pub struct Files {
    pub host: SharedStore,
    pub activity: Arc<Mutex<Activity>>,
    runtime: Handle,
}

impl Files {
    pub fn new(host: SharedStore) -> Self {
        Self { host, activity: Arc::default(), runtime: Handle::current() }
    }

    pub fn wait<T>(&self, call: impl Future<Output = T>) -> T {
        let result = self.runtime.block_on(call);
        self.activity.lock().calls += 1;
        result
    }

    /// Repeats a call to the job's input or output while the daemon answers that the stream is idle.
    pub fn wait_for_stream<T, F: Future<Output = Result<T, Error>>>(&self, call: impl Fn() -> F) -> Result<T, Error> {
        loop {
            match self.wait(call()) {
                Err(error) if error.kind == IDLE => {}
                result => return result,
            }
        }
    }

    pub fn advance(&self, files: u64, bytes: u64) {
        let mut activity = self.activity.lock();
        activity.progress.files += files;
        activity.progress.bytes = activity.progress.bytes.saturating_add(bytes);
    }

    /// Returns the sizes of all files of a kind.
    pub fn list(&self, kind: FileKind) -> Result<BTreeMap<Id, u64>, Error> {
        let entries = self.wait(self.host.list(&join(REPOSITORY, kind.directory())))?.into_iter();
        Ok(entries.filter_map(|entry| Some((kind.parse(relative(REPOSITORY, &entry.name)?)?, entry.size))).collect())
    }

    pub fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, Error> {
        self.wait(self.host.read(&join(REPOSITORY, name), Some(range)))
    }

    /// Reads a whole file of at most `limit` bytes, and checks it against its name.
    pub fn load(&self, kind: FileKind, id: Id, limit: u64) -> Result<Bytes, Error> {
        let data = self.read(&kind.name(id), 0..limit)?;
        if Id::of(&data) == id { Ok(data) } else { Err(corrupt(kind, id)) }
    }

    pub fn write(&self, name: &str, data: Vec<u8>) -> Result<(), Error> {
        self.activity.lock().written_bytes += data.len() as u64;
        self.wait(self.host.write(&join(REPOSITORY, name), data.into()))
    }

    /// Writes a file under the name that its content determines.
    pub fn save(&self, kind: FileKind, data: Vec<u8>) -> Result<Id, Error> {
        let id = Id::of(&data);
        self.write(&kind.name(id), data).map(|()| id)
    }

    pub fn mark_damaged(&self, pack: Id) -> Result<(), Error> {
        self.write(&FileKind::Mark.name(pack), b"This pack is damaged.\n".to_vec())
    }

    /// Moves a config, key or snapshot to [`LOST`], if it exists.
    pub fn move_to_lost(&self, name: &str) -> Result<(), Error> {
        let Some(data) = if_intact(self.read(name, 0..MAX_SNAPSHOT_BYTES))? else { return Ok(()) };
        let kind = name.split_once('/').map_or(name, |(directory, _)| directory);
        self.write(&format!("{LOST}/{kind}-{}", Id::of(&data)), data.to_vec())?;
        self.wait(self.host.delete(&join(REPOSITORY, name)))
    }

    pub fn delete_lost(&self) -> Result<(), Error> {
        let entries = self.wait(self.host.list(&join(REPOSITORY, LOST)))?;
        entries.iter().try_for_each(|entry| self.wait(self.host.delete(&entry.name)))
    }

    pub fn delete(&self, kind: FileKind, ids: impl IntoIterator<Item = Id>) -> Result<(), Error> {
        parallel::try_map(ids, |id| self.wait(self.host.delete(&join(REPOSITORY, &kind.name(id))))).map(drop)
    }
}

fn corrupt(kind: FileKind, id: Id) -> Error {
    Error::damaged(format!("the file {} of the repository is corrupt", kind.name(id)))
}

/// A repository and its master key.
pub struct Repository {
    pub files: Files,
    pub key: Key,
}

impl Repository {
    pub fn open(files: &Files, password: &Password) -> Result<Self, Error> {
        Ok(Self { files: files.clone(), key: keys::unlock(files, password)? })
    }

    /// Reads an index or snapshot of at most `limit` bytes, before and after decompression.
    pub fn load<T: DeserializeOwned>(&self, kind: FileKind, id: Id, limit: u64) -> Result<T, Error> {
        let plain = self.key.open(&self.files.load(kind, id, limit)?);
        let json = plain.and_then(|plain| decompress(plain, limit));
        json.and_then(|json| serde_json::from_slice(&json).ok()).ok_or_else(|| corrupt(kind, id))
    }

    /// Writes an index or snapshot.
    pub fn save(&self, kind: FileKind, document: &impl Serialize) -> Result<Id, Error> {
        let mut plain = vec![COMPRESSED];
        plain.extend(zstd::bulk::compress(&to_json(document)?, COMPRESSION_LEVEL).map_err(Error::failed)?);
        self.files.save(kind, self.key.seal(&plain)?)
    }

    pub fn snapshot(&self, id: &str) -> Result<SnapshotFile, Error> {
        let missing = || Error::new(ErrorKind::NotFound, format!("the repository has no snapshot {id}"));
        let result = self.load(FileKind::Snapshot, Id::parse(id).ok_or_else(missing)?, MAX_SNAPSHOT_BYTES);
        result.map_err(|error| if error.kind == ErrorKind::NotFound { missing() } else { error })
    }
}

fn decompress(plain: Vec<u8>, limit: u64) -> Option<Vec<u8>> {
    let Some(compressed) = plain.strip_prefix(&[COMPRESSED]) else { return Some(plain) };
    let mut json = Vec::new();
    zstd::stream::read::Decoder::with_buffer(compressed).ok()?.take(limit).read_to_end(&mut json).ok()?;
    Some(json)
}
