//! `orca why`: explains the state of a service, task or node in plain text.

mod node;
mod pulls;
mod routes;

use std::collections::BTreeMap;
use std::fmt::Write;

use api::control::{GetClusterRequest, ListTasksRequest};
use api::types::AuditEvent;
use model::{Availability, ContainerPhase, Health, Node, NodeState, Service, Task, TaskId, TaskState, Timestamp};

use crate::client::{Client, DaemonTarget, services};
use crate::clock;
use crate::commands::{service, system};
use crate::error::{Error, Result};
use crate::output::{format, human};

/// Arguments of `orca why`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Name or ID of a service, task or node, or the host of a route
    #[arg(value_name = "SERVICE|TASK|NODE")]
    name: String,
}

/// The cluster state on which the explanations are based.
#[derive(Default)]
struct ClusterView {
    services: Vec<Service>,
    nodes: Vec<Node>,
    tasks: Vec<Task>,
    audit_log: Vec<AuditEvent>,
    waiting: BTreeMap<String, String>,
    /// Descriptions of the image pulls that tasks are waiting for.
    pulls: BTreeMap<TaskId, String>,
}

/// Prints an explanation of the state of the named service, task or node.
pub async fn why(host: &DaemonTarget, args: Args) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let services = services::list_all(&mut client, None).await?;
    let nodes = client.control.get_cluster(GetClusterRequest {}).await?.into_inner().nodes;
    let nodes: Result<Vec<Node>, api::Error> = nodes.into_iter().map(Node::try_from).collect();
    let reply = client.control.list_tasks(ListTasksRequest::default()).await?.into_inner();
    let tasks: Result<Vec<Task>, api::Error> = reply.tasks.into_iter().map(Task::try_from).collect();
    let audit_log = system::audit_events(&mut client, Timestamp(0)).await?;
    let (nodes, tasks, pulls) = (nodes?, tasks?, BTreeMap::new());
    let mut cluster = ClusterView { services, nodes, tasks, audit_log, waiting: reply.waiting, pulls };
    let service = services::find(&cluster.services, &args.name).ok().map(|found| found.id);
    let is_pulling = |task: &&Task| {
        task.status.state == TaskState::Preparing
            && (service == Some(task.service) || cluster.task_matches(task, &args.name))
    };
    cluster.pulls = pulls::fetch_progress(&client, cluster.tasks.iter().filter(is_pulling), &cluster.nodes).await;
    if let Ok(found) = services::find(&cluster.services, &args.name) {
        return print_services(&client, &cluster, &[found]).await;
    }
    let is_node = |node: &&Node| node.description.hostname == args.name || node.id.to_string() == args.name;
    if let Some(node) = cluster.nodes.iter().find(is_node) {
        return format::write(&node::explain(node, &cluster.nodes, &cluster.tasks, &cluster.audit_log));
    }
    let routed: Vec<&Service> = cluster.services.iter().filter(|it| routes::has_route(it, &args.name)).collect();
    if !routed.is_empty() {
        return print_services(&client, &cluster, &routed).await;
    }
    match cluster.tasks.iter().filter(|task| cluster.task_matches(task, &args.name)).collect::<Vec<_>>().as_slice() {
        [task] if !args.name.is_empty() => format::write(&format!("{}\n", cluster.explain_task(task))),
        [] | [_] => Err(Error::NotFound { kind: "service, task or node", name: args.name }),
        several => Err(Error::NotConverged(format!("{} is ambiguous: {} tasks match", args.name, several.len()))),
    }
}

async fn print_services(client: &Client, cluster: &ClusterView, services: &[&Service]) -> Result<()> {
    for service in services {
        format::write(&cluster.explain_service(service))?;
        format::write(&routes::explain(client, service).await?)?;
    }
    Ok(())
}

impl ClusterView {
    /// Returns whether `name` identifies the task: by its full name, by a prefix of its ID, or, for a live task, as
    /// `SERVICE.SLOT`.
    fn task_matches(&self, task: &Task, name: &str) -> bool {
        let place = || self.service_of(task).map(|service| service::short_name(service, task));
        let is_named = task.name == name || task.id.to_string().starts_with(name);
        is_named || (task.is_live() && place().as_deref() == Some(name))
    }

    fn explain_service(&self, service: &Service) -> String {
        let spec = &service.spec;
        let mut tasks: Vec<&Task> =
            self.tasks.iter().filter(|task| task.service == service.id && task.is_live()).collect();
        tasks.sort_by_key(|task| (task.slot_key(), task.meta.created_at));
        let serving = tasks.iter().filter(|task| !task.is_canary() && task.status.is_serving()).count();
        let desired = spec.mode.slots().map_or_else(|| "one per eligible node".to_owned(), |slots| slots.to_string());
        let mut text = format!(
            "Service {} ({}) has a desired task count of {desired}; {serving} serve traffic.\n",
            spec.name,
            spec.mode.as_str()
        );
        text = crate::output::schedule::explain(service, clock::now()).unwrap_or(text);
        let is_isolated = |node: &&Node| node.conditions(&self.nodes).mesh_unreachable;
        for node in self.nodes.iter().filter(is_isolated) {
            let count = tasks.iter().filter(|task| task.node == Some(node.id) && task.status.is_serving()).count();
            if count > 0 {
                let _ = writeln!(text, "Other nodes cannot reach {count} of them, on node {}.", node.name());
            }
        }
        if service.removing {
            text.push_str("The service is being removed and is waiting for its tasks to stop.\n");
        }
        let id = service.id.to_string();
        if let Some(event) = self.audit_log.iter().rev().find(|event| event.id == id && !event.actor.is_empty()) {
            let at = human::ago(Timestamp(event.at), clock::now());
            let keys = event.attributes.get("changed").map(|keys| format!(" ({keys})")).unwrap_or_default();
            let _ = writeln!(text, "{} {}d the service {at}{keys}.", event.actor, event.action);
        }
        if let Some(update) = &service.update {
            let at = if update.completed_at.is_set() { update.completed_at } else { update.started_at };
            let _ =
                writeln!(text, "Update status ({}): {}.", human::ago(at, clock::now()).to_lowercase(), update.message);
        }
        if let Some(report) = crate::output::canary::report(service) {
            let _ = writeln!(text, "Latest release: {report}");
        }
        for conflict in crate::output::ports::conflicts(service, &self.nodes) {
            let _ = writeln!(text, "The {conflict}.");
        }
        for task in tasks {
            let old = match service.stable() {
                _ if task.spec_version == service.spec_version => "",
                Some(stable) if task.spec_version == stable.spec_version => " (stable version)",
                _ => " (outdated spec)",
            };
            let _ = writeln!(text, "- {}{old}", self.explain_task(task));
        }
        text
    }

    fn service_of(&self, task: &Task) -> Option<&Service> {
        self.services.iter().find(|service| service.id == task.service)
    }

    /// Returns whether the node was drained at the time `at`, even if it is active again now.
    fn was_drained(&self, node: &Node, at: Timestamp) -> bool {
        let id = node.id.to_string();
        let later = self.audit_log.iter().filter(|event| event.id == id && event.at > at.0);
        let before = later.filter_map(|event| event.attributes.get("availability.old")).next();
        before.map_or(node.spec.availability.as_str(), String::as_str) == Availability::Drain.as_str()
    }

    /// Returns the previous task in the same slot, if it is still in the task history.
    fn predecessor(&self, task: &Task) -> Option<&Task> {
        let is_before = |other: &&Task| {
            other.service == task.service
                && other.run == task.run
                && other.slot_key() == task.slot_key()
                && other.meta.created_at < task.meta.created_at
        };
        self.tasks.iter().filter(is_before).max_by_key(|other| other.meta.created_at)
    }

    /// Explains why a task is on a different node than its predecessor. Returns `None` if it did not move.
    fn explain_move(&self, task: &Task) -> Option<String> {
        let before = self.predecessor(task)?;
        let node = self.nodes.iter().find(|node| Some(node.id) == before.node && before.node != task.node)?;
        let is_unmet = |service: &Service| service.spec.placement.unmet(node).is_some();
        let reason = match before.status.state {
            TaskState::Orphaned => "that node missed its heartbeats for too long",
            TaskState::Rejected => "that node rejected the previous task",
            TaskState::Failed => "the previous task failed there",
            _ if self.was_drained(node, task.meta.created_at) => "that node was drained",
            _ if before.spec_version != task.spec_version => "the service was updated",
            _ if self.service_of(task).is_some_and(is_unmet) => "that node no longer meets the placement constraints",
            _ => "this spreads the tasks more evenly",
        };
        Some(format!("moved from node {} because {reason}", node.description.hostname))
    }

    /// Describes the state of a task in one sentence.
    fn explain_task(&self, task: &Task) -> String {
        let node = self.nodes.iter().find(|node| Some(node.id) == task.node);
        let place = match (node, task.node) {
            (Some(node), _) => format!(" on node {}", node.description.hostname),
            (None, Some(id)) => format!(" on removed node {id}"),
            (None, None) => String::new(),
        };
        let status = &task.status;
        let is_between_runs = status.container.as_ref().is_some_and(|it| it.phase == ContainerPhase::Restarting);
        let state = if is_between_runs { "restarting".to_owned() } else { status.state.to_string() };
        let mut text = format!("{} is {state}{place} (last change {})", task.name, human::ago(status.at, clock::now()));
        let mut add = |detail: &str| {
            let _ = write!(text, "; {detail}");
        };
        if let Some(reason) = self.waiting.get(&task.id.to_string()) {
            add(reason);
        }
        if let Some(error) = &status.error {
            add(error);
        }
        // For a running container, the status message may explain why it was restarted.
        let runs = status.container.as_ref().is_some_and(|it| it.phase == ContainerPhase::Running);
        let has_details = status.state < TaskState::Running || runs && status.message != "running";
        if let Some(pull) = self.pulls.get(&task.id) {
            add(pull);
        } else if has_details && !status.message.is_empty() {
            add(&status.message);
        }
        if let Some(moved) = self.explain_move(task) {
            add(&moved);
        }
        if task.intent.stopped {
            let id = task.id.to_string();
            let stop_event = self.audit_log.iter().rev().find(|event| event.id == id && event.action == "stop");
            add(&format!("stopped by {}", stop_event.map_or("a user", |event| event.actor.as_str())));
        }
        for condition in node.into_iter().flat_map(|node| node.conditions(&self.nodes).active()) {
            add(&format!("its node has the condition {} ({})", condition.name, condition.message));
        }
        if node.is_some_and(|node| node.state == NodeState::Down) {
            add("its node is down");
            for name in task.volumes.keys().filter(|_| task.is_live()) {
                add(&format!(
                    "volume {name} is on that node: bring the node back, or start without the data: `orca volume rm --cluster --accept-data-loss {name}`"
                ));
            }
        }
        if let Some(container) = &status.container {
            if container.restart_count > 0 {
                let times = if container.restart_count == 1 { "time" } else { "times" };
                let code = container.exit_code.unwrap_or_default();
                add(&format!("restarted {} {times}, last exit code {code}", container.restart_count));
            } else if let Some(code) = container.exit_code.filter(|_| status.state.is_terminal()) {
                add(&format!("exited with code {code}"));
            }
            if container.oom_killed {
                add("killed by the kernel's OOM killer");
            }
            match container.health {
                Health::Unhealthy if status.error.is_none() => add("its health check fails"),
                Health::Starting if !has_details || status.message.is_empty() => {
                    add("its health check has not passed yet")
                }
                Health::None | Health::Starting | Health::Healthy | Health::Unhealthy => {}
            }
        }
        if status.state == TaskState::Orphaned && !has_details {
            add("its node missed its heartbeats for too long");
        }
        if task.failed_attempts > 0 {
            let tries = if task.failed_attempts == 1 {
                "1 earlier attempt".to_owned()
            } else {
                format!("{} earlier attempts", task.failed_attempts)
            };
            let why = self.predecessor(task).and_then(|before| before.status.error.as_ref());
            add(&format!("{tries} failed{}", why.map(|error| format!(": {error}")).unwrap_or_default()));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{
        ContainerId, ContainerStatus, Meta, NodeDescription, NodeId, ServiceId, ServiceSpec, TaskId, TaskSpec,
        TaskStatus,
    };

    pub fn node(number: u128, name: &str) -> Node {
        let description = NodeDescription { hostname: name.into(), memory: 1000, ..NodeDescription::default() };
        Node::new(NodeId::from_random(number), Meta::default(), description, NodeState::Ready)
    }

    /// Returns a task of the service `web`.
    pub fn task(number: u128, slot: u32, node: Option<NodeId>) -> Task {
        let id = TaskId::from_random(number);
        Task {
            id,
            meta: Meta { created_at: Timestamp(1), ..Meta::default() },
            service: ServiceId::from_random(1),
            slot,
            name: format!("web.{slot}.{id}"),
            spec: TaskSpec::default().into(),
            spec_version: 1,
            node,
            desired: TaskState::Running,
            intent: Default::default(),
            predecessor: None,
            volumes_since: None,
            failed_attempts: 0,
            pinned_node: None,
            fencing_token: None,
            run: None,
            volumes: Default::default(),
            status: TaskStatus { state: TaskState::Running, ..TaskStatus::default() },
        }
    }

    /// Returns the reason given for a task of `web` that moved from `host1` to `host2`, after applying `change` to the
    /// cluster state.
    fn move_reason(change: impl FnOnce(&mut ClusterView)) -> String {
        let (first, second) = (node(1, "host1"), node(2, "host2"));
        let mut before = task(1, 1, Some(first.id));
        (before.desired, before.status.state) = (TaskState::Shutdown, TaskState::Shutdown);
        let mut after = task(2, 1, Some(second.id));
        after.meta.created_at = Timestamp(5);
        let service = Service::new(before.service, Meta::default(), ServiceSpec::default(), false);
        let (services, nodes, tasks) = (vec![service], vec![first, second], vec![before, after.clone()]);
        let mut cluster = ClusterView { services, nodes, tasks, ..ClusterView::default() };
        change(&mut cluster);
        let text = cluster.explain_task(&after);
        text.split_once("moved from node host1 because ").unwrap().1.to_owned()
    }

    #[test]
    fn explains_why_task_moved() {
        let availability_event = |cluster: &ClusterView, at, new: &str, old: &str| AuditEvent {
            at,
            id: cluster.nodes[0].id.to_string(),
            attributes: [("availability.new", new), ("availability.old", old)]
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
            ..AuditEvent::default()
        };
        assert_eq!(move_reason(|_| ()), "this spreads the tasks more evenly");
        let lost = |cluster: &mut ClusterView| cluster.tasks[0].status.state = TaskState::Orphaned;
        assert_eq!(move_reason(lost), "that node missed its heartbeats for too long");
        let unfit = |cluster: &mut ClusterView| {
            cluster.services[0].spec.placement.constraints = vec!["node.labels.disk==ssd".parse().unwrap()];
        };
        assert_eq!(move_reason(unfit), "that node no longer meets the placement constraints");
        let drain = |cluster: &mut ClusterView| cluster.nodes[0].spec.availability = Availability::Drain;
        assert_eq!(move_reason(drain), "that node was drained");
        // Only the availability at the time of the move matters, not a later change.
        let was_drained = |cluster: &mut ClusterView| {
            cluster.audit_log = vec![
                availability_event(cluster, 4, "drain", "active"),
                availability_event(cluster, 6, "active", "drain"),
            ];
        };
        assert_eq!(move_reason(was_drained), "that node was drained");
        let is_drained = |cluster: &mut ClusterView| {
            drain(cluster);
            cluster.audit_log = vec![availability_event(cluster, 6, "drain", "active")];
        };
        assert_eq!(move_reason(is_drained), "this spreads the tasks more evenly");
    }

    /// Returns the status of an OOM-killed container.
    fn container(phase: ContainerPhase, restart_count: u32) -> ContainerStatus {
        ContainerStatus {
            id: ContainerId::from_random([1; 32]),
            phase,
            pid: None,
            exit_code: Some(137),
            oom_killed: true,
            health: Health::None,
            restart_count,
            restarts_done: 0,
            started_at: Timestamp(1),
            finished_at: Timestamp(2),
            attachments: Vec::new(),
        }
    }

    #[test]
    fn explains_restart_count_and_cause() {
        let explain = |phase, restart_count| {
            let mut task = task(1, 1, None);
            task.status.container = Some(container(phase, restart_count));
            ClusterView::default().explain_task(&task)
        };
        let text = explain(ContainerPhase::Restarting, 3);
        assert!(text.contains(" is restarting (last change "), "{text}");
        let detail = "; restarted 3 times, last exit code 137; killed by the kernel's OOM killer";
        assert!(text.ends_with(detail), "{text}");
        let text = explain(ContainerPhase::Running, 1);
        assert!(text.contains(" is running (last change ") && text.contains("; restarted 1 time, "), "{text}");
    }

    #[test]
    fn explains_pending_and_preparing_tasks() {
        let (why, doing) = ("3 nodes: not enough memory", "preparing image web:2, volumes and networks");
        let explain = |state, message: &str| {
            let status = TaskStatus { state, message: message.into(), ..TaskStatus::default() };
            let task = Task { status, ..task(1, 1, None) };
            let is_waiting = state == TaskState::Pending;
            let waiting = is_waiting.then(|| (task.id.to_string(), why.to_owned())).into_iter().collect();
            ClusterView { waiting, ..ClusterView::default() }.explain_task(&task)
        };
        let pending = explain(TaskState::Pending, "");
        assert!(pending.contains(" is pending (last change ") && pending.ends_with(why), "{pending}");
        let slow = explain(TaskState::Preparing, doing);
        assert!(slow.contains(" is preparing (last change ") && slow.ends_with(doing), "{slow}");
    }

    #[test]
    fn explains_health_check_failure_and_restart() {
        let explain = |error: Option<&str>, message: &str, health| {
            let mut task = task(1, 1, None);
            let killed = container(ContainerPhase::Running, 0);
            let container = Some(ContainerStatus { health, exit_code: None, oom_killed: false, ..killed });
            let (error, message) = (error.map(str::to_owned), message.to_owned());
            task.status = TaskStatus { error, message, container, ..task.status };
            ClusterView::default().explain_task(&task).split_once("; ").unwrap().1.to_owned()
        };
        assert_eq!(explain(None, "running", Health::Unhealthy), "its health check fails");
        let error = "its health check fails: connection refused";
        assert_eq!(explain(Some(error), "running", Health::Unhealthy), error);
        let message = "running again, as its health check had failed";
        assert_eq!(explain(None, message, Health::Healthy), message);
    }
}
