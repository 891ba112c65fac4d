//! Drains a node, and waits until its tasks run elsewhere.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::client::Connection;
use api::control::{ListServicesRequest, ListTasksRequest};
use model::{Availability, ClusterVolume, Node, NodeId, NodeSpec, Service, ServiceId, Task};

use crate::cluster_volumes::ClusterVolumes;
use crate::error::{Error, Result};
use crate::retry::{POLL_INTERVAL, persistently};
use crate::volume_moves::{self, Slots, has_arrived, list_tasks};
use crate::{Reporter, nodes};

/// How long a task may stay without a node before the command gives up on it. Tasks that are stopping may still release
/// ports and resources.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(3);

/// The volumes that a drain moves first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Volumes {
    /// Those that have a standby copy.
    WithStandby,
    /// All that services use.
    All,
}

/// Drains a node, waits until its tasks run elsewhere, and reports what stays on it.
///
/// # Errors
/// Returns [`Error::DrainIncomplete`] after `timeout`, or if no other node can run a task.
pub async fn drain(
    client: &Connection,
    node: &Node,
    volumes: Volumes,
    timeout: Duration,
    reporter: &impl Reporter,
) -> Result<()> {
    let mut drain = Drain::new(client, node, reporter).await?;
    let result = tokio::time::timeout(timeout, drain.run(volumes)).await;
    result.map_err(|_| drain.error("did not finish draining in time", "Run the command again to continue.".into()))?
}

/// Drains a node without moving volumes. The `abandoned` services need not run elsewhere.
pub(crate) async fn vacate(
    client: &Connection,
    node: &Node,
    abandoned: &BTreeSet<ServiceId>,
    reporter: &impl Reporter,
) -> Result<()> {
    let mut drain = Drain::new(client, node, reporter).await?;
    drain.abandoned.clone_from(abandoned);
    drain.begin().await?;
    drain.wait_for_tasks().await?;
    if drain.waiting.is_empty() { Ok(()) } else { Err(drain.stranded("")) }
}

/// Returns the services with a slot that has last run on `node`, and so has its anonymous volumes and the files in its
/// host paths there. `tasks` must have the whole slots.
pub(crate) fn last_run_on(node: NodeId, tasks: &[Task]) -> BTreeSet<ServiceId> {
    let mut started = Vec::from_iter(tasks.iter().filter(|it| it.node.is_some() && !it.status.failed_to_start()));
    started.sort_by_key(|task| task.meta.created_at);

    let latest: BTreeMap<_, _> = started.iter().map(|task| ((task.service, task.slot_key()), task.node)).collect();
    latest.into_iter().filter(|(_, last)| *last == Some(node)).map(|((service, _), _)| service).collect()
}

struct Drain<'a, R> {
    client: Connection,
    node: &'a Node,
    reporter: &'a R,
    /// The slots that have to leave the node.
    slots: Slots,
    /// The slots that were failing before the drain.
    failing: Slots,
    /// The services whose replacements are not waited for.
    abandoned: BTreeSet<ServiceId>,
    /// The state of everything that the command waits for, by kind and name.
    waiting: BTreeMap<(&'static str, String), String>,
}

impl<'a, R: Reporter> Drain<'a, R> {
    async fn new(client: &Connection, node: &'a Node, reporter: &'a R) -> Result<Self> {
        let mut client = client.clone();
        Ok(Self {
            failing: volume_moves::failing_slots(&mut client, node.id).await?,
            client,
            node,
            reporter,
            slots: Slots::new(),
            abandoned: BTreeSet::new(),
            waiting: BTreeMap::new(),
        })
    }

    async fn run(&mut self, moved: Volumes) -> Result<()> {
        // The node is drained only afterwards, so that the tasks run while their volumes are copied.
        self.move_volumes(moved).await?;
        self.begin().await?;

        // Other volumes may have been created on the node, or moved to it, meanwhile.
        if moved == Volumes::All {
            self.move_volumes(moved).await?;
        }

        self.wait_for_tasks().await?;
        let volumes = self.volumes().await?;
        for volume in &volumes {
            self.reporter.done("Volume", &volume.name, &format!("Stays on {}", self.node.name()));
        }

        self.note_idle_services(&volumes).await?;
        self.report_containers().await;
        if self.waiting.is_empty() {
            return Ok(());
        }

        let could_move = volumes.iter().any(|volume| !volume.users.is_empty());
        let advice = " To move their volumes instead, run this command with --move-volumes.";
        Err(self.stranded(if could_move { advice } else { "" }))
    }

    /// Sets the node's availability.
    async fn begin(&mut self) -> Result<()> {
        let (tasks, _) = self.tasks().await?;
        self.note_slots(&tasks);

        let edit = |node: &Node| Some(NodeSpec { availability: Availability::Drain, ..node.spec.clone() });
        nodes::update_spec(&mut self.client, self.node.id, edit, self.reporter).await?;
        Ok(())
    }

    /// Adds the idle services that a request cannot wake, because their `volumes` or anonymous ones stay on the node.
    async fn note_idle_services(&mut self, volumes: &[ClusterVolume]) -> Result<()> {
        let users = volumes.iter().filter(|it| it.may_have_data).flat_map(|it| &it.users);
        let bound = BTreeSet::from_iter(users.filter(|user| user.slot == 1).map(|user| &user.service));

        let (mut tasks, _) = self.tasks().await?;
        tasks.retain(|task| task.slot == 1);
        let last_here = last_run_on(self.node.id, &tasks);

        let services =
            persistently(async || self.client.control.services(ListServicesRequest::default()).await).await?;
        for service in services.into_iter().filter(Service::is_idle) {
            let storage = if service.has_anonymous_volume() && last_here.contains(&service.id) {
                "anonymous volume"
            } else if bound.contains(&service.spec.name) {
                "volume"
            } else {
                continue;
            };
            self.waiting
                .insert(("Service", service.spec.name), format!("Idle, and cannot start without its {storage}"));
        }
        Ok(())
    }

    /// Returns the error for tasks that no other node can run.
    fn stranded(&self, advice: &str) -> Error {
        let name = self.node.name();
        let hint = format!("They start again after `orca node update --availability active {name}`.{advice}");
        self.error("is drained, but no other node can run these tasks", hint)
    }

    fn error(&self, problem: &'static str, hint: String) -> Error {
        let waiting = self.waiting.iter().map(|((kind, name), state)| format!("  {kind} {name}: {state}\n")).collect();
        Error::DrainIncomplete { node: self.node.name(), problem, waiting, hint }
    }

    /// Returns the tasks on the node and their replacements, and the reasons why some of them wait.
    async fn tasks(&mut self) -> Result<(Vec<Task>, BTreeMap<String, String>)> {
        let nodes = vec![self.node.id.to_string()];
        let request = ListTasksRequest { nodes, whole_slots: true, ..Default::default() };
        let (mut tasks, mut reasons) = list_tasks(&mut self.client, &request).await?;

        // A slot is no longer found through the node once the task history has dropped its old task.
        let found = BTreeSet::from_iter(tasks.iter().map(|task| (task.service, task.slot)));
        let missing = &self.slots - &found;
        if !missing.is_empty() {
            let services = missing.iter().map(|(service, _)| service.to_string()).collect();
            let request = ListTasksRequest { services, ..Default::default() };
            let (others, other_reasons) = list_tasks(&mut self.client, &request).await?;
            tasks.extend(others.into_iter().filter(|task| missing.contains(&(task.service, task.slot))));
            reasons.extend(other_reasons);
        }
        Ok((tasks, reasons))
    }

    async fn volumes(&mut self) -> Result<Vec<ClusterVolume>> {
        let cluster = persistently(async || ClusterVolumes::fetch_on(&mut self.client, &[self.node.id]).await).await?;
        Ok(cluster
            .copies
            .iter()
            .filter(|copy| copy.node == self.node.id && !cluster.is_replaced(copy))
            .cloned()
            .collect())
    }

    async fn move_volumes(&mut self, which: Volumes) -> Result<()> {
        let cluster = persistently(async || ClusterVolumes::fetch_on(&mut self.client, &[self.node.id]).await).await?;
        let node = self.node.id;
        let has_standby = |copy: &ClusterVolume| cluster.standby_of(copy).is_some_and(|it| !it.lost_at.is_set());
        let used = cluster.copies.iter().filter(|it| it.node == node && !it.users.is_empty() && it.may_have_data);

        let mut moved = BTreeSet::new();
        for copy in used.filter(|it| which == Volumes::All || has_standby(it)) {
            if moved.contains(&copy.name) {
                continue;
            }
            let moving = volume_moves::start_copy(&mut self.client, copy, None).await?;
            self.waiting = [(("Volume", moving.names()), "Moving, which continues in the background".into())].into();
            let cluster = volume_moves::follow(&mut self.client, &moving, self.reporter).await?;

            self.waiting = [(("Volume", moving.names()), "Moved, but its tasks are not running yet".into())].into();
            volume_moves::wait_for_tasks(&mut self.client, &cluster, &moving, &self.failing, self.reporter).await?;
            moved.extend(moving.volumes.into_keys());
        }

        self.waiting.clear();
        Ok(())
    }

    /// Adds the slots whose latest assigned task is on the node. This includes those that an earlier drain left
    /// pending.
    fn note_slots(&mut self, tasks: &[Task]) {
        let mut assigned = Vec::from_iter(
            tasks.iter().filter(|it| it.node.is_some() && it.pinned_node.is_none() && !it.is_compose_container()),
        );
        assigned.sort_by_key(|task| task.meta.created_at);
        let latest: BTreeMap<_, _> = assigned.iter().map(|task| ((task.service, task.slot), task.node)).collect();
        self.slots.extend(latest.into_iter().filter(|(_, node)| *node == Some(self.node.id)).map(|(slot, _)| slot));
    }

    /// Waits until only tasks remain that no node can run.
    async fn wait_for_tasks(&mut self) -> Result<()> {
        let mut last_progress = tokio::time::Instant::now();
        loop {
            let (tasks, reasons) = self.tasks().await?;
            self.note_slots(&tasks);
            let is_here = |task: &Task| task.node == Some(self.node.id);
            let served =
                tasks.iter().filter(|task| task.is_live() && !is_here(task) && has_arrived(task, &self.failing));
            let served: BTreeSet<_> = served.map(|task| (task.service, task.slot)).collect();
            let mut waiting = BTreeMap::new();
            for task in tasks.iter().filter(|task| !task.is_compose_container()) {
                let slot = (task.service, task.slot);
                let reason = reasons.get(&task.id.to_string());
                let state = match (is_here(task), task.is_live()) {
                    (true, _) if task.status.state.is_terminal() => continue,
                    (true, true) => "Waiting for its replacement, or to complete".to_owned(),
                    (true, false) => "Stopping".to_owned(),
                    (false, true) if self.abandoned.contains(&task.service) => continue,
                    (false, true) if self.slots.contains(&slot) && !served.contains(&slot) => {
                        match (&task.status.error, reason) {
                            (Some(error), _) => format!("Failing: {error}"),
                            (None, Some(reason)) => format!("Pending: {reason}"),
                            (None, None) => "Starting".to_owned(),
                        }
                    }
                    (false, _) => continue,
                };
                if task.node.is_some() {
                    last_progress = tokio::time::Instant::now();
                }

                let key = ("Task", task.name.clone());
                if self.waiting.get(&key) != Some(&state) {
                    let replica = task.name.strip_suffix(&format!(".{}", task.id)).unwrap_or(&task.name);
                    self.reporter.working("Task", replica, &state);
                }
                waiting.insert(key, state);
            }

            self.waiting = waiting;
            if self.waiting.is_empty() || last_progress.elapsed() > PLACEMENT_TIMEOUT {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Lists the containers that a drain does not stop, if the node responds.
    async fn report_containers(&self) {
        let Ok(mut client) = nodes::forwarded_to(&self.client, self.node.id) else { return };
        let Ok(response) = client.node.list_containers(api::node::ListContainersRequest::default()).await else {
            return;
        };
        for container in response.into_inner().containers {
            self.reporter.done("Container", &container.name, "Keeps running, because it belongs to no swarm service");
        }
    }
}
