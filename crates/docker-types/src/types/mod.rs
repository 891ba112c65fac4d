//! Docker's JSON objects, named as in the Engine API specification.
//!
//! Fields are serialized in declaration order, so reordering them changes the output. A field with
//! `skip_serializing_if` is omitted when it has its default value. Any other `Option` is written as `null`.

mod canary;
mod container;
mod container_response;
mod disk_usage;
mod event;
mod exec;
mod host_config;
mod image;
mod info;
mod json_message;
mod map;
mod mount;
mod network;
mod network_settings;
mod node;
mod object;
mod route;
mod schedule;
mod secret;
mod service;
mod swarm;
mod task;
mod task_spec;
mod usage;
mod version;
mod volume;

pub use canary::*;
pub use container::*;
pub use container_response::*;
pub use disk_usage::*;
pub use event::*;
pub use exec::*;
pub use host_config::*;
pub use image::*;
pub use info::*;
pub use json_message::*;
pub use map::*;
pub use mount::*;
pub use network::*;
pub use network_settings::*;
pub use node::*;
pub use object::*;
pub use route::*;
pub use schedule::*;
pub use secret::*;
pub use service::*;
pub use swarm::*;
pub use task::*;
pub use task_spec::*;
pub use usage::*;
pub use version::*;
pub use volume::*;

/// Returns whether a field is empty, like Go's `omitempty`. `Some(0)` and `Some("")` are not empty.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
