//! Deferred deletion of garbage. Also works on a disk that is too full to create a directory.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::{fs, io};

use super::{ScratchDir, Store};
use crate::error::{Error, Result};
use crate::snapshot::remove_tree;

/// Holds files and directories that are deleted when this value is dropped, which may take a long time. If the trash
/// directory could not be created, they are deleted immediately instead.
pub(super) struct Trash<'a> {
    store: &'a Store,
    dir: Option<ScratchDir>,
}

impl Store {
    pub(super) fn trash(&self) -> Trash<'_> {
        let dir = self.scratch().inspect_err(|error| tracing::info!(%error, "failed to create the trash directory; garbage will be deleted while the store is locked"));
        Trash { store: self, dir: dir.ok() }
    }
}

impl Trash<'_> {
    /// Moves a file or directory to the trash. Succeeds if `path` does not exist. A crash never leaves a partly deleted
    /// directory at `path`.
    pub(super) fn discard(&self, path: &Path) -> Result<()> {
        let name = format!("gone-{}", self.store.next_scratch.fetch_add(1, Ordering::Relaxed));
        if self.dir.as_ref().is_some_and(|dir| sys::fs::rename(path, dir.path().join(&name)).is_ok()) {
            return Ok(());
        }

        // Fall back to the staging directory, which is emptied on the next start. It already exists, so one more entry
        // fits even on a full disk.
        let aside = self.store.root.join("staging").join(name);
        let result = if path.is_dir() { sys::fs::rename(path, &aside) } else { fs::remove_file(path) };
        match result {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::io("remove", path.display(), error)),
            _ => remove_tree(&aside),
        }
    }
}
