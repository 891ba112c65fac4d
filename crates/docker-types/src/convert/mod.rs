//! Conversions from `api` and `model` values to Docker's JSON objects.

mod canary;
mod container;
mod event;
mod fields;
pub mod human;
mod image;
mod mount;
mod network;
mod node;
mod progress;
mod route;
mod schedule;
mod secret;
mod service;
mod swarm;
mod system;
mod task;
mod task_spec;
#[cfg(test)]
mod tests;
mod usage;
mod volume;

pub use container::{container_inspect, container_summaries, container_summary, host_config, path_stat, summary};
pub use event::event_message;
pub use fields::{generic_resources, nanos, ulimits};
pub use image::{build_cache_kind, history_item, image_inspect, image_labels, image_summary};
pub use network::{has_ip_family, network, network_scope, network_services};
pub use node::{node, node_state};
pub use progress::{digest_status, layer_message, pull_status, pulling_message, transfer_messages};
pub use route::route;
pub use secret::{config, secret};
pub use service::{insert_defaults, port, service, service_spec, update_config};
pub use swarm::{cluster_info, node_tls_info};
pub use system::{add_cluster, swarm_info, system_info, system_version};
pub use task::{desired_state, swarm_task, task};
pub use task_spec::host_line;
pub use usage::container_stats;
pub use volume::volume;
