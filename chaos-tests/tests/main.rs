//! Entry point for this crate's tests: the simulations, the cluster harness, and the source tree conventions.
#![allow(clippy::unwrap_used)]

mod cluster;
mod malicious;
mod rollout;
mod simulation;
mod tidy;
