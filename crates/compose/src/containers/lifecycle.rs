//! Stops, starts and restarts existing containers in dependency order.

use std::collections::BTreeSet;
use std::time::Duration;

use api::control::plan_request::Change;
use api::control::{ControlTasksRequest, IntentAction};
use client::containers::Holds;
use client::projects::ProjectState;
use client::services::{control_tasks, set_paused};
use model::{ContainerPhase, IpcMode, NetworkMode, PidMode, Service, Task, TaskId, TaskState};

use super::converge::{Failure, WaitCondition, WaitStatus, start_error};
use super::failure_logs;
use super::graph::ServiceGraph;
use super::progress::Progress;
use super::startup::{self, Startup};
use crate::dry_run;
use crate::error::{Error, Result};
use crate::session::Session;

/// How long to wait for the managers to hear that a container has exited.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the commands that change whether the containers of a project run.
#[derive(Clone, Copy)]
pub struct Lifecycle<'a> {
    pub session: &'a Session,
    /// The name of the project.
    pub project: &'a str,
    /// The time between the stop signal and SIGKILL. `None` uses each container's grace period.
    pub timeout: Option<Duration>,
}

impl<'a> Lifecycle<'a> {
    /// Operates on `project`, with each container's own grace period.
    pub fn new(session: &'a Session, project: &'a str) -> Self {
        Self { session, project, timeout: None }
    }

    /// Starts the stopped containers of the services in `graph`. With `until_serving`, also waits until they are
    /// running and healthy.
    pub async fn start(self, view: &ProjectState, graph: ServiceGraph, until_serving: bool) -> Result<()> {
        // A manager that cannot record changes refuses even this. Its view may list stopped containers as running.
        control_tasks(self.session.connection(), Vec::new(), IntentAction::Start).await?;

        let mut progress = Progress::new(self.session);
        let keys = graph.keys(&[]);
        self.run_startup(Startup::new(graph, view), view.version, &mut progress).await?;
        if until_serving { self.wait_until_serving(&keys, &mut progress).await } else { Ok(()) }
    }

    /// Restarts the containers of the services in `graph`, each once its dependencies meet their conditions again.
    pub async fn restart(self, view: &ProjectState, graph: ServiceGraph) -> Result<()> {
        let order = graph.clone().merged_with(ServiceGraph::deployed(view));
        let mut tasks = Vec::from_iter(startup::runnable(view, &graph.keys(&[])).cloned());
        let mut first = sharers_with_hooks(view, &tasks);
        tasks.extend(first.iter().cloned());
        first.extend(dependents_among(view, &order, &tasks, |_, task| has_stop_hook(task)));

        let mut holds = Holds::default();
        let mut progress = Progress::new(self.session);
        self.hold_in_order(view, &order, &first, &mut holds, &mut progress).await?;
        let startup = Startup::restart(with_stopped_sharers(graph, view, &holds), view);
        self.run_startup(startup, view.version, &mut progress).await
    }

    /// Sends the requests of `startup` until all its services have started. Snapshots before the state version `since`
    /// are ignored.
    pub(crate) async fn run_startup(self, mut startup: Startup, mut since: u64, progress: &mut Progress) -> Result<()> {
        let mut watch = self.session.watch(self.project).await.map_err(client::Error::with_detached_notice)?;
        let mut holds = Holds::default();
        while !startup.is_done() {
            let view = watch.next().await.map_err(client::Error::with_detached_notice)?;
            if view.version < since {
                continue;
            }

            let requests = match startup.advance(&view, progress) {
                Ok(requests) => requests,
                Err(reason) => return Err(self.failure(reason).await),
            };
            requests.warnings.iter().for_each(|warning| self.session.reporter().warn(warning));
            if startup.is_done() {
                self.resume_schedules(&view, &startup.keys(), progress).await?;
            }
            if requests.start.is_empty() && requests.restart.is_empty() {
                continue;
            }

            self.hold_within_timeout(&requests.restart, &mut holds).await?;
            since = since.max(self.request(&requests.start, IntentAction::Start).await?);
            since = since.max(self.request(&requests.restart, IntentAction::Restart).await?);

            // An open watch would send nothing if another client has already made the same request.
            watch = self.session.watch(self.project).await.map_err(client::Error::with_detached_notice)?;
        }
        Ok(())
    }

    /// Waits until the deployed services among `keys` are running and healthy (`--wait`). A service that another
    /// service expects to complete must exit with code 0 instead.
    pub(crate) async fn wait_until_serving(self, keys: &[String], progress: &mut Progress) -> Result<()> {
        let mut reached = BTreeSet::new();
        self.wait(0, |view| {
            let services = keys.iter().filter_map(|key| Some((key, view.service(key)?)));
            let check = |(key, service): (&String, &Service)| {
                if reached.contains(key) {
                    return WaitStatus::Reached;
                }
                let completes = view.is_awaited_to_complete(service);
                let condition = if completes { WaitCondition::Completed } else { WaitCondition::Serving };
                let status = startup::report_wait(view, key, condition, progress);
                reached.extend((status == WaitStatus::Reached).then(|| key.clone()));
                status
            };
            services.map(check).collect()
        })
        .await
    }

    /// Calls `check` with each snapshot from the state version `since` on, until the result is no longer pending.
    ///
    /// # Errors
    /// Returns [`Error::NotConverged`] if `check` fails, and [`client::Error::Detached`] if the managers stay
    /// unavailable.
    pub(crate) async fn wait(self, since: u64, mut check: impl FnMut(&ProjectState) -> WaitStatus) -> Result<()> {
        let mut watch = self.session.watch(self.project).await.map_err(client::Error::with_detached_notice)?;
        loop {
            let view = watch.next().await.map_err(client::Error::with_detached_notice)?;
            match if view.version < since { WaitStatus::Pending } else { check(&view) } {
                WaitStatus::Pending => {}
                WaitStatus::Reached => return Ok(()),
                WaitStatus::Failed(reason) => return Err(self.failure(reason.to_string()).await),
            }
        }
    }

    async fn failure(self, reason: String) -> Error {
        Error::NotConverged(failure_logs::append_logs(self.session, self.project, reason).await)
    }

    /// Stops the named services of `graph`, or all of them if none is named, each after its dependents have stopped.
    pub async fn stop(self, graph: &ServiceGraph, named: &[String], progress: &mut Progress) -> Result<()> {
        for level in stop_order(graph, named) {
            let mut view = self.stop_idle(&level, progress).await?;
            if self.finish_departures(&view, &level).await? {
                view = self.stop_idle(&level, progress).await?;
            }

            self.pause_schedules(&view, &level, progress).await?;
            let services = level.iter().filter_map(|key| view.service(key)).filter(|service| !service.is_scheduled());
            let tasks: Vec<Task> =
                services.flat_map(|it| view.tasks_of(it)).filter(|task| task.is_live()).cloned().collect();
            self.stop_tasks(&tasks, progress).await?;
        }
        Ok(())
    }

    /// Waits for the containers that the managers are already stopping, and for the tasks that replace them.
    /// A stop request does not reach either. Returns whether there were any.
    async fn finish_departures(self, view: &ProjectState, keys: &[String]) -> Result<bool> {
        let departing = Vec::from_iter(departing_tasks(view, keys).cloned());
        if departing.is_empty() {
            return Ok(false);
        }
        client::containers::stop_all(self.session.connection(), unfinished_containers(&departing), self.timeout)
            .await?;

        let reported = self.wait(view.version, |view| match departing_tasks(view, keys).next() {
            Some(_) => WaitStatus::Pending,
            None => WaitStatus::Reached,
        });
        tokio::time::timeout(REPORT_TIMEOUT, reported).await.unwrap_or(Ok(()))?;
        Ok(true)
    }

    /// Keeps requests from starting the idle services among `keys`. Returns a state in which none of them is idle.
    async fn stop_idle(self, keys: &[String], progress: &mut Progress) -> Result<ProjectState> {
        let mut watch = self.session.watch(self.project).await?;
        loop {
            let view = watch.next().await?;
            let idle = keys.iter().filter_map(|key| view.service(key)).find(|service| service.is_idle());
            let Some(service) = idle else { return Ok(view) };

            set_paused(self.session.connection(), service, true).await?;
            progress.done(&service.spec.name, "Stopped");
        }
    }

    /// Stops the containers of the named services, dependents first, without a change that the managers must record.
    pub(crate) async fn stop_on_node(self, graph: &ServiceGraph, named: &[String]) -> Result<()> {
        let connection = self.session.connection();
        for level in stop_order(graph, named) {
            let listed = client::projects::containers::list(connection, self.project, &level, true).await?;
            let ids = listed.into_iter().filter(|it| it.task.is_some()).map(|it| it.id).collect();
            client::containers::stop_all(connection, ids, self.timeout).await?;
        }
        Ok(())
    }

    /// Resumes the stopped schedules of the jobs among `keys`, and lets requests start the idle services again.
    async fn resume_schedules(self, view: &ProjectState, keys: &[String], progress: &mut Progress) -> Result<()> {
        for service in keys.iter().filter_map(|key| view.service(key)).filter(|service| service.scaling.is_stopped) {
            set_paused(self.session.connection(), service, false).await?;
            progress.done(&service.spec.name, "Idle");
        }

        for job in keys.iter().filter_map(|key| view.service(key)).filter(|job| job.spec.mode.slots() != Some(0)) {
            let Some(schedule) = &job.spec.schedule else { continue };
            if job.runs.paused {
                set_paused(self.session.connection(), job, false).await?;
            }
            progress.done(&job.spec.name, &format!("Scheduled: {schedule}"));
        }
        Ok(())
    }

    /// Stops the schedules of the jobs among `keys`, and waits until their containers have exited.
    async fn pause_schedules(self, view: &ProjectState, keys: &[String], progress: &mut Progress) -> Result<()> {
        for job in keys.iter().filter_map(|key| view.service(key)).filter(|service| service.is_scheduled()) {
            progress.working(&job.spec.name, "Stopping");
            let tasks = Vec::from_iter(view.tasks_of(job).into_iter().cloned());
            self.stop_within_timeout(&tasks).await?;
            let since = set_paused(self.session.connection(), job, true).await?;

            let mut warned = BTreeSet::new();
            self.wait(since, |view| {
                tasks.iter().for_each(|task| self.warn_about_hook(task, view, &mut warned));
                let is_paused = view.service(job.spec.key()).is_some_and(|job| job.runs.paused);
                let runs = view.tasks_of(job).iter().any(|task| !task.status.state.is_terminal());
                if is_paused && runs { WaitStatus::Pending } else { WaitStatus::Reached }
            })
            .await?;
            progress.done(&job.spec.name, "Stopped");
        }
        Ok(())
    }

    /// Stops the containers of these tasks concurrently, and waits until they have exited. Warns about a failed
    /// `pre_stop` hook.
    pub(crate) async fn stop_tasks(self, tasks: &[Task], progress: &mut Progress) -> Result<()> {
        if tasks.is_empty() {
            return Ok(());
        }

        tasks.iter().for_each(|task| progress.working(&task.name, "Stopping"));
        self.stop_within_timeout(tasks).await?;
        let active: Vec<Task> = tasks.iter().filter(|task| !task.status.state.is_terminal()).cloned().collect();
        let since = self.request(&active, IntentAction::Stop).await?;
        let mut warned = BTreeSet::new();
        self.wait(since, |view| {
            let check = |task: &Task| {
                // Its hook may still be running, and may need the services that would stop next.
                let is_restarted = |now: &Task| now.name == task.name && !now.intent.stopped && !is_stopped(now);
                let has_hook = is_active(task) && has_stop_hook(task);
                if has_hook && view.tasks.iter().any(is_restarted) {
                    let reason = format!("{} was started again while it was stopping; repeat the command", task.name);
                    return WaitStatus::Failed(Failure::Container(reason));
                }

                // Any other container that has been started again in the meantime has stopped too.
                let runs = |now: &&Task| now.id == task.id && now.intent.stopped && !is_stopped(now);
                if view.tasks.iter().any(|now| runs(&now)) {
                    return WaitStatus::Pending;
                }

                self.warn_about_hook(task, view, &mut warned);
                progress.done(&task.name, "Stopped");
                WaitStatus::Reached
            };
            tasks.iter().map(check).collect()
        })
        .await
    }

    /// Reports the error that a task with `pre_stop` hooks has gained in `view`, unless the task is in `warned`.
    fn warn_about_hook(self, task: &Task, view: &ProjectState, warned: &mut BTreeSet<TaskId>) {
        let error = view.tasks.iter().find(|now| now.id == task.id).and_then(|now| now.status.error.as_ref());
        if let Some(error) = error
            && has_stop_hook(task)
            && task.status.error.as_ref() != Some(error)
            && warned.insert(task.id)
        {
            self.session.reporter().warn(&format!("{}: {error}", task.name));
        }
    }

    /// Stops the containers of these tasks, dependents first, for as long as `holds` lasts.
    pub(crate) async fn hold_in_order(
        self,
        view: &ProjectState,
        graph: &ServiceGraph,
        tasks: &[Task],
        holds: &mut Holds,
        progress: &mut Progress,
    ) -> Result<()> {
        let ids = BTreeSet::from_iter(tasks.iter().map(|task| task.id));
        for level in stop_order(graph, &[]) {
            let due = view.tasks_of_keys(&level).filter(|task| ids.contains(&task.id));
            self.hold_tasks(&Vec::from_iter(due.cloned()), holds, progress).await?;
        }
        Ok(())
    }

    /// Holds the containers of these tasks concurrently, and waits until the managers know that.
    async fn hold_tasks(self, tasks: &[Task], holds: &mut Holds, progress: &mut Progress) -> Result<()> {
        // The run of a scheduled job must not start a second time.
        let (runs, tasks): (Vec<_>, Vec<_>) = tasks.iter().cloned().partition(|task| task.run.is_some());
        self.stop_tasks(&runs, progress).await?;
        if tasks.is_empty() {
            return Ok(());
        }

        tasks.iter().for_each(|task| progress.working(&task.name, "Stopping"));
        holds.add(self.session.connection(), unfinished_containers(&tasks), self.timeout).await?;

        // Another client may start a container again before the managers hear of its exit.
        let mut warned = BTreeSet::new();
        let reported = self.wait(0, |view| {
            tasks.iter().for_each(|task| self.warn_about_hook(task, view, &mut warned));
            let runs = |now: &Task| is_active(now) && tasks.iter().any(|task| task.id == now.id);
            if view.tasks.iter().any(runs) { WaitStatus::Pending } else { WaitStatus::Reached }
        });
        tokio::time::timeout(REPORT_TIMEOUT, reported).await.unwrap_or(Ok(()))?;

        tasks.iter().for_each(|task| progress.done(&task.name, "Stopped"));
        Ok(())
    }

    /// Like [`stop_within_timeout`](Self::stop_within_timeout), for containers that are restarted or replaced next.
    pub(crate) async fn hold_within_timeout(self, tasks: &[Task], holds: &mut Holds) -> Result<()> {
        if self.timeout.is_none() {
            return Ok(());
        }
        Ok(holds.add(self.session.connection(), unfinished_containers(tasks), self.timeout).await?)
    }

    /// If there is a timeout, stops the containers of these tasks through the node. The managers know only each
    /// container's own grace period, so this must be complete before they are asked to stop the container.
    pub(crate) async fn stop_within_timeout(self, tasks: &[Task]) -> Result<()> {
        let Some(timeout) = self.timeout else { return Ok(()) };
        Ok(client::containers::stop_all(self.session.connection(), unfinished_containers(tasks), Some(timeout)).await?)
    }

    /// Sends SIGKILL to the running containers of these services. A failure is reported as a warning, because the stop
    /// that is already in progress continues.
    pub async fn kill(self, view: &ProjectState, keys: &[String]) {
        let running = running_containers(view.tasks_of_keys(keys)).collect();
        if let Err(error) = client::containers::kill_all(self.session.connection(), running).await.map_err(Error::from)
        {
            self.session.reporter().warn(&format!("failed to kill a container: {error}"));
        }
    }

    /// Asks the managers to apply `action` to these tasks. Returns the state version that includes the request.
    async fn request(self, tasks: &[Task], action: IntentAction) -> Result<u64> {
        if tasks.is_empty() {
            return Ok(0);
        }
        let tasks = tasks.iter().map(|task| task.id.to_string()).collect();
        Ok(control_tasks(self.session.connection(), tasks, action).await?)
    }

    /// Reports what [`start`](Self::start) would do.
    pub async fn dry_run_start(self, view: &ProjectState, graph: &ServiceGraph) -> Result<()> {
        self.dry_run(view, graph.levels(), IntentAction::Start, Task::is_down).await
    }

    /// Reports what [`restart`](Self::restart) would do.
    pub async fn dry_run_restart(self, view: &ProjectState, graph: &ServiceGraph) -> Result<()> {
        self.dry_run(view, graph.levels(), IntentAction::Restart, |_| true).await
    }

    /// Reports what [`stop`](Self::stop) would do.
    pub async fn dry_run_stop(self, view: &ProjectState, graph: &ServiceGraph, named: &[String]) -> Result<()> {
        self.dry_run(view, stop_order(graph, named), IntentAction::Stop, |task| !task.is_down()).await
    }

    async fn dry_run(
        self,
        view: &ProjectState,
        levels: Vec<Vec<String>>,
        action: IntentAction,
        is_affected: fn(&Task) -> bool,
    ) -> Result<()> {
        for level in levels {
            let tasks = startup::runnable(view, &level).filter(|task| is_affected(task));
            let tasks: Vec<String> = tasks.map(|task| task.id.to_string()).collect();
            if !tasks.is_empty() {
                let change = Change::ControlTasks(ControlTasksRequest { tasks, action: action.into() });
                self.session.report_dry_run(dry_run::steps(self.session, change).await?);
            }
        }
        Ok(())
    }
}

/// Returns one request with the effect of [`Lifecycle::restart`], without its order, for a dry run.
pub fn restart_request(view: &ProjectState, graph: &ServiceGraph) -> ControlTasksRequest {
    let tasks = startup::runnable(view, &graph.keys(&[])).map(|task| task.id.to_string()).collect();
    ControlTasksRequest { tasks, action: IntentAction::Restart.into() }
}

/// Runs `work` with the limit of `--wait-timeout`. As in Compose, zero means no limit.
pub async fn with_wait_timeout(seconds: Option<u64>, work: impl Future<Output = Result<()>>) -> Result<()> {
    let Some(limit) = seconds.filter(|seconds| *seconds > 0).map(Duration::from_secs) else { return work.await };
    tokio::time::timeout(limit, work).await.unwrap_or_else(|_| {
        Err(Error::NotConverged(format!("application not healthy after {}s; see `orca ps -a`", limit.as_secs())))
    })
}

/// Returns whether the task's container has a `pre_stop` hook, which may use the service's dependencies.
pub(crate) fn has_stop_hook(task: &Task) -> bool {
    !task.spec.container.pre_stop.is_empty()
}

/// Returns the running replicas among `tasks` that depend on another of the `tasks`, and that `is_selected` accepts. It
/// receives the key of the task's service.
pub(crate) fn dependents_among(
    view: &ProjectState,
    graph: &ServiceGraph,
    tasks: &[Task],
    is_selected: impl Fn(&str, &Task) -> bool,
) -> Vec<Task> {
    let key_of = |task: &Task| service_key(view, task);
    let running = || tasks.iter().filter(|task| is_active(task) && task.run.is_none());
    let dependents = graph.needing(running().filter_map(key_of));

    let is_dependent =
        |task: &&Task| key_of(task).is_some_and(|key| is_selected(key, task) && dependents.contains(key));
    running().filter(is_dependent).cloned().collect()
}

fn service_key<'a>(view: &'a ProjectState, task: &Task) -> Option<&'a str> {
    Some(view.services.iter().find(|it| it.id == task.service)?.spec.key())
}

/// Returns whether the container of `task` has joined the network, IPC or PID namespace of `owner`.
fn shares_namespace(view: &ProjectState, task: &Task, owner: &Task) -> bool {
    let container = &task.spec.container;
    matches!(&task.spec.network, NetworkMode::Service(key) if service_key(view, owner) == Some(key))
        || matches!(&container.ipc, IpcMode::Container(name) if *name == owner.name)
        || matches!(&container.pid, PidMode::Container(name) if *name == owner.name)
}

/// Returns the other replicas that share a namespace with one of the `owners`, directly or through each other. Only
/// those that `is_selected` accepts count.
fn sharers<'a>(view: &'a ProjectState, owners: &[Task], is_selected: impl Fn(&Task) -> bool) -> Vec<&'a Task> {
    let is_other = |task: &&Task| owners.iter().all(|owner| owner.id != task.id);
    let mut others =
        Vec::from_iter(view.tasks.iter().filter(|it| it.run.is_none() && is_selected(it)).filter(is_other));

    let mut found = Vec::new();
    let mut pending = Vec::from_iter(owners);
    while let Some(owner) = pending.pop() {
        for sharer in others.extract_if(.., |task| shares_namespace(view, task, owner)) {
            pending.push(sharer);
            found.push(sharer);
        }
    }
    found
}

/// Returns the running replicas that lose a namespace when the `owners` stop, if one of them has a hook. The node would
/// stop them only afterwards, when the hook can no longer reach its owner.
pub(crate) fn sharers_with_hooks(view: &ProjectState, owners: &[Task]) -> Vec<Task> {
    let running = sharers(view, owners, is_running);
    if running.iter().any(|task| has_stop_hook(task)) { running.into_iter().cloned().collect() } else { Vec::new() }
}

/// Adds to `graph` the services that share its namespaces and must start again: those that are held, and those that
/// could not start while their owner is down, as when an earlier command has held them and then failed.
pub(crate) fn with_stopped_sharers(graph: ServiceGraph, view: &ProjectState, holds: &Holds) -> ServiceGraph {
    let is_held = |task: &Task| task.status.container.as_ref().is_some_and(|it| holds.contains(&it.id.to_string()));
    let mut owners = Vec::from_iter(view.tasks_of_keys(&graph.keys(&[])).cloned());
    let mut stopped = sharers(view, &owners, is_held);

    owners.retain(|owner| !is_running(owner));
    stopped.extend(sharers(view, &owners, |task| !task.intent.stopped && start_error(task).is_some()));

    let keys = stopped.into_iter().filter_map(|task| service_key(view, task)).map(str::to_owned);
    graph.with_followers(&ServiceGraph::deployed(view), &Vec::from_iter(keys))
}

/// Returns the keys of the named services in groups, dependents first.
fn stop_order(graph: &ServiceGraph, named: &[String]) -> Vec<Vec<String>> {
    let selected = graph.keys(named);
    let mut levels = graph.levels();
    levels.iter_mut().for_each(|level| level.retain(|key| selected.contains(key)));
    levels.into_iter().filter(|level| !level.is_empty()).rev().collect()
}

/// Returns whether the task has no running process and will not start one.
fn is_stopped(task: &Task) -> bool {
    task.status.state.is_terminal() || task.desired > TaskState::Running || task.intent.stopped && !is_active(task)
}

/// Returns the tasks that the managers have ended, and that still run or await a replacement. They matter only if a
/// hook may need other services, or if autoscaling may start the replacement.
fn departing_tasks<'a>(view: &'a ProjectState, keys: &'a [String]) -> impl Iterator<Item = &'a Task> {
    let services = keys.iter().filter_map(|key| view.service(key)).filter(|it| !it.is_scheduled());
    services.flat_map(|service| {
        let ended = view.tasks_of(service).into_iter().filter(|task| !task.is_live());
        ended
            .filter(|task| service.spec.autoscale.is_some() || has_stop_hook(task))
            .filter(|task| is_active(task) || service.has_slot(task.slot))
    })
}

fn is_active(task: &Task) -> bool {
    let phase = task.status.container.as_ref().map(|container| container.phase);
    matches!(phase, Some(ContainerPhase::Running | ContainerPhase::Paused | ContainerPhase::Restarting))
}

/// Returns the IDs of the containers that may be running. The reported phase lags behind the node, so it is ignored.
fn unfinished_containers(tasks: &[Task]) -> Vec<String> {
    let unfinished = tasks.iter().filter(|task| !task.status.state.is_terminal());
    unfinished.filter_map(|task| Some(task.status.container.as_ref()?.id.to_string())).collect()
}

fn is_running(task: &Task) -> bool {
    let phase = task.status.container.as_ref().map(|container| container.phase);
    matches!(phase, Some(ContainerPhase::Running | ContainerPhase::Paused))
}

fn running_containers<'a>(tasks: impl IntoIterator<Item = &'a Task>) -> impl Iterator<Item = String> {
    let running = tasks.into_iter().filter(|task| is_running(task));
    running.filter_map(|task| Some(task.status.container.as_ref()?.id.to_string()))
}
