//! The Docker Engine API, implemented as a client of Orca's gRPC API (ADR 62).
//!
//! These modules are pure, and the CLI shares them:
//!
//! - [`types`] defines the JSON objects, and [`json`] parses them by Go's rules
//! - [`convert`] converts them from and to `api` and `model` values
//! - [`parse`] converts requests and the values of flags
//! - [`filters`] selects the objects of a list or a prune
//! - [`select`] finds services, tasks and nodes
//!
//! The CLI also shares [`objects`], which finds, creates and prunes images, networks and volumes over gRPC.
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
pub mod convert;
pub mod filters;
pub mod http;
pub mod json;
pub mod log_mux;
pub mod objects;
pub mod parse;
pub mod registry_auth;
mod round_trip;
pub mod routes;
pub mod select;
pub mod swarm_events;
pub mod types;
