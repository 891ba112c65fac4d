//! The Docker Engine API, implemented as a client of Orca's gRPC API (ADR 62).
//!
//! The CLI shares [`objects`], which finds, creates and prunes images, networks and volumes over gRPC.
//!
//! The CLI also shares [`log_mux`] and [`swarm_events`], which follow logs and events across a cluster.
//!
//! The daemon uses these:
//!
//! - [`http`] serves connections, and has the extractors and responses
//! - [`registry_auth`] decodes the credentials in requests
//! - [`routes`] has the handlers
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod clock;
pub mod http;
pub mod log_mux;
pub mod objects;
pub mod registry_auth;
pub mod routes;
pub mod swarm_events;
