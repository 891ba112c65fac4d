//! Resolves `name|uid[:group|gid]` against a container's passwd(5) and group(5) files, by Docker's rules.
//!
//! This is the only user resolver: `run`, `exec`, health checks, hooks, builds and secret owners all use it.
//! getpwnam(3) is never called, because it would read the host's files or load the image's NSS modules.

/// The largest user or group id that Docker accepts. The limit matters because setresuid(2) treats 2^32-1 as
/// "unchanged", which would leave a process running as root (CVE-2024-40635).
pub const MAX_ID: u32 = i32::MAX as u32;
