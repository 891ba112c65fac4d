//! Parsers for flag values, and flag groups that several commands share. Depends only on [`crate::error`].

pub mod address_flags;
pub mod attachment;
pub mod detach_keys;
pub mod filter;
pub mod flags;
pub mod log_driver;
pub mod mounts;
pub mod service_flags;
mod value_error;

pub use value_error::ValueError;
