//! Limits what a node adds to a target in one run, and can delete it again.

use std::collections::BTreeSet;
use std::ops::Range;

use backup::{Entry, Error, ErrorKind, SharedStore, Store};
use bytes::Bytes;
use tokio::sync::Mutex;

/// The most files in the repositories of one run. It leaves room for pruning below the limit of a listing.
const FILES_MAX: usize = 990_000;

/// Why a write did not fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overflow {
    NodeLimit,
    Files,
    Target,
}

/// A store that counts and remembers the new files.
pub struct Upload {
    store: SharedStore,
    /// A node can write these again, which must not get them deleted.
    existing: BTreeSet<String>,
    tally: Mutex<Tally>,
}

struct Tally {
    added: BTreeSet<String>,
    room_bytes: u64,
    overflow: Option<Overflow>,
}

impl Tally {
    fn refuse(&mut self, overflow: Overflow, reason: &str) -> Result<(), Error> {
        self.overflow = Some(overflow);
        Err(Error::new(ErrorKind::Denied, reason))
    }
}

impl Upload {
    /// Starts a run that writes to the directories `own`. Together with `others` they may take `limit_bytes`, unless
    /// that is 0. The sizes come from the target, because a node can lie about them.
    pub async fn begin(store: SharedStore, own: &[String], others: &[String], limit_bytes: u64) -> Result<Self, Error> {
        let mut room_bytes = if limit_bytes == 0 { u64::MAX } else { limit_bytes };
        let mut existing = BTreeSet::new();
        for directory in own {
            for entry in store.list(directory).await? {
                room_bytes = room_bytes.saturating_sub(entry.size);
                existing.insert(entry.name);
            }
        }

        if limit_bytes > 0 {
            for directory in others {
                let entries = store.list(directory).await?;
                room_bytes = entries.iter().map(|entry| entry.size).fold(room_bytes, u64::saturating_sub);
            }
        }
        Ok(Self { store, existing, tally: Mutex::new(Tally { added: BTreeSet::new(), room_bytes, overflow: None }) })
    }

    /// Returns why a write did not fit, if one did not.
    pub async fn overflow(&self) -> Option<Overflow> {
        self.tally.lock().await.overflow
    }

    /// Returns whether the run has added no file.
    pub async fn is_empty(&self) -> bool {
        self.tally.lock().await.added.is_empty()
    }

    /// Deletes the new files: snapshots, then indexes, then packs.
    pub async fn undo(&self) -> Result<(), Error> {
        let mut tally = self.tally.lock().await;
        while let Some(name) = tally.added.pop_last() {
            self.store.delete(&name).await?;
        }
        Ok(())
    }

    async fn charge(&self, name: &str, bytes: u64) -> Result<(), Error> {
        let mut tally = self.tally.lock().await;
        if self.existing.contains(name) || tally.added.contains(name) {
            return Ok(());
        }
        if bytes > tally.room_bytes {
            return tally.refuse(Overflow::NodeLimit, "the node has reached its size limit");
        }
        if self.existing.len() + tally.added.len() >= FILES_MAX {
            return tally.refuse(Overflow::Files, "the repository has too many files; remove some backups");
        }

        tally.room_bytes -= bytes;
        tally.added.insert(name.to_owned());
        Ok(())
    }
}

#[tonic::async_trait]
impl Store for Upload {
    async fn list(&self, directory: &str) -> Result<Vec<Entry>, Error> {
        self.store.list(directory).await
    }

    async fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, Error> {
        self.store.read(name, range).await
    }

    async fn write(&self, name: &str, data: Bytes) -> Result<(), Error> {
        self.charge(name, data.len() as u64).await?;

        let result = self.store.write(name, data).await;
        if result.as_ref().is_err_and(|error| error.kind == ErrorKind::Full) {
            self.tally.lock().await.overflow = Some(Overflow::Target);
        }
        result
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        self.store.delete(name).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test]
    async fn limit_covers_all_repositories_and_undo_keeps_rewritten_files() {
        let directory = tempfile::tempdir().unwrap();
        let store: SharedStore = Arc::new(backup::Directory::initialize(directory.path()).await.unwrap());
        for name in ["own/old", "other/old", "foreign/old"] {
            store.write(name, "123".into()).await.unwrap();
        }

        let upload = Upload::begin(store.clone(), &["own".into()], &["other".into()], 9).await.unwrap();
        upload.write("own/old", "123".into()).await.unwrap();
        upload.write("own/new", "123".into()).await.unwrap();
        assert_eq!(upload.overflow().await, None);

        upload.write("own/excess", "1".into()).await.unwrap_err();
        assert_eq!(upload.overflow().await, Some(Overflow::NodeLimit));

        upload.undo().await.unwrap();
        assert_eq!(store.list("own").await.unwrap(), [Entry { name: "own/old".into(), size: 3 }]);
    }
}
