//! The Docker Engine API, implemented as a client of Orca's gRPC API.
//!
//! - [`http`] serves connections, and has the extractors and responses
//! - [`registry_auth`] decodes the credentials in requests
//! - [`routes`] has the handlers
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod http;
pub mod registry_auth;
pub mod routes;
