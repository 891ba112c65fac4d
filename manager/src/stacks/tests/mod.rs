//! Tests of deployments, releases and rollbacks.

mod adoption;
mod deploy;
pub(crate) mod failed_releases;
pub(crate) mod orphans;
mod releases;
pub(crate) mod rollback;
mod storage_check;
