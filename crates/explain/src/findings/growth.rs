//! The rule for a volume that is about to outgrow its way of backing up. Pure.

use model::{AlertKind, BackupRepository};

use super::{Finding, Severity, Target};
use crate::text::backup_subject;
use crate::why::growth::describe;

/// Reports scheduled backups that are close to a limit. [`describe`] has the details.
pub fn finding(repository: &BackupRepository) -> Option<Finding<'_>> {
    describe(repository)?;

    let title = format!("Backups of {} will fail if it keeps growing", backup_subject(repository));
    let target = Target::Repository(repository);
    Some(Finding { kind: AlertKind::Backup, severity: Severity::Warning, target, title, notes: Vec::new() })
}
