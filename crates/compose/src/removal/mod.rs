//! The removal of containers, and of whole projects.

pub mod down;
pub mod foreign;
pub(crate) mod orphans;
pub mod rm;
pub mod teardown;
