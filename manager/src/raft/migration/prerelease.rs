//! States of commit 5c5146d9, which also calls its format 1. Feature level 2 identifies them.
//!
//! Commit c694da8f2 keeps that level when it restores such a state, and then maintains the newer fields itself.

use std::collections::BTreeMap;

use api::feature_level::{self, STATE};
use api::prerelease::{upgrade_containers, without_fields};
use api::types::{AuditEvent, Release, Service, ServiceSpec, Task, UpdateState, service_mode};
use api::{log as wire, types};
use model::{STACK_LABEL, TaskState, compose_label};
use prost::Message;

use super::old_fields::{self, OldRelease, OldService, OldState};
use crate::state::codec::CodecError;

/// The feature level of that build. No later build reaches it with a log of format 1.
const LEVEL: u32 = 2;
/// The feature level of commit c694da8f2.
const UPGRADED_LEVEL: u32 = 1;
/// The default that commit c694da8f2 gives a service, in nanoseconds.
const PROGRESS_DEADLINE_NANOS: u64 = 600_000_000_000;

/// The paths from a state to its container specs: in services, their previous revisions, tasks, and releases.
const CONTAINER_PATHS: [&[u32]; 4] = [&[5, 3, 5], &[5, 40, 1, 5], &[6, 6, 1], &[131, 6, 5]];
/// The fields that no longer exist: `proxy_error`, which nodes now report in another field, and `import_approvals`,
/// which only the removed `swarm join --import` used.
const REMOVED_FIELDS: [(&[u32], u32); 2] = [(&[4, 3], 75), (&[], 146)];

/// The cluster of a [`wire::State`]. Decoding it skips all other objects.
#[derive(Message)]
struct Header {
    #[prost(message, optional, tag = "3")]
    cluster: Option<types::Cluster>,
}

/// The nodes of a [`wire::State`].
#[derive(Message)]
struct Nodes {
    #[prost(message, repeated, tag = "4")]
    nodes: Vec<types::Node>,
}

/// Returns whether that build was the last to write the log that has given this state. Later builds report a boot ID.
pub fn is_writer_of(state: &[u8]) -> Result<bool, CodecError> {
    Ok(has_its_level(state)? && !has_boot_id(&Nodes::decode(state)?.nodes))
}

/// Returns whether the state comes from that build, directly or through a restore.
pub fn has_its_level(state: &[u8]) -> Result<bool, CodecError> {
    Ok(Header::decode(state)?.cluster.is_some_and(|cluster| cluster.level == LEVEL))
}

fn has_boot_id(nodes: &[types::Node]) -> bool {
    nodes.iter().flat_map(|node| &node.description).any(|description| description.boot_id != 0)
}

/// Rewrites an encoded state of that build as commit c694da8f2 would have stored it, [split](old_fields::split).
///
/// The update order stays `stop-first`, because that build did not record whether a user had chosen it.
pub fn upgrade(state: &[u8]) -> Result<(Vec<u8>, OldState), CodecError> {
    let (mut state, mut old) = decode(state)?;
    state.cluster.iter_mut().for_each(|cluster| cluster.level = UPGRADED_LEVEL);
    set_progress_deadlines(&mut state, &mut old);

    if !has_boot_id(&state.nodes) {
        for (service, old) in state.services.iter_mut().zip(&mut old.services) {
            derive_rollout(service, old, &state.tasks);
        }
        derive_convergence(&state.releases, &mut old.releases, &state.audit_log);
        remove_project_labels(&mut state, &mut old);
    }
    Ok((state.encode_to_vec(), old))
}

fn decode(state: &[u8]) -> Result<(wire::State, OldState), CodecError> {
    let mut bytes = state.to_vec();
    for path in CONTAINER_PATHS {
        bytes = upgrade_containers(&bytes, path)?;
    }
    for (path, number) in REMOVED_FIELDS {
        bytes = without_fields(&bytes, path, &[number])?;
    }

    let (bytes, old) = old_fields::split(&bytes)?;
    match feature_level::first_unknown_field(feature_level::LEVEL, STATE, &bytes)? {
        Some(what) => Err(CodecError::UnknownField { what }),
        None => Ok((wire::State::decode(bytes.as_slice())?, old)),
    }
}

/// Replaces the missing deadlines, with which a service would refuse every change.
fn set_progress_deadlines(state: &mut wire::State, old: &mut OldState) {
    let services = state.services.iter_mut().chain(&mut state.former_services);
    let of_services = services.flat_map(|it| it.spec.iter_mut().chain(&mut it.former)).chain(earlier_specs(old));
    let of_releases = state.releases.iter_mut().flat_map(|release| &mut release.services);

    let configs = of_services.chain(of_releases).flat_map(|spec| spec.update.iter_mut().chain(&mut spec.rollback));
    for config in configs.filter(|config| config.progress_deadline == 0) {
        config.progress_deadline = PROGRESS_DEADLINE_NANOS;
    }
}

/// Removes the labels of Compose projects from the objects of stacks, which no longer get them. The next deployment of
/// an unchanged file would otherwise replace all containers. Tasks keep describing the containers that they have.
fn remove_project_labels(state: &mut wire::State, old: &mut OldState) {
    let of_services = state.services.iter_mut().flat_map(|service| &mut service.spec).chain(earlier_specs(old));
    let of_releases = state.releases.iter_mut().flat_map(|release| &mut release.services);

    for spec in of_services.chain(of_releases).filter(|spec| spec.stack.is_some()) {
        keep_stack_labels(&mut spec.labels);
        let Some(container) = &mut spec.container else { continue };

        keep_stack_labels(&mut container.labels);
        for mount in &mut container.mounts {
            if let Some(types::mount::Source::Volume(volume)) = &mut mount.source {
                volume.spec.iter_mut().for_each(|spec| keep_stack_labels(&mut spec.labels));
            }
        }
    }

    let released = state.releases.iter_mut().flat_map(|release| &mut release.networks);
    let networks = state.networks.iter_mut().flat_map(|network| &mut network.spec).chain(released);
    networks.for_each(|spec| keep_stack_labels(&mut spec.labels));
    state.secrets.iter_mut().flat_map(|it| &mut it.spec).for_each(|spec| keep_stack_labels(&mut spec.labels));
    state.configs.iter_mut().flat_map(|it| &mut it.spec).for_each(|spec| keep_stack_labels(&mut spec.labels));
}

fn earlier_specs(old: &mut OldState) -> impl Iterator<Item = &mut ServiceSpec> {
    let revisions =
        old.services.iter_mut().flat_map(|it| it.previous.iter_mut().chain(&mut it.reserve).chain(&mut it.leftovers));
    revisions.flat_map(|revision| &mut revision.spec)
}

fn keep_stack_labels(labels: &mut BTreeMap<String, String>) {
    if labels.contains_key(STACK_LABEL) {
        let kept = [compose_label::SERVICE, compose_label::DEPENDS_ON];
        labels.retain(|key, _| !key.starts_with(compose_label::PREFIX) || kept.contains(&key.as_str()));
    }
}

/// Derives which revision of a service serves, and whether the latest one has started.
fn derive_rollout(service: &mut Service, old: &mut OldService, tasks: &[Task]) {
    service.revised_at = service.meta.as_ref().map_or(0, |meta| meta.created_at);
    let Some(spec) = service.spec.as_ref().filter(|spec| spec.update.is_some()) else { return };
    let state = service.update.as_ref().map(types::UpdateStatus::state);

    let is_of_revision = |task: &&Task| task.service == service.id && task.spec_version == service.spec_version;
    let is_finished = matches!(state, Some(UpdateState::Completed | UpdateState::RollbackCompleted));
    if is_finished || tasks.iter().filter(is_of_revision).any(has_run) {
        service.started_version = service.spec_version;
    }

    let is_unfinished = matches!(state, Some(UpdateState::Updating | UpdateState::Paused));
    let has_earlier = old.previous.as_ref().is_some_and(|previous| previous.spec_version != service.spec_version);
    old.is_candidate = is_unfinished && has_earlier && !service.removing && !ends(spec);
}

fn has_run(task: &Task) -> bool {
    let state = task.status.as_ref().and_then(|status| TaskState::from_number(status.state.try_into().ok()?));
    matches!(state, Some(TaskState::Starting | TaskState::Running | TaskState::Complete | TaskState::Failed))
}

/// Returns whether the tasks of a service run to completion, so that no earlier revision serves in their place.
fn ends(spec: &ServiceSpec) -> bool {
    use service_mode::Mode::{GlobalJob, ReplicatedJob};
    let mode = spec.mode.as_ref().and_then(|mode| mode.mode.as_ref());
    spec.schedule.is_some() || matches!(mode, Some(ReplicatedJob(_) | GlobalJob(_)))
}

/// Marks the releases to which that build would have rolled back. The managers judge the current one themselves.
fn derive_convergence(releases: &[Release], old: &mut [OldRelease], audit_log: &[AuditEvent]) {
    for ((release, next), old) in releases.iter().zip(releases.iter().skip(1)).zip(old) {
        old.converged = release.stack == next.stack && !has_failed(release, next, audit_log);
    }
}

/// Returns whether `release` was rolled back, or had an update that had not completed when `next` was deployed.
fn has_failed(release: &Release, next: &Release, audit_log: &[AuditEvent]) -> bool {
    let version_of = |release: &Release| audit_log.iter().find(|it| it.at == release.at).map_or(0, |it| it.version);
    let start = version_of(release);
    let end = version_of(next);
    let events = || audit_log.iter().filter(|event| event.version < end);
    // The log drops the managers' events first, so the outcome of an older update is unknown.
    let known_since = events().find(|event| event.actor.is_empty()).map(|oldest| oldest.version);

    let has_failed_update = |spec: &ServiceSpec| {
        let mut of_service = events().rev().filter(|event| event.kind == "service" && event.name == spec.name);
        let last = of_service.find_map(|it| Some((it.version, it.attributes.get("updatestate.new")?.as_str())));
        match last {
            None | Some((_, "completed")) => false,
            Some((version, "rollback_completed")) => release.rollback_of == 0 && version >= start,
            Some((version, _)) => known_since.is_some_and(|since| since <= version),
        }
    };
    next.rollback_of > 0 || release.services.iter().any(has_failed_update)
}
