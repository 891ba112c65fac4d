//! Entry point for this crate's tests: the simulations and the cluster harness.
#![allow(clippy::unwrap_used)]

mod cluster;
mod malicious;
mod rollout;
mod simulation;
