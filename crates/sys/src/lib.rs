//! File system, socket, git and TLS helpers that several crates share. Modules without a `cfg` attribute work on any
//! Unix.

#[cfg(target_os = "linux")]
pub mod allocator;
#[cfg(target_os = "linux")]
pub mod crash;
#[cfg(target_os = "linux")]
pub mod descriptors;
#[cfg(target_os = "linux")]
pub mod extents;
pub mod fs;
pub mod git;
pub mod keyed_lock;
#[cfg(target_os = "linux")]
pub mod mountinfo;
pub mod overlay;
pub mod path;
#[cfg(target_os = "linux")]
pub mod process;
pub mod redact;
#[cfg(target_os = "linux")]
pub mod sealed;
pub mod tls;
pub mod userns;
pub mod watchdog;
