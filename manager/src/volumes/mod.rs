//! Cluster volumes: their records, moves and standby copies, and the records of their backups. Pure.
//!
//! A service binds its own slots to volumes, and the scheduler keeps tasks with their data. [`crate::backups`] runs
//! the backups.

pub(crate) mod commands;
pub(crate) mod reconcile;
#[cfg(test)]
mod tests;
pub(crate) mod warnings;
