//! Removes and renames a manager's files.

use std::path::Path;
use std::{fs, io};

use super::RAFT_DIR;
use crate::error::Error;

pub(crate) const PARTIAL: &str = "raft.partial";

/// Deletes the Raft directory. It is renamed first, because a partly deleted one would count as damaged.
pub(crate) fn remove_raft_dir(data_dir: &Path) -> Result<(), Error> {
    let raft = data_dir.join(RAFT_DIR);
    let partial = data_dir.join(PARTIAL);
    remove(&partial)?;
    // A mount point cannot be renamed.
    if sys::fs::rename(&raft, &partial).is_err() {
        return remove(&raft);
    }

    fs::File::open(data_dir).and_then(|dir| dir.sync_all()).map_err(|error| Error::file("sync", data_dir, error))?;
    remove(&partial)
}

pub(crate) fn remove(dir: &Path) -> Result<(), Error> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::file("remove", dir, error)),
        _ => Ok(()),
    }
}

pub(crate) fn rename(from: &Path, to: &Path) -> Result<(), Error> {
    sys::fs::rename_synced(from, to).map_err(|source| Error::file("rename", from, source))
}
