//! Pins the image of a service to a digest, by which every node can fetch it.

use std::collections::BTreeMap;

use api::client::Connection;
use api::image::{Credentials, DistributeRequest, DistributeResponse, PinMode, PinRequest, PinResponse};
use futures::{StreamExt, TryStreamExt, stream};
use model::confinement::CONFINED_LABEL;
use model::{GROUP_MEMBER_LABEL, STACK_IMAGE_LABEL, ServiceSpec};
use oci::Reference;
use tonic::{Response, Status};

use crate::users::is_admin;

/// Maximum number of images to resolve concurrently.
const MAX_CONCURRENT: usize = 8;

/// Sets the images and platforms of `services` to those that the daemon chooses, and returns its warnings. `deployed`
/// holds the current specs, which are matched by name. Nothing passes from a confined spec to an unconfined one.
/// Only main containers are pinned, so [split](crate::groups::split) groups first.
///
/// # Errors
/// Fails if `credentials` does, or if a tag does not resolve and the mode is not [`PinMode::BestEffort`].
pub async fn pin<E: From<Status>>(
    client: &Connection,
    services: &mut [ServiceSpec],
    deployed: &[ServiceSpec],
    mode: PinMode,
    credentials: impl Fn(&Reference) -> Result<Option<Credentials>, E>,
) -> Result<Vec<String>, E> {
    let is_deployer = deployed.iter().any(is_confined) && !is_admin(client).await;

    // Services with the same image share a request.
    let mut groups = BTreeMap::<_, Vec<usize>>::new();
    for (index, service) in services.iter_mut().enumerate() {
        let current =
            deployed.iter().find(|it| is_same_container(it, service) && may_inherit(service, it, is_deployer));
        if let Some(current) = current.filter(|it| keeps_image(it, &service.container.image, mode)) {
            service.container.image.clone_from(&current.container.image);
            service.placement.platforms.clone_from(&current.placement.platforms);
            continue;
        }

        let current = current.map(|it| (it.container.image.clone(), it.placement.platforms.clone()));
        groups.entry((service.container.image.clone(), current.unwrap_or_default())).or_default().push(index);
    }

    let mut calls = Vec::new();
    for ((image, (deployed_image, deployed_platforms)), indices) in groups.clone() {
        let name = image.parse::<Reference>().ok();
        let credentials = name.as_ref().map(&credentials).transpose()?.flatten();
        let request = PinRequest {
            image,
            credentials,
            mode: mode.into(),
            deployed_image,
            deployed_platforms,
            services: indices.into_iter().map(|index| services[index].name.clone()).collect(),
        };
        let mut images = client.images.clone();
        calls.push(async move { images.pin(request).await.map(Response::into_inner) });
    }
    let replies: Vec<PinResponse> = stream::iter(calls).buffered(MAX_CONCURRENT).try_collect().await?;

    for (indices, reply) in groups.into_values().zip(&replies) {
        for index in indices {
            services[index].container.image.clone_from(&reply.image);
            services[index].placement.platforms.clone_from(&reply.platforms);
        }
    }
    Ok(replies.into_iter().filter_map(|reply| reply.warning).collect())
}

/// Stores a built image on every manager, and returns what its services are pinned to.
pub async fn distribute(client: &Connection, request: DistributeRequest) -> Result<DistributeResponse, Status> {
    client.images.clone().distribute(request).await.map(Response::into_inner)
}

/// Checks an admin's update from a client that chooses images itself. Docker's CLI can copy the deployed image in place
/// of the one in the stack file, so an image that leaves confinement must be what the file's name resolves to.
///
/// # Errors
/// Fails if the images differ, or cannot be compared. Also fails if members would leave confinement, because such a
/// client cannot see them.
pub async fn check_kept_image(
    client: &Connection,
    service: &ServiceSpec,
    deployed: &ServiceSpec,
    credentials: Option<Credentials>,
) -> Result<(), Status> {
    if !service.group.is_empty() && !may_inherit(service, deployed, false) {
        return Err(Status::invalid_argument(format!(
            "service {} would keep sidecars or init steps that a deployer chose; deploy it with \
             `orca stack deploy -c FILE STACK`",
            service.name
        )));
    }

    let kept = &deployed.container.image;
    let Some(named) = service.labels.get(STACK_IMAGE_LABEL) else { return Ok(()) };
    if service.container.image != *kept || may_inherit(service, deployed, false) {
        return Ok(());
    }

    let mut both = [service.clone(), service.clone()];
    both[1].container.image.clone_from(named);
    pin::<Status>(client, &mut both, &[], PinMode::BestEffort, |_| Ok(credentials.clone())).await?;

    let [sent, expected] =
        both.map(|spec| spec.container.image.parse::<Reference>().ok().map(Reference::with_default_tag));
    if sent == expected {
        return Ok(());
    }
    Err(Status::invalid_argument(format!(
        "service {} would keep the image {kept}, which a deployer chose, in place of {named}; deploy it with \
         `--resolve-image always`",
        service.name
    )))
}

/// Returns whether two [split](crate::groups::split) specs describe the same container of the same service.
pub fn is_same_container(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    one.name == other.name && one.labels.get(GROUP_MEMBER_LABEL) == other.labels.get(GROUP_MEMBER_LABEL)
}

fn is_confined(spec: &ServiceSpec) -> bool {
    spec.labels.contains_key(CONFINED_LABEL)
}

/// Returns whether `service` may take its image from `deployed`. A deployer can write any digest after any tag, so its
/// choice must stay confined. The managers confine every spec that a deployer sends.
pub fn may_inherit(service: &ServiceSpec, deployed: &ServiceSpec, is_deployer: bool) -> bool {
    is_deployer || is_confined(service) || !is_confined(deployed)
}

/// Returns whether `deployed` keeps its image, even one set by `service update`, when its stack's file names `image`.
fn keeps_image(deployed: &ServiceSpec, image: &str, mode: PinMode) -> bool {
    mode == PinMode::Changed && deployed.labels.get(STACK_IMAGE_LABEL).is_some_and(|written| written == image)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deployers_image_passes_only_to_confined_specs() {
        let plain = ServiceSpec::default();
        let mut confined = plain.clone();
        confined.labels.insert(CONFINED_LABEL.into(), "shop".into());

        assert!(!may_inherit(&plain, &confined, false));
        assert!(may_inherit(&plain, &confined, true));
        assert!(may_inherit(&confined, &confined, false));
        assert!(may_inherit(&plain, &plain, false));
    }

    #[test]
    fn hotfix_is_kept_until_the_file_names_another_image() {
        let mut deployed = ServiceSpec::default();
        deployed.container.image = "hotfix:1".into();
        deployed.labels.insert(STACK_IMAGE_LABEL.into(), "web:1".into());

        assert!(keeps_image(&deployed, "web:1", PinMode::Changed));
        assert!(!keeps_image(&deployed, "web:2", PinMode::Changed));
        assert!(!keeps_image(&deployed, "web:1", PinMode::Always));
    }
}
