//! Explains the state of a task, and why it moved to its node.

use model::{Availability, ContainerPhase, Health, Node, NodeState, Service, Task, TaskState, Timestamp};

use super::Explainer;
use crate::protection::lost;

impl Explainer<'_> {
    /// Returns whether the node was drained at the time `at`, even if it is active again now.
    fn was_drained(&self, node: &Node, at: Timestamp) -> bool {
        let id = node.id.to_string();
        let later = self.state.events().filter(|event| event.id == id && event.at > at.0);
        let before = later.filter_map(|event| event.attributes.get("availability.old")).next();
        before.map_or(node.spec.availability.as_str(), String::as_str) == Availability::Drain.as_str()
    }

    /// Returns the previous task in the same slot, if it is still in the task history.
    fn predecessor(&self, task: &Task) -> Option<&Task> {
        let is_before = |other: &&Task| other.run == task.run && other.meta.created_at < task.meta.created_at;
        self.state.tasks_in_slot(task).filter(is_before).max_by_key(|other| other.meta.created_at)
    }

    /// Explains why a task is on a different node than its predecessor. Returns `None` if it did not move.
    fn explain_move(&self, task: &Task) -> Option<String> {
        let before = self.predecessor(task)?;
        let node = self.state.node_of(before).filter(|_| before.node != task.node)?;
        let is_unmet = |service: &Service| service.spec.placement.unmet(node).is_some();
        let reason = match before.status.state {
            TaskState::Orphaned => "that node missed its heartbeats for too long",
            TaskState::Rejected => "that node rejected the previous task",
            TaskState::Failed => "the previous task failed there",
            _ if task.failed_attempts > 0 => "the previous task kept crashing there, or was stopped",
            _ if self.was_drained(node, task.meta.created_at) => "that node was drained",
            _ if before.spec_version != task.spec_version => "the service was updated",
            _ if self.state.service(task.service).is_some_and(is_unmet) => {
                "that node no longer meets the placement constraints"
            }
            _ if self.state.service(task.service).is_some_and(|it| it.unmet_grant(node).is_some()) => {
                "that node is no longer granted to the stack"
            }
            // Rebalancing moves no volumes, and leaves no task without a node.
            _ if task.node.is_none() || !task.volumes.is_empty() => return None,
            _ if self.state.service(task.service).is_some_and(|it| it.anti_affinity().count() > 0) => {
                "this suits the anti-affinity rules, or spreads the tasks more evenly"
            }
            _ => "this spreads the tasks more evenly",
        };
        Some(format!("moved from node {} because {reason}", node.description.hostname))
    }

    /// Explains why a task whose node is down does not move. The scheduler explains that for one without a node.
    fn explain_home(&self, task: &Task) -> Option<String> {
        let home = self.state.node(task.home?)?;
        let is_waiting = task.is_live() && task.node.is_some() && home.state == NodeState::Down;
        is_waiting.then(|| task.describe_wait(self.state.service(task.service), home))
    }

    /// Describes the state of a task in one sentence.
    pub fn task(&self, task: &Task) -> String {
        let node = self.state.node_of(task);
        let place = match (node, task.node) {
            (Some(node), _) => format!(" on node {}", node.description.hostname),
            (None, Some(id)) => format!(" on removed node {id}"),
            (None, None) => String::new(),
        };

        let status = &task.status;
        let state = match status.container.as_ref().map(|container| container.phase) {
            Some(ContainerPhase::Restarting) => "restarting".to_owned(),
            Some(ContainerPhase::Paused) if status.state == TaskState::Running => {
                format!("paused until `orca unpause {}`", task.name)
            }
            Some(ContainerPhase::Exited) if status.state == TaskState::Running => "stopped".to_owned(),
            _ => status.state.to_string(),
        };

        let mut parts = vec![format!("{} is {state}{place} (last change {})", task.name, self.ago(status.at))];
        parts.extend(self.task_details(task));
        parts.join("; ")
    }

    /// Returns what the task waits for and what has happened to it, as clauses without its name.
    pub fn task_details(&self, task: &Task) -> Vec<String> {
        let node = self.state.node_of(task);
        let status = &task.status;
        let mut details = Vec::new();
        let mut add = |detail: &str| details.push(detail.to_owned());
        if let Some(reason) = self.state.waiting(task.id) {
            add(reason);
        }
        if let Some(error) = &status.error {
            add(error);
        }

        // For a running container, the status message may explain why it was restarted.
        let runs = status.container.as_ref().is_some_and(|it| it.phase == ContainerPhase::Running);
        let has_details = status.state < TaskState::Running || runs && status.has_detail();
        if let Some(pull) = self.pulls.get(&task.id) {
            add(pull);
        } else if has_details && !status.message.is_empty() {
            add(&status.message);
        }

        if let Some(member) = crate::group::problem(task) {
            add(&member);
        }

        if let Some(moved) = self.explain_move(task) {
            add(&moved);
        }

        if status.state == TaskState::Shutdown && task.desired == TaskState::Running && !task.is_compose_container() {
            let service = self.state.service(task.service).map_or("SERVICE", |it| it.spec.name.as_str());
            add(&format!(
                "its container was stopped or removed: if its restart policy does not replace it, run \
                 `orca service update --force {service}`"
            ));
        }

        if task.intent.stopped {
            let id = task.id.to_string();
            let stop_event = self.state.events().rfind(|event| event.id == id && event.action == "stop");
            add(&format!("stopped by {}", stop_event.map_or("a user", |event| event.actor.as_str())));
        }

        for (name, message) in node.into_iter().flat_map(|node| node.describe_conditions(self.state.nodes())) {
            add(&format!("its node has the condition {name} ({message})"));
        }

        if let Some(down) = node.filter(|node| node.state == NodeState::Down) {
            add("its node is down");
            let is_same_host = |it: &model::Node| it.state == NodeState::Ready && it.name() == down.name();
            if task.is_live() && self.state.nodes().any(is_same_host) {
                add(&format!("if that machine has joined again, run `orca node rm --keep-volumes {}`", down.id));
            }
            for name in task.volumes.keys().filter(|_| task.is_live()) {
                add(&format!("volume {}", lost::describe_volume(self.state, name, down, self.now)));
            }
        }

        if let Some(home) = self.explain_home(task) {
            add(&home);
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
                Health::Unhealthy if container.phase == ContainerPhase::Restarting => add(&status.message),
                // The reported health is that of the whole group.
                _ if crate::group::awaited_member(task).is_some() => {}
                Health::Unhealthy if status.error.is_none() => add("its health check fails"),
                Health::Starting if !has_details || status.message.is_empty() => {
                    add("its health check has not passed yet")
                }
                Health::None | Health::Starting | Health::Healthy | Health::Unhealthy | Health::Unready => {}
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
        details
    }
}

#[cfg(test)]
mod tests {
    use api::types::AuditEvent;
    use model::{ContainerId, ContainerStatus, Meta, ServiceSpec, TaskStatus};

    use super::*;
    use crate::test_fixture::{Objects, node, task};

    impl Objects {
        fn explain(self, task: &Task) -> String {
            Explainer::new(&self.into_state(), Timestamp(10)).task(task)
        }
    }

    /// Returns the reason given for a task of `web` that moved from `host1` to `host2`, after applying `change` to the
    /// cluster state.
    fn move_reason(change: impl FnOnce(&mut Objects)) -> String {
        let first = node(1, "host1");
        let second = node(2, "host2");
        let mut before = task(1, 1, Some(first.id));
        (before.desired, before.status.state) = (TaskState::Shutdown, TaskState::Shutdown);
        let mut after = task(2, 1, Some(second.id));
        after.meta.created_at = Timestamp(5);

        let service = Service::new(before.service, Meta::default(), ServiceSpec::default(), false);
        let services = vec![service];
        let nodes = vec![first, second];
        let tasks = vec![before, after.clone()];
        let mut cluster = Objects { services, nodes, tasks, ..Objects::default() };
        change(&mut cluster);

        let text = cluster.explain(&after);
        text.split_once("moved from node host1 because ").unwrap().1.to_owned()
    }

    #[test]
    fn task_with_local_data_waits_for_its_node() {
        let home = Node { state: NodeState::Down, ..node(1, "host1") };
        let waiting = Task { home: Some(home.id), ..task(1, 1, Some(home.id)) };

        let text = Objects { nodes: vec![home], ..Objects::default() }.explain(&waiting);
        assert!(text.contains("host path on node host1, and waits for that node"), "{text}");
    }

    #[test]
    fn replica_with_an_anonymous_volume_waits_for_its_drained_node() {
        let mut home = Node { state: NodeState::Down, ..node(1, "host1") };
        home.spec.availability = Availability::Drain;
        let waiting = Task { home: Some(home.id), is_replica: true, ..task(1, 1, Some(home.id)) };
        let mut service = Service::new(waiting.service, Meta::default(), ServiceSpec::default(), false);
        service.anonymous_volume_since = Some(1);

        let text = Objects { services: vec![service], nodes: vec![home], ..Objects::default() }.explain(&waiting);
        assert!(text.contains("`orca node update --availability active host1`"), "{text}");
        assert!(text.contains("`orca node rm --force host1`"), "{text}");
    }

    #[test]
    fn explains_why_task_moved() {
        let availability_event = |cluster: &Objects, at, new: &str, old: &str| AuditEvent {
            at,
            id: cluster.nodes[0].id.to_string(),
            attributes: [("availability.new", new), ("availability.old", old)]
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
            ..AuditEvent::default()
        };
        assert_eq!(move_reason(|_| ()), "this spreads the tasks more evenly");

        let lost = |cluster: &mut Objects| cluster.tasks[0].status.state = TaskState::Orphaned;
        assert_eq!(move_reason(lost), "that node missed its heartbeats for too long");
        let unfit = |cluster: &mut Objects| {
            cluster.services[0].spec.placement.constraints = vec!["node.labels.disk==ssd".parse().unwrap()];
        };
        assert_eq!(move_reason(unfit), "that node no longer meets the placement constraints");

        let drain = |cluster: &mut Objects| cluster.nodes[0].spec.availability = Availability::Drain;
        assert_eq!(move_reason(drain), "that node was drained");
        // Only the availability at the time of the move matters, not a later change.
        let was_drained = |cluster: &mut Objects| {
            cluster.audit_log = vec![
                availability_event(cluster, 4, "drain", "active"),
                availability_event(cluster, 6, "active", "drain"),
            ];
        };
        assert_eq!(move_reason(was_drained), "that node was drained");

        let is_drained = |cluster: &mut Objects| {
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
            Objects::default().explain(&task)
        };

        let text = explain(ContainerPhase::Restarting, 3);
        assert!(text.contains(" is restarting (last change "), "{text}");
        let detail = "; restarted 3 times, last exit code 137; killed by the kernel's OOM killer";
        assert!(text.ends_with(detail), "{text}");
        assert!(explain(ContainerPhase::Paused, 0).contains("orca unpause"));

        let text = explain(ContainerPhase::Running, 1);
        assert!(text.contains(" is running (last change "), "{text}");
        assert!(text.contains("; restarted 1 time, "), "{text}");
    }

    #[test]
    fn names_the_member_that_holds_a_task_back() {
        let mut task = task(1, 1, None);
        let member = |name: &str, role| model::GroupMember { name: name.into(), role, ..Default::default() };
        std::sync::Arc::make_mut(&mut task.spec).group.before =
            vec![member("setup", model::MemberRole::InitStep), member("proxy", model::MemberRole::Sidecar)];
        task.status.members.insert("setup".into(), container(ContainerPhase::Running, 0));
        assert!(Objects::default().explain(&task).contains("init step setup is running"));

        let complete = ContainerStatus { exit_code: Some(0), ..container(ContainerPhase::Exited, 0) };
        task.status.members.insert("setup".into(), complete);
        task.status.members.insert("proxy".into(), container(ContainerPhase::Restarting, 3));
        let text = Objects::default().explain(&task);
        assert!(text.contains("sidecar proxy is restarting, restart count 3, last exit code 137"), "{text}");
    }

    #[test]
    fn explains_pending_and_preparing_tasks() {
        let why = "3 nodes: not enough memory";
        let doing = "preparing image web:2, volumes and networks";
        let explain = |state, message: &str| {
            let status = TaskStatus { state, message: message.into(), ..TaskStatus::default() };
            let task = Task { status, ..task(1, 1, None) };
            let mut cluster = Objects::default().into_state();
            cluster.put_task(task.clone(), (state == TaskState::Pending).then(|| why.to_owned()));
            Explainer::new(&cluster, Timestamp(10)).task(&task)
        };

        let pending = explain(TaskState::Pending, "");
        assert!(pending.contains(" is pending (last change "), "{pending}");
        assert!(pending.ends_with(why), "{pending}");
        let slow = explain(TaskState::Preparing, doing);
        assert!(slow.contains(" is preparing (last change "), "{slow}");
        assert!(slow.ends_with(doing), "{slow}");
    }

    #[test]
    fn explains_health_check_failure_and_restart() {
        let explain = |error: Option<&str>, message: &str, health| {
            let mut task = task(1, 1, None);
            let killed = container(ContainerPhase::Running, 0);
            let container = Some(ContainerStatus { health, exit_code: None, oom_killed: false, ..killed });
            let error = error.map(model::ErrorText::public);
            let message = message.to_owned();
            task.status = TaskStatus { error, message, container, ..task.status };
            Objects::default().explain(&task).split_once("; ").unwrap().1.to_owned()
        };
        assert_eq!(explain(None, "running", Health::Unhealthy), "its health check fails");

        let error = "its health check fails: connection refused";
        assert_eq!(explain(Some(error), "running", Health::Unhealthy), error);
        let message = "running again, as its health check had failed";
        assert_eq!(explain(None, message, Health::Healthy), message);
    }
}
