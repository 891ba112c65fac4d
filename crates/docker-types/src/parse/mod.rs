//! Conversions from Docker's request objects and flag syntax to `api` and `model` values. Pure.

pub mod detach_keys;
pub(crate) mod fields;
mod mount_flag;
mod mount_object;
pub mod mounts;
pub mod service;
pub mod swarm;
pub mod task_spec;
pub(crate) mod value_error;
pub(crate) mod values;

pub use fields::{endpoint, environment, healthcheck, ulimits};
pub use mount_flag::mount_flag;
pub use mount_object::mount;
pub use value_error::ValueError;
pub use values::{bytes, exposed, extra_host, grace_period, key_value, parse_links, ports, ulimit};
