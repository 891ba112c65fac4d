//! Finds services that must be recreated although their definition is unchanged, because a build or pull moved their
//! tag to a new image.

use std::collections::{BTreeMap, BTreeSet};

use api::node::Container;
use compose_spec::Project;

use crate::containers;
use crate::error::Result;
use crate::hooks::Hooks;
use crate::session::Session;

/// Returns the services whose image name now resolves to a different image than the one that their containers use.
/// Skips services whose image no longer exists locally.
pub async fn services<H: Hooks>(
    session: &Session,
    hooks: &mut H,
    project: &Project,
) -> Result<BTreeSet<String>, H::Error> {
    let containers = containers::list(session, &project.name, &[], true).await?;
    let deployed: BTreeSet<&str> = containers.iter().map(containers::service).collect();
    let mut images: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for service in project.services().filter(|service| deployed.contains(service.name)) {
        images.entry(project.image_name(service)).or_default().push(service.name);
    }
    let mut current_ids = BTreeMap::new();
    for (image, services) in images {
        if let Some(id) = hooks.image_id(&image).await? {
            current_ids.extend(services.into_iter().map(|service| (service, id.clone())));
        }
    }
    Ok(with_stale_image(&containers, &current_ids))
}

/// Returns the services that have a container whose image differs from `current_ids`, the image ID of each service.
/// Ignores `pre_start` hooks, which may use other images, and one-off containers, which are never recreated.
fn with_stale_image(containers: &[Container], current_ids: &BTreeMap<&str, String>) -> BTreeSet<String> {
    let replicas =
        containers.iter().filter(|container| !containers::is_step(container) && !containers::is_one_off(container));
    let stale = replicas.filter(|container| {
        // A container that has no image yet will use the current one.
        let has_image = !container.image_id.is_empty();
        has_image && current_ids.get(containers::service(container)).is_some_and(|id| container.image_id != *id)
    });
    stale.map(|container| containers::service(container).to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_image_check_ignores_pre_start_hooks_and_one_off_containers() {
        let container = |service: &str, image: &str, more: Option<(&str, &str)>| {
            let labels = [("com.docker.compose.service", service)].into_iter().chain(more);
            let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            Container { image_id: image.into(), labels, ..Container::default() }
        };
        let containers = [
            container("pulled", "old", None),
            container("same", "new", None),
            container("same", "old", Some((containers::ONE_OFF_LABEL, "True"))),
            container("same", "old", Some(("com.docker.compose.hook", "pre_start"))),
            container("unmade", "", None),
            container("gone", "old", None),
        ];
        let current_ids = ["pulled", "same", "unmade"].into_iter().map(|service| (service, "new".to_owned())).collect();
        assert_eq!(with_stale_image(&containers, &current_ids), BTreeSet::from(["pulled".to_owned()]));
    }
}
