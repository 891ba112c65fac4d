//! The names of container images.

mod digest;
mod error;
mod reference;

pub use reference::Reference;
