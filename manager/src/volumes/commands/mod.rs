//! The commands that change volumes, moves, standbys and backup targets, and their checks.

pub(crate) mod backups;
pub(crate) mod moves;
pub(crate) mod records;
pub(crate) mod standbys;
pub(crate) mod storage_changes;
