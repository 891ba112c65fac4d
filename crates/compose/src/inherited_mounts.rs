//! Keeps the data of a container that would get a new anonymous volume in place of another mount.
//!
//! That mount may be a named volume or a bind mount that was removed from the Compose file, or one that the container
//! had from `volumes_from`. Source: `buildContainerMountOptions` in Docker Compose. The node passes on a container's
//! own anonymous volumes.

use api::node::Container;
use client::images::find_image;
use client::projects::{ProjectState, containers};
use model::{ContainerSpec, Mount, MountSource, ServiceSpec, Stack, VolumeSpec};

use crate::error::Result;
use crate::foreign::ForeignReplicas;
use crate::session::Session;

/// A service's main container, or one of its init steps.
struct Place {
    /// The index in [`Stack::services`].
    service: usize,
    member: Option<String>,
}

/// Copies such mounts from the deployed services, their `replicas` and the `foreign` ones into `stack`, and warns about
/// each.
pub async fn apply(
    session: &Session,
    stack: &mut Stack,
    view: &ProjectState,
    replicas: &[Container],
    foreign: &ForeignReplicas,
) -> Result<()> {
    for service in 0..stack.services.len() {
        let key = stack.services[service].key().to_owned();
        let main = Place { service, member: None };
        let Some(deployed) = view.service(&key).filter(|it| it.has_containers()).map(|it| &it.spec) else {
            keep(session, stack, &main, &foreign.volume_mounts(&key)).await?;
            continue;
        };

        keep(session, stack, &main, &deployed.container.mounts).await?;
        for member in deployed.group.members() {
            let place = Place { service, member: Some(member.name.clone()) };
            keep(session, stack, &place, &member.container.mounts).await?;
        }

        for old in borrowed_mounts(deployed, replicas) {
            let provider = provider(session, stack, service, &old.target).await?;
            if let Some(place) = provider.filter(|it| takes_over(stack, service, deployed, it)) {
                keep(session, stack, &place, &[old]).await?;
            }
        }
    }
    Ok(())
}

/// Gives the container at `place` those `previous` mounts at whose targets it would get an anonymous volume.
async fn keep(session: &Session, stack: &mut Stack, place: &Place, previous: &[Mount]) -> Result<()> {
    let spec = &mut stack.services[place.service];
    let name = place.member.clone().unwrap_or_else(|| spec.key().to_owned());
    let container = match &place.member {
        Some(name) => spec.group.members_mut().find(|it| it.name == *name).map(|it| &mut it.container),
        None => Some(&mut spec.container),
    };
    let Some(ContainerSpec { image, mounts, .. }) = container else { return Ok(()) };

    for old in previous {
        let (MountSource::Volume { name: Some(source), .. } | MountSource::Bind { path: source, .. }) = &old.source
        else {
            continue;
        };

        match mounts.iter().position(|new| new.target == old.target) {
            Some(at) if is_anonymous(&mounts[at]) => mounts[at] = old.clone(),
            None if image_volumes(session, image).await?.contains(&old.target) => mounts.push(old.clone()),
            _ => continue,
        }

        session.reporter().warn(&format!(
            "service {name} keeps {source} at {} from its previous container; use `up --renew-anon-volumes` to get a \
             new volume",
            old.target
        ));
    }
    Ok(())
}

/// Returns the volumes that all replicas of `deployed` have in common, and have from `volumes_from`.
fn borrowed_mounts(deployed: &ServiceSpec, replicas: &[Container]) -> Vec<Mount> {
    let is_own =
        |it: &&Container| containers::service(it) == deployed.key() && it.task.is_some() && !containers::is_step(it);
    let own = Vec::from_iter(replicas.iter().filter(is_own));
    // The node adds the mounts of other containers to the spec, but not the volumes of the image.
    let specified = own.first().and_then(|it| it.spec.as_ref()).map(|spec| &spec.mounts);
    let is_borrowed = |target: &String| {
        specified.is_some_and(|mounts| mounts.iter().any(|it| it.target == *target))
            && deployed.container.mounts.iter().all(|it| model::clean_container_path(&it.target) != *target)
    };

    let points = own.first().into_iter().flat_map(|it| &it.mounts).filter(|point| point.kind == "volume");
    let shared = points.filter(|point| is_borrowed(&point.target) && own.iter().all(|it| it.mounts.contains(point)));
    let mounts = shared.map(|point| {
        let name = Some(point.name.clone());
        let source = MountSource::Volume { name, no_copy: false, subpath: None, spec: VolumeSpec::default() };
        Mount { target: point.target.clone(), read_only: false, source }
    });
    mounts.collect()
}

/// Returns the container that decides what the main container of `service` has at `target`, if the stack shows that.
async fn provider(session: &Session, stack: &Stack, service: usize, target: &str) -> Result<Option<Place>> {
    let spec = &stack.services[service];
    let declares = |container: &ContainerSpec| container.mounts.iter().any(|it| it.target == target);
    let main = Place { service, member: None };
    if declares(&spec.container) {
        return Ok(Some(main));
    }

    for source in volume_sources(&spec.container).rev() {
        let Some((place, container)) = find_source(stack, service, source) else { return Ok(None) };
        if declares(container) || image_volumes(session, &container.image).await?.iter().any(|it| it == target) {
            return Ok(Some(place));
        }
        if volume_sources(container).next().is_some() {
            return Ok(None);
        }
    }
    Ok(Some(main))
}

fn volume_sources(container: &ContainerSpec) -> impl DoubleEndedIterator<Item = &str> {
    container.mounts.iter().filter_map(|mount| match &mount.source {
        MountSource::VolumesOf { container } => Some(container.as_str()),
        _ => None,
    })
}

/// Resolves an entry of the `volumes_from` of `service`.
fn find_source<'a>(stack: &'a Stack, service: usize, source: &str) -> Option<(Place, &'a ContainerSpec)> {
    let name = source.strip_prefix("service:")?;
    if let Some(member) = stack.services[service].group.member(name) {
        return Some((Place { service, member: Some(member.name.clone()) }, &member.container));
    }

    let service = stack.services.iter().position(|it| it.key() == name)?;
    Some((Place { service, member: None }, &stack.services[service].container))
}

/// Returns whether `provider` stands in for the container that has lent a volume to the `deployed` service: it is that
/// service, a new init step, or a former one. As in Docker Compose, any other service brings its own volume.
fn takes_over(stack: &Stack, service: usize, deployed: &ServiceSpec, provider: &Place) -> bool {
    match &provider.member {
        Some(name) => deployed.group.member(name).is_none(),
        None => provider.service == service || deployed.group.member(stack.services[provider.service].key()).is_some(),
    }
}

/// Returns the cleaned paths that a local image declares as volumes, or none if the node does not have it.
async fn image_volumes(session: &Session, image: &str) -> Result<Vec<String>> {
    let found = find_image(session.connection(), image).await?.unwrap_or_default();
    let document: serde_json::Value = serde_json::from_str(&found.config_json).unwrap_or_default();
    let volumes = document["config"]["Volumes"].as_object().into_iter().flatten();
    Ok(volumes.map(|(path, _)| model::clean_container_path(path)).collect())
}

fn is_anonymous(mount: &Mount) -> bool {
    matches!(mount.source, MountSource::Volume { name: None, .. })
}
