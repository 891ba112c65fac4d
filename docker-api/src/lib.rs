//! Docker's JSON formats. Pure: no I/O, no clock, no randomness.
//!
//! - [`types`] defines the objects of the Docker Engine API
//! - [`convert`] builds them from `api` and `model` values
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod convert;
pub mod parse;
pub mod types;
