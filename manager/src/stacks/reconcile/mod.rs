//! Judges the releases of stacks.

pub(crate) mod previews;
pub(crate) mod releases;
mod storage_check;
