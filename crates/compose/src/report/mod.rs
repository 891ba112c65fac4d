//! What the workflows tell the user: progress, planned changes and warnings.

pub(crate) mod plan;
pub(crate) mod reporter;
pub mod warnings;
