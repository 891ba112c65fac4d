//! The canonical form of a project, used for the output of `orca compose config` and for service config hashes.

pub mod empty_objects;
pub mod hash;
pub mod json;
pub mod yaml;
