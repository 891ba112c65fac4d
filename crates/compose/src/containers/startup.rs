//! Decides when each service starts: as soon as its dependencies have started and meet their conditions. Pure.
//!
//! After `up`, the managers start the containers in the same order, and this module only follows the progress.

use std::collections::{BTreeMap, BTreeSet};

use client::projects::ProjectState;
use model::{ContainerPhase, Dependency, DependencyCondition, Service, Task, TaskId, TaskState, Timestamp};

use super::converge::{Failure, WaitCondition, WaitStatus, evaluate, start_error};
use super::graph::ServiceGraph;
use super::progress::Progress;

/// The start or restart of a set of services.
#[derive(Debug)]
pub struct Startup {
    graph: ServiceGraph,
    /// The keys of `graph`, dependencies first.
    order: Vec<String>,
    stages: BTreeMap<String, Stage>,
    /// The tasks that had already been started before the command.
    old: BTreeSet<TaskId>,
    /// The existing tasks that must be started or restarted.
    wanted: BTreeSet<TaskId>,
    /// The dependent and the dependency of each condition that needs no further waiting.
    settled: BTreeSet<(String, String)>,
    /// The key of a service that only waits for its dependencies.
    observer: Option<String>,
    restarts: bool,
}

#[derive(Debug)]
enum Stage {
    /// The containers with these names are starting. Each has the time at which its previous run started.
    Starting(BTreeMap<String, Timestamp>),
    Started,
}

/// What the caller must do before it evaluates the next snapshot.
#[derive(Debug, Default)]
pub struct Requests {
    pub start: Vec<Task>,
    pub restart: Vec<Task>,
    pub warnings: Vec<String>,
}

impl Startup {
    /// Prepares to start the containers that are not running. `before` is the state before the command changed
    /// anything.
    pub fn new(graph: ServiceGraph, before: &ProjectState) -> Self {
        let order = graph.levels().concat();
        let old = before.tasks.iter().filter(|task| task.status.state >= TaskState::Running).map(|task| task.id);
        // A task is blocked if an earlier command has failed to start one of its dependencies.
        let is_wanted = |task: &&Task| task.is_down() || before.blocked.contains(&task.id);
        let wanted = runnable(before, &order).filter(is_wanted).map(|task| task.id).collect();
        let (stages, settled) = Default::default();
        Self { graph, order, stages, old: old.collect(), wanted, settled, observer: None, restarts: false }
    }

    /// Prepares to restart all containers.
    pub fn restart(graph: ServiceGraph, before: &ProjectState) -> Self {
        let startup = Self::new(graph, before);
        let wanted = runnable(before, &startup.order).map(|task| task.id).collect();
        Self { wanted, restarts: true, ..startup }
    }

    /// Also waits for the dependencies of a service that is not started, such as the service of a one-off container.
    pub fn observe(&mut self, key: &str, mut depends_on: BTreeMap<String, Dependency>) {
        depends_on.retain(|other, _| self.graph.contains(other));
        self.graph.insert(key, depends_on);
        self.order = self.graph.levels().concat();
        self.observer = Some(key.to_owned());
    }

    /// Returns whether the service has all its tasks, and each one that has failed is from before the command.
    pub fn retries(&self, view: &ProjectState, key: &str) -> bool {
        let is_retried = |task: &&Task| start_error(task).is_none() || self.wanted.contains(&task.id);
        view.service(key).is_some_and(|service| view.replicas(service).iter().all(is_retried))
            && view.has_all_tasks(&[key.to_owned()])
    }

    /// Returns whether all services have started.
    pub fn is_done(&self) -> bool {
        self.order.iter().all(|key| self.has_started(key))
    }

    /// Returns the keys of the services that are started.
    pub fn keys(&self) -> Vec<String> {
        self.order.iter().filter(|key| self.observer.as_ref() != Some(key)).cloned().collect()
    }

    fn has_started(&self, key: &str) -> bool {
        matches!(self.stages.get(key), Some(Stage::Started))
    }

    /// Evaluates a snapshot, which must include all earlier requests.
    ///
    /// # Errors
    /// Returns the reason why a service cannot start.
    pub fn advance(&mut self, view: &ProjectState, progress: &mut Progress) -> Result<Requests, String> {
        let mut requests = Requests::default();
        let services = BTreeMap::from_iter(view.services.iter().rev().map(|service| (service.spec.key(), service)));
        for key in Vec::from_iter(self.order.iter().filter(|key| !self.has_started(key)).cloned()) {
            let service = services.get(key.as_str()).copied().filter(|_| self.observer.as_ref() != Some(&key));
            if !self.stages.contains_key(&key) {
                let tasks = service.map(|service| view.replicas(service)).unwrap_or_default();
                let is_scaled_to_zero = service.is_some() && tasks.is_empty();
                if !is_scaled_to_zero && !self.may_start(view, &key, &tasks, progress, &mut requests)? {
                    continue;
                }
                let sent = requests.start.len() + requests.restart.len();
                let stage = self.begin(&tasks, progress, &mut requests)?;
                self.stages.insert(key.clone(), stage);
                if requests.start.len() + requests.restart.len() > sent {
                    continue;
                }
            }

            if let Some(Stage::Starting(runs)) = self.stages.get(&key)
                && have_started(view, service, runs, progress)?
            {
                self.stages.insert(key, Stage::Started);
            }
        }
        Ok(requests)
    }

    /// Returns whether all dependencies of a service have started and meet their conditions.
    fn may_start(
        &mut self,
        view: &ProjectState,
        key: &str,
        tasks: &[&Task],
        progress: &mut Progress,
        requests: &mut Requests,
    ) -> Result<bool, String> {
        if !self.graph.dependencies(key).all(|(other, _)| self.has_started(other)) {
            return Ok(false);
        }

        // If the managers have started the containers, they saw the conditions met, even if that is no longer the case.
        let is_released =
            |task: &&Task| task.desired == TaskState::Running && !task.intent.stopped && !self.old.contains(&task.id);
        let is_released = !tasks.is_empty() && tasks.iter().all(is_released);
        let mut are_met = true;
        for (other, dependency) in self.graph.dependencies(key) {
            let edge = (key.to_owned(), other.clone());
            if self.settled.contains(&edge) {
                continue;
            }

            match check_dependency(view, key, other, dependency, progress) {
                WaitStatus::Failed(reason) if !dependency.required => requests.warnings.push(reason.to_string()),
                WaitStatus::Reached => {}
                _ if is_released => {}
                WaitStatus::Failed(reason) => return Err(reason.to_string()),
                WaitStatus::Pending => {
                    are_met = false;
                    continue;
                }
            }
            self.settled.insert(edge);
        }
        Ok(are_met)
    }

    /// Requests the start of the tasks that the managers do not start automatically.
    fn begin(&self, tasks: &[&Task], progress: &mut Progress, requests: &mut Requests) -> Result<Stage, String> {
        let mut runs = BTreeMap::new();
        for &task in tasks {
            let container = task.status.container.as_ref();
            let phase = container.map(|container| container.phase);
            let is_old = self.old.contains(&task.id);
            let is_wanted = self.wanted.contains(&task.id);
            if phase == Some(ContainerPhase::Paused) && !self.restarts {
                return Err(format!("cannot start a paused container, try unpause instead: {}", task.name));
            }

            let is_held = task.desired == TaskState::Ready;
            let is_requested =
                task.intent.stopped && !is_old || is_wanted && (self.restarts || is_held || task.is_down());
            if is_old && !is_requested {
                continue;
            }

            // The managers ignore a start request for a container that was stopped without their knowledge.
            let needs_restart = self.restarts || !is_held && !task.intent.stopped && !task.status.state.is_terminal();
            match (is_requested, needs_restart) {
                (true, true) => requests.restart.push(task.clone()),
                (true, false) => requests.start.push(task.clone()),
                (false, _) => {}
            }

            progress.working(&task.name, if self.restarts { "Restarting" } else { "Starting" });
            let previous = container.filter(|_| is_requested).map_or(Timestamp::NEVER, |it| it.started_at);
            runs.insert(task.name.clone(), previous);
        }
        Ok(Stage::Starting(runs))
    }
}

/// Returns the tasks of these services, except the `pre_start` steps that have completed.
pub fn runnable<'a>(view: &'a ProjectState, keys: &'a [String]) -> impl Iterator<Item = &'a Task> {
    keys.iter().filter_map(|key| view.service(key)).flat_map(|service| {
        let is_done = |task: &&Task| service.spec.step_of.is_some() && task.status.state == TaskState::Complete;
        view.replicas(service).into_iter().filter(move |task| !is_done(task))
    })
}

/// Returns whether each container in `runs` has begun a new run.
fn have_started(
    view: &ProjectState,
    service: Option<&Service>,
    runs: &BTreeMap<String, Timestamp>,
    progress: &mut Progress,
) -> Result<bool, String> {
    let mut are_started = true;
    for task in service.map(|service| view.replicas(service)).unwrap_or_default() {
        let Some(previous) = runs.get(&task.name) else { continue };
        if let Some(reason) = start_error(task).or_else(|| failing_step(task)) {
            return Err(reason);
        }

        if view.blocked.contains(&task.id) {
            let why = view.waiting.get(&task.id).map_or("a dependency has failed", String::as_str);
            return Err(format!("{} cannot start: {why}", task.name));
        }

        let container = task.status.container.as_ref();
        let is_new_run = container.is_some_and(|it| it.started_at.is_set() && it.started_at != *previous);
        if is_new_run && task.status.is_running_with_error() {
            return Err(format!("{}: {}", task.name, task.status.error.as_deref().unwrap_or_default()));
        }

        if is_new_run && task.status.state >= TaskState::Running {
            progress.done(&task.name, "Started");
        } else if !task.intent.stopped {
            are_started = false;
        }
    }
    Ok(are_started)
}

/// Describes an init step that keeps failing. With `restart: always`, its task would otherwise be awaited forever.
fn failing_step(task: &Task) -> Option<String> {
    const MAX_RESTARTS: u32 = 8;

    let is_restarting = task.status.containers().any(|it| it.phase == ContainerPhase::Restarting);
    let is_looping = is_restarting && task.status.restart_count() >= MAX_RESTARTS;
    let (step, status) = task.failing_member().filter(|_| is_looping)?;
    let name = &step.name;
    let code = status.exit_code?;
    Some(format!("{}: init step {name} keeps exiting with code {code}, and is still being retried", task.name))
}

/// Evaluates and reports the condition of one `depends_on` entry. The dependency must have started.
fn check_dependency(
    view: &ProjectState,
    key: &str,
    other: &str,
    on: &Dependency,
    progress: &mut Progress,
) -> WaitStatus {
    let condition = match on.condition {
        DependencyCondition::ServiceStarted => return WaitStatus::Reached,
        DependencyCondition::ServiceHealthy => WaitCondition::Healthy,
        DependencyCondition::ServiceCompletedSuccessfully => WaitCondition::Completed,
    };

    let Some(service) = view.service(other) else {
        return WaitStatus::Failed(Failure::Dependency(format!("{key} is missing dependency {other}")));
    };
    let status = report_wait(view, other, condition, progress);
    let WaitStatus::Failed(reason) = status else { return status };
    let (summary, reason) = match (condition, on.required) {
        (WaitCondition::Healthy, true) => {
            (format!("dependency {other} failed to start"), format!("dependency failed to start: {reason}"))
        }
        (WaitCondition::Healthy, false) => {
            let summary = format!("optional dependency {other:?} failed to start");
            (summary.clone(), format!("{summary}: {reason}"))
        }
        (_, true) => (reason.to_string(), reason.to_string()),
        (_, false) => {
            let reason = match reason {
                Failure::Service(problem) => format!("optional dependency {problem}"),
                failure => format!("optional dependency {failure}"),
            };
            (reason.clone(), reason)
        }
    };

    for task in view.replicas(service) {
        match on.required {
            true => progress.failed(&task.name, &summary),
            false => progress.done(&task.name, &format!("Skipped: {summary}")),
        }
    }
    WaitStatus::Failed(Failure::Dependency(reason))
}

/// Evaluates a condition, and shows that the service's containers are awaited or have met it.
pub fn report_wait(view: &ProjectState, key: &str, condition: WaitCondition, progress: &mut Progress) -> WaitStatus {
    let status = evaluate(view, key, condition);
    for task in view.service(key).map(|service| view.replicas(service)).unwrap_or_default() {
        progress.working(&task.name, "Waiting");
        if status == WaitStatus::Reached {
            progress.done(&task.name, if condition == WaitCondition::Completed { "Exited" } else { "Healthy" });
        }
    }
    status
}
