//! The web server behind `orca dashboard`. It is a client of the gRPC API, with the role of its context.
//!
//! - `server` accepts connections, authenticates browsers and serves the bundle that is built from `web/`
//! - `routes` lists the API's paths, whose handlers share an `app::App`
//! - `live` sends the views that a browser subscribes to, `query` lists them, and `feed` keeps them current
//! - `cluster` caches the cluster state, from which most `views` are derived
//! - `actions` previews and performs changes, and `metrics` reads the history for the charts
//! - `spec` lists and compares the settings of services
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod actions;
mod app;
mod cluster;
mod error;
mod feed;
mod json;
mod live;
mod logs;
mod metrics;
mod query;
mod routes;
mod server;
mod shell;
mod socket;
mod spec;
#[cfg(test)]
mod test_bindings;
mod views;

pub use app::Context;
pub use error::Error;
pub use server::{Assets, DEFAULT_ADDRESS, Dashboard, LINK_LIFETIME, Links, Listener, Tls};
