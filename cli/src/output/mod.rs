//! User-facing output: tables, JSON, durations, sizes and progress.

pub mod archive;
pub mod dry_run;
pub mod findings;
pub mod format;
pub mod human;
pub mod mode;
pub mod options;
pub mod plan_summary;
pub mod ports;
pub mod progress;
pub mod prompt;
pub mod reporter;
mod resource_rows;
pub mod safe;
pub mod schedule;
pub mod screen;
pub mod table;
pub mod terminal;
