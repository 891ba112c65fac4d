//! Keeps the logs of tasks after their containers are removed, each in `logs/CONTAINER_ID/`.
//!
//! The files are linked into a staging directory, which is renamed when it is complete. Only then is the container's
//! directory deleted, so a reader or the next daemon always finds the whole log in one of the two places.
//!
//! - `record`: says whose log it is (pure)
//! - `expiry`: decides which logs are deleted (pure)

mod expiry;
mod record;
#[cfg(test)]
pub(super) mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};

use model::{ContainerId, Timestamp};
use parking_lot::Mutex;
use sys::fs::{Durability, write_atomic};
use tokio::sync::Notify;

use super::files::LogPath;
use super::reader::CLOCK_SLACK;
use crate::clock;
use crate::offload::blocking;
use crate::paths::Paths;
pub use expiry::LogRetention;
use expiry::{DiskSpace, RetainedLog};
pub use record::LogRecord;

const RECORD_FILE: &str = "record.json";
/// The time between two checks of the limits. It is short because other writers can fill the disk at any time.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

type Index = BTreeMap<ContainerId, RetainedLog>;

/// The retained logs of a node. Unless they are `async`, its methods may block on files.
pub struct RetainedLogs {
    paths: Paths,
    retention: Mutex<LogRetention>,
    /// Read on first use, so that many logs do not delay the start of the daemon.
    index: OnceLock<Mutex<Index>>,
    /// Held while logs are deleted.
    collecting: Mutex<()>,
    changed: Notify,
}

impl RetainedLogs {
    /// Creates the store, without reading anything.
    pub fn new(paths: Paths, retention: LogRetention) -> Self {
        let retention = Mutex::new(retention);
        Self { paths, retention, index: OnceLock::new(), collecting: Mutex::new(()), changed: Notify::new() }
    }

    /// Changes the limits, also for the logs that exist. Does not block.
    pub fn set_retention(&self, retention: LogRetention) {
        *self.retention.lock() = retention;
        self.changed.notify_one();
    }

    /// Returns where the log of a container is before and after its removal. Does not block.
    pub fn path(&self, id: ContainerId) -> LogPath {
        let live = self.paths.log(id);
        let retained = self.paths.retained_log(id).join(live.file_name().unwrap_or_default());
        LogPath::new(live, retained)
    }

    /// Returns the record of a container's retained log.
    pub fn get(&self, id: ContainerId) -> Option<Arc<LogRecord>> {
        self.index().lock().get(&id).map(|log| log.record.clone())
    }

    /// Returns the records that `accepts` returns true for.
    pub fn select(&self, accepts: impl Fn(&LogRecord) -> bool) -> Vec<Arc<LogRecord>> {
        self.index().lock().values().filter(|log| accepts(&log.record)).map(|log| log.record.clone()).collect()
    }

    /// Keeps the log of a container whose directory is about to be deleted. A failure loses the log, because a full
    /// disk must not prevent the removal.
    pub fn retain(&self, record: LogRecord) {
        let id = record.container;
        let LogRetention { age, size } = *self.retention.lock();
        if age.is_zero() || size == Some(0) || self.get(id).is_some() {
            return;
        }

        let staging = self.paths.retained_log(id).with_extension("new");
        match self.link(record, &staging) {
            Ok(None) => {}
            Ok(Some(log)) => {
                self.index().lock().insert(id, log);
                self.changed.notify_one();
            }
            Err(error) => {
                let directory = self.paths.retained_logs();
                tracing::warn!(%error, directory = %directory.display(), "failed to keep the log of a removed task");
                delete(&staging);
            }
        }
    }

    /// Links a container's log files into their final place. Returns `None` if the container has logged nothing.
    fn link(&self, mut record: LogRecord, staging: &Path) -> io::Result<Option<RetainedLog>> {
        let id = record.container;
        let bundle = self.paths.bundle(id);
        let files = self.log_files(id, &bundle)?;
        let Some(modified) = files.iter().filter_map(|(_, metadata)| metadata.modified().ok()).max() else {
            return Ok(None);
        };
        record.written_until = Timestamp::NEVER.plus(modified.duration_since(UNIX_EPOCH).unwrap_or_default());
        record.written_until = record.written_until.plus(CLOCK_SLACK);

        DirBuilder::new().recursive(true).mode(0o700).create(staging)?;
        for (name, _) in &files {
            fs::hard_link(bundle.join(name), staging.join(name))?;
        }
        write_atomic(&staging.join(RECORD_FILE), &serde_json::to_vec(&record)?, 0o600, Durability::Unsynced)?;
        sys::fs::rename(staging, self.paths.retained_log(id))?;
        Ok(Some(retained_log(record, files)))
    }

    /// Returns the files of a container's log in `directory`, oldest first. There are none if all are empty.
    fn log_files(&self, id: ContainerId, directory: &Path) -> io::Result<Vec<(String, Metadata)>> {
        let entries = match fs::read_dir(directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let live = self.paths.log(id);
        let stem = live.file_name().unwrap_or_default().to_string_lossy();

        let mut files = Vec::new();
        for entry in entries {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if rotation_number(&name, &stem).is_some() {
                files.push((name, entry.metadata()?));
            }
        }

        if files.iter().all(|(_, metadata)| metadata.len() == 0) {
            return Ok(Vec::new());
        }
        files.sort_by_key(|(name, _)| Reverse(rotation_number(name, &stem)));
        Ok(files)
    }

    fn index(&self) -> &Mutex<Index> {
        self.index.get_or_init(|| Mutex::new(self.scan()))
    }

    /// Reads the directory, and deletes what a kill or a power loss has left incomplete.
    fn scan(&self) -> Index {
        let mut index = Index::new();
        for entry in fs::read_dir(self.paths.retained_logs()).into_iter().flatten().flatten() {
            let path = entry.path();
            let Some(id) = Paths::container_of(&path.with_extension("")) else { continue };
            match self.load(id, &path) {
                Ok(Some(log)) => drop(index.insert(id, log)),
                Ok(None) => delete(&path),
                Err(error) => tracing::warn!(%error, log = %path.display(), "failed to read a retained log"),
            }
        }
        index
    }

    /// Reads the log in `directory`. Returns `None` if it is incomplete.
    fn load(&self, id: ContainerId, directory: &Path) -> io::Result<Option<RetainedLog>> {
        let files = self.log_files(id, directory)?;
        if files.is_empty() || directory.extension().is_some() {
            return Ok(None);
        }

        let bytes = match fs::read(directory.join(RECORD_FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            bytes => bytes?,
        };
        let record = serde_json::from_slice::<LogRecord>(&bytes).ok().filter(|record| record.container == id);
        Ok(record.map(|record| retained_log(record, files)))
    }

    /// Deletes the logs that exceed the limits, until the agent shuts down.
    pub async fn run(self: Arc<Self>) {
        loop {
            let logs = self.clone();
            let collect = move || {
                logs.collect(clock::wall());
                Ok(())
            };
            if let Err(error) = blocking("deleting old logs", collect).await {
                tracing::warn!(%error, "failed to delete old logs");
            }
            let _ = tokio::time::timeout(CHECK_INTERVAL, self.changed.notified()).await;
        }
    }

    /// Deletes all logs, and keeps no further ones.
    pub fn clear(&self) {
        self.set_retention(LogRetention { age: Duration::ZERO, size: None });
        self.collect(clock::wall());
    }

    fn collect(&self, now: Timestamp) {
        let _collecting = self.collecting.lock();
        for (id, count) in self.deletions(now) {
            let mut index = self.index().lock();
            let Some(log) = index.get_mut(&id) else { continue };
            let oldest = Vec::from_iter(log.files.drain(..count));
            let is_gone = log.files.is_empty();
            if is_gone {
                index.remove(&id);
            }
            drop(index);

            let directory = self.paths.retained_log(id);
            for (name, _) in oldest {
                report(fs::remove_file(directory.join(name)), &directory);
            }
            if is_gone {
                delete(&directory);
            }
        }
    }

    fn deletions(&self, now: Timestamp) -> BTreeMap<ContainerId, usize> {
        let retention = *self.retention.lock();
        let disk = disk_space(&self.paths.retained_logs());
        let index = self.index().lock();
        let used = index.values().map(RetainedLog::size).sum();
        let budget = disk.map_or(retention.size.unwrap_or(u64::MAX), |disk| retention.budget(disk, used));
        expiry::deletions(&Vec::from_iter(index.values()), now, retention.age, budget)
    }
}

fn retained_log(record: LogRecord, files: Vec<(String, Metadata)>) -> RetainedLog {
    let files = files.into_iter().map(|(name, metadata)| (name, metadata.len().max(metadata.blocks() * 512)));
    RetainedLog { record: Arc::new(record), files: files.collect() }
}

/// Returns how often the file `name` of the log `stem` was rotated, or `None` if it is another file.
fn rotation_number(name: &str, stem: &str) -> Option<u32> {
    match name.strip_prefix(stem)? {
        "" => Some(0),
        suffix => suffix.strip_suffix(".gz").unwrap_or(suffix).strip_prefix('.')?.parse().ok(),
    }
}

/// Measures the file system at `path`. Returns `None` if it reports no size.
fn disk_space(path: &Path) -> Option<DiskSpace> {
    let stat = rustix::fs::statvfs(path).ok().filter(|stat| stat.f_blocks > 0)?;
    let total = stat.f_blocks.saturating_mul(stat.f_frsize);
    let free = stat.f_bavail.saturating_mul(stat.f_frsize);
    Some(DiskSpace { total, free, reserve: image::content::reserved_bytes(total) })
}

fn delete(directory: &Path) {
    report(fs::remove_dir_all(directory), directory);
}

fn report(deletion: io::Result<()>, directory: &Path) {
    if let Err(error) = deletion
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(%error, log = %directory.display(), "failed to delete a retained log");
    }
}
