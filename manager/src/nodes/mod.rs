//! Nodes and the cluster that they form: membership, settings, liveness, what a node is sent, and the validation of
//! what it sends. All of it is pure except for [`ca`], which issues certificates.

pub mod assignment;
pub mod ca;
pub(crate) mod commands;
pub mod liveness;
pub mod orphaned;
#[cfg(test)]
mod tests;
pub mod worker_input;
