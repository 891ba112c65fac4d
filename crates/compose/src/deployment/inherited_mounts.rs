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
use crate::foreign::{ForeignReplicas, is_generated};
use crate::session::Session;

const RENEW: &str = "use `up --renew-anon-volumes` to get a new volume";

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

        let own = Vec::from_iter(replicas.iter().filter(|it| is_replica(it, &key)));
        follow_volumes_from(session, stack, service, deployed, &own).await?;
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

        let kept = format!("{source} at {} from its previous container", old.target);
        session.reporter().warn(&format!("service {name} keeps {kept}; {RENEW}"));
    }
    Ok(())
}

fn is_replica(container: &Container, key: &str) -> bool {
    containers::service(container) == key && container.task.is_some() && !containers::is_step(container)
}

/// Keeps the volumes of the `replicas` at the paths that a change to `volumes_from`, or to its sources, affects.
async fn follow_volumes_from(
    session: &Session,
    stack: &mut Stack,
    service: usize,
    deployed: &ServiceSpec,
    replicas: &[&Container],
) -> Result<()> {
    let uses_sources = |spec: &ServiceSpec| volume_sources(&spec.container).next().is_some();
    let is_affected = uses_sources(deployed) || uses_sources(&stack.services[service]);
    let Some(first) = replicas.first().filter(|_| is_affected) else { return Ok(()) };

    for point in first.mounts.iter().filter(|point| point.kind == "volume") {
        let Some(provider) = provider(session, stack, service, &point.target).await? else { continue };
        let mount = |name| {
            let source = MountSource::Volume { name, no_copy: false, subpath: None, spec: VolumeSpec::default() };
            Mount { target: point.target.clone(), read_only: false, source }
        };

        if is_borrowed(first, deployed, &point.target) {
            if !takes_over(stack, service, deployed, &provider) {
                continue;
            }
            if replicas.iter().all(|it| it.mounts.contains(point)) {
                keep(session, stack, &provider, &[mount(Some(point.name.clone()))]).await?;
            } else {
                warn_left_behind(session, deployed, &point.target);
            }
        } else if provider.service != service || provider.member.is_some() {
            let container = &mut stack.services[service].container;
            if image_volumes(session, &container.image).await?.contains(&point.target) {
                // A declared volume wins over `volumes_from`, and the node passes it on.
                container.mounts.push(mount(None));
                let kept = format!("its volume at {}, in place of that of volumes_from", point.target);
                session.reporter().warn(&format!("service {} keeps {kept}; {RENEW}", deployed.key()));
            } else if is_generated(&point.name) {
                warn_left_behind(session, deployed, &point.target);
            }
        }
    }
    Ok(())
}

/// Returns whether a `replica` of `deployed` has its mount at `target` from `volumes_from`. The node adds such mounts
/// to the container's spec, but not the volumes of the image.
fn is_borrowed(replica: &Container, deployed: &ServiceSpec, target: &str) -> bool {
    replica.spec.iter().flat_map(|spec| &spec.mounts).any(|it| it.target == target)
        && deployed.container.mounts.iter().all(|it| model::clean_container_path(&it.target) != target)
}

fn warn_left_behind(session: &Session, deployed: &ServiceSpec, target: &str) {
    session.reporter().warn(&format!(
        "service {} gets another volume at {target}. Its previous one keeps its data until `orca volume prune`",
        deployed.key()
    ));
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
