//! Tests of deployments, releases and rollbacks.

mod adoption;
mod deploy;
pub(crate) mod failed_releases;
mod image_updates;
pub(crate) mod orphans;
mod previews;
mod releases;
pub(crate) mod rollback;
mod storage_check;
