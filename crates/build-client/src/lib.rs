//! The client side of the `Build` RPC, shared by `orca build` and the Engine API.
//!
//! - `input`: finds the Dockerfile and the main context
//! - `context`: context files from a directory or an archive
//! - `stamp`: identifies unchanged files by their metadata
//! - `remote`: repositories and URLs, which a [`Fetcher`] downloads
//! - `images`: external build caches and OCI layouts
//! - `outputs`: the options of outputs and external caches
//! - `session`: starts a build and serves the builder's requests
//! - [`archive`], [`entry`] and [`failure`]: the formats that the builder uses too
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod archive;
mod cache_filter;
mod context;
pub mod entry;
mod error;
pub mod failure;
mod fetcher;
mod images;
mod input;
mod outputs;
mod progress;
mod registries;
mod remote;
mod session;
mod spool;
mod stamp;

pub use cache_filter::CacheFilter;
pub use context::{BuildContext, LazyContext, ignore_rules};
pub use error::{Error, Result};
pub use fetcher::{ConfinedFetch, Fetcher};
pub use images::{BlobStore, ImageSource, read_document, read_image, remove_cache_image, with_tag};
pub use input::{BuildSources, DOCKERFILE, Dockerfile, archive_ignore_rules, keeps_git_dir, lowercase_fallback};
pub use outputs::{OutputOptions, cache_warning, flag};
pub use progress::layer_status;
pub use registries::registry_dialer;
pub use remote::Remote;
pub use session::{BuildStream, Keyring, Resources, Session};
pub use spool::spool;
pub use stamp::Stamper;

/// The release of BuildKit in Docker 27, whose API version Orca has.
pub const BUILDKIT_VERSION: &str = "v0.17.0+orca";

/// Maximum size of a Dockerfile, in bytes.
pub const DOCKERFILE_SIZE_LIMIT: usize = 1 << 20;
