//! Computes the first state of a cluster that is rebuilt from a backup. Pure.

pub mod first_state;
mod lost_migrations;
mod survivors;
