//! Reads the state of Compose projects and stacks, and removes the containers of projects.

pub mod containers;
pub mod removal;
mod state;

pub use state::{ProjectState, StateWatch};
