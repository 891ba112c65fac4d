//! Tests of the rules for routes.

mod checks;
mod public_paths;
mod traffic_moves;
