//! Follows a volume move until its tasks run again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use api::client::Connection;
use api::control::{ListServicesRequest, ListTasksRequest, MoveVolumeRequest};
use docker_types::select::LookupError;
use model::{ClusterVolume, Health, MovePhase, NodeId, NodeState, ServiceId, Task, TaskState, VolumeMove};

use crate::Reporter;
use crate::cluster_volumes::ClusterVolumes;
use crate::error::{Error, Result};
use crate::retry::{POLL_INTERVAL, persistently};

/// How long the command waits for the tasks to run after their volume has moved.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// Replicas, by service and slot number.
pub type Slots = BTreeSet<(ServiceId, u32)>;

/// Returns the selected tasks, and the reasons why some of them wait, by task ID.
pub async fn list_tasks(
    client: &mut Connection,
    request: &ListTasksRequest,
) -> Result<(Vec<Task>, BTreeMap<String, String>)> {
    let list = persistently(async || client.control.tasks(request.clone()).await).await?;
    Ok((list.tasks, list.waiting))
}

/// Starts moving a copy, or returns its move in progress. Without `target`, the managers choose a node.
pub async fn start_copy(client: &mut Connection, copy: &ClusterVolume, target: Option<NodeId>) -> Result<VolumeMove> {
    let name = copy.name.clone();
    let source = copy.node.to_string();
    let target = target.map(|id| id.to_string());
    let request = MoveVolumeRequest { name, source, target };
    Ok(persistently(async || super::start(client, request.clone()).await).await?.try_into()?)
}

/// Shows the progress of a move until it ends, and returns the volumes of its two nodes.
pub async fn follow(client: &mut Connection, started: &VolumeMove, reporter: &impl Reporter) -> Result<ClusterVolumes> {
    let names = started.names();
    let mut shown = String::new();
    let lost = |error| Error::MoveDetached { volumes: names.clone(), error: Box::new(error) };
    let nodes = [started.source, started.target];
    let cluster = loop {
        let cluster = persistently(async || ClusterVolumes::fetch_on(client, &nodes).await).await.map_err(lost)?;
        let current = cluster.moves.iter().find(|it| it.id == started.id);
        let current = current.ok_or_else(|| LookupError::NotFound { kind: "volume move", name: names.clone() })?;
        let is_source_lost = cluster
            .nodes
            .get(&current.source)
            .is_none_or(|node| node.state == NodeState::Down || node.has_failed_disk());
        match current.phase {
            MovePhase::Failed => {
                return Err(Error::MoveFailed {
                    volumes: names,
                    target: cluster.node_name(current.target),
                    reason: current.error.clone(),
                    location: cluster.locate_files(current),
                });
            }
            MovePhase::Complete => break cluster,
            // The source deals with its copy when it returns, or when its disk works again.
            MovePhase::Cleaning if is_source_lost || current.promotion.is_some() => break cluster,
            _ => {}
        }

        let line = cluster.describe_move(current);
        if line != shown {
            reporter.working("Volume", &names, &line);
            shown = line;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };

    reporter.done("Volume", &names, &format!("Moved to {}", cluster.node_name(started.target)));
    if let Some(warning) = cluster.moves.iter().find(|it| it.id == started.id).and_then(|it| it.warning()) {
        reporter.warn(&warning);
    }
    Ok(cluster)
}

/// Returns whether a task has reached the state that its service wants.
fn is_settled(task: &Task) -> bool {
    task.status.is_serving() || task.status.state == TaskState::Complete || task.intent.stopped
}

/// Returns whether a task has settled. In a slot that was `failing` before, having a node is enough.
pub fn has_arrived(task: &Task, failing: &Slots) -> bool {
    is_settled(task) || task.node.is_some() && failing.contains(&(task.service, task.slot))
}

fn is_failing(task: &Task) -> bool {
    let container = task.status.container.as_ref();
    let has_failed = task.failed_attempts > 0
        || task.status.state.is_terminal()
        || container.is_some_and(|it| it.restart_count > 0 || matches!(it.health, Health::Unhealthy | Health::Unready));
    let is_held = task.desired == TaskState::Ready;
    is_held || has_failed && !is_settled(task) || task.status.is_crash_looping(crate::clock::now())
}

/// Returns the slots on `node` whose tasks all fail or may not start. Moving them is not expected to repair them.
pub async fn failing_slots(client: &mut Connection, node: NodeId) -> Result<Slots> {
    let request = ListTasksRequest { nodes: vec![node.to_string()], whole_slots: true, ..Default::default() };
    let (tasks, _) = list_tasks(client, &request).await?;

    let (failing, working): (Vec<Task>, Vec<Task>) = tasks.into_iter().filter(Task::is_live).partition(is_failing);
    let slots = |tasks: &[Task]| Slots::from_iter(tasks.iter().map(|task| (task.service, task.slot)));
    Ok(&slots(&failing) - &slots(&working))
}

/// Waits until the tasks of a finished move have [arrived](has_arrived) on the target.
pub async fn wait_for_tasks(
    client: &mut Connection,
    cluster: &ClusterVolumes,
    moved: &VolumeMove,
    failing: &Slots,
    reporter: &impl Reporter,
) -> Result<()> {
    let copies =
        cluster.copies.iter().filter(|copy| copy.node == moved.target && moved.volumes.contains_key(&copy.name));
    let names = copies.clone().flat_map(|copy| &copy.users).map(|user| user.service.clone()).collect();
    let request = ListServicesRequest { names, ..Default::default() };
    let services = persistently(async || client.control.services(request.clone()).await).await?;
    let services = services.iter().map(|service| service.id.to_string()).collect();
    let request = ListTasksRequest { services, ..Default::default() };

    // A task has no claims until it is assigned, but its name starts with its slot.
    let slots: Vec<String> = copies.flat_map(|copy| &copy.users).map(|user| format!("{user}.")).collect();
    let is_user = |task: &&Task| match task.node {
        Some(node) => node == moved.target && task.volumes.keys().any(|name| moved.volumes.contains_key(name)),
        None => slots.iter().any(|slot| task.name.starts_with(slot)),
    };
    let start = Instant::now();
    let mut shown = String::new();
    loop {
        let (tasks, waiting) = list_tasks(client, &request).await?;
        let users = || tasks.iter().filter(is_user).filter(|task| task.is_live());
        // The slot of a paused update also has a failed task.
        let is_served = |task: &Task| {
            users().any(|it| (it.service, it.slot) == (task.service, task.slot) && has_arrived(it, failing))
        };
        let Some(task) = users().find(|task| !is_served(task)) else { return Ok(()) };
        let reason = task.status.error.as_deref().or(waiting.get(&task.id.to_string()).map(String::as_str));
        let reason = reason.map_or_else(String::new, |reason| format!(" ({reason})"));
        let line = format!("Starting{reason}");

        if line != shown {
            reporter.working("Task", &task.name, &line);
            shown = line;
        }

        if start.elapsed() > START_TIMEOUT {
            return Err(Error::MovedTaskLate { volumes: moved.names(), task: task.name.clone(), id: task.id, reason });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
