//! Finds the service whose place a new one takes, as after a rename. The two must never run together.

use std::collections::BTreeSet;

use crate::model::{ContainerSpec, MountSource, NetworkMode, Service, ServiceSpec, Task, has_shared_label};

use super::State;

impl State {
    /// Returns whether the newest revision of `new` has yet to start, and claims something that `old` is giving up.
    pub fn is_successor(&self, new: &Service, old: &Service) -> bool {
        let is_same_stack = old.spec.owning_stack() == new.spec.owning_stack();
        let is_leaving = old.removing || old.retiring && is_same_stack;
        if !is_leaving || !may_be_successor(new) || self.is_one_off(new) {
            return false;
        }

        // Ignore what the two services have already been sharing.
        let known = new.serving().map(|serving| claims(&serving.spec)).unwrap_or_default();
        let held = &claims(&old.spec) | &claims(old.serving_spec());
        let mut wanted = &claims(&new.spec) - &known;
        if let Some(member) = new.spec.group.member(old.spec.key()).filter(|_| is_same_stack) {
            wanted.extend(storage_of(&new.spec, &member.container).map(|(source, _)| Claim::Storage(source)));
        }
        held.intersection(&wanted).any(|claim| is_same_stack || matches!(claim, Claim::Storage(_)))
    }

    /// Returns the running services that resemble `spec` and have one of its writable mounts, each with that volume or
    /// host path. Returns none if `spec` belongs to no stack or project.
    pub fn twins_of<'a>(&'a self, spec: &'a ServiceSpec) -> impl Iterator<Item = (&'a Service, &'a str)> {
        let writes = !spec.mode.is_job() && spec.max_slots() != Some(0) && storage(spec).next().is_some();
        let others = spec.stack.iter().filter(move |_| writes).flat_map(|_| self.services.values());

        let runs = |task: &Task| task.is_live() && !task.intent.stopped && !task.status.state.is_terminal();
        others
            .filter(|other| !other.removing && !other.retiring && other.spec.name != spec.name)
            .filter_map(|other| Some((other, twin_storage(spec, &other.spec)?)))
            .filter(move |(other, _)| self.tasks_of(other.id).any(runs))
    }
}

/// Returns a volume or host path that similar containers of the two services mount at the same target.
fn twin_storage<'a>(spec: &'a ServiceSpec, other: &'a ServiceSpec) -> Option<&'a str> {
    spec.containers().find_map(|own| {
        let twins = other.containers().filter(|twin| are_alike(twin, own));
        let held = BTreeSet::from_iter(twins.flat_map(|twin| storage_of(other, twin)));
        storage_of(spec, own).find(|it| held.contains(it) && !it.0.contains("{{")).map(|(source, _)| source)
    })
}

/// Returns whether two containers probably run the same software: their images have the same repository, or they are
/// configured in the same way, as after a change from `postgres` to `postgis`.
fn are_alike<'a>(one: &'a ContainerSpec, other: &'a ContainerSpec) -> bool {
    let repository = |spec: &'a ContainerSpec| spec.image.rsplit('/').next()?.split([':', '@']).next();
    let is_configured = !has_same_process(one, &ContainerSpec::default());
    repository(one) == repository(other) || is_configured && has_same_process(one, other)
}

/// Returns whether two containers have the same entrypoint, command and environment.
pub(super) fn has_same_process(one: &ContainerSpec, other: &ContainerSpec) -> bool {
    one.entrypoint == other.entrypoint && one.command == other.command && one.env == other.env
}

/// Returns whether the service could be waiting for a predecessor.
pub fn may_be_successor(service: &Service) -> bool {
    service.spec.is_swarm() && !service.has_started() && !service.removing && !service.retiring
}

/// Something that a service must not have together with its successor.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Claim<'a> {
    /// A writable volume or host path.
    Storage(&'a str),
    Singleton,
    HostNetwork,
}

/// Returns the source and target of each writable volume or host path that is not marked as shared.
fn storage(spec: &ServiceSpec) -> impl Iterator<Item = (&str, &str)> {
    spec.containers().flat_map(move |container| storage_of(spec, container))
}

/// Like [`storage`], for one container of `spec`.
fn storage_of<'a>(spec: &'a ServiceSpec, container: &'a ContainerSpec) -> impl Iterator<Item = (&'a str, &'a str)> {
    container.mounts.iter().filter(|_| !has_shared_label(&spec.labels)).filter_map(|mount| {
        let source = match &mount.source {
            MountSource::Bind { path, .. } if !mount.read_only => Some(path.as_str()),
            MountSource::Volume { spec, .. } if has_shared_label(&spec.labels) => None,
            _ => mount.writable_volume(),
        };
        Some((source?, mount.target.as_str()))
    })
}

fn claims(spec: &ServiceSpec) -> BTreeSet<Claim<'_>> {
    let mut claims = BTreeSet::from_iter(storage(spec).map(|(source, _)| Claim::Storage(source)));
    claims.extend(spec.singleton.then_some(Claim::Singleton));
    claims.extend((spec.network == NetworkMode::Host).then_some(Claim::HostNetwork));
    claims
}
