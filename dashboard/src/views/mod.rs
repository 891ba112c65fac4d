//! The view models that the browser subscribes to. TypeScript types in `web/src` mirror them.

pub mod containers;
pub mod log_sources;
pub mod overview;
pub mod releases;
pub mod routes;
pub mod rows;
pub mod services;
pub mod stacks;
pub mod tasks;
pub mod topology;
pub mod why;
