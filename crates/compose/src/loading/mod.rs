//! The files of a project: loading them from disk, git, a registry or Kubernetes manifests, and publishing them.

mod consent;
pub mod kubernetes;
mod models;
mod pack;
pub mod project;
pub mod provider;
pub mod publish;
pub mod remote;
mod secret_scan;
pub mod settings;
pub mod source;
pub mod stack;
