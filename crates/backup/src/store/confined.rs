//! The view of a target that an untrusted node gets.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;

use super::{Entry, SharedStore, Store, blocking, check_directory, relative};
use crate::error::{Error, ErrorKind};
use crate::id::Id;
use crate::layout::{CONFIG, FileKind};

/// A backup writes only a few small files. Without a limit, a node could cheaply make a repository too long to list.
const SMALL_FILES_PER_REPOSITORY: usize = 100;
const SMALL_FILE_BYTES: usize = 1 << 20;

const WRITABLE: [FileKind; 3] = [FileKind::Pack, FileKind::Index, FileKind::Snapshot];

/// What a [`Confined`] store allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    ReadOnly,
    /// Also allows new packs, indexes and snapshots that are named after their SHA-256, up to `max_bytes` in total.
    Append {
        max_bytes: u64,
    },
}

/// Shows some repositories of a store, with one key file each, for one run. Nothing can be changed or deleted.
pub struct Confined {
    store: SharedStore,
    repositories: BTreeMap<String, String>,
    access: Access,
    checks_content: bool,
    is_allowed: Box<dyn Fn() -> bool + Send + Sync>,
    written_bytes: AtomicU64,
    small_files: AtomicUsize,
}

impl Confined {
    /// Confines `store`. `repositories` maps each directory (`""` for the root) to the ID of its visible key. Names
    /// are the same as in `store`. Every call fails while `is_allowed` returns false.
    pub fn new(
        store: SharedStore,
        repositories: BTreeMap<String, String>,
        access: Access,
        is_allowed: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        Self {
            store,
            repositories,
            access,
            checks_content: true,
            is_allowed: Box::new(is_allowed),
            written_bytes: AtomicU64::new(0),
            small_files: AtomicUsize::new(0),
        }
    }

    /// Believes that new files are named after their SHA-256, which saves hashing all data again. It is only for a
    /// node that has full access to the target anyway.
    pub fn trusting_names(self) -> Self {
        Self { checks_content: false, ..self }
    }

    /// Returns the name within its repository, and that repository's key ID.
    fn locate<'a>(&'a self, name: &'a str) -> Option<(&'a str, &'a str)> {
        // In reverse order, a nested repository comes before the one that contains it.
        self.repositories.iter().rev().find_map(|(directory, key)| Some((relative(directory, name)?, key.as_str())))
    }

    fn is_visible(&self, name: &str) -> bool {
        self.locate(name).is_some_and(|(name, key)| {
            name == CONFIG
                || relative(FileKind::Key.directory(), name) == Some(key)
                || WRITABLE.into_iter().chain([FileKind::Mark]).any(|kind| kind.parse(name).is_some())
        })
    }

    fn check(&self, action: &str, name: &str, is_permitted: bool) -> Result<(), Error> {
        check_directory(name)?;
        if !(self.is_allowed)() {
            return Err(Error::new(ErrorKind::Denied, "the node's access to the backup target has ended"));
        }
        if !is_permitted {
            return Err(Error::new(ErrorKind::Denied, format!("the node may not {action} {name}")));
        }
        Ok(())
    }

    fn charge(&self, size: usize, max_bytes: u64) -> Result<(), Error> {
        if self.written_bytes.fetch_add(size as u64, Ordering::Relaxed).saturating_add(size as u64) > max_bytes {
            return Err(Error::new(ErrorKind::Denied, format!("the backup exceeds its limit of {max_bytes} bytes")));
        }

        let max_files = SMALL_FILES_PER_REPOSITORY * self.repositories.len();
        if size < SMALL_FILE_BYTES && self.small_files.fetch_add(1, Ordering::Relaxed) >= max_files {
            return Err(Error::new(ErrorKind::Denied, "the node has written too many small files"));
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl Store for Confined {
    async fn list(&self, directory: &str) -> Result<Vec<Entry>, Error> {
        self.check("list", directory, self.repositories.contains_key(directory) || self.locate(directory).is_some())?;
        let mut entries = self.store.list(directory).await?;
        entries.retain(|entry| self.is_visible(&entry.name));
        Ok(entries)
    }

    async fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, Error> {
        self.check("read", name, self.is_visible(name))?;
        self.store.read(name, range).await
    }

    async fn write(&self, name: &str, data: Bytes) -> Result<(), Error> {
        let Access::Append { max_bytes } = self.access else { return self.check("write", name, false) };
        self.charge(data.len(), max_bytes)?;

        let mut id = self.locate(name).and_then(|(name, _)| WRITABLE.iter().find_map(|kind| kind.parse(name)));
        if self.checks_content {
            let content = data.clone();
            let actual = blocking(move || Id::of(&content)).await?;
            id = id.filter(|id| *id == actual);
        }
        self.check("write", name, id.is_some())?;

        self.store.write(name, data).await
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        self.check("delete", name, false)
    }
}
