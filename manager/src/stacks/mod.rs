//! Stacks and Compose projects: releases, rollbacks and previews, which each change several services. Pure.

pub(crate) mod commands;
pub mod image_updates;
pub(crate) mod previews;
mod projects;
pub(crate) mod reconcile;
#[cfg(test)]
pub(crate) mod tests;
