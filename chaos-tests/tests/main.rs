//! The simulator runs, the test cluster harness, and the rules for the source tree.
#![allow(clippy::unwrap_used)]

mod cluster;
mod malicious;
mod rollout;
mod simulation;
mod tidy;
