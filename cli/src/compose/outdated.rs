//! Finds services that must be recreated although their definition is unchanged, because a build or pull moved their
//! tag to a new image.

use std::collections::{BTreeMap, BTreeSet};

use api::node::Container;

use super::project::Loaded;
use super::ps;
use crate::client::Client;
use crate::error::Result;
use crate::registry;

/// Returns the services whose containers use a different image than their image name now resolves to. Services whose
/// image no longer exists locally are not included.
pub async fn services(client: &mut Client, loaded: &Loaded) -> Result<BTreeSet<String>> {
    let containers = ps::containers(client, loaded.name(), &[], true).await?;
    let there: BTreeSet<&str> = containers.iter().map(ps::service).collect();
    let mut images: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for service in loaded.project.services().filter(|service| there.contains(service.name)) {
        images.entry(loaded.project.image_name(service)).or_default().push(service.name);
    }
    let mut meant = BTreeMap::new();
    for (image, services) in images {
        if let Some(found) = registry::find(client, &image).await? {
            meant.extend(services.into_iter().map(|service| (service, found.id.clone())));
        }
    }
    Ok(made_from_others(&containers, &meant))
}

/// Returns the services that have a container whose image differs from `current_ids`, the image ID of each service.
/// Ignores `pre_start` steps, which may use other images, and one-off containers, which are never recreated.
fn made_from_others(containers: &[Container], meant: &BTreeMap<&str, String>) -> BTreeSet<String> {
    let own = containers.iter().filter(|container| !ps::is_step(container) && !ps::is_one_off(container));
    let others = own.filter(|container| {
        // A container that has no image yet will use the current one.
        let is_made = !container.image_id.is_empty();
        is_made && meant.get(ps::service(container)).is_some_and(|id| container.image_id != *id)
    });
    others.map(|container| ps::service(container).to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_of_another_image_give_way_but_for_steps_and_one_off_ones() {
        let container = |service: &str, image: &str, more: Option<(&str, &str)>| {
            let labels = [("com.docker.compose.service", service)].into_iter().chain(more);
            let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            Container { image_id: image.into(), labels, ..Container::default() }
        };
        let containers = [
            container("pulled", "old", None),
            container("same", "new", None),
            container("same", "old", Some((ps::ONE_OFF, "True"))),
            container("same", "old", Some(("com.docker.compose.hook", "pre_start"))),
            container("unmade", "", None),
            container("gone", "old", None),
        ];
        let meant = ["pulled", "same", "unmade"].into_iter().map(|service| (service, "new".to_owned())).collect();
        assert_eq!(made_from_others(&containers, &meant), BTreeSet::from(["pulled".to_owned()]));
    }
}
