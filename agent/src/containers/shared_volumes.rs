//! Orders the containers of a Compose project that share a volume.
//!
//! Compose creates all containers, in dependency order, before it starts the first. That order decides which image
//! populates a volume, and ensures that no container is populated over what another has done. The agent prepares and
//! starts tasks concurrently, so a task waits for those that share one of its volumes.

use std::collections::BTreeSet;
use std::time::Duration;

use model::compose_label::{DEPENDS_ON, SERVICE};
use model::{Assignments, ContainerId, ContainerSpec, MountSource, Task, TaskState};

use super::{ContainerManagerInner, State};
use crate::record::ContainerRecord;

/// The longest wait for other containers, whose image or file server may be slow.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The containers to wait for, among those that share a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sharers {
    /// Those that `volumes_from` names. Their volumes are unknown until they have been prepared.
    Sources,
    /// Those of the services that the container depends on, directly or indirectly.
    Dependencies,
    All,
}

impl ContainerManagerInner {
    /// Waits until the `sharers` of a task's volumes have been prepared, or until a timeout.
    pub(super) async fn await_volume_sharers(&self, id: ContainerId, sharers: Sharers) {
        let mut changes = self.changes.subscribe();
        let Some(record) = self.record(id) else { return };
        let assignments = self.executor.contents().borrow().clone();
        let tasks = sharing_tasks(&assignments, &record, sharers);
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        while tasks.iter().any(|task| is_unprepared(&self.state.lock(), task)) {
            if !matches!(tokio::time::timeout_at(deadline, changes.changed()).await, Ok(Ok(()))) {
                return;
            }
        }
    }
}

fn is_unprepared(state: &State, task: &Task) -> bool {
    let container = state.by_task(task.id).and_then(|id| state.entries.get(&id));
    let status = container.map(|entry| &entry.record.status).or_else(|| state.reports.get(&task.id));
    status.unwrap_or(&task.status).state < TaskState::Ready
}

fn sharing_tasks<'a>(assignments: &'a Assignments, record: &ContainerRecord, sharers: Sharers) -> Vec<&'a Task> {
    let volumes: BTreeSet<&str> = named_volumes(&record.spec).collect();
    let sources: Vec<&str> = volume_sources(&record.spec).collect();
    let shares_nothing = if sharers == Sharers::Sources { sources.is_empty() } else { volumes.is_empty() };
    let Some((own, project)) = record.task.zip(record.project_or_stack()).filter(|_| !shares_nothing) else {
        return Vec::new();
    };
    let mut tasks: Vec<&Task> = assignments.tasks.values().map(AsRef::as_ref).collect();
    tasks.retain(|task| task.id != own.task && task.spec.container.project_or_stack() == Some(project));

    if sharers == Sharers::Dependencies {
        let mut services: BTreeSet<String> = BTreeSet::new();
        let mut pending: Vec<&str> = dependencies(&record.spec).collect();
        while let Some(service) = pending.pop() {
            if services.insert(service.to_owned()) {
                let specs = tasks.iter().map(|task| &task.spec.container);
                pending.extend(specs.filter(|spec| label(spec, SERVICE) == service).flat_map(dependencies));
            }
        }
        tasks.retain(|task| services.contains(label(&task.spec.container, SERVICE)));
    }

    tasks.retain(|task| (TaskState::Ready..=TaskState::Running).contains(&task.desired));
    tasks.retain(|task| match sharers {
        Sharers::Sources => sources.iter().any(|source| match source.strip_prefix("service:") {
            Some(service) => service == label(&task.spec.container, SERVICE),
            None => *source == task.name.as_str(),
        }),
        Sharers::Dependencies | Sharers::All => {
            task.spec.containers().flat_map(named_volumes).any(|name| volumes.contains(name))
        }
    });
    tasks
}

fn label<'a>(spec: &'a ContainerSpec, name: &str) -> &'a str {
    spec.labels.get(name).map_or("", String::as_str)
}

/// Returns the services in the label `SERVICE:CONDITION:RESTART,...`.
pub(super) fn dependencies(spec: &ContainerSpec) -> impl Iterator<Item = &str> {
    dependency_conditions(spec).map(|(service, _)| service)
}

/// Returns each of the [`dependencies`], and whether it must be healthy.
pub(super) fn dependency_conditions(spec: &ContainerSpec) -> impl Iterator<Item = (&str, bool)> {
    let entries = label(spec, DEPENDS_ON).split(',').filter_map(|entry| entry.split_once(':'));
    entries.map(|(service, rest)| (service, rest.starts_with("service_healthy")))
}

fn volume_sources(spec: &ContainerSpec) -> impl Iterator<Item = &str> {
    spec.mounts.iter().filter_map(|mount| match &mount.source {
        MountSource::VolumesOf { container } => Some(container.as_str()),
        _ => None,
    })
}

fn named_volumes(spec: &ContainerSpec) -> impl Iterator<Item = &str> {
    spec.mounts.iter().filter_map(|mount| match &mount.source {
        MountSource::Volume { name, .. } => name.as_deref(),
        _ => None,
    })
}
