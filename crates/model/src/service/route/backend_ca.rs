//! The CAs that vouch for the tasks of a revision.

use std::collections::BTreeSet;

use crate::{EndpointMode, SecretId, ServiceSpec};

/// One version of a secret that a route names as its `backend_ca`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackendCa {
    /// The name of the secret.
    pub name: String,
    pub id: SecretId,
    /// The SHA-256 digests of its certificates, in hexadecimal.
    pub certificates: BTreeSet<String>,
}

impl ServiceSpec {
    /// Returns the `backend_ca` of each route.
    pub fn backend_ca_names(&self) -> BTreeSet<&str> {
        self.routes.iter().filter_map(|route| route.options.backend_ca.as_deref()).collect()
    }

    /// Returns the IDs of [`backend_cas`](Self::backend_cas).
    pub fn backend_ca_ids(&self) -> impl Iterator<Item = SecretId> {
        self.backend_cas.iter().map(|ca| ca.id)
    }

    /// Returns a `backend_ca` that has lost a certificate in `after`, so that it may reject the tasks of this spec.
    /// Always `None` in a Compose project, which has no rolling update that could test it.
    pub fn narrowed_backend_ca(&self, after: &Self) -> Option<&str> {
        if after.endpoint_mode == EndpointMode::Container {
            return None;
        }

        let is_narrowed = |name: &&str| !self.backend_certificates(name).is_subset(&after.backend_certificates(name));
        let kept = after.backend_ca_names();
        self.backend_ca_names().into_iter().filter(|name| kept.contains(name)).find(is_narrowed)
    }

    fn backend_certificates(&self, name: &str) -> BTreeSet<&String> {
        self.backend_cas.iter().filter(|ca| ca.name == name).flat_map(|ca| &ca.certificates).collect()
    }
}
