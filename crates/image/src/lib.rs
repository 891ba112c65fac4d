//! Image storage for a node, from an archive to the lower directories of a container's overlay mount.
//!
//! The code is synchronous. The agent calls it from blocking threads, and layers are unpacked in child processes.
//! [`archive`], [`content`] and [`layout`] come from [`image_io`], which the CLI uses too.
//!
//! | module | kind | purpose |
//! |---|---|---|
//! | [`symlink`] | pure | resolves symlinks without leaving a file tree |
//! | [`gc`] | pure | finds unreferenced blobs and snapshots |
//! | [`catalog`] | pure | maps names to images: tagging, lookup, Docker's removal rules |
//! | [`content`] | I/O | content-addressed blobs, verified on write and read |
//! | [`archive`] | I/O | reads untrusted tar archives and compressed streams within limits |
//! | [`snapshot`] | I/O | unpacks layers into overlayfs lower directories |
//! | [`rootfs`] | I/O | merged view of layers: read a file, copy a tree |
//! | [`fs_archive`] | I/O | archives and extracts trees that may change concurrently; diffs them against layers |
//! | [`store`] | I/O | combines the above: import, load, inspect, remove, prepare, garbage-collect |
//! | [`layout`] | I/O | OCI layouts in directories and archives |
//! | [`permissions`] | I/O | directories and files that other users of the host cannot read |
//! | [`builtin`] | I/O | images that the `orca` binary provides |
//!
//! Layout under the node's data directory (see [`store`] for details):
//!
//! ```text
//! image/lock                      held by the process that owns the directory
//! image/index.json                names and images, version 1
//! image/blobs/sha256/<hex>        manifests, configs and layers, as received
//! image/snapshots/<chain id>/fs   unpacked layers
//! image/staging/                  incomplete data; emptied on open
//! ```
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod builtin;
pub mod catalog;
pub mod fs_archive;
#[cfg(test)]
mod fuzz_tests;
pub mod gc;
pub mod permissions;
pub mod rootfs;
pub mod snapshot;
pub mod store;
pub mod symlink;
mod xattr;

pub use image_io::ids::check_owner;
pub use image_io::xattr::is_on_fuse;
pub use image_io::{archive, content, layout};
use image_io::{create, error, hashing};

pub use archive::Limits;
pub use error::{Error, Result};
pub use rootfs::MergedRoot;
pub use snapshot::{Unpacker, unpack_main};
pub use store::Store;

/// The image store's on-disk formats, each with the version that this release writes. Earlier versions can be read too.
pub const FORMATS: &[(&str, u32)] = &[("image-catalog", catalog::VERSION as u32)];
