//! The registry credentials of services, and the rules for their use.

use std::collections::BTreeSet;

use model::confinement::CONFINED_LABEL;
use model::{SecretData, ServiceId, Task};
use oci::Reference;

use super::State;

/// The credentials that a service stores for one registry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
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
    pub(crate) fn is_for(&self, image: &str) -> bool {
        image.parse::<Reference>().is_ok_and(|name| name.domain() == self.registry)
    }
}

impl State {
    /// Returns the credentials that the node of `task` needs for the task's images, as [`api::task_credentials`].
    pub fn credentials_of_task(&self, task: &Task) -> Option<SecretData> {
        let is_confined = task.spec.container.labels.contains_key(CONFINED_LABEL);
        let images = task.spec.container_images().filter(|_| !task.status.state.is_terminal());
        let usable = images.filter_map(|it| Some((it, self.usable_credentials(task.service, it, is_confined)?)));
        api::task_credentials::pack(usable)
    }

    /// Returns the credentials with which a user may resolve `image` for the named service. `stacks` holds the stacks
    /// of a deployer, and is `None` for an admin.
    pub fn credentials_for_update(
        &self,
        service: &str,
        image: &str,
        stacks: Option<&BTreeSet<String>>,
    ) -> Option<&SecretData> {
        let service = self.service_named(service).filter(|service| !service.removing)?;
        if stacks.is_some_and(|stacks| {
            service.spec.owning_stack().is_none_or(|stack| !model::preview::is_covered(stacks, stack))
        }) {
            return None;
        }

        // An admin's update job may only repeat a name that a deployer chose.
        let is_confined = stacks.is_some() || service.spec.labels.contains_key(CONFINED_LABEL);
        self.usable_credentials(service.id, image, is_confined)
    }

    fn usable_credentials(&self, service: ServiceId, image: &str, is_confined: bool) -> Option<&SecretData> {
        let mut stored = self.pull_credentials.get(&service)?.iter().filter(|it| it.is_for(image));
        stored.find(|it| !is_confined || it.by_deployer || it.admin_images.contains(image)).map(|it| &it.data)
    }
}
