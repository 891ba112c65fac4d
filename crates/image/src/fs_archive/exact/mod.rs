//! Exact copies of a file tree: with owners, modes, mtimes, xattrs, ACLs, hard links, holes and device nodes. Only
//! sockets, atimes and the host's security labels are left out.
//!
//! The source may be untrusted and may change at any time. The destination must be private to the caller.
//!
//! - [`copy`]: copies a tree on one machine
//! - [`send`] and [`Receiver`]: bring a copy on another machine up to date, and verify it
//! - [`export`] and [`import`]: write and read a tar archive with a checksum

mod backup;
mod chunks;
mod inode;
mod mirror;
mod receive;
mod send;
#[cfg(test)]
mod tests;
mod walk;
mod wire;

pub use backup::{export, import};
pub use mirror::copy;
pub use receive::{MAX_PASSES, Pass, Receiver};
pub use send::{Writers, send};
pub use wire::Connection;
