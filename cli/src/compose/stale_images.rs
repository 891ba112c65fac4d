//! Finds services that must be recreated although their definition is unchanged, because a build or pull moved their
//! tag to a new image.

use std::collections::{BTreeMap, BTreeSet};

use api::node::Container;

use super::project::LoadedProject;
use super::ps;
use crate::client::Client;
use crate::error::Result;
use crate::registry;

/// Returns the services whose containers use a different image than their image name now resolves to. Services whose
/// image no longer exists locally are not included.
pub async fn services(client: &mut Client, loaded: &LoadedProject) -> Result<BTreeSet<String>> {
    let containers = ps::containers(client, loaded.name(), &[], true).await?;
    let deployed: BTreeSet<&str> = containers.iter().map(ps::service).collect();
    let mut images: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for service in loaded.project.services().filter(|service| deployed.contains(service.name)) {
        images.entry(loaded.project.image_name(service)).or_default().push(service.name);
    }
    let mut current_ids = BTreeMap::new();
    for (image, services) in images {
        if let Some(found) = registry::find_image(client, &image).await? {
            current_ids.extend(services.into_iter().map(|service| (service, found.id.clone())));
        }
    }
    Ok(with_stale_image(&containers, &current_ids))
}

/// Returns the services that have a container whose image differs from `current_ids`, the image ID of each service.
/// Ignores `pre_start` steps, which may use other images, and one-off containers, which are never recreated.
fn with_stale_image(containers: &[Container], current_ids: &BTreeMap<&str, String>) -> BTreeSet<String> {
    let replicas = containers.iter().filter(|container| !ps::is_step(container) && !ps::is_one_off(container));
    let stale = replicas.filter(|container| {
        // A container that has no image yet will use the current one.
        let has_image = !container.image_id.is_empty();
        has_image && current_ids.get(ps::service(container)).is_some_and(|id| container.image_id != *id)
    });
    stale.map(|container| ps::service(container).to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_image_check_ignores_steps_and_one_off_containers() {
        let container = |service: &str, image: &str, more: Option<(&str, &str)>| {
            let labels = [("com.docker.compose.service", service)].into_iter().chain(more);
            let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            Container { image_id: image.into(), labels, ..Container::default() }
        };
        let containers = [
            container("pulled", "old", None),
            container("same", "new", None),
            container("same", "old", Some((ps::ONE_OFF_LABEL, "True"))),
            container("same", "old", Some(("com.docker.compose.hook", "pre_start"))),
            container("unmade", "", None),
            container("gone", "old", None),
        ];
        let current_ids = ["pulled", "same", "unmade"].into_iter().map(|service| (service, "new".to_owned())).collect();
        assert_eq!(with_stale_image(&containers, &current_ids), BTreeSet::from(["pulled".to_owned()]));
    }
}
