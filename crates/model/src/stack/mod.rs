//! Stacks: their releases, their files, and what their deployers may use.

pub mod file_tree;
pub mod grants;
mod release;
pub mod tenant;

pub use release::*;
