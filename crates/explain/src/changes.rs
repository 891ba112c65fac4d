//! What a service would run after a restart, a rollback or scaling. Pure.
//!
//! The managers accept a restart or a rollback even if it cannot do what its name suggests, as Swarm does.

use std::collections::BTreeSet;

use docker_types::convert::human::display_name;
use model::{Mount, Node, NodeId, Release, Service, ServiceSpec};

use crate::names::list;
use crate::state::ClusterState;
use crate::text::single_line;

/// The result of a change.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Forecast {
    /// A sentence that names the image and the release that will run.
    pub outcome: String,
    /// Why that may not be what the user wants.
    pub warnings: Vec<String>,
}

/// Describes the replacement of all tasks of a swarm service. `releases` are those of its stack, oldest first.
///
/// # Errors
/// Returns the reason and the way out if a paused update would keep the serving tasks from being replaced.
pub fn restart(service: &Service, releases: &[Release]) -> Result<Forecast, String> {
    let name = &service.spec.name;
    let target = version(&service.spec, releases);

    if service.is_paused() && service.has_new_target() {
        let stable = version(service.stable_spec(), releases);
        return Err(format!(
            "the update of {name} is paused, so a restart would only try {target} again. To return to {stable}, roll \
             the service back with `orca service rollback {name}`. Otherwise, deploy a fix"
        ));
    }
    if service.is_paused() && !service.has_started() {
        return Err(format!(
            "the update of {name} was paused before its tasks could start, so a restart would start none. See the \
             cause with `orca why {name}`, and deploy a fix"
        ));
    }

    Ok(Forecast { outcome: format!("Service {name} will run {target}."), warnings: Vec::new() })
}

/// Describes the return of a service to its previous spec. `releases` are those of its stack, oldest first.
///
/// # Errors
/// Returns the reason and the way out if there is no previous spec, or if the rollback would only undo a restart.
pub fn rollback(service: &Service, releases: &[Release]) -> Result<Forecast, String> {
    let ServiceSpec { name, force_update, .. } = &service.spec;
    let previous =
        service.previous_spec().ok_or_else(|| format!("cannot roll back {name}: it has no previous spec"))?;
    let restored = version(previous, releases);

    let restarted = ServiceSpec { force_update: *force_update, ..previous.clone() };
    if !service.has_new_target() && previous.force_update != *force_update && restarted.has_same_settings(&service.spec)
    {
        let way_out = match service.spec.owning_stack() {
            Some(stack) => format!("roll back to a release of the stack: `orca stack history {stack}` lists them"),
            None => "update the service with that version's image".to_owned(),
        };
        return Err(format!(
            "the last change of {name} was a restart, so a rollback would only restart {restored} again. To return to \
             an earlier version, {way_out}"
        ));
    }

    let mut warnings = Vec::from_iter(release_of(previous, releases).and_then(failure_of));
    if !service.has_new_target() && service.update.as_ref().is_some_and(|update| update.state.is_rollback()) {
        warnings.push("The last update was a rollback, so this goes forward to the version that it abandoned.".into());
    }

    let image = &service.spec.container.image;
    let outcome = if previous.container.image == *image {
        format!("Service {name} will run {restored}. The image does not change.")
    } else {
        format!("Service {name} will run {restored} in place of {}.", display_name(image))
    };
    Ok(Forecast { outcome, warnings })
}

/// Warns against a return to `release` if it has failed.
pub fn failure_of(release: &Release) -> Option<String> {
    let failure = release.failure.as_ref().filter(|_| !release.has_succeeded())?;
    Some(format!(
        "Release {} failed when it was deployed: {}.",
        release.number,
        single_line(&crate::failure::plain(failure))
    ))
}

/// Warns about each volume of `service` that has data on another node, but that new replicas on `nodes` would create.
pub fn empty_copies(state: &ClusterState, service: &Service, nodes: &BTreeSet<NodeId>) -> Vec<String> {
    let warn = |volume: &str| {
        let has_copy = |node: &&Node| node.description.volumes.contains(volume);
        let without = nodes.iter().filter_map(|id| state.node(*id)).filter(|node| !has_copy(node));
        let without = BTreeSet::from_iter(without.map(Node::name));

        (!without.is_empty() && state.nodes().any(|node| has_copy(&node))).then(|| {
            format!(
                "Each node has its own copy of volume {volume}. Replicas on {} start with an empty one, and do not see \
                 the existing data.",
                list(without)
            )
        })
    };

    let volumes = BTreeSet::from_iter(service.spec.mounts().filter_map(Mount::exclusive_volume));
    volumes.into_iter().filter_map(warn).collect()
}

/// Names the image of `spec` and its release, such as `image web:2 (release 4)`.
fn version(spec: &ServiceSpec, releases: &[Release]) -> String {
    let image = display_name(&spec.container.image);
    match release_of(spec, releases) {
        Some(release) => format!("image {image} (release {})", release.number),
        None => format!("image {image}"),
    }
}

/// Returns the newest release that has the containers, routes and ports of `spec`, and prefers one that succeeded.
fn release_of<'a>(spec: &ServiceSpec, releases: &'a [Release]) -> Option<&'a Release> {
    let is_same = |other: &ServiceSpec| {
        let restarted = ServiceSpec { force_update: spec.force_update, ..other.clone() };
        !restarted.needs_recreate(spec) && other.routes == spec.routes && other.ports == spec.ports
    };

    let found = releases.iter().filter(|release| release.service(&spec.name).is_some_and(is_same));
    found.max_by_key(|release| (release.has_succeeded(), release.number))
}
