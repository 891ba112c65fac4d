//! Stops, starts and restarts existing containers in dependency order.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::control::plan_request::Change;
use api::control::{ControlTasksRequest, IntentAction};
use api::node::{KillContainerRequest, StopContainerRequest};
use futures::future::join_all;
use model::{
    ContainerPhase, ContainerStatus, Dependency, DependencyCondition, NetworkMode, Service, ServiceSpec, Stack, Task,
    TaskId, TaskState, Timestamp,
};
use tonic::{Code, Status};

use crate::converge::WaitCondition;
use crate::error::{Error, Result};
use crate::reporter::TaskProgress;
use crate::session::Session;
use crate::state::{ProjectState, StateWatch};
use crate::{dry_run, wait};

/// Stops the given services, or all services if none are given. With `dry_run`, only reports the steps.
pub async fn stop_services(session: &Session, project: &str, services: &[String], dry_run: bool) -> Result<()> {
    let view = StateWatch::open(session, project).await?.next().await?;
    let keys = selected_keys(&view, services);
    if dry_run {
        return dry_run_stop(session, &view, &keys).await;
    }
    stop_in_order(session, project, &keys, None).await
}

/// Starts the stopped tasks of the services in `keys` in dependency order. With `until_serving`, also waits until they
/// are running and healthy.
pub async fn start(session: &Session, project: &str, keys: &[String], since: u64, until_serving: bool) -> Result<()> {
    let mut progress = session.reporter().task_progress();
    let since = start_in_order(session, &mut *progress, project, keys, since).await?;
    match until_serving {
        true => wait::converge(session, &mut *progress, project, keys, WaitCondition::Serving, since).await,
        false => Ok(()),
    }
}

/// Reports what [`start`] would do.
pub async fn dry_run_start(session: &Session, view: &ProjectState, keys: &[String]) -> Result<()> {
    for level in dependency_levels(&view.services, keys) {
        dry_run_action(session, startable_tasks(view, &level), IntentAction::Start).await?;
    }
    Ok(())
}

/// Starts the stopped tasks of these services, each once its `depends_on` conditions are met.
///
/// `since` is the state version in which the services were declared. Returns the version of the last start request.
pub(crate) async fn start_in_order(
    session: &Session,
    progress: &mut dyn TaskProgress,
    project: &str,
    keys: &[String],
    mut since: u64,
) -> Result<u64> {
    let mut watch = StateWatch::open(session, project).await?;
    let mut view = watch.next().await?;
    // Wait for replacement tasks, because a task that replaces a stopped task is also stopped.
    while view.version < since || !view.has_all_tasks(keys) {
        view = watch.next().await?;
    }
    for level in dependency_levels(&view.services, keys) {
        let services = level.iter().filter_map(|key| view.service(key));
        let needs = services.flat_map(|service| &service.spec.depends_on).filter(|(key, _)| keys.contains(key));
        wait::wait_for_dependencies(
            session,
            progress,
            project,
            needs.map(|(key, on)| (key.clone(), *on)).collect(),
            since,
        )
        .await?;
        since = since.max(control_tasks(session, &startable_tasks(&view, &level), IntentAction::Start).await?);
        wait_for_new_runs(session, project, &stopped_runs(&view, &level), since).await?;
        wait::converge(session, progress, project, &level, WaitCondition::Started, since).await?;
    }
    Ok(since)
}

/// Returns the stopped tasks of these services that have run before, each with the time when its container last
/// started.
fn stopped_runs(view: &ProjectState, keys: &[String]) -> BTreeMap<TaskId, Timestamp> {
    let tasks = keys.iter().filter_map(|key| view.service(key)).flat_map(|service| view.current_tasks(service));
    let stopped = tasks.filter(|task| task.intent.stopped && !task.status.state.is_terminal());
    let containers = stopped.filter_map(|task| Some((task.id, task.status.container.as_ref()?)));
    let ended = containers.filter(|(_, container)| container.phase == ContainerPhase::Exited);
    ended.map(|(task, container)| (task, container.started_at)).collect()
}

/// Waits until the container of each task in `before` has started again or can no longer start. Compares container
/// start times, because a stopped task keeps the `Running` state.
async fn wait_for_new_runs(
    session: &Session,
    project: &str,
    before: &BTreeMap<TaskId, Timestamp>,
    since: u64,
) -> Result<()> {
    let is_pending = |task: &Task| {
        let is_old = |container: &ContainerStatus| before.get(&task.id) == Some(&container.started_at);
        is_up(task) && task.status.error.is_none() && task.status.container.as_ref().is_some_and(is_old)
    };
    let mut watch = StateWatch::open(session, project).await.map_err(Error::with_detached_notice)?;
    loop {
        let view = watch.next().await.map_err(Error::with_detached_notice)?;
        if view.version >= since && !view.tasks.iter().any(is_pending) {
            return Ok(());
        }
    }
}

/// Returns whether the stack must be started in dependency order. That is the case if a task was stopped, or if a task
/// that is not running has a `depends_on` condition other than `service_started`.
pub(crate) async fn needs_ordered_start(session: &Session, stack: &Stack) -> Result<bool> {
    let is_stricter = |on: &Dependency| on.condition != DependencyCondition::ServiceStarted;
    let waits = |spec: &&ServiceSpec| spec.depends_on.values().any(is_stricter);
    let key = |spec: &ServiceSpec| spec.key().to_owned();
    let all: Vec<String> = stack.services.iter().map(key).collect();
    let waiting: Vec<String> = stack.services.iter().filter(waits).map(key).collect();
    let view = StateWatch::open(session, &stack.name).await?.next().await?;
    Ok(!stopped_runs(&view, &all).is_empty() || !startable_tasks(&view, &waiting).is_empty())
}

/// Reports what [`restart_services`] would do.
pub async fn dry_run_restart(session: &Session, view: &ProjectState, services: &[String], no_deps: bool) -> Result<()> {
    let keys = to_restart(view, services, no_deps);
    for level in dependency_levels(&view.services, &keys) {
        let tasks = tasks_where(view, &level, |task| !is_completed_step(view, task));
        dry_run_action(session, tasks, IntentAction::Restart).await?;
    }
    Ok(())
}

fn to_restart(view: &ProjectState, services: &[String], no_deps: bool) -> Vec<String> {
    let mut keys = selected_keys(view, services);
    if !no_deps {
        add_dependents(view, &mut keys);
    }
    keys
}

/// Restarts the given services, or all services if none are given. Unless `no_deps` is set, also restarts dependents
/// that have `restart: true`.
pub async fn restart_services(
    session: &Session,
    project: &str,
    services: &[String],
    no_deps: bool,
    timeout: Option<Duration>,
) -> Result<()> {
    let mut watch = StateWatch::open(session, project).await?;
    let view = watch.next().await?;
    let keys = to_restart(&view, services, no_deps);
    let mut progress = session.reporter().task_progress();
    // Restart dependencies first, because dependents may share their namespaces.
    for level in dependency_levels(&view.services, &keys) {
        let tasks = tasks_where(&view, &level, |task| !is_completed_step(&view, task));
        if tasks.is_empty() {
            continue;
        }
        if let Some(timeout) = timeout {
            stop_with_timeout(session, running_containers(&view, &level), timeout).await?;
        }
        let since = control_tasks(session, &tasks, IntentAction::Restart).await?;
        loop {
            let view = watch.next().await?;
            progress.update(&view.tasks, &view.waiting);
            let done = |service: &Service| view.current_tasks(service).iter().all(|task| has_restarted(task));
            if view.version >= since && level.iter().filter_map(|key| view.service(key)).all(done) {
                break;
            }
        }
    }
    Ok(())
}

/// Adds to `keys` the dependent services that set `depends_on.SERVICE.restart`. A service that shares the network
/// namespace of a restarted service is not added, because the node restarts it once the new namespace exists.
fn add_dependents(view: &ProjectState, keys: &mut Vec<String>) {
    let wants = |service: &Service, keys: &[String]| {
        let shares = |key: &String| matches!(&service.spec.network, NetworkMode::Service(owner) if owner == key);
        let mut predicate = service.spec.depends_on.iter().filter(|(_, dependency)| dependency.restart);
        predicate.any(|(key, _)| keys.contains(key) && !shares(key))
    };
    while let Some(more) = view.services.iter().find(|s| !keys.iter().any(|key| key == s.spec.key()) && wants(s, keys))
    {
        keys.push(more.spec.key().to_owned());
    }
}

/// Adds the deployed dependencies of these services to `keys`. Also reads the Compose `file`, because a service created
/// with `--no-deps` does not record its dependencies.
pub fn add_dependencies(view: &ProjectState, file: Option<&compose_spec::Project>, keys: &mut Vec<String>) {
    let needs = |keys: &[String]| {
        let services = keys.iter().filter_map(|key| view.service(key));
        let declared = services.flat_map(|service| service.spec.depends_on.keys().cloned());
        let written = keys.iter().filter_map(|key| file?.service(key)).flat_map(|service| service.dependencies());
        let mut needed = declared.chain(written.map(|(key, _)| key.to_owned()));
        needed.find(|key| !keys.contains(key) && view.service(key).is_some())
    };
    while let Some(more) = needs(keys) {
        keys.push(more);
    }
}

fn has_restarted(task: &Task) -> bool {
    if task.status.state.is_terminal() {
        return true;
    }
    task.status.container.as_ref().is_some_and(|container| {
        container.restarts_done >= task.intent.restarts && container.phase == ContainerPhase::Running
    })
}

/// Returns the keys of the requested services, or of all services if none are requested. Services that are not deployed
/// are omitted.
pub fn selected_keys(view: &ProjectState, services: &[String]) -> Vec<String> {
    let named = |service: &&Service| services.is_empty() || services.iter().any(|key| key == service.spec.owner());
    view.services.iter().filter(named).map(|service| service.spec.key().to_owned()).collect()
}

/// Returns the requested services that are not deployed.
pub fn undeployed<'a>(view: &'a ProjectState, services: &'a [String]) -> impl Iterator<Item = &'a String> {
    services.iter().filter(move |key| view.service(key).is_none())
}

/// Returns whether the task is a `pre_start` hook that has completed.
fn is_completed_step(view: &ProjectState, task: &Task) -> bool {
    let is_step = |service: &Service| service.id == task.service && service.spec.step_of.is_some();
    task.status.state == TaskState::Complete && view.services.iter().any(is_step)
}

/// Returns the tasks of these services that are not running, except completed `pre_start` hooks and tasks that are
/// being replaced.
fn startable_tasks(view: &ProjectState, keys: &[String]) -> Vec<String> {
    let is_current = |task: &Task| {
        view.services.iter().any(|service| service.id == task.service && service.spec_version == task.spec_version)
    };
    tasks_where(view, keys, |task| !is_up(task) && is_current(task) && !is_completed_step(view, task))
}

/// Returns whether the task's container is running or about to start.
fn is_up(task: &Task) -> bool {
    !task.status.state.is_terminal() && !task.intent.stopped
}

fn tasks_where(view: &ProjectState, keys: &[String], predicate: impl Fn(&Task) -> bool) -> Vec<String> {
    let services = keys.iter().filter_map(|key| view.service(key));
    let tasks = services.flat_map(|service| view.current_tasks(service));
    tasks.filter(|task| predicate(task)).map(|task| task.id.to_string()).collect()
}

async fn control_tasks(session: &Session, tasks: &[String], action: IntentAction) -> Result<u64> {
    if tasks.is_empty() {
        return Ok(0);
    }
    let request = ControlTasksRequest { tasks: tasks.to_vec(), action: action.into() };
    Ok(session.control().control_tasks(request).await?.into_inner().version)
}

/// Reports what starting, stopping or restarting these tasks would do.
async fn dry_run_action(session: &Session, tasks: Vec<String>, action: IntentAction) -> Result<()> {
    if !tasks.is_empty() {
        let change = Change::ControlTasks(ControlTasksRequest { tasks, action: action.into() });
        session.report_dry_run(dry_run::steps(session, change).await?);
    }
    Ok(())
}

/// Reports what stopping these services would do.
pub async fn dry_run_stop(session: &Session, view: &ProjectState, keys: &[String]) -> Result<()> {
    for level in dependency_levels(&view.services, keys).into_iter().rev() {
        dry_run_action(session, tasks_where(view, &level, is_up), IntentAction::Stop).await?;
    }
    Ok(())
}

/// Stops the services in `keys`, each after its dependents have stopped.
pub async fn stop_in_order(session: &Session, stack: &str, keys: &[String], timeout: Option<Duration>) -> Result<()> {
    let mut watch = StateWatch::open(session, stack).await?;
    let mut view = watch.next().await?;
    let mut progress = session.reporter().task_progress();
    for level in dependency_levels(&view.services, keys).into_iter().rev() {
        let tasks = tasks_where(&view, &level, is_up);
        let since = control_tasks(session, &tasks, IntentAction::Stop).await?;
        if let Some(timeout) = timeout {
            stop_with_timeout(session, running_containers(&view, &level), timeout).await?;
        }
        loop {
            progress.update(&view.tasks, &view.waiting);
            let stopped = |service: &Service| view.tasks_of(service).iter().all(|task| is_stopped(task));
            if view.version >= since && level.iter().filter_map(|key| view.service(key)).all(stopped) {
                break;
            }
            view = watch.next().await?;
        }
    }
    Ok(())
}

/// Returns whether the task has no running process and will not start one.
fn is_stopped(task: &Task) -> bool {
    if task.status.state.is_terminal() || task.desired > TaskState::Running {
        return true;
    }
    let phase = task.status.container.as_ref().map(|container| container.phase);
    task.intent.stopped
        && !matches!(phase, Some(ContainerPhase::Running | ContainerPhase::Paused | ContainerPhase::Restarting))
}

/// Stops containers with a timeout that overrides the grace period in their spec. The requests are sent concurrently.
/// If they were sequential, a container could be killed before its request arrives.
pub(crate) async fn stop_with_timeout(session: &Session, containers: Vec<String>, timeout: Duration) -> Result<()> {
    let timeout = Some(u64::try_from(timeout.as_nanos()).unwrap_or(u64::MAX));
    let stops = containers.into_iter().map(|container| {
        let mut node = session.node();
        async move { node.stop_container(StopContainerRequest { container, timeout, signal: None }).await }
    });
    ignore_exited(join_all(stops).await)
}

/// Sends SIGKILL to the running containers of these services. A failure is reported as a warning, because the stop
/// that is already in progress continues.
pub async fn kill(session: &Session, view: &ProjectState, keys: &[String]) {
    let kills = running_containers(view, keys).into_iter().map(|container| {
        let mut node = session.node();
        async move { node.kill_container(KillContainerRequest { container, signal: "SIGKILL".into() }).await }
    });
    if let Err(error) = ignore_exited(join_all(kills).await) {
        session.reporter().warn(&format!("failed to kill a container: {error}"));
    }
}

/// Returns the first error among the results of stop or kill requests. Ignores errors for containers that have already
/// exited (`FailedPrecondition`) or been removed (`NotFound`).
fn ignore_exited<T>(results: Vec<Result<T, Status>>) -> Result<()> {
    let mut failures = results.into_iter().filter_map(Result::err);
    match failures.find(|status| !matches!(status.code(), Code::NotFound | Code::FailedPrecondition)) {
        Some(status) => Err(status.into()),
        None => Ok(()),
    }
}

fn running_containers(view: &ProjectState, keys: &[String]) -> Vec<String> {
    let services = keys.iter().filter_map(|key| view.service(key));
    let containers =
        services.flat_map(|service| view.tasks_of(service)).filter_map(|task| task.status.container.as_ref());
    let runs =
        containers.filter(|container| matches!(container.phase, ContainerPhase::Running | ContainerPhase::Paused));
    runs.map(|container| container.id.to_string()).collect()
}

/// Groups the keys into levels, each of which depends only on earlier levels. Services blocked by a dependency cycle
/// form the last level.
fn dependency_levels(services: &[Service], keys: &[String]) -> Vec<Vec<String>> {
    let mut left: BTreeMap<&str, &Service> = services
        .iter()
        .filter(|service| keys.iter().any(|key| key == service.spec.key()))
        .map(|service| (service.spec.key(), service))
        .collect();
    let mut levels = Vec::new();
    while !left.is_empty() {
        let waits = |service: &Service| service.spec.depends_on.keys().any(|key| left.contains_key(key.as_str()));
        let mut level: BTreeSet<&str> =
            left.iter().filter(|(_, service)| !waits(service)).map(|(key, _)| *key).collect();
        if level.is_empty() {
            level = left.keys().copied().collect();
        }
        left.retain(|key, _| !level.contains(key));
        levels.push(level.into_iter().map(str::to_owned).collect());
    }
    levels
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stop_and_kill_ignore_errors_only_for_exited_or_removed_containers() {
        let harmless = || vec![Ok(()), Err(Status::not_found("removed")), Err(Status::failed_precondition("exited"))];
        ignore_exited(harmless()).unwrap();
        for code in [Code::Internal, Code::Unavailable, Code::PermissionDenied, Code::DeadlineExceeded] {
            let mut results = harmless();
            results.push(Err(Status::new(code, "failed")));
            assert!(matches!(ignore_exited(results), Err(Error::Request(status)) if status.code() == code), "{code}");
        }
    }
}
