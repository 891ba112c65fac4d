//! File system, git and TLS helpers that several crates share. They work on any Unix.
#![forbid(unsafe_code)]

pub mod fs;
pub mod git;
pub mod redact;
pub mod tls;
pub mod watchdog;
