//! Convergence checks, run after all faults are healed: the cluster must match the declared state, and no manager or
//! agent may have work left.

use agent::worker;
use manager::nodes::assignment::assignments;
use manager::rules::apply::apply;
use manager::rules::plan::plan;
use manager::services::reconcile::dependencies;
use manager::state::{Command, Entry, invariants};
use model::{
    FailureAction, Health, Node, ReleaseStatus, RestartCondition, Service, SlotKey, Task, TaskSpec, TaskState,
    TaskStatus,
};

use crate::event::short_id;
use crate::stacks::{Behaviour, has_health_check};
use crate::world::invariants::placement;
use crate::world::{ContainerRecord, Membership, Shim, World};

impl World {
    /// Returns the first reason why the cluster has not converged, or `None` if it has.
    pub fn divergence(&self) -> Option<String> {
        let busy = self
            .nodes
            .iter()
            .position(|node| !node.alive || node.daemon.session.is_none() && node.membership != Membership::Retired);
        busy.map(|node| format!("node {node} has no session"))
            .or_else(|| self.state().services.values().find_map(|service| self.service_divergence(service)))
            .or_else(|| {
                let unfinished = self.state().moves.iter().find(|it| it.phase < model::MovePhase::Complete)?;
                Some(format!("the move of volume {} is still in phase {:?}", unfinished.names(), unfinished.phase))
            })
            .or_else(|| self.pending_command())
            .or_else(|| (0..self.nodes.len()).find_map(|node| self.node_divergence(node)))
            .or_else(|| invariants::check(self.state()).err().map(|violation| violation.to_string()))
    }

    /// Describes any objects that remain after all stacks have been removed.
    pub fn leftover_objects(&self) -> Option<String> {
        let state = self.state();
        let networks = state.networks.values().filter(|network| network.spec.stack.is_some()).count();
        // A removed node keeps its Compose projects.
        let members = || self.nodes.iter().filter(|node| node.membership == Membership::Member);
        let kinds = [
            ("services", state.services.len()),
            ("tasks", state.tasks.len()),
            ("networks", networks),
            ("secrets", state.secrets.len()),
            ("containers", members().map(|node| node.containers.len()).sum()),
            ("shims", members().map(|node| node.shims.len()).sum()),
            ("reports", members().map(|node| node.daemon.reports.len()).sum()),
        ];
        kinds.iter().find(|(_, count)| *count > 0).map(|(kind, count)| format!("{count} {kind} remain"))
    }

    /// Describes the first command that a fresh plan would issue, or returns `None` if the plan is empty.
    pub(crate) fn pending_command(&self) -> Option<String> {
        let mut ids = self.manager.ids;
        let commands = plan(self.state(), self.leader_wall_time(), &mut ids).plan.commands;
        commands.first().map(|command| format!("the leader still plans {command:?}"))
    }

    fn service_divergence(&self, service: &Service) -> Option<String> {
        let name = &service.spec.name;
        if service.removing {
            return Some(format!("service {name} is still being removed: {}", self.describe_tasks(service)));
        }

        // The `recovery` scenario checks how a service heals whose rollout has stopped.
        if self.awaits_operator(service) {
            return None;
        }

        // If a new task is unschedulable, the rolling update is expected to stay unfinished.
        let waits = |task: &Task| task.is_live() && task.node.is_none() && !self.is_schedulable(task);
        if service.spec.is_swarm() && self.state().tasks_of(service.id).any(waits) {
            return self.serving_divergence(service);
        }

        // A singleton's next task is created only after the old one has stopped, and only if it would fit then.
        if service.spec.singleton && self.state().tasks_of(service.id).any(|old| self.has_no_successor(service, old)) {
            return self.serving_divergence(service);
        }

        // Only a user cancels a migration that never ends.
        let is_migration = service.spec.mode.is_job() || self.state().has_completion_dependents(service);
        let never_ends = |task: &Task| {
            let behaviour = Behaviour::from_spec(&task.spec.container);
            let runs = task.is_live() && task.status.is_serving() && task.spec_version != service.spec_version;
            runs && matches!(behaviour, Behaviour::Serves | Behaviour::IgnoresStopSignal)
        };
        if is_migration && service.spec.is_swarm() && self.state().tasks_of(service.id).any(never_ends) {
            return None;
        }

        // An update whose dependency is never met stays in progress forever.
        let readiness = dependencies::check_start(self.state(), service);
        if readiness.is_met() && service.update.as_ref().is_some_and(|update| update.state.is_in_progress()) {
            return Some(format!("service {name} is still being updated: {}", self.describe_tasks(service)));
        }

        // A service with rolling updates keeps a task history, which is ignored here.
        let is_current = |task: &&Task| !service.spec.is_swarm() || task.is_live();
        // A job's task on a node stays even if the node no longer matches the constraints.
        let is_eligible = |node: &Node| service.may_run_on(node);
        let is_past = |task: &&Task| {
            let node = task.pinned_node.map(|node| self.state().nodes.get(&node));
            service.spec.mode.is_job() && node.is_some_and(|node| node.is_none_or(|node| !is_eligible(node)))
        };
        let current = self.state().tasks_of(service.id).filter(is_current).filter(|task| !is_past(task));
        let mut actual: Vec<SlotKey> = current.map(|task| task.slot_key()).collect();
        actual.sort_unstable();

        let desired: Vec<SlotKey> = match service.spec.mode.slots() {
            Some(slots) => service.slots.numbers(slots).map(SlotKey::Slot).collect(),
            None => self
                .state()
                .nodes
                .values()
                .filter(|node| is_eligible(node))
                .map(|node| SlotKey::Node(node.id))
                .collect(),
        };

        // An old task stays while its replacement waits for dependencies.
        if service.spec.is_swarm() && !readiness.is_met() {
            return self.serving_divergence(service);
        }

        if actual != desired {
            let tasks = self.describe_tasks(service);
            return Some(format!("service {name} has tasks in slots {actual:?} instead of {desired:?}: {tasks}"));
        }

        self.state().tasks_of(service.id).filter(is_current).find_map(|task| {
            let what = self.task_divergence(service, task)?;
            let id = short_id(&task.id);
            let others = self.describe_tasks(service);
            Some(format!("task {id} ({}, {}): {what}; {others}", task.name, task.status.state))
        })
    }

    /// Returns whether a failure has ended the service's rollout, or the release of a job.
    fn awaits_operator(&self, service: &Service) -> bool {
        let release = service.spec.stack.as_ref().and_then(|member| self.state().newest_release(&member.stack));
        let is_undone = release.is_some_and(|it| it.status == ReleaseStatus::RolledBack || !it.kept.is_empty());
        service.is_paused() && (is_undone || service.active_config().failure_action != FailureAction::Continue)
    }

    /// Checks a service whose new tasks cannot run. Unless a volume or a singleton prevents it, the stable revision
    /// must still fill every slot that the target has not taken.
    fn serving_divergence(&self, service: &Service) -> Option<String> {
        // An update waits without a deadline while there is no node.
        self.state().nodes.values().next()?;

        let serving = service.as_stable().filter(|it| it.spec.mounts().next().is_none() && !it.spec.singleton)?;
        let fills_slot = |task: &Task| {
            if task.spec_version == serving.spec_version {
                return self.task_divergence(&serving, task).is_none();
            }
            task.desired == TaskState::Running && (task.node.is_some() || !self.is_schedulable(task))
        };

        let mut slots = service.slots.numbers(service.spec.mode.slots()?).map(SlotKey::Slot);
        let empty = slots.find(|slot| !self.state().tasks_in_slot(service.id, *slot).any(fills_slot))?;
        Some(format!("service {} has not healed {empty:?}: {}", service.spec.name, self.describe_tasks(service)))
    }

    pub(crate) fn describe_tasks(&self, service: &Service) -> String {
        let describe = |task: &Task| {
            let slot = task.slot_key();
            let version = task.spec_version;
            let status = &task.status;
            let container = status.container.as_ref().map(|container| (container.phase, container.health));
            format!("{slot:?} v{version} {} {} {container:?}", task.desired, status.state)
        };
        let tasks: Vec<String> = self.state().tasks_of(service.id).map(describe).collect();
        format!("current spec v{}: {}", service.spec_version, tasks.join(", "))
    }

    fn task_divergence(&self, service: &Service, task: &Task) -> Option<String> {
        if task.spec_version != service.spec_version || task.desired > TaskState::Running {
            return Some("has an outdated spec or is shutting down".into());
        }
        let Some(node) = task.node.and_then(|node| self.node(node)) else {
            return self.is_schedulable(task).then(|| "is unassigned although a node could run it".into());
        };
        if task.status.state == TaskState::Orphaned {
            let may_stay = task.spec.container.restart.condition == RestartCondition::No;
            let may_stay = may_stay && !service.spec.is_swarm() || self.state().runs_at_most_once(service);
            return (!may_stay).then(|| "is orphaned and has not been replaced".into());
        }
        if node.membership != Membership::Member {
            return (!task.status.state.is_terminal()).then(|| "is still assigned to a removed node".into());
        }
        if task.status.state == TaskState::Shutdown && service.spec.is_swarm() {
            return must_be_replaced(service, task).then(|| "was ended from outside and has not been replaced".into());
        }
        let is_removed = task.status.container.as_ref().is_some_and(|it| it.phase == model::ContainerPhase::Removing);
        if is_removed && task.status.state.is_terminal() {
            return None;
        }
        let Some(reported) = node.statuses().find(|(id, _)| *id == task.id).map(|(_, status)| status) else {
            return Some("is unknown to its node".into());
        };
        if *reported != task.status {
            return Some(format!("its node reports {} #{}", reported.state, reported.revision));
        }
        let found = node.containers.iter().find(|(_, record)| record.task == task.id && record.member_name().is_none());
        let Some((id, record)) = found else { return Some("has no container".into()) };
        let runs = node.shims.get(id).is_some_and(Shim::is_running);
        if task.desired == TaskState::Ready {
            let met = dependencies::check_start(self.state(), service).is_met();
            return (met || runs).then(|| "is held back although it is running or its dependencies are met".into());
        }

        // A project's container waits for a lost volume on its node. A swarm task waits without a node.
        let has_lost_volume =
            task.volumes.iter().any(|(name, id)| id.is_some() && node.volume_ids.get(name) != id.as_ref());
        if has_lost_volume && !record.is_swarm && has_failed_last_start(&task.status) {
            return runs.then(|| "is running without its volume".into());
        }
        state_mismatch(task, record, runs)
    }

    /// Returns whether `old` is outdated, and no node could run its replacement even without it.
    fn has_no_successor(&self, service: &Service, old: &Task) -> bool {
        if !old.is_live() || old.spec_version == service.spec_version {
            return false;
        }

        let spec = TaskSpec::from(&service.spec).into();
        let next = Task { spec, spec_version: service.spec_version, node: None, ..old.clone() };
        let delete = Command::DeleteTask { task: old.id, expected_version: old.meta.version };
        let mut without = self.state().clone();
        apply(&mut without, &Entry::new(self.leader_wall_time(), vec![delete])).is_ok()
            && !without.nodes.values().any(|node| placement::fits(&without, node, &next))
    }

    /// Returns whether any node could run `task`, according to the simulator's independent checks.
    fn is_schedulable(&self, task: &Task) -> bool {
        let state = self.state();
        state.nodes.values().any(|node| placement::fits(state, node, task))
    }

    fn node_divergence(&self, index: usize) -> Option<String> {
        let node = &self.nodes[index];
        if node.membership == Membership::Retired {
            let stray = node.containers.values().find(|record| !record.is_compose);
            return stray.map(|record| format!("removed node {index} still has {}", record.name));
        }

        let desired = assignments(self.state(), node.id);
        if node.daemon.assignments.as_ref().is_none_or(|readiness| !readiness.diff(&desired).is_empty()) {
            return Some(format!("the assignments of node {index} differ from the manager's"));
        }

        let action = worker::reconcile(&desired, &node.observed(self.now())).into_iter().next();
        if let Some(action) = action {
            return Some(format!("node {index} still has a pending action: {action:?}"));
        }

        let stray = node.containers.values().find(|record| !desired.tasks.contains_key(&record.task));
        stray.map(|record| format!("node {index} still has {}", record.name))
    }
}

/// Returns whether the latest attempt to start the container has failed. A failed first start ends the task. After a
/// failed restart, the task stays in the running state while its node retries.
fn has_failed_last_start(status: &TaskStatus) -> bool {
    let is_restarting = status.container.as_ref().is_some_and(|it| it.phase == model::ContainerPhase::Restarting);
    status.failed_to_start() || is_restarting && status.error.is_some() && !status.has_run()
}

/// Returns whether the restart policy asks for another task after a user has stopped or removed the container.
fn must_be_replaced(service: &Service, task: &Task) -> bool {
    let policy = &task.spec.container.restart;
    let has_succeeded = task.status.container.as_ref().is_some_and(|container| container.exit_code == Some(0));
    let is_wanted = match policy.condition {
        RestartCondition::No => false,
        RestartCondition::OnFailure => !has_succeeded || service.spec.mode.is_job(),
        RestartCondition::Always | RestartCondition::UnlessStopped => true,
    };
    task.desired == TaskState::Ready
        || is_wanted && policy.max_attempts.is_none_or(|it| it > task.failed_attempts.into())
}

/// Checks that a task's reported state is consistent with its process and restart policy. `runs` is whether the process
/// is running. Returns a description of the mismatch, if any.
fn state_mismatch(task: &Task, record: &ContainerRecord, runs: bool) -> Option<String> {
    let state = task.status.state;
    let policy = &record.spec.restart;
    let stops_restarting = match policy.condition {
        RestartCondition::No => true,
        RestartCondition::OnFailure => policy.max_attempts.is_some(),
        RestartCondition::Always | RestartCondition::UnlessStopped => false,
    };
    if task.intent.stopped && (!record.is_swarm || state.is_terminal()) {
        return runs.then(|| "is running although a user stopped it".into());
    }

    let behaviour = Behaviour::from_spec(&record.spec);
    // A task that a fault stopped or kept from starting stays down if its restart policy allows that.
    let ended = match state {
        TaskState::Complete => !matches!(policy.condition, RestartCondition::Always | RestartCondition::UnlessStopped),
        TaskState::Failed if task.status.failed_to_start() => stops_restarting,
        // As in Compose, a failed hook is never retried.
        TaskState::Failed => {
            let started = record.status.container.as_ref().is_some_and(|c| c.started_at.is_set());
            stops_restarting || !started || record.status.error.is_some()
        }
        TaskState::Rejected => policy.condition == RestartCondition::No,
        _ => false,
    };
    if ended {
        return runs.then(|| "is running although its task has terminated".into());
    }
    if state != TaskState::Running {
        return Some("has not reached the running state".into());
    }

    let health = task.status.container.as_ref().map_or(Health::None, |container| container.health);
    match behaviour {
        Behaviour::Serves | Behaviour::IgnoresStopSignal if !runs => {
            Some("is reported as running but has no process".into())
        }
        Behaviour::Serves | Behaviour::IgnoresStopSignal
            if has_health_check(&record.spec) && health != Health::Healthy =>
        {
            Some(format!("its health is {health:?}"))
        }
        // A container that is stopped for being unhealthy is treated like one that failed.
        Behaviour::Unhealthy if policy.ends_unhealthy => stops_restarting.then(|| "should have terminated".into()),
        Behaviour::Unhealthy if !runs || health != Health::Unhealthy => {
            Some(format!("should be running and unhealthy, but its health is {health:?}"))
        }
        // These containers exit and restart forever, unless their restart policy stops them.
        Behaviour::Finishes if policy.condition == RestartCondition::OnFailure => Some("should have completed".into()),
        Behaviour::Finishes | Behaviour::Fails if stops_restarting => Some("should have terminated".into()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use model::{ContainerId, ContainerPhase, ContainerStatus, TaskState, TaskStatus, Timestamp};

    use super::has_failed_last_start;

    fn status(state: TaskState, phase: ContainerPhase, started_at: Timestamp) -> TaskStatus {
        let container = ContainerStatus {
            id: ContainerId::from_random([1; 32]),
            phase,
            pid: None,
            exit_code: Some(126),
            oom_killed: false,
            health: model::Health::None,
            restart_count: 1,
            restarts_done: 0,
            started_at,
            finished_at: Timestamp(2),
            attachments: Vec::new(),
        };
        TaskStatus { state, error: Some("no volume".into()), container: Some(container), ..TaskStatus::default() }
    }

    #[test]
    fn a_failed_restart_counts_only_while_it_is_reported_and_retried() {
        let retried = status(TaskState::Running, ContainerPhase::Restarting, Timestamp::NEVER);
        assert!(has_failed_last_start(&retried));
        assert!(has_failed_last_start(&status(TaskState::Failed, ContainerPhase::Exited, Timestamp::NEVER)));

        assert!(!has_failed_last_start(&TaskStatus { error: None, ..retried }));
        assert!(!has_failed_last_start(&status(TaskState::Running, ContainerPhase::Exited, Timestamp::NEVER)));
        assert!(!has_failed_last_start(&status(TaskState::Running, ContainerPhase::Restarting, Timestamp(1))));
    }
}
