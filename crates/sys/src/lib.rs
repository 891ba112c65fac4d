//! Operating system helpers that several crates share. They work on any Unix.
#![forbid(unsafe_code)]

pub mod fs;
pub mod git;
pub mod redact;
pub mod watchdog;
