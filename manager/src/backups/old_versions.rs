//! Reports a bucket that keeps deleted files for ever. Pure.
//!
//! Orca never deletes old versions, because teams keep them to survive an attack on the cluster that has the keys. The
//! problem is recorded as a failure to prune the cluster's repository, and each backup of the cluster checks it again.

use backup::DeletedFiles;
use model::{BackupOperation, BackupRepository, Timestamp};

use super::records::{self, OLD_VERSIONS};

/// Describes the problem and its solution, if there is one.
pub fn describe(found: DeletedFiles) -> Option<String> {
    let advice = "add a lifecycle rule that expires only noncurrent versions, for example after 30 days";
    match found {
        DeletedFiles::Freed => None,
        DeletedFiles::Kept => Some(format!("{OLD_VERSIONS}: {advice}")),
        DeletedFiles::KeptUnderUnknownRules => Some(format!(
            "{OLD_VERSIONS} automatically: {advice}, and let the keys read the rules (s3:GetLifecycleConfiguration)"
        )),
    }
}

/// Records the result of a check. A pruning that has really failed takes precedence.
pub fn record(repository: &mut BackupRepository, found: DeletedFiles, now: Timestamp) {
    repository.failures.retain(|failure| !records::reports_old_versions(failure));
    if let Some(problem) = describe(found).filter(|_| repository.failure(BackupOperation::Prune).is_none()) {
        records::fail(repository, BackupOperation::Prune, &problem, now);
    }
}
