//! Turns Dockerfile steps into layers: selects and writes the files of COPY and ADD, and computes cache keys.
//!
//! - [`Files`]: a file tree to copy from or to
//! - [`Context`]: the client's build context, held as metadata until content is needed
//! - [`select`]: selects the sources of a COPY
//! - [`write`]: writes the resulting layer
//! - [`Spool`]: temporary storage for received files
//! - [`chmod`]: `--chmod` modes
//! - [`Key`]: the cache key of a step
//! - [`steps`]: cache keys embedded in images

mod archive;
mod chmod;
mod context;
mod files;
mod key;
mod redact;
mod select;
mod spool;
pub mod steps;
#[cfg(test)]
mod tests;
mod write;

pub use archive::{TarFile, hash, read_archive};
pub use chmod::Chmod;
pub use context::{Allowance, Context, ContextEntry, ContextKind};
pub use files::{Files, Seen, exists, resolve};
pub use key::{Key, KeyWriter, dated};
pub use redact::redact_url;
pub use select::{Item, Selection, select, select_path};
pub use spool::Spool;
pub use write::{CopyTo, Text, make_dirs, pack_trees, write};
