//! The commands that deploy, roll back and remove stacks, and their checks.

pub(crate) mod adoption;
pub(crate) mod deploy;
mod needs;
mod orphans;
pub(crate) mod previews;
mod releases;
pub(crate) mod rollback;
mod validate;
