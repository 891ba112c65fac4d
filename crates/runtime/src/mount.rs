//! A single mount: its options, its source, and the system calls that act on it.

mod options;
mod sources;
pub mod tree;

pub use options::{Mount, mount_options, propagation};
pub use sources::BindSources;
