//! Finds containers that must be recreated although their definition is unchanged, because a build or pull moved a tag
//! to a new image.

use std::collections::{BTreeMap, BTreeSet};

use api::node::Container;
use client::images::find_image;
use client::projects::containers;
use model::{ContainerSpec, MountSource, Stack};

use crate::error::Result;
use crate::session::Session;

/// Returns the IDs of the stack's containers whose image, or an image that they mount, is no longer the image of that
/// name. Ignores images that no longer exist locally.
pub async fn find(session: &Session, stack: &Stack, containers: &[Container]) -> Result<BTreeSet<String>> {
    let mut current: BTreeMap<String, Option<String>> = BTreeMap::new();
    let mut stale = BTreeSet::new();
    let is_selected = |container: &&Container| {
        let key = containers::service(container);
        stack.services.iter().any(|spec| spec.key() == key || spec.group.member(key).is_some())
    };
    for container in containers.iter().filter(is_selected) {
        for (name, id) in images_in_use(container) {
            if !current.contains_key(&name) {
                current.insert(name.clone(), find_image(session.connection(), &name).await?.map(|found| found.id));
            }
            if current.get(&name).and_then(Option::as_ref).is_some_and(|current| *current != id) {
                stale.insert(container.id.clone());
            }
        }
    }
    Ok(stale)
}

/// Returns the name and ID of each image that a replica uses. Returns nothing for `pre_start` hooks, which run again
/// only with their service, and for one-off containers, which are never recreated.
fn images_in_use(container: &Container) -> Vec<(String, String)> {
    let is_hook = containers::is_step(container) && containers::member(container).is_none();
    let is_replica = !is_hook && !containers::is_one_off(container);
    let spec = container.spec.clone().filter(|_| is_replica).and_then(|spec| ContainerSpec::try_from(spec).ok());
    // A container that has no image yet will use the current one.
    let Some(spec) = spec.filter(|_| !container.image_id.is_empty()) else { return Vec::new() };
    let mounted = spec.mounts.into_iter().filter_map(|mount| match mount.source {
        MountSource::Image { image, id, .. } => Some((image, id?)),
        _ => None,
    });
    std::iter::once((spec.image, container.image_id.clone())).chain(mounted).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_image_check_ignores_pre_start_hooks_and_one_off_containers() {
        let used = |image_id: &str, label: Option<(&str, &str)>| {
            let labels = label.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            let spec = Some(ContainerSpec { image: "app".into(), ..ContainerSpec::default() }.into());
            images_in_use(&Container { image_id: image_id.into(), labels, spec, ..Container::default() })
        };
        assert_eq!(used("old", None), [("app".to_owned(), "old".to_owned())]);
        assert_eq!(used("old", Some((model::compose_label::ONE_OFF, "True"))), []);
        assert_eq!(used("old", Some(("com.docker.compose.hook", "pre_start"))), []);
        assert_eq!(used("", None), []);
    }
}
