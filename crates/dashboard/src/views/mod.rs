//! The view models that the browser subscribes to. Times are Unix milliseconds.

pub mod audit;
pub mod containers;
pub mod grants;
pub mod images;
pub mod log_sources;
pub mod networks;
pub mod nodes;
pub mod overview;
pub mod per_node;
pub mod releases;
pub mod routes;
pub mod rows;
pub mod secrets;
pub mod services;
pub mod stacks;
pub mod tasks;
pub mod topology;
pub mod volumes;
pub mod why;
