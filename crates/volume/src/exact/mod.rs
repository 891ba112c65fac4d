//! Exact copies of a file tree: with owners, modes, mtimes, xattrs, ACLs, hard links, holes and device nodes. Only
//! sockets, atimes and the host's security labels are left out.
//!
//! The source may be untrusted and may change at any time. The destination must be private to the caller.
//!
//! No file stops an operation. What exceeds a limit, or does not fit the destination's filesystem, is left out and
//! reported in [`Omissions`].
//!
//! - [`Walk`] and [`Mirror`]: read and write a tree entry by entry
//! - [`copy`]: copies a tree on one machine, and [`copy_paths`] some parts of it
//! - [`ShadowCopy`]: keeps such a copy up to date
//! - [`send`] and [`Receiver`]: bring a copy on another machine up to date, and verify it
//! - [`export`] and [`import`]: write and read a tar archive with a checksum

mod chunks;
mod export;
mod inode;
mod links;
mod mirror;
mod omissions;
mod paths;
mod ranges;
mod receive;
mod send;
mod shadow_copy;
#[cfg(test)]
mod tests;
mod version;
mod walk;
mod wire;

pub use export::{export, import};
pub use mirror::{Mirror, copy};
pub use model::dockerignore::IgnoreRules;
pub use omissions::Omissions;
pub use paths::copy_paths;
pub use receive::{MAX_PASSES, Pass, Receiver};
pub use send::{Fingerprint, fingerprint, fingerprint_of_copy, listing_digest, send};
pub use shadow_copy::ShadowCopy;
pub use version::{ChangeMarks, FileVersion};
pub use walk::{Inode, Unopened, Walk, Writers};
pub use wire::Connection;
