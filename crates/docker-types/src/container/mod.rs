//! A container's settings in Docker's format, with their conversions in both directions. Pure.

mod config;
mod host_config;
mod inspect;
mod list;
mod network;
mod request;
mod request_network;
mod resources;
mod settings;
#[cfg(test)]
mod tests;
mod verbatim;

pub use host_config::host_config;
pub use inspect::container_inspect;
pub use list::{container_summaries, container_summary};
pub use request::{commit_config, container_body, container_create, container_update, update_body};
