//! Builds images from Dockerfiles. The client side of a build is in [`build_client`].
//!
//! | module | kind | purpose |
//! |---|---|---|
//! | [`dockerfile`] | pure | Dockerfiles, `.dockerignore` and the config instructions of `--change` |
//! | [`layer`] | I/O | build contexts; file selection and layers for COPY and ADD; cache keys |
//! | [`frontend`] | I/O | builds over the Engine API: `POST /build` and BuildKit's protocols |
//! | `solve` | I/O | executes the stages of a build, with the agent's containers for RUN |
//! | `cache` | I/O | lists and prunes the build cache |
//! | `service` | I/O | the gRPC service, [`BuilderService`] |
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod cache;
pub mod dockerfile;
pub mod frontend;
#[cfg(test)]
mod fuzz_tests;
pub mod layer;
mod service;
mod solve;

use build_client as client;
pub use build_client::failure::LAYOUT_KEY as FAILURE_LAYOUT_KEY;
pub use service::BuilderService;
