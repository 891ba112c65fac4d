//! Entry point for this crate's simulation tests.
#![allow(clippy::unwrap_used)]

mod campaigns;
mod malicious;
mod rollout;
mod sequences;
mod simulation;
