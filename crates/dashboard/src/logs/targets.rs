//! Finds the containers whose logs belong to a source.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::node::LogsRequest;
use client::log_mux::{LogScope, RemovedLogs};
use docker_types::convert::summary;
use model::{ContainerPhase, ContainerStatus, GroupMember, Node, NodeState, Task};
use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::cluster::Snapshot;
use crate::error::{ApiError, Result};
use crate::views::containers;

/// The maximum number of containers in one view.
const MAX_CONTAINERS: usize = 200;

/// The object whose logs are shown.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "LogSource", optional_fields))]
#[serde(tag = "kind", rename_all = "camelCase")]
pub enum Source {
    /// A stack or a project.
    Stack {
        id: String,
    },
    Service {
        id: String,
    },
    Task {
        id: String,
    },
    Container {
        id: String,
        node: Option<String>,
    },
}

/// Describes a container to the user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Label {
    /// Identifies the container. It includes the node, because a worker can report any container ID.
    pub key: String,
    pub name: String,
    /// The name of the node.
    pub node: String,
    pub running: bool,
    /// Whether this stands for all removed tasks on the node.
    pub removed: bool,
}

/// A container to read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Target {
    pub label: Label,
    pub node: String,
    pub container: String,
    /// The start of the latest run, in Unix nanoseconds.
    pub started_at: i64,
    pub is_node_down: bool,
}

impl Source {
    /// Returns the time between two calls of [`resolve`](Self::resolve). Only a container needs a request.
    pub fn interval(&self) -> Duration {
        if matches!(self, Self::Container { .. }) { containers::INTERVAL } else { Duration::from_millis(500) }
    }

    /// Returns the current containers, including those of ended tasks.
    pub async fn resolve(&self, app: &App, snapshot: &Snapshot) -> Result<Vec<Target>> {
        let missing = |kind: &str, id: &str| ApiError::not_found(format!("no such {kind}: {id}"));
        let tasks: Vec<&Task> = match self {
            Self::Container { id, node } => {
                return Ok(vec![of_container(app, node.as_deref().unwrap_or_default(), id).await?]);
            }
            Self::Task { id } => vec![snapshot.require()?.find_task(id).ok_or_else(|| missing("task", id))?],
            Self::Service { id } => {
                let service = snapshot.require()?.find_service(id).ok_or_else(|| missing("service", id))?;
                snapshot.tasks_of(service.id).collect()
            }
            Self::Stack { id } => {
                snapshot.require()?.services_of_stack(id).next().ok_or_else(|| missing("stack", id))?;
                snapshot.services_of_stack(id).flat_map(|service| snapshot.tasks_of(service.id)).collect()
            }
        };

        let started = tasks.into_iter().flat_map(|task| client::groups::started(task).map(move |it| (task, it)));
        Ok(started.filter_map(|(task, (member, status))| of_task(snapshot, task, member, status)).collect())
    }

    /// Returns, by key, the request for each node that may keep logs of tasks that are no longer in `snapshot`.
    pub fn removed(&self, snapshot: &Snapshot, lines: &LogsRequest) -> BTreeMap<String, LogsRequest> {
        let (services, selected) = match self {
            Self::Container { .. } | Self::Task { .. } => return BTreeMap::new(),
            Self::Service { id } => {
                let service = snapshot.find_service(id);
                (Vec::from_iter(service), RemovedLogs::of_services(service))
            }
            Self::Stack { id } => {
                let services = Vec::from_iter(snapshot.services_of_stack(id));
                (services.clone(), RemovedLogs::of_stack(id, services))
            }
        };

        let listed = services.iter().flat_map(|service| snapshot.tasks_of(service.id));
        let selected = selected.narrow(&LogScope::All, listed);
        let nodes = snapshot.nodes().filter(|node| !selected.is_of_project() || Some(node.id) == snapshot.local_node);
        nodes.map(|node| (of_removed(node).label.key, selected.request(node.id, lines))).collect()
    }
}

/// Returns the target that stands for the removed tasks on a node.
pub fn of_removed(host: &Node) -> Target {
    let node = host.id.to_string();
    let key = key(&node, "removed");
    let label = Label { key, name: "removed tasks".into(), node: host.name(), running: false, removed: true };
    Target { label, node, is_node_down: host.state == NodeState::Down, ..Target::default() }
}

fn key(node: &str, container: &str) -> String {
    format!("{container:.12}-{node:.8}")
}

fn of_task(snapshot: &Snapshot, task: &Task, member: Option<&GroupMember>, status: &ContainerStatus) -> Option<Target> {
    let service = snapshot.service(task.service)?;
    let host = snapshot.node_of(task)?;
    let node = host.id.to_string();
    let container = status.id.to_string();
    let name = explain::short_name(service, task).replace(&node, &host.name());
    let name = member.map(|member| member.container_name(&name)).unwrap_or(name);
    let is_up = matches!(status.phase, ContainerPhase::Running | ContainerPhase::Paused | ContainerPhase::Restarting);
    let running = is_up && !task.status.state.is_terminal();
    let label = Label { key: key(&node, &container), name, node: host.name(), running, removed: false };

    Some(Target {
        label,
        node,
        container,
        started_at: status.started_at.0,
        is_node_down: host.state == NodeState::Down,
    })
}

async fn of_container(app: &App, node: &str, id: &str) -> Result<Target> {
    let (node, container) = containers::inspect(app, node, id).await?;
    let key = key(&node.id, &container.id);
    let name = format!("{:.255}", container.name);
    let label = Label { key, name, node: node.name, running: summary::is_up(&container), removed: false };
    let started_at = container.status.map_or(0, |status| status.started_at);
    Ok(Target { label, node: node.id, container: container.id, started_at, is_node_down: false })
}

/// Keeps the running and then the newest containers, and records the keys of the others in `omitted`. An omitted
/// container stays omitted, because its lines would otherwise be sent twice.
pub fn limit(targets: &mut Vec<Target>, omitted: &mut BTreeSet<String>) {
    targets.sort_by_key(|target| Reverse((target.label.running, target.started_at)));
    // A task can reuse the container of its predecessor.
    let mut keys = BTreeSet::new();
    targets.retain(|target| keys.insert(target.label.key.clone()) && !omitted.contains(&target.label.key));
    omitted.retain(|key| keys.contains(key));
    let kept = targets.len().min(MAX_CONTAINERS);
    omitted.extend(targets.drain(kept..).map(|target| target.label.key));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_omits_the_oldest_ended_container_for_good() {
        let target = |number: usize| Target {
            label: Label { key: number.to_string(), running: number == 0, ..Label::default() },
            started_at: number.try_into().unwrap(),
            ..Target::default()
        };

        let mut omitted = BTreeSet::new();
        limit(&mut (0..=MAX_CONTAINERS).map(target).collect(), &mut omitted);
        assert_eq!(omitted, BTreeSet::from(["1".to_owned()]));
        let mut targets = vec![target(1), target(2), target(2)];
        limit(&mut targets, &mut omitted);
        assert_eq!(targets, [target(2)]);

        limit(&mut targets, &mut omitted);
        assert!(omitted.is_empty());
    }
}
