//! The images of a project: which of them are pulled, built or pinned.

pub mod build;
pub mod deployer_images;
pub mod digests;
pub mod promotion;
pub mod pull;
pub mod stack_build;
pub(crate) mod stale_images;
