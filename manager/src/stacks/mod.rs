//! Stacks and Compose projects: deployments, releases and rollbacks, which change several services at once. Pure.

pub(crate) mod commands;
mod projects;
pub(crate) mod reconcile;
#[cfg(test)]
pub(crate) mod tests;
