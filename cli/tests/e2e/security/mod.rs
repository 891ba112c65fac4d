//! Regression tests for the security boundaries in `docs/threat-model.md`.

mod build_isolation;
mod crafted;
mod deep_trees;
mod hostile_images;
mod image_content;
mod image_names;
mod listeners;
mod local_users;
mod remote_compose;
mod runtime_mounts;
mod runtime_paths;
mod runtime_users;
mod terminal;
mod worker;
