//! Parsers for flag values, and flag groups that several commands share. Depends only on [`crate::error`].

pub mod address_flags;
pub mod attachment;
pub mod flags;
pub mod log_driver;
pub mod service_flags;

pub use docker_types::parse::{ValueError, detach_keys, mounts};
