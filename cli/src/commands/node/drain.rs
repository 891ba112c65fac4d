//! `orca node drain`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::control::{ListServicesRequest, ListTasksRequest};
use explain::volumes::ClusterVolumes;
use model::{Availability, ClusterVolume, Node, NodeSpec, Task};

use super::update::update_spec;
use crate::client::{Client, DaemonTarget};
use crate::commands::volume_move::{self, POLL_INTERVAL, Slots, has_arrived, list_tasks, persistently};
use crate::error::{Error, Result};
use crate::opts::flags;
use crate::output::{format, progress};

/// How long a task may stay without a node before the command gives up on it. Tasks that are stopping may still release
/// ports and resources.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(3);

/// Arguments of `orca node drain`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// First move all volumes that services use to other nodes, not only those with a standby copy
    #[arg(long)]
    move_volumes: bool,
    /// Stop waiting after this long, such as 90s or 10m (default: no limit)
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    timeout: Option<Duration>,
    /// Node ID, hostname, or self
    node: String,
}

/// Drains a node and waits for its tasks to run elsewhere.
pub async fn drain(host: &DaemonTarget, args: Args) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let node = super::ClusterNodes::fetch_named(&mut client, std::slice::from_ref(&args.node))
        .await?
        .find(&args.node)?
        .clone();
    let failing = volume_move::failing_slots(&mut client, node.id).await?;
    let mut drain = Drain { client, node, failing, slots: BTreeSet::new(), waiting: BTreeMap::new() };
    let timeout = args.timeout.filter(|timeout| !timeout.is_zero()).unwrap_or(Duration::MAX);

    match tokio::time::timeout(timeout, drain.run(args.move_volumes)).await {
        Ok(done) => done?,
        Err(_) => return Err(drain.error("did not finish draining in time", "Run the command again to continue.")),
    }

    progress::done("Node", &drain.node.name(), "Drained");
    format::write(&format!("{}\n", args.node))
}

struct Drain {
    client: Client,
    node: Node,
    /// The slots that have to leave the node.
    slots: Slots,
    /// The slots that were failing before the drain.
    failing: Slots,
    /// The state of everything that the command waits for, by kind and name.
    waiting: BTreeMap<(&'static str, String), String>,
}

impl Drain {
    async fn run(&mut self, moves_volumes: bool) -> Result<()> {
        // The node is drained only afterwards, so that the tasks run while their volumes are copied.
        self.move_volumes(moves_volumes).await?;

        let (tasks, _) = self.tasks().await?;
        self.note_slots(&tasks);
        let edit = |node: &Node| Some(NodeSpec { availability: Availability::Drain, ..node.spec.clone() });
        update_spec(&mut self.client, &self.node.id.to_string(), edit).await?;

        // Other volumes may have been created on the node, or moved to it, meanwhile.
        if moves_volumes {
            self.move_volumes(true).await?;
        }

        self.wait_for_tasks().await?;
        let name = self.node.name();
        let volumes = self.volumes().await?;
        for volume in &volumes {
            progress::done("Volume", &volume.name, &format!("Stays on {name}"));
        }

        self.note_idle_services(&volumes).await?;
        self.report_containers().await;
        if self.waiting.is_empty() {
            return Ok(());
        }

        let mut hint = format!("They start again after `orca node update --availability active {name}`.");
        if volumes.iter().any(|volume| !volume.users.is_empty()) {
            hint += " To move their volumes instead, run this command with --move-volumes.";
        }
        Err(self.error("is drained, but no other node can run these tasks", &hint))
    }

    /// Adds the idle services that a request cannot wake, because their `volumes` stay on the node.
    async fn note_idle_services(&mut self, volumes: &[ClusterVolume]) -> Result<()> {
        let users = volumes.iter().filter(|it| it.may_have_data).flat_map(|it| &it.users);
        let names = BTreeSet::from_iter(users.filter(|user| user.slot == 1).map(|user| user.service.clone()));
        if names.is_empty() {
            return Ok(());
        }

        let request = ListServicesRequest { names: names.iter().cloned().collect(), ..Default::default() };
        let services = persistently(async || self.client.control.services(request.clone()).await).await?;
        let idle = services.into_iter().filter(model::Service::is_idle);
        for service in idle.filter(|it| names.contains(&it.spec.name)) {
            self.waiting.insert(("Service", service.spec.name), "Idle, and cannot start without its volume".into());
        }
        Ok(())
    }

    fn error(&self, problem: &str, hint: &str) -> Error {
        let lines: String =
            self.waiting.iter().map(|((kind, name), state)| format!("  {kind} {name}: {state}\n")).collect();
        Error::NotConverged(format!("node {} {problem}:\n{lines}{hint}", self.node.name()))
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

    /// Moves the volumes that have a standby, or `all` that services use.
    async fn move_volumes(&mut self, all: bool) -> Result<()> {
        let cluster = persistently(async || ClusterVolumes::fetch_on(&mut self.client, &[self.node.id]).await).await?;
        let node = self.node.id;
        let has_standby = |copy: &ClusterVolume| cluster.standby_of(copy).is_some_and(|it| !it.lost_at.is_set());
        let used = cluster.copies.iter().filter(|it| it.node == node && !it.users.is_empty() && it.may_have_data);

        let mut moved = BTreeSet::new();
        for copy in used.filter(|it| all || has_standby(it)) {
            if moved.contains(&copy.name) {
                continue;
            }
            let moving = volume_move::start(&mut self.client, copy, None).await?;
            self.waiting = [(("Volume", moving.names()), "Moving, which continues in the background".into())].into();
            let cluster = volume_move::follow(&mut self.client, &moving).await?;

            self.waiting = [(("Volume", moving.names()), "Moved, but its tasks are not running yet".into())].into();
            volume_move::wait_for_tasks(&mut self.client, &cluster, &moving, &self.failing).await?;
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
                    progress::report("Task", &task.name, &state, false);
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
        let Ok(mut client) = self.client.for_node(&self.node.id.to_string()) else { return };
        let Ok(response) = client.node.list_containers(api::node::ListContainersRequest::default()).await else {
            return;
        };
        for container in response.into_inner().containers {
            progress::done("Container", &container.name, "Keeps running, because it belongs to no swarm service");
        }
    }
}
