//! User-facing output: tables, JSON, durations, sizes and progress.

pub mod dry_run;
pub mod format;
pub mod human;
pub mod options;
pub mod ports;
pub mod progress;
pub mod safe;
pub mod table;
