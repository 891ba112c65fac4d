//! The directory given by `--root`, which has one entry for each container.
//!
//! A container exists while its record does. The record is written before anything else is created and removed after
//! everything else, so `delete` can clean up after a command that was killed.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use oci_spec::runtime::{Hooks, Spec, State};
use serde::{Deserialize, Serialize};
use sys::fs::{Durability, staging_path, write_atomic};

use crate::cgroups::Placement;
use crate::error::{Error, Result};
use crate::json;
use crate::process::{self, Identity};

const RECORD: &str = "container.json";
/// A copy of `config.json`, because later changes to the bundle must not affect the container.
const CONFIG: &str = "created-config.json";
const GATE: &str = "start.fifo";

/// The facts about a container that never change after `create`.
#[derive(Serialize, Deserialize)]
pub struct Record {
    /// The input of hooks. Its status and PID are set when one runs.
    pub state: State,
    pub hooks: Hooks,
    pub rootfs: PathBuf,
    /// The time of creation, in the format of RFC 3339.
    pub created: String,
    /// The name of the session keyring, or `None` with `--no-new-keyring`.
    pub keyring: Option<String>,
    pub cgroup: Placement,
    /// The main process, or `None` until it has been created.
    pub init: Option<Identity>,
}

/// The state of all containers.
pub struct Store {
    root: PathBuf,
}

impl Store {
    /// Selects `root`, or else the default for this user.
    pub fn new(root: Option<PathBuf>) -> Self {
        Self { root: root.unwrap_or_else(default_root) }
    }

    /// Creates the root directory if it is missing, and returns it.
    pub fn create_root(&self) -> Result<&Path> {
        create_private(&self.root)?;
        Ok(&self.root)
    }

    /// Returns the directory for compiled seccomp filters, whose name is not a valid ID. Its files are not synced, and
    /// depend on the release.
    pub fn seccomp_cache(&self) -> Option<PathBuf> {
        let path = self.root.join(format!("@seccomp-{}-{}", env!("CARGO_PKG_VERSION"), process::boot_id().ok()?));
        create_private(&path).ok()?;
        Some(path)
    }

    /// Returns the IDs of all entries in order.
    pub fn ids(&self) -> Result<Vec<String>> {
        let entries = unless_missing(fs::read_dir(&self.root)).map_err(Error::io("list", &self.root))?;
        let directories = entries.into_iter().flatten().flatten().filter(|entry| entry.path().is_dir());
        let names = directories.filter_map(|entry| entry.file_name().into_string().ok());

        let mut ids: Vec<String> = names.filter(|name| is_valid_id(name)).collect();
        ids.sort_unstable();
        Ok(ids)
    }

    /// Opens an existing entry.
    pub fn entry(&self, id: &str) -> Result<Entry> {
        let path = self.path(id)?;
        let directory = unless_missing(File::open(&path)).map_err(Error::io("open", &path))?;
        Ok(Entry { id: id.to_owned(), path, directory: directory.ok_or_else(|| Error::NotFound(id.to_owned()))? })
    }

    /// Creates and locks the entry of a new container.
    pub fn reserve(&self, id: &str) -> Result<(Entry, Lock)> {
        create_private(&self.path(id)?)?;
        let entry = self.entry(id)?;
        let lock = entry.lock()?;

        if entry.path.join(RECORD).exists() {
            return Err(Error::Exists(id.to_owned()));
        }
        Ok((entry, lock))
    }

    fn path(&self, id: &str) -> Result<PathBuf> {
        if is_valid_id(id) { Ok(self.root.join(id)) } else { Err(Error::InvalidId(id.to_owned())) }
    }
}

/// The directory of one container.
pub struct Entry {
    pub id: String,
    path: PathBuf,
    directory: File,
}

/// Excludes other commands that change the container, until it is dropped.
pub struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough, because the entry has a duplicate of the descriptor.
        let _ = self.0.unlock();
    }
}

impl Entry {
    /// Waits for the lock.
    pub fn lock(&self) -> Result<Lock> {
        let lock = Lock(self.directory.try_clone().map_err(Error::io("lock", &self.path))?);
        lock.0.lock().map_err(Error::io("lock", &self.path))?;

        self.check_current()?;
        Ok(lock)
    }

    /// Returns whether any command holds the lock.
    pub fn is_locked(&self) -> bool {
        File::open(&self.path).is_ok_and(|it| matches!(it.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }

    /// Fails if the container has been deleted, even if a new one has its ID.
    fn check_current(&self) -> Result<()> {
        let opened = self.directory.metadata().map_err(Error::io("inspect", &self.path))?;
        let is_current = fs::metadata(&self.path).is_ok_and(|named| named.ino() == opened.ino());
        if is_current { Ok(()) } else { Err(Error::NotFound(self.id.clone())) }
    }

    /// Returns the UID of the user who created the container.
    pub fn owner(&self) -> Result<u32> {
        Ok(self.directory.metadata().map_err(Error::io("inspect", &self.path))?.uid())
    }

    /// Returns the path of the FIFO at which a created container waits.
    pub fn gate(&self) -> PathBuf {
        self.path.join(GATE)
    }

    /// Reads the record. Returns `None` if it is missing, or if a power loss has left it empty.
    pub fn record(&self) -> Result<Option<Record>> {
        let path = self.path.join(RECORD);
        let bytes = unless_missing(fs::read(&path)).map_err(Error::io("read", &path))?;

        self.check_current()?;
        bytes.filter(|bytes| !bytes.is_empty()).map(|bytes| json::parse(&bytes, &path)).transpose()
    }

    /// Replaces the record.
    pub fn save_record(&self, record: &Record) -> Result<()> {
        let path = self.path.join(RECORD);
        let bytes = serde_json::to_vec(record).map_err(Error::io("encode", &path))?;
        write_atomic(&path, &bytes, 0o600, Durability::Unsynced).map_err(Error::io("write", &path))
    }

    /// Reads the configuration with which the container was created.
    pub fn config(&self) -> Result<Spec> {
        json::read_config(&self.path.join(CONFIG), None)
    }

    /// Stores the content of `config.json`.
    pub fn save_config(&self, bytes: &[u8]) -> Result<()> {
        let path = self.path.join(CONFIG);
        fs::write(&path, bytes).map_err(Error::io("write", &path))
    }

    /// Removes the entry. It removes only known files, so a wrong `--root` destroys nothing.
    pub fn remove(&self, _lock: &Lock) -> Result<()> {
        let record = self.path.join(RECORD);
        for path in [self.gate(), self.path.join(CONFIG), staging_path(&record), record] {
            unless_missing(fs::remove_file(&path)).map_err(Error::io("remove", &path))?;
        }
        fs::remove_dir(&self.path).map_err(Error::io("remove", &self.path))
    }
}

/// Follows runc. Under rootless Podman, the runtime is root in a user namespace, but `USER` is not `root`.
fn default_root() -> PathBuf {
    let is_root = rustix::process::geteuid().is_root()
        && (sys::userns::is_initial() || std::env::var_os("USER").is_some_and(|user| user == "root"));
    let base = std::env::var_os("XDG_RUNTIME_DIR").filter(|directory| !is_root && !directory.is_empty());
    PathBuf::from(base.unwrap_or_else(|| "/run".into())).join("orca-runtime")
}

fn is_valid_id(id: &str) -> bool {
    !matches!(id, "" | "." | "..") && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_+-.".contains(&byte))
}

fn create_private(path: &Path) -> Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(Error::io("create", path))
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_cannot_leave_the_root() {
        for id in ["", ".", "..", "../a", "/a", "a/b", "@seccomp"] {
            assert!(matches!(Store::new(None).entry(id), Err(Error::InvalidId(_))), "{id}");
        }
    }

    #[test]
    fn deleted_entry_does_not_refer_to_its_successor() {
        let root = tempfile::tempdir().unwrap();
        let store = Store::new(Some(root.path().into()));
        let (old, lock) = store.reserve("a").unwrap();
        assert!(old.is_locked());
        old.remove(&lock).unwrap();
        drop(lock);

        let new = store.reserve("a").unwrap().0;
        assert!(!new.is_locked());
        assert!(matches!(old.lock(), Err(Error::NotFound(_))));
        assert!(matches!(old.record(), Err(Error::NotFound(_))));
    }
}
