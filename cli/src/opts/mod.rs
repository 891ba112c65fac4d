//! Parsers for flag values, and flag groups that several commands share. Depends only on [`crate::error`].

pub mod address_flags;
pub mod attachment;
pub mod flags;
pub mod log_driver;
pub mod service_flags;

pub use docker_types::parse::{ValueError, detach_keys, mounts};

use crate::error::Error;

/// Returns a closure that converts a [`ValueError`] into the error for an invalid value of `flag`. The message shows at
/// most 200 characters of the value.
pub fn invalid(flag: &'static str, value: &str) -> impl FnOnce(ValueError) -> Error {
    let value = value.chars().take(200).collect();
    move |error| Error::Flag { flag, value, reason: error.to_string() }
}
