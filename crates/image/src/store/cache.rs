//! The build cache: the result of each build step, stored as `build-cache/<key>.json`.
//!
//! A record references a layer and protects it from garbage collection. The file's mtime is the time of last use. A
//! record that is unreadable, or whose layer is missing, counts as a cache miss. Cache mounts (`RUN
//! --mount=type=cache`) also have records, and their data is in `build-mounts/<key>`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use oci::Digest;
use oci::manifest::to_json;
use serde::{Deserialize, Serialize};
use sys::fs::{AtomicFile, Durability};

use super::{BuiltLayer, Lease, Store};
use crate::error::{Error, Result};
use crate::gc::GcRefs;

/// The cache key of a build step.
pub type CacheKey = Digest;

const VERSION: u32 = 1;
/// The `version` of alias records, which point to another record.
const ALIAS_VERSION: u32 = 2;
/// The `version` of records for cache mounts.
const MOUNT_VERSION: u32 = 3;
/// The size in bytes that the build cache may reach if that is between 10% and 20% of the filesystem.
const CACHE_BYTES: u64 = 2 << 30;

/// The cached result of one build step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheRecord {
    version: u32,
    /// A human-readable description of the step.
    pub description: String,
    /// The layer that the step produced, or `None` if it changed no files.
    pub layer: Option<BuiltLayer>,
    /// The chain ID of the layer stack, including this step's layer.
    pub chain: Option<Digest>,
    /// Creation time, in seconds since the Unix epoch.
    pub created: i64,
    /// In an alias record, the cache key of an equivalent step: one with identical input content, and therefore the
    /// same result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub same: Option<CacheKey>,
    /// In the record of a base image, its manifest, followed by the other documents that a pull would request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) documents: Vec<Digest>,
    /// In the record of a base image's layer, the repositories that it was pulled from, the latest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) repositories: Vec<String>,
}

impl CacheRecord {
    /// Creates a record for a build step.
    pub fn new(description: String, layer: Option<BuiltLayer>, chain: Option<Digest>, created: i64) -> CacheRecord {
        CacheRecord {
            version: VERSION,
            description,
            layer,
            chain,
            created,
            same: None,
            documents: Vec::new(),
            repositories: Vec::new(),
        }
    }

    /// Returns an alias record that points to the record with the key `same`.
    #[must_use]
    pub fn alias_to(&self, same: CacheKey) -> CacheRecord {
        let description = self.description.clone();
        CacheRecord {
            version: ALIAS_VERSION,
            same: Some(same),
            ..CacheRecord::new(description, None, None, self.created)
        }
    }

    /// Returns whether this record describes a cache mount (`RUN --mount=type=cache`).
    pub fn is_mount(&self) -> bool {
        self.version == MOUNT_VERSION
    }

    fn digests(&self) -> impl Iterator<Item = Digest> {
        self.layer.iter().map(|layer| layer.descriptor.digest).chain(self.chain).chain(self.documents.iter().copied())
    }
}

/// A build cache record with its key, size and time of last use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CacheEntry {
    /// The step's cache key.
    pub key: CacheKey,
    pub record: CacheRecord,
    /// Time of last use, in seconds since the Unix epoch.
    pub last_used: i64,
    /// Size in bytes of the layer's archive and unpacked files, or of the files in the cache mount.
    pub size: u64,
}

impl Store {
    fn cache_dir(&self) -> PathBuf {
        self.root.join("build-cache")
    }

    fn cache_mounts(&self) -> PathBuf {
        self.root.join("build-mounts")
    }

    /// Returns the directory of the cache mount `id` (`RUN --mount=type=cache`), and a lease that protects it from
    /// pruning. The caller creates the directory if it does not exist.
    pub fn cache_mount(&self, id: &str, now: i64) -> Result<(PathBuf, Lease)> {
        self.cache_directory(Digest::sha256(id.as_bytes()), format!("RUN --mount=type=cache,id={id}"), now)
    }

    /// Deletes the contents of the cache mount `id`. Returns `false`, and changes nothing, if a `RUN` is using it.
    pub fn clear_cache_mount(&self, id: &str) -> Result<bool> {
        let key = Digest::sha256(id.as_bytes());
        let trash = self.trash();
        let _alone = self.gc_lock.write();
        if self.leases.digests().contains(&key) {
            return Ok(false);
        }

        trash.discard(&self.cache_mounts().join(key.hex()))?;
        Ok(true)
    }

    /// Like [`Store::cache_mount`], for the files that clients have sent for the build context `key` of `name`.
    pub fn context_cache(&self, key: &CacheKey, name: &str, now: i64) -> Result<(PathBuf, Lease)> {
        // The ID of a cache mount is UTF-8, so no Dockerfile can mount this directory.
        let id = [&[0xff_u8][..], key.hex().as_bytes()].concat();
        self.cache_directory(Digest::sha256(&id), format!("build context of {name}"), now)
    }

    fn cache_directory(&self, key: CacheKey, description: String, now: i64) -> Result<(PathBuf, Lease)> {
        let lease = self.lease([key]);
        if self.touch_record(&key).is_none() {
            self.cache_put(
                &key,
                &CacheRecord { version: MOUNT_VERSION, ..CacheRecord::new(description, None, None, now) },
            )?;
        }
        Ok((self.cache_mounts().join(key.hex()), lease))
    }

    /// Removes the directories of all cache mounts, even those in use.
    pub fn remove_cache_mounts(&self) -> Result<()> {
        crate::snapshot::remove_tree(&self.cache_mounts())
    }

    fn cache_path(&self, key: &CacheKey) -> PathBuf {
        self.cache_dir().join(format!("{}.json", key.hex()))
    }

    /// Looks up the cached result of a step, following an alias. Returns `None` if the record or its layer is missing.
    /// The lease protects the layer from garbage collection.
    pub fn cache_get(&self, key: &CacheKey) -> Option<(CacheRecord, Lease)> {
        let record = match self.touch_record(key)? {
            CacheRecord { version: ALIAS_VERSION, same: Some(same), .. } => {
                CacheRecord { same: Some(same), ..self.touch_record(&same)? }
            }
            record => record,
        };
        if record.version != VERSION {
            return None;
        }

        let lease = self.lease(record.digests());
        let layer_exists = record.layer.as_ref().is_none_or(|layer| self.content.contains(&layer.descriptor.digest));
        layer_exists.then_some((record, lease))
    }

    /// Reads a record and updates its time of last use.
    pub(super) fn touch_record(&self, key: &CacheKey) -> Option<CacheRecord> {
        let path = self.cache_path(key);
        let record = serde_json::from_slice(&fs::read(&path).ok()?).ok()?;
        // The time of last use only affects pruning, so errors are ignored.
        let _ = File::options().append(true).open(&path).and_then(|file| file.set_modified(SystemTime::now()));
        Some(record)
    }

    /// Stores the result of a build step in the cache.
    pub fn cache_put(&self, key: &CacheKey, record: &CacheRecord) -> Result<()> {
        let dir = self.cache_dir();
        let path = self.cache_path(key);
        // Use a unique temporary name, because concurrent builds may write the same record.
        let number = self.next_scratch.fetch_add(1, Ordering::Relaxed);
        let staged = self.root.join(format!("staging/cache-{number}"));
        let failed = |error| Error::io("write", path.display(), error);
        fs::create_dir_all(&dir).map_err(|error| Error::io("create", dir.display(), error))?;

        // A step without a record only runs again, but a cache mount without one could never be pruned.
        let durability = if record.is_mount() { Durability::Synced } else { Durability::Unsynced };
        let file = AtomicFile::create_via(staged, &path, 0o666, durability).map_err(failed)?;
        file.commit_with(&to_json("cache record", record)?).map_err(failed)
    }

    /// Imports a cache record from an external cache. Reads the layer from `source` unless the store already has it,
    /// and fills in the layer's uncompressed size.
    ///
    /// # Errors
    /// Returns [`oci::Error::DigestMismatch`] or another error if the layer is invalid. The record is not stored in
    /// that case.
    pub fn import_cache_record(&self, key: &CacheKey, mut record: CacheRecord, source: impl Read) -> Result<()> {
        // Take a lease instead of `gc_lock`. Reading `source` may be slow, and holding the lock would block garbage
        // collection for that long.
        let _lease = self.lease(record.digests());
        if let Some(layer) = &mut record.layer {
            let info = match self.layer_info(&layer.descriptor).ok().flatten() {
                Some(info) => info,
                None => self.ingest_layer(source, &layer.descriptor)?,
            };
            let what = format!("layer {} uncompressed", layer.descriptor.digest);
            oci::verify(&what, &layer.diff_id, info.size, &info.diff_id, info.size)?;
            layer.size = info.size;
        }
        self.cache_put(key, &record)
    }

    /// Returns all build cache records, most recently used first.
    pub fn cache_entries(&self) -> Result<Vec<CacheEntry>> {
        let mut entries = self.cache_records()?;
        for entry in entries.iter_mut().filter(|entry| entry.record.is_mount()) {
            entry.size = image_io::tree::size::dir_size(&self.cache_mounts().join(entry.key.hex()));
        }
        Ok(entries)
    }

    /// Returns all build cache records without computing the sizes of cache mounts, which requires a directory walk.
    fn cache_records(&self) -> Result<Vec<CacheEntry>> {
        let dir = self.cache_dir();
        let failed = |error| Error::io("read", dir.display(), error);
        let listed = match fs::read_dir(&dir) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
            listed => listed.map_err(failed)?,
        };
        let mut entries = Vec::new();
        for file in listed {
            let path = file.map_err(failed)?.path();
            let key = path.file_stem().and_then(|stem| Digest::from_hex(stem.to_str()?).ok());
            let record = fs::read(&path).ok().and_then(|bytes| serde_json::from_slice::<CacheRecord>(&bytes).ok());
            if let (Some(key), Some(record)) = (key, record) {
                let used =
                    fs::metadata(&path).and_then(|metadata| metadata.modified()).unwrap_or(SystemTime::UNIX_EPOCH);
                let used = used.duration_since(SystemTime::UNIX_EPOCH).unwrap_or(Duration::ZERO).as_secs();
                let size = self.stored_size(&record);
                entries.push(CacheEntry { key, record, last_used: i64::try_from(used).unwrap_or(i64::MAX), size });
            }
        }

        entries.sort_by(|a, b| b.last_used.cmp(&a.last_used).then_with(|| a.key.cmp(&b.key)));
        Ok(entries)
    }

    /// Returns the bytes of a record's layer. It is kept as an archive for pushes, and unpacked once it is used.
    fn stored_size(&self, record: &CacheRecord) -> u64 {
        let Some(layer) = &record.layer else { return 0 };
        let is_unpacked = record.chain.is_some_and(|chain| self.snapshots.dir(&chain).exists());
        layer.descriptor.size.saturating_add(if is_unpacked { layer.size } else { 0 })
    }

    /// Returns the keys of the most recently used records whose total size is at most `bytes`. A record that exceeds
    /// the remaining budget is skipped.
    pub fn recent_cache(&self, bytes: u64) -> Result<BTreeSet<CacheKey>> {
        Ok(fitting(&self.cache_entries()?, bytes))
    }

    fn disk(&self) -> Result<rustix::fs::StatVfs> {
        rustix::fs::statvfs(&self.root).map_err(|error| Error::io("stat the filesystem of", self.root.display(), error))
    }

    /// Returns the size in bytes at which the cache leaves `free` bytes of its filesystem available.
    pub fn cache_size_leaving(&self, free: u64) -> Result<u64> {
        let disk = self.disk()?;
        let used: u64 = self.cache_entries()?.iter().map(|entry| entry.size).sum();
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize).saturating_add(used).saturating_sub(free))
    }

    /// Evicts the least recently used records while the cache exceeds its limit.
    pub fn trim_cache(&self) -> Result<()> {
        let disk = self.disk()?;
        let size = disk.f_blocks.saturating_mul(disk.f_frsize);
        // A filesystem may report no size.
        let limit = if size == 0 { CACHE_BYTES } else { CACHE_BYTES.clamp(size / 10, size / 5) };
        let entries = self.cache_entries()?;
        let kept = fitting(&entries, limit);
        if kept.len() < entries.len() {
            let evicted = BTreeSet::from_iter(entries.iter().map(|entry| entry.key).filter(|key| !kept.contains(key)));
            self.prune_cache(|entry| evicted.contains(&entry.key))?;
        }
        Ok(())
    }

    /// Removes the records that `should_remove` selects, then deletes the layers that are no longer referenced. Cache
    /// mounts that a `RUN` is using are kept. Returns the removed records.
    pub fn prune_cache(&self, should_remove: impl Fn(&CacheEntry) -> bool) -> Result<Vec<CacheEntry>> {
        // Measure cache mounts before taking the lock, and delete them after releasing it, so that this slow work does
        // not block other operations.
        let mut removed: Vec<CacheEntry> = self.cache_entries()?.into_iter().filter(should_remove).collect();
        let trash = self.trash();
        let _alone = self.gc_lock.write();
        let used = self.leases.digests();
        removed.retain(|entry| !(entry.record.is_mount() && used.contains(&entry.key)));

        for entry in &removed {
            if entry.record.is_mount() {
                trash.discard(&self.cache_mounts().join(entry.key.hex()))?;
            }
            let path = self.cache_path(&entry.key);
            ignore_not_found(fs::remove_file(&path)).map_err(|error| Error::io("remove", path.display(), error))?;
        }

        self.sweep(&BTreeSet::new(), &trash)?;
        Ok(removed)
    }

    /// Returns the blobs and snapshots that the cache records reference.
    pub(super) fn cache_refs(&self) -> Result<GcRefs> {
        let digests: BTreeSet<Digest> = self.cache_records()?.iter().flat_map(|entry| entry.record.digests()).collect();
        Ok(GcRefs { blobs: digests.clone(), snapshots: digests })
    }
}

/// Returns the keys of the first `entries` that fit into `bytes`, skipping those that do not.
fn fitting(entries: &[CacheEntry], mut bytes: u64) -> BTreeSet<CacheKey> {
    let fits = |entry: &&CacheEntry| bytes.checked_sub(entry.size).inspect(|left| bytes = *left).is_some();
    entries.iter().filter(fits).map(|entry| entry.key).collect()
}

/// Treats a `NotFound` error as success.
fn ignore_not_found(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_mounts_count_towards_size_and_are_pruned_unless_in_use() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        let (first, used) = store.cache_mount("first", 7).unwrap();
        let (second, unused) = store.cache_mount("second", 7).unwrap();
        drop(unused);

        for mount in [&first, &second] {
            fs::create_dir_all(mount).unwrap();
            fs::write(mount.join("file"), [0; 100]).unwrap();
        }

        assert_eq!(store.cache_entries().unwrap().iter().map(|entry| entry.size).collect::<Vec<_>>(), [100, 100]);
        assert_eq!(store.recent_cache(150).unwrap().len(), 1);
        let removed = store.prune_cache(|_| true).unwrap();
        assert_eq!((removed.len(), removed[0].size, first.exists(), second.exists()), (1, 100, true, false));

        drop(used);
        assert_eq!((store.prune_cache(|_| true).unwrap().len(), first.exists()), (1, false));
        assert_eq!(fs::read_dir(dir.path().join("image/staging")).unwrap().count(), 0);
    }

    #[test]
    fn unpacked_layer_counts_in_addition_to_its_archive() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        let (layer, _lease) = store.add_layer(&[0; 1024][..]).unwrap();
        let chain = layer.diff_id;
        store.cache_put(&chain, &CacheRecord::new("RUN".to_owned(), Some(layer), Some(chain), 7)).unwrap();
        assert_eq!(store.cache_entries().unwrap()[0].size, 1024);

        fs::create_dir_all(store.snapshots.dir(&chain)).unwrap();
        assert_eq!(store.cache_entries().unwrap()[0].size, 2048);
    }

    #[test]
    fn alias_record_resolves_to_target_record() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        let [first, second] = [b"a", b"b"].map(|key| Digest::sha256(key));
        let record = CacheRecord::new("COPY".to_owned(), None, None, 7);
        store.cache_put(&first, &record.alias_to(second)).unwrap();
        assert!(store.cache_get(&first).is_none(), "the alias has no target yet");

        store.cache_put(&second, &record).unwrap();
        let found = store.cache_get(&first).unwrap().0;
        assert_eq!((found.created, found.same), (7, Some(second)));
        assert_eq!(store.cache_get(&second).unwrap().0, record);

        store.cache_put(&second, &record.alias_to(first)).unwrap();
        assert!(store.cache_get(&first).is_none(), "a cycle of aliases must be a cache miss");
    }

    #[test]
    fn cache_mount_is_cleared_unless_in_use() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        assert!(store.clear_cache_mount("apt").unwrap());

        let (path, lease) = store.cache_mount("apt", 7).unwrap();
        fs::create_dir_all(&path).unwrap();
        assert!(!store.clear_cache_mount("apt").unwrap());
        assert!(path.exists());

        drop(lease);
        assert!(store.clear_cache_mount("apt").unwrap());
        assert!(!path.exists());
    }
}
