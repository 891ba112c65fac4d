//! Conversions from `api` and `model` values to Docker's JSON objects.

mod canary;
mod event;
pub(crate) mod fields;
pub mod human;
mod image;
pub(crate) mod mount;
mod network;
mod node;
mod path_stat;
mod progress;
mod projection;
mod route;
mod schedule;
mod secret;
mod service;
pub mod summary;
mod swarm;
mod system;
mod task;
mod task_spec;
#[cfg(test)]
mod tests;
mod usage;
mod volume;

pub use event::event_message;
pub use fields::{generic_resources, nanos, ulimits};
pub use image::{build_cache_kind, history_item, image_inspect, image_labels, image_summary};
pub use network::{has_ip_family, network, network_scope, network_services, network_status};
pub use node::{node, node_state};
pub use path_stat::path_stat;
pub use progress::{digest_status, layer_message, pull_status, pulling_message, transfer_messages};
pub use projection::{TaskProjection, desired_state, task_error};
pub use route::route;
pub use secret::{config, secret};
pub use service::{port, service, service_spec, update_config};
pub use swarm::{cluster_info, node_tls_info};
pub use system::{add_cluster, swarm_info, system_info, system_version};
pub use task::{swarm_task, task};
pub use task_spec::host_line;
pub use usage::container_stats;
pub use volume::volume;
