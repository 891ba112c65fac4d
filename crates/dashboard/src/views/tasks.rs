//! The page of one task. Pure.

use std::cmp::Reverse;

use docker_types::convert::human::display_name;
use model::{ContainerPhase, GroupMember, NodeState, Task};
use serde::Serialize;

use super::rows::{TaskRow, millis};
use super::services::Address;
use crate::cluster::Snapshot;
use crate::error::{ApiError, Result};

/// The number of other tasks of the same slot that are listed.
const MAX_HISTORY: usize = 20;

/// A task and its container.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct TaskDetail {
    #[serde(flatten)]
    row: TaskRow,
    stack: Option<String>,
    /// Whether the container runs on a node that is not down.
    running: bool,
    addresses: Vec<Address>,
    #[cfg_attr(test, ts(as = "crate::test_bindings::Variants<_>"))]
    health_check: model::Health,
    oom_killed: bool,
    started_at: Option<i64>,
    finished_at: Option<i64>,
    /// The other tasks of the same replica, newest first.
    history: Vec<TaskRow>,
    members: Vec<MemberRow>,
}

/// A sidecar or an init step of a task.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct MemberRow {
    name: String,
    role: &'static str,
    state: &'static str,
    image: String,
    container: Option<String>,
    restarts: u32,
}

impl MemberRow {
    fn new(task: &Task, member: &GroupMember) -> Self {
        let status = task.status.members.get(&member.name);
        Self {
            name: member.name.clone(),
            role: member.role.as_str(),
            state: explain::group::state(task, member),
            image: display_name(&member.container.image).to_owned(),
            container: status.map(|it| it.id.to_string()),
            restarts: status.map_or(0, |it| it.restart_count),
        }
    }
}

/// Returns the only task whose ID starts with `prefix`, such as the short ID that `orca service ps` prints.
fn find_by_prefix<'a>(snapshot: &'a Snapshot, prefix: &str) -> Option<&'a Task> {
    let mut found = snapshot.tasks().filter(|task| task.id.to_string().starts_with(prefix));
    found.next().filter(|_| found.next().is_none())
}

/// Describes the task with this name, ID or start of an ID.
pub fn detail(snapshot: &Snapshot, id: &str) -> Result<TaskDetail> {
    let missing = || ApiError::not_found(format!("there is no task {id}; only the latest tasks of a replica are kept"));
    let task = snapshot.require()?.find_task(id).or_else(|| find_by_prefix(snapshot, id)).ok_or_else(missing)?;
    let container = task.status.container.as_ref();
    let has_ended = task.status.state.is_terminal();
    let is_reachable = snapshot.node_of(task).is_some_and(|node| node.state != NodeState::Down);

    // Another container may have the addresses of an ended task by now.
    let attachments = container.filter(|_| !has_ended).into_iter().flat_map(|it| &it.attachments);
    let addresses =
        attachments.flat_map(|it| it.addresses.iter().map(move |ip| Address::new(snapshot, it.network, *ip)));
    let mut others: Vec<&Task> = snapshot.tasks_in_slot(task).filter(|other| other.id != task.id).collect();
    others.sort_by_key(|other| Reverse(other.meta.created_at));

    Ok(TaskDetail {
        row: TaskRow::new(snapshot, task),
        stack: snapshot.service(task.service).and_then(|service| service.spec.owning_stack()).map(str::to_owned),
        running: is_reachable && !has_ended && container.is_some_and(|it| it.phase == ContainerPhase::Running),
        addresses: addresses.collect(),
        health_check: container.map(|it| it.health).unwrap_or_default(),
        oom_killed: container.is_some_and(|it| it.oom_killed),
        started_at: container.and_then(|it| millis(it.started_at)),
        finished_at: container.and_then(|it| millis(it.finished_at)),
        history: others.into_iter().take(MAX_HISTORY).map(|other| TaskRow::new(snapshot, other)).collect(),
        members: task.spec.group.members().map(|member| MemberRow::new(task, member)).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::test_fixture::{cluster, node, running_task};

    #[test]
    fn task_on_a_down_node_is_not_running_despite_its_last_report() {
        let mut snapshot = cluster();
        let id = running_task(1, 2).id.to_string();
        assert!(detail(&snapshot, &id).unwrap().running);
        snapshot.state.put_node(model::Node { state: NodeState::Down, ..node(2) });
        assert!(!detail(&snapshot, &id).unwrap().running);
    }
}
