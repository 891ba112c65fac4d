//! Tells which services are affected by the secrets, configs and networks that a deployment has changed.

use std::collections::BTreeSet;

use model::ServiceSpec;

/// Names of the networks, secrets and configs that a deployment has changed.
#[derive(Debug, Default)]
pub(crate) struct ChangedObjects {
    pub(crate) networks: BTreeSet<String>,
    pub(crate) secrets: BTreeSet<String>,
    pub(crate) configs: BTreeSet<String>,
}

impl ChangedObjects {
    /// Returns whether the service's containers use any of the changed objects.
    pub(crate) fn affects(&self, spec: &ServiceSpec) -> bool {
        self.affects_network(spec)
            || spec.secret_files().any(|file| self.secrets.contains(&file.secret))
            || spec.config_files().any(|file| self.configs.contains(&file.config))
    }

    pub(crate) fn affects_backend_ca(&self, spec: &ServiceSpec) -> bool {
        spec.backend_ca_names().into_iter().any(|name| self.secrets.contains(name))
    }

    pub(crate) fn affects_network(&self, spec: &ServiceSpec) -> bool {
        spec.network.attachments().iter().any(|attachment| self.networks.contains(&attachment.network))
    }
}
