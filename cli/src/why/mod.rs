//! `orca why`: explains the state of a service, task or node in plain text.

mod node;
mod pulls;

use std::collections::BTreeMap;
use std::fmt::Write;

use api::control::{GetClusterRequest, ListTasksRequest};
use api::types::Note;
use model::{Availability, ContainerPhase, Health, Node, NodeState, Service, Task, TaskId, TaskState, Timestamp};

use crate::client::{Client, Host};
use crate::clock;
use crate::error::{Error, Result};
use crate::output::{format, human};
use crate::{service, system};

/// Arguments of `orca why`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Name or ID of a service, task or node
    #[arg(value_name = "SERVICE|TASK|NODE")]
    name: String,
}

/// The cluster state on which the explanations are based.
#[derive(Default)]
struct Known {
    services: Vec<Service>,
    nodes: Vec<Node>,
    tasks: Vec<Task>,
    journal: Vec<Note>,
    waiting: BTreeMap<String, String>,
    /// Descriptions of the image pulls that tasks are waiting for.
    pulls: BTreeMap<TaskId, String>,
}

/// Prints an explanation of the state of the named service, task or node.
pub async fn why(host: &Host, args: Args) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let services = service::all(&mut client, None).await?;
    let nodes = client.control.get_cluster(GetClusterRequest {}).await?.into_inner().nodes;
    let nodes: Result<Vec<Node>, api::Error> = nodes.into_iter().map(Node::try_from).collect();
    let reply = client.control.list_tasks(ListTasksRequest::default()).await?.into_inner();
    let tasks: Result<Vec<Task>, api::Error> = reply.tasks.into_iter().map(Task::try_from).collect();
    let journal = system::journal(&mut client, Timestamp(0)).await?;
    let (nodes, tasks, pulls) = (nodes?, tasks?, BTreeMap::new());
    let mut known = Known { services, nodes, tasks, journal, waiting: reply.waiting, pulls };
    let service = service::find(&known.services, &args.name).ok().map(|found| found.id);
    let is_pulling = |task: &&Task| {
        task.status.state == TaskState::Preparing && (service == Some(task.service) || known.is_meant(task, &args.name))
    };
    known.pulls = pulls::ask(&client, known.tasks.iter().filter(is_pulling), &known.nodes).await;
    if let Ok(found) = service::find(&known.services, &args.name) {
        return format::write(&known.service(found));
    }
    let is_node = |node: &&Node| node.description.hostname == args.name || node.id.to_string() == args.name;
    if let Some(node) = known.nodes.iter().find(is_node) {
        return format::write(&node::explain(node, &known.nodes, &known.tasks, &known.journal));
    }
    match known.tasks.iter().filter(|task| known.is_meant(task, &args.name)).collect::<Vec<_>>().as_slice() {
        [task] if !args.name.is_empty() => format::write(&format!("{}\n", known.task(task))),
        [] | [_] => Err(Error::NotFound { kind: "service, task or node", name: args.name }),
        several => Err(Error::NotConverged(format!("{} is ambiguous: {} tasks match", args.name, several.len()))),
    }
}

impl Known {
    /// Returns whether `name` is the task's name, a prefix of its ID, or the name of the slot that it currently
    /// occupies.
    fn is_meant(&self, task: &Task, name: &str) -> bool {
        let place = || self.service_of(task).map(|service| service::short_name(service, task));
        let is_named = task.name == name || task.id.to_string().starts_with(name);
        is_named || (task.is_live() && place().as_deref() == Some(name))
    }

    fn service(&self, service: &Service) -> String {
        let spec = &service.spec;
        let mut own: Vec<&Task> =
            self.tasks.iter().filter(|task| task.service == service.id && task.is_live()).collect();
        own.sort_by_key(|task| (task.place(), task.meta.created_at));
        let serving = own.iter().filter(|task| task.status.serves()).count();
        let wanted = spec.mode.slots().map_or_else(|| "one per eligible node".to_owned(), |slots| slots.to_string());
        let mut text = format!(
            "Service {} ({}) has a desired task count of {wanted}; {serving} serve traffic.\n",
            spec.name,
            spec.mode.word()
        );
        if service.removing {
            text.push_str("The service is being removed and is waiting for its tasks to stop.\n");
        }
        let id = service.id.to_string();
        if let Some(note) = self.journal.iter().rev().find(|note| note.id == id && !note.by.is_empty()) {
            let at = human::ago(Timestamp(note.at), clock::now());
            let keys = note.attributes.get("changed").map(|keys| format!(" ({keys})")).unwrap_or_default();
            let _ = writeln!(text, "{} {}d the service {at}{keys}.", note.by, note.action);
        }
        if let Some(update) = &service.update {
            let at = if update.completed_at.is_set() { update.completed_at } else { update.started_at };
            let _ = writeln!(text, "{}, {}: {}.", update.state, human::ago(at, clock::now()), update.message);
        }
        for task in own {
            let old = if task.spec_version == service.spec_version { "" } else { " (outdated spec)" };
            let _ = writeln!(text, "- {}{old}", self.task(task));
        }
        text
    }

    fn service_of(&self, task: &Task) -> Option<&Service> {
        self.services.iter().find(|service| service.id == task.service)
    }

    /// Returns whether the node was drained at the time `at`, even if it is active again now.
    fn was_drained(&self, node: &Node, at: Timestamp) -> bool {
        let id = node.id.to_string();
        let later = self.journal.iter().filter(|note| note.id == id && note.at > at.0);
        let before = later.filter_map(|note| note.attributes.get("availability.old")).next();
        before.map_or(node.spec.availability.word(), String::as_str) == Availability::Drain.word()
    }

    /// Returns the previous task in the same slot, if it is still in the task history.
    fn before(&self, task: &Task) -> Option<&Task> {
        let is_before = |other: &&Task| {
            other.service == task.service
                && other.place() == task.place()
                && other.meta.created_at < task.meta.created_at
        };
        self.tasks.iter().filter(is_before).max_by_key(|other| other.meta.created_at)
    }

    /// Explains why a task is on a different node than its predecessor. Returns `None` if it did not move.
    fn moved(&self, task: &Task) -> Option<String> {
        let before = self.before(task)?;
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
    fn task(&self, task: &Task) -> String {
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
        let mut add = |words: &str| {
            let _ = write!(text, "; {words}");
        };
        if let Some(reason) = self.waiting.get(&task.id.to_string()) {
            add(reason);
        }
        if let Some(error) = &status.error {
            add(error);
        }
        // For a running container, the status message may explain why it was restarted.
        let runs = status.container.as_ref().is_some_and(|it| it.phase == ContainerPhase::Running);
        let says_more = status.state < TaskState::Running || runs && status.message != "running";
        if let Some(pull) = self.pulls.get(&task.id) {
            add(pull);
        } else if says_more && !status.message.is_empty() {
            add(&status.message);
        }
        if let Some(moved) = self.moved(task) {
            add(&moved);
        }
        if task.intent.stopped {
            let id = task.id.to_string();
            let who = self.journal.iter().rev().find(|note| note.id == id && note.action == "stop");
            add(&format!("stopped by {}", who.map_or("a user", |note| note.by.as_str())));
        }
        if node.is_some_and(|node| node.state == NodeState::Down) {
            add("its node is down");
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
                Health::Starting => add("its health check has not passed yet"),
                Health::None | Health::Healthy | Health::Unhealthy => {}
            }
        }
        if status.state == TaskState::Orphaned {
            add("its node missed its heartbeats for too long");
        }
        if task.tries > 0 {
            let tries = if task.tries == 1 {
                "1 earlier attempt".to_owned()
            } else {
                format!("{} earlier attempts", task.tries)
            };
            let why = self.before(task).and_then(|before| before.status.error.as_ref());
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
            continues: None,
            volumes_since: None,
            tries: 0,
            bound: None,
            fence: None,
            status: TaskStatus { state: TaskState::Running, ..TaskStatus::default() },
        }
    }

    /// Returns the reason given for a task of `web` that moved from `host1` to `host2`, after applying `change` to the
    /// cluster state.
    fn moved(change: impl FnOnce(&mut Known)) -> String {
        let (first, second) = (node(1, "host1"), node(2, "host2"));
        let mut before = task(1, 1, Some(first.id));
        (before.desired, before.status.state) = (TaskState::Shutdown, TaskState::Shutdown);
        let mut after = task(2, 1, Some(second.id));
        after.meta.created_at = Timestamp(5);
        let service = Service::new(before.service, Meta::default(), ServiceSpec::default(), false);
        let (services, nodes, tasks) = (vec![service], vec![first, second], vec![before, after.clone()]);
        let mut known = Known { services, nodes, tasks, ..Known::default() };
        change(&mut known);
        let text = known.task(&after);
        text.split_once("moved from node host1 because ").unwrap().1.to_owned()
    }

    #[test]
    fn a_task_that_has_moved_says_from_where_and_why() {
        let turn = |known: &Known, at, new: &str, old: &str| Note {
            at,
            id: known.nodes[0].id.to_string(),
            attributes: [("availability.new", new), ("availability.old", old)]
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
            ..Note::default()
        };
        assert_eq!(moved(|_| ()), "this spreads the tasks more evenly");
        let lost = |known: &mut Known| known.tasks[0].status.state = TaskState::Orphaned;
        assert_eq!(moved(lost), "that node missed its heartbeats for too long");
        let unfit = |known: &mut Known| {
            known.services[0].spec.placement.constraints = vec!["node.labels.disk==ssd".parse().unwrap()];
        };
        assert_eq!(moved(unfit), "that node no longer meets the placement constraints");
        let drain = |known: &mut Known| known.nodes[0].spec.availability = Availability::Drain;
        assert_eq!(moved(drain), "that node was drained");
        // Only the availability at the time of the move matters, not a later change.
        let was_drained = |known: &mut Known| {
            known.journal = vec![turn(known, 4, "drain", "active"), turn(known, 6, "active", "drain")];
        };
        assert_eq!(moved(was_drained), "that node was drained");
        let is_drained = |known: &mut Known| {
            drain(known);
            known.journal = vec![turn(known, 6, "drain", "active")];
        };
        assert_eq!(moved(is_drained), "this spreads the tasks more evenly");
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
    fn a_task_that_restarts_says_how_often_and_why() {
        let told = |phase, restart_count| {
            let mut task = task(1, 1, None);
            task.status.container = Some(container(phase, restart_count));
            Known::default().task(&task)
        };
        let text = told(ContainerPhase::Restarting, 3);
        assert!(text.contains(" is restarting (last change "), "{text}");
        let words = "; restarted 3 times, last exit code 137; killed by the kernel's OOM killer";
        assert!(text.ends_with(words), "{text}");
        let text = told(ContainerPhase::Running, 1);
        assert!(text.contains(" is running (last change ") && text.contains("; restarted 1 time, "), "{text}");
    }

    #[test]
    fn a_task_that_does_not_run_yet_says_what_it_waits_for_or_is_at() {
        let (why, doing) = ("3 nodes: not enough memory", "preparing image web:2, volumes and networks");
        let told = |state, message: &str| {
            let status = TaskStatus { state, message: message.into(), ..TaskStatus::default() };
            let task = Task { status, ..task(1, 1, None) };
            let is_waiting = state == TaskState::Pending;
            let waiting = is_waiting.then(|| (task.id.to_string(), why.to_owned())).into_iter().collect();
            Known { waiting, ..Known::default() }.task(&task)
        };
        let pending = told(TaskState::Pending, "");
        assert!(pending.contains(" is pending (last change ") && pending.ends_with(why), "{pending}");
        let slow = told(TaskState::Preparing, doing);
        assert!(slow.contains(" is preparing (last change ") && slow.ends_with(doing), "{slow}");
    }

    #[test]
    fn an_unhealthy_task_says_what_its_check_says_and_later_why_it_runs_again() {
        let told = |error: Option<&str>, message: &str, health| {
            let mut task = task(1, 1, None);
            let killed = container(ContainerPhase::Running, 0);
            let container = Some(ContainerStatus { health, exit_code: None, oom_killed: false, ..killed });
            let (error, message) = (error.map(str::to_owned), message.to_owned());
            task.status = TaskStatus { error, message, container, ..task.status };
            Known::default().task(&task).split_once("; ").unwrap().1.to_owned()
        };
        assert_eq!(told(None, "running", Health::Unhealthy), "its health check fails");
        let error = "its health check fails: connection refused";
        assert_eq!(told(Some(error), "running", Health::Unhealthy), error);
        let message = "running again, as its health check had failed";
        assert_eq!(told(None, message, Health::Healthy), message);
    }
}
