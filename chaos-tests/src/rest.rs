//! Convergence checks for after all faults are healed: the cluster matches the declared state, and no manager or agent
//! has work left.

use agent::worker;
use manager::assignment::assignments;
use manager::leader::plan::plan;
use manager::orchestrator::dependencies;
use manager::state::invariants;
use model::{Health, Node, Place, RestartCondition, Service, Task, TaskState};

use crate::event::short;
use crate::invariants::{fitness, ports, reservations, volumes};
use crate::stacks::Behaviour;
use crate::world::{Record, Shim, World};

impl World {
    /// Returns the first reason why the cluster has not converged, or `None` if it has.
    pub fn unrest(&self) -> Option<String> {
        let busy = self.nodes.iter().position(|node| !node.alive || node.daemon.session.is_none());
        busy.map(|node| format!("node {node} has no session"))
            .or_else(|| self.state().services.values().find_map(|service| self.unsettled(service)))
            .or_else(|| self.unfinished())
            .or_else(|| (0..self.nodes.len()).find_map(|node| self.leftover(node)))
            .or_else(|| invariants::check(self.state()).err())
    }

    /// Describes any objects that remain after all stacks have been removed.
    pub fn remains(&self) -> Option<String> {
        let state = self.state();
        let networks = state.networks.values().filter(|network| network.spec.stack.is_some()).count();
        let kinds = [
            ("services", state.services.len()),
            ("tasks", state.tasks.len()),
            ("networks", networks),
            ("secrets", state.secrets.len()),
            ("containers", self.nodes.iter().map(|node| node.containers.len()).sum()),
            ("shims", self.nodes.iter().map(|node| node.shims.len()).sum()),
            ("reports", self.nodes.iter().map(|node| node.daemon.reports.len()).sum()),
        ];
        kinds.iter().find(|(_, count)| *count > 0).map(|(kind, count)| format!("{count} {kind} remain"))
    }

    /// Describes the first command that a fresh plan would issue, or returns `None` if the plan is empty.
    pub(crate) fn unfinished(&self) -> Option<String> {
        let mut ids = self.manager.ids;
        let commands = plan(self.state(), self.wall_of_leader(), &mut ids).plan.commands;
        commands.first().map(|command| format!("the leader still plans {command:?}"))
    }

    fn unsettled(&self, service: &Service) -> Option<String> {
        let name = &service.spec.name;
        if service.removing {
            return Some(format!("service {name} is still being removed"));
        }
        // An unschedulable task stays pending, and so does the replacement of the old tasks.
        let waits = |task: &Task| task.is_live() && task.node.is_none() && !self.has_room(task);
        if service.spec.rolls() && self.state().tasks_of(service.id).any(waits) {
            return None;
        }
        // An update whose dependency is never met stays in progress forever.
        let held = dependencies::verdict(self.state(), service);
        if held.is_met() && service.update.as_ref().is_some_and(|update| update.state.goes_on()) {
            return Some(format!("service {name} is still being updated: {}", self.tasks_in_words(service)));
        }
        // A service with rolling updates keeps a task history, which is ignored here.
        let is_there = |task: &&Task| !service.spec.rolls() || task.is_live();
        // A job's task on a node stays even if the node no longer matches the constraints.
        let fits = |node: &Node| service.spec.placement.unmet(node).is_none();
        let is_past = |task: &&Task| {
            let node = task.bound.and_then(|node| self.state().nodes.get(&node));
            service.spec.mode.is_job() && node.is_some_and(|node| !fits(node))
        };
        let there = self.state().tasks_of(service.id).filter(is_there).filter(|task| !is_past(task));
        let mut places: Vec<Place> = there.map(|task| task.place()).collect();
        places.sort_unstable();
        let wanted: Vec<Place> = match service.spec.mode.slots() {
            Some(slots) => (1..=slots).map(Place::Slot).collect(),
            None => self.state().nodes.values().filter(|node| fits(node)).map(|node| Place::Node(node.id)).collect(),
        };
        // An old task stays while its replacement is held back, and a job that a user has stopped never completes.
        let stopped = self.state().tasks_of(service.id).any(|task| task.is_live() && task.intent.stopped);
        if service.spec.rolls() && (!held.is_met() || service.spec.mode.is_job() && stopped) {
            return None;
        }
        if places != wanted {
            let tasks = self.tasks_in_words(service);
            return Some(format!("service {name} has tasks in slots {places:?} instead of {wanted:?}: {tasks}"));
        }
        self.state().tasks_of(service.id).filter(is_there).find_map(|task| {
            let what = self.wrong(service, task)?;
            let (id, others) = (short(&task.id), self.tasks_in_words(service));
            Some(format!("task {id} ({}, {}): {what}; {others}", task.name, task.status.state))
        })
    }

    fn tasks_in_words(&self, service: &Service) -> String {
        let words = |task: &Task| {
            let (place, version, status) = (task.place(), task.spec_version, &task.status);
            let container = status.container.as_ref().map(|container| (container.phase, container.health));
            format!("{place:?} v{version} {} {} {container:?}", task.desired, status.state)
        };
        let tasks: Vec<String> = self.state().tasks_of(service.id).map(words).collect();
        format!("current spec v{}: {}", service.spec_version, tasks.join(", "))
    }

    fn wrong(&self, service: &Service, task: &Task) -> Option<String> {
        if task.spec_version != service.spec_version || task.desired > TaskState::Running {
            return Some("has an outdated spec or is shutting down".into());
        }
        let Some(node) = task.node.and_then(|node| self.node(node)) else {
            return self.has_room(task).then(|| "is unassigned although a node could run it".into());
        };
        if task.status.state == TaskState::Orphaned {
            let may_stay = task.spec.container.restart.condition == RestartCondition::No;
            let may_stay = may_stay && !service.spec.rolls();
            return (!may_stay).then(|| "is orphaned and has not been replaced".into());
        }
        let Some(reported) = node.statuses().find(|(id, _)| *id == task.id).map(|(_, status)| status) else {
            return Some("is unknown to its node".into());
        };
        if *reported != task.status {
            return Some(format!("its node reports {} #{}", reported.state, reported.revision));
        }
        let found = node.containers.iter().find(|(_, record)| record.task == task.id);
        let Some((id, record)) = found else { return Some("has no container".into()) };
        let runs = node.shims.get(id).is_some_and(Shim::runs);
        if task.desired == TaskState::Ready {
            let met = dependencies::verdict(self.state(), service).is_met();
            return (met || runs).then(|| "is held back although it is running or its dependencies are met".into());
        }
        judge(task, record, runs)
    }

    /// Returns whether any node could run `task`, according to the simulator's independent checks.
    fn has_room(&self, task: &Task) -> bool {
        let state = self.state();
        state.nodes.values().any(|node| {
            fitness::misfit(state, node, task).is_none()
                && reservations::lacks(state, node, task).is_none()
                && !ports::taken(state, node, task)
                && !volumes::is_elsewhere(state, node, task)
        })
    }

    fn leftover(&self, index: usize) -> Option<String> {
        let node = &self.nodes[index];
        let wanted = assignments(self.state(), node.id);
        if node.daemon.assignments.as_ref().is_none_or(|held| !held.diff(&wanted).is_empty()) {
            return Some(format!("the assignments of node {index} differ from the manager's"));
        }
        let action = worker::reconcile(&wanted, &node.observed(self.now())).into_iter().next();
        if let Some(action) = action {
            return Some(format!("node {index} still has a pending action: {action:?}"));
        }
        let stray = node.containers.values().find(|record| !wanted.tasks.contains_key(&record.task));
        stray.map(|record| format!("node {index} still has {}", record.name))
    }
}

/// Checks that the state of a task that should run is consistent with its process and restart policy. Returns the
/// mismatch, if any.
fn judge(task: &Task, record: &Record, runs: bool) -> Option<String> {
    let state = task.status.state;
    let policy = &record.spec.restart;
    let gives_up = match policy.condition {
        RestartCondition::No => true,
        RestartCondition::OnFailure => policy.max_attempts.is_some(),
        RestartCondition::Always | RestartCondition::UnlessStopped => false,
    };
    if task.intent.stopped {
        return runs.then(|| "is running although a user stopped it".into());
    }
    let behaviour = Behaviour::of(&record.spec);
    // A task that a fault stopped or kept from starting stays down if its restart policy allows that.
    let ended = match state {
        TaskState::Complete => !matches!(policy.condition, RestartCondition::Always | RestartCondition::UnlessStopped),
        // As in Docker, a failed start is never retried, regardless of the policy. The same applies to a failed hook.
        TaskState::Failed => {
            let started = record.status.container.as_ref().is_some_and(|c| c.started_at.is_set());
            gives_up || !started || record.status.error.is_some()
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
        Behaviour::Serves | Behaviour::Stubborn if !runs => Some("is reported as running but has no process".into()),
        Behaviour::Serves | Behaviour::Stubborn if record.spec.healthcheck.is_some() && health != Health::Healthy => {
            Some(format!("its health is {health:?}"))
        }
        // A container that is stopped for being unhealthy is treated like one that failed.
        Behaviour::Sick if policy.ends_unhealthy => gives_up.then(|| "should have terminated".into()),
        Behaviour::Sick if !runs || health != Health::Unhealthy => {
            Some(format!("should be running and unhealthy, but its health is {health:?}"))
        }
        // These containers exit and restart forever, unless their restart policy stops them.
        Behaviour::Finishes if policy.condition == RestartCondition::OnFailure => Some("should have completed".into()),
        Behaviour::Finishes | Behaviour::Fails if gives_up => Some("should have terminated".into()),
        _ => None,
    }
}
