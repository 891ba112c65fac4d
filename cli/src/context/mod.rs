//! Named daemon endpoints, and the choice of the endpoint that commands connect to.

pub mod advice;
pub mod archive;
pub mod resolve;
pub mod store;

pub use resolve::{ConnectionOptions, TlsOptions, resolve};

/// The name of the built-in context, which always exists.
pub const DEFAULT: &str = "default";
