//! The registry credentials of services, and the rules for their use.

use std::collections::BTreeSet;

use crate::model::SecretData;
use crate::oci::Reference;

/// The credentials that a service stores for one registry.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct PullCredentials {
    /// The registry's `HOST[:PORT]`, as in a canonical image reference.
    pub registry: String,
    /// An encoded `orca.image.v1.Credentials`.
    pub data: SecretData,
    pub by_deployer: bool,
    /// The images that an admin has chosen for the service. A deployer gets no others with an admin's credentials.
    pub admin_images: BTreeSet<String>,
}

impl PullCredentials {
    /// Returns whether `image` is in the registry of these credentials.
    pub(super) fn is_for(&self, image: &str) -> bool {
        image.parse::<Reference>().is_ok_and(|name| name.domain() == self.registry)
    }
}
