//! Stacks: their releases, their files, and what their deployers may use.

pub mod file_tree;
pub mod grants;
pub mod preview;
mod release;
pub mod tenant;

use crate::{ConfigSpec, NetworkSpec, SecretSpec, ServiceSpec};

pub use release::*;

/// The contents of a Compose file, translated to model types. Only enabled services are included.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stack {
    /// The project's name.
    pub name: String,
    /// The services, sorted so that dependencies come first.
    pub services: Vec<ServiceSpec>,
    /// The networks that the services use, excluding external networks.
    pub networks: Vec<NetworkSpec>,
    /// The names of networks that must already exist.
    pub external_networks: Vec<String>,
    /// Secrets that the services use.
    pub secrets: Vec<SecretSpec>,
    /// Configs that the services use.
    pub configs: Vec<ConfigSpec>,
    /// The commit that the files come from.
    pub source: Option<ReleaseSource>,
    /// How the stack's previews are made. In a preview, the managers replace it with the parent's.
    pub previews: Option<preview::PreviewSettings>,
}
