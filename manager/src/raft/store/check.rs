//! Checks that this build can read a manager's files, before anything is written.

use std::path::Path;
use std::sync::Arc;

use model::UnlockKey;

use super::RAFT_DIR;
use super::replica::{Published, PublishedState, StateReplica};
use crate::error::Error;
use crate::raft::{self, migration};

/// Checks the snapshot and the log in `data_dir`, unless this release was the last to open them.
///
/// # Errors
/// Returns [`Error::Unreadable`]. Damaged and locked files pass, because opening the store reports them.
pub fn check_readable(data_dir: &Path, unlock: Option<&UnlockKey>) -> Result<(), Error> {
    if raft::was_opened_by_this_release(&data_dir.join(RAFT_DIR)) {
        return Ok(());
    }

    match read(data_dir, unlock) {
        Err(error @ Error::Unreadable { .. }) => Err(error),
        Err(Error::Record { path, flaw, .. } | Error::Snapshot { path, flaw }) if flaw.is_unreadable() => {
            Err(Error::Unreadable { path, reason: flaw.into() })
        }
        _ => Ok(()),
    }
}

/// Returns the state after all entries in `data_dir`. No manager may be running there.
///
/// # Errors
/// Fails if the files are unreadable, damaged or locked.
pub(crate) fn read(data_dir: &Path, unlock: Option<&UnlockKey>) -> Result<Published, Error> {
    let dir = data_dir.join(RAFT_DIR);
    let shared = Arc::new(PublishedState::default());
    raft::replay(&dir, unlock, &mut StateReplica::new(shared.clone()))?;

    let published = shared.published();
    if let Some(replayed) = &published.format1 {
        migration::check_replay(replayed).map_err(|reason| Error::Unreadable { path: dir, reason })?;
    }
    Ok(published)
}
