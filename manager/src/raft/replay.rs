//! Reads the snapshot and the log of a manager that is not running, without changing a file.

use std::path::Path;
use std::sync::Arc;

use model::UnlockKey;

use super::dek::RaftKey;
use super::snapshot::SnapshotStore;
use super::storage::Storage;
use super::types::Payload;
use super::{Replica, log};
use crate::error::Error;

/// Applies the snapshot and all later entries in `dir` to `replica`, whether or not they are committed.
///
/// # Errors
/// Returns [`Error::Unreadable`] if the replica cannot decode one, and other errors for locked or damaged files.
pub fn replay(dir: &Path, unlock: Option<&UnlockKey>, replica: &mut dyn Replica) -> Result<(), Error> {
    let unreadable = |reason| Error::Unreadable { path: dir.to_owned(), reason };
    let cipher = Arc::new(RaftKey::load_or_create(dir, true, None, unlock)?.cipher().map_err(Error::NodeKey)?);

    let mut first = 0;
    if let Some((meta, file)) = SnapshotStore::read_only(dir, cipher.clone()).current()? {
        replica.restore(&file.read()?).map_err(unreadable)?;
        first = meta.last_log_id.map_or(0, |last| last.index + 1);
    }

    let copy = Storage::open_copy(&dir.join(log::FILE))?;
    for entry in log::read_entries(&copy, &cipher, first..u64::MAX, usize::MAX)? {
        if let Payload::Normal(proposal) = entry.payload {
            replica.apply(&proposal.0).map_err(unreadable)?;
        }
    }
    replica.settle().map_err(unreadable)
}
