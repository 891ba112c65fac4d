//! Starts and follows volume moves, for `orca volume move` and `orca node drain`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use api::client::retry::{RETRY_TIMEOUT, RetryWindow};
use api::control::{ListServicesRequest, ListTasksRequest, MoveVolumeRequest};
use explain::volumes::ClusterVolumes;
use model::{ClusterVolume, Health, MovePhase, NodeId, NodeState, ServiceId, Task, TaskState, VolumeMove};
use tonic::{Code, Status};

use crate::client::Client;
use crate::error::{Error, Result};
use crate::output::{options, progress};

/// The interval at which a waiting command reads the state of the cluster.
pub const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the command waits for the tasks to run after their volume has moved.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// Replicas, by service and slot number.
pub type Slots = BTreeSet<(ServiceId, u32)>;

/// Repeats an idempotent request during leader elections and daemon restarts, and after a conflicting change.
pub async fn persistently<T>(mut request: impl AsyncFnMut() -> Result<T, Status>) -> Result<T> {
    let mut window = RetryWindow::new(RETRY_TIMEOUT, |_| ());
    loop {
        let status = match request().await {
            Ok(response) => return Ok(response),
            Err(status) if status.code() == Code::Aborted => Status::unavailable(status.message()),
            Err(status) => status,
        };
        window.wait_to_retry(status).await?;
    }
}

/// Returns the selected tasks, and the reasons why some of them wait, by task ID.
pub async fn list_tasks(
    client: &mut Client,
    request: &ListTasksRequest,
) -> Result<(Vec<Task>, BTreeMap<String, String>)> {
    let list = persistently(async || client.control.tasks(request.clone()).await).await?;
    Ok((list.tasks, list.waiting))
}

/// Starts moving a copy, or returns its move in progress. Without `target`, the managers choose a node.
pub async fn start(client: &mut Client, copy: &ClusterVolume, target: Option<NodeId>) -> Result<VolumeMove> {
    let name = copy.name.clone();
    let source = copy.node.to_string();
    let target = target.map(|id| id.to_string());
    let request = MoveVolumeRequest { name, source, target };
    Ok(persistently(async || client::volume_moves::start(client, request.clone()).await).await?.try_into()?)
}

/// Shows the progress of a move until it ends, and returns the volumes of its two nodes.
pub async fn follow(client: &mut Client, started: &VolumeMove) -> Result<ClusterVolumes> {
    let names = started.names();
    let mut shown = String::new();
    let lost =
        |error| Error::Incomplete(format!("{error}\nThe move of {names} continues: see `orca volume ls --cluster`"));
    let nodes = [started.source, started.target];
    let cluster = loop {
        let cluster = persistently(async || ClusterVolumes::fetch_on(client, &nodes).await).await.map_err(lost)?;
        let current = cluster.moves.iter().find(|it| it.id == started.id);
        let current = current.ok_or_else(|| Error::NotFound { kind: "volume move", name: names.clone() })?;
        let is_source_lost = cluster
            .nodes
            .get(&current.source)
            .is_none_or(|node| node.state == NodeState::Down || node.has_failed_disk());
        match current.phase {
            MovePhase::Failed => {
                let target = cluster.node_name(current.target);
                return Err(Error::NotConverged(format!(
                    "cannot move volume {names} to {target}: {}. {}",
                    current.error,
                    cluster.locate_files(current)
                )));
            }
            MovePhase::Complete => break cluster,
            // The source deals with its copy when it returns, or when its disk works again.
            MovePhase::Cleaning if is_source_lost || current.promotion.is_some() => break cluster,
            _ => {}
        }

        let line = cluster.describe_move(current);
        if line != shown {
            progress::report("Volume", &names, &line, false);
            shown = line;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };

    progress::done("Volume", &names, &format!("Moved to {}", cluster.node_name(started.target)));
    if let Some(warning) = cluster.moves.iter().find(|it| it.id == started.id).and_then(|it| it.warning()) {
        options::warn(&warning);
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
pub async fn failing_slots(client: &mut Client, node: NodeId) -> Result<Slots> {
    let request = ListTasksRequest { nodes: vec![node.to_string()], whole_slots: true, ..Default::default() };
    let (tasks, _) = list_tasks(client, &request).await?;

    let (failing, working): (Vec<Task>, Vec<Task>) = tasks.into_iter().filter(Task::is_live).partition(is_failing);
    let slots = |tasks: &[Task]| Slots::from_iter(tasks.iter().map(|task| (task.service, task.slot)));
    Ok(&slots(&failing) - &slots(&working))
}

/// Waits until the tasks of a finished move have [arrived](has_arrived) on the target.
pub async fn wait_for_tasks(
    client: &mut Client,
    cluster: &ClusterVolumes,
    moved: &VolumeMove,
    failing: &Slots,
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
            progress::report("Task", &task.name, &line, false);
            shown = line;
        }

        if start.elapsed() > START_TIMEOUT {
            return Err(Error::NotConverged(format!(
                "volume {} has moved, but task {} is not running yet{reason}: see `orca why {}`",
                moved.names(),
                task.name,
                task.id
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
