//! Turns Dockerfile steps into layers: selects and writes the files of COPY and ADD, and computes cache keys.
//!
//! - [`FileTree`]: a file tree to copy from or to
//! - [`Context`]: the client's build context, held as metadata until content is needed
//! - [`ContextCache`]: what earlier builds have received of a context
//! - [`select`]: selects the sources of a COPY
//! - [`write`]: writes the resulting layer
//! - [`chmod`]: `--chmod` modes
//! - [`KeyWriter`]: computes the cache key of a step
//! - [`inline_cache`]: cache keys embedded in images

mod cache_key;
mod chmod;
mod context;
mod context_cache;
mod files;
pub mod inline_cache;
mod repeats;
mod select;
#[cfg(test)]
mod tests;
mod write;

pub use build_client::archive::{TarFile, hash, read_archive};
pub use build_client::entry::{ContextEntry, ContextKind, ContextLimits, is_context_xattr};
pub use cache_key::{KeyWriter, key_with_epoch};
pub use chmod::Chmod;
pub use context::Context;
pub use context_cache::ContextCache;
pub use files::{FileInfo, FileTree, LayerTree, dir_exists, resolve};
pub use repeats::remove_repeats;
pub use select::{Selection, SourceItem, select, select_path};
pub use write::{CopyOptions, InlineFile, create_dirs, locate_destination, pack_trees, write};
