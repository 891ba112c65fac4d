//! Decides what "protected" means: which data exists, which copies of it would survive a loss, and what is missing.
//!
//! - `data`: the volumes and host paths that services write to
//! - `survival`: the newest copy that outlasts each [`Loss`]
//! - `coverage`: data that should have copies, and has none
//! - `backups`, `standbys`: copies that fail, or hold the wrong data
//! - `lost`: what to do about the volumes of a lost node
//! - `report`, `fetch`: all of that for one stack, service or volume
//!
//! A gap in what a user has asked for is a [`Finding`], and so an alert. A risk that the user has chosen, such as a
//! volume without backups, is only a note in the [`Report`].

pub(crate) mod backups;
mod coverage;
mod data;
mod fetch;
pub(crate) mod lost;
mod report;
pub(crate) mod standbys;
mod survival;
#[cfg(test)]
mod tests;

pub use backups::{backup_problems, backup_status};
pub use data::Selection;
pub use fetch::{fetch, fetch_copies};
pub use report::{Report, Row};
pub use survival::{Loss, Survivor};

use crate::finding::Finding;
use crate::snapshot::Snapshot;
use data::Data;

/// Returns all gaps in the protection of data.
pub(crate) fn findings(snapshot: &Snapshot) -> Vec<Finding<'_>> {
    gaps(snapshot, &data::find(snapshot, Selection::All))
}

fn gaps<'a>(snapshot: &'a Snapshot, data: &[Data<'a>]) -> Vec<Finding<'a>> {
    let mut found = backups::findings(snapshot);
    found.extend(standbys::findings(snapshot));
    found.extend(coverage::findings(snapshot, data));
    found
}

/// Counts the volumes and host paths that have no backup, and are not meant to be without one.
pub fn count_without_backup(snapshot: &Snapshot) -> usize {
    data::find(snapshot, Selection::All).iter().filter(|it| it.is_without_backup()).count()
}
