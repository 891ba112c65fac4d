//! The names and documents of container images. The code is pure and portable; the `image` crate stores images.
//!
//! - [`Digest`]: SHA-256 content digests
//! - [`mod@reference`]: `name[:tag][@digest]` with Docker's normalization
//! - [`manifest`]: OCI and Docker manifests, indexes, configs and platforms
//! - [`json`]: Go's rules for reading JSON
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod digest;
mod error;
pub mod json;
pub mod manifest;
pub mod reference;

pub use digest::{Digest, Hasher, ParseDigestError, chain_ids};
pub use error::{Error, Result, verify};
pub use reference::Reference;
