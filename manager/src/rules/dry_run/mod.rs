//! Computes the effects of a change without applying it. Pure.
//!
//! The reconcilers run on a copy of the state, against simulated nodes that execute every task immediately and never
//! fail, until the state converges.

mod service_diff;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use imbl::ordmap::DiffItem;
use model::{
    ContainerId, ContainerPhase, ContainerStatus, DependencyCondition, Health, NodeId, Service, ServiceId, ServiceSpec,
    Task, TaskId, TaskState, TaskStatus, Timestamp, UpdateConfig,
};

use super::apply::apply;
use super::plan::WorkQueue;
use crate::state::{ApplyError, Command, Entry, IdSource, State};

pub use service_diff::{ServiceDiff, TaskChange};

/// Maximum number of simulation rounds. A stack needs a few rounds per update batch.
const MAX_ROUNDS: u64 = 4000;
/// The further rounds for each service, which may be another level of dependencies.
const ROUNDS_PER_SERVICE: u64 = 16;
/// The maximum number of tasks for which a service's update is simulated batch by batch. A larger service has all its
/// tasks replaced in one batch. Its predicted nodes may then be wrong, because a task's placement depends on the tasks
/// replaced before it.
const MAX_STEPWISE_TASKS: usize = 32;

/// One predicted action on one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub kind: ObjectKind,
    pub name: String,
    pub action: Action,
}

/// The kind of object that a [`Step`] applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectKind {
    Network,
    Secret,
    Config,
    Route,
    /// The container of a task.
    Container,
}

/// The predicted effect on an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Created,
    /// The object's content or options change.
    Updated,
    /// The container's process starts.
    Started,
    Restarted,
    /// A new task replaces the old one on the same node.
    Replaced,
    /// A new task replaces the old one on another node.
    Moved,
    /// The container passes its health check, which a dependent service waits for.
    Healthy,
    /// The container exits successfully, as a job or as a dependency that another service waits for.
    Exited,
    Stopped,
    Removed,
    Unchanged,
}

/// The predicted effects of a command.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DryRunResult {
    /// The actions on the stack's objects, in order.
    pub steps: Vec<Step>,
    /// The changes to each affected service, including services of other stacks, sorted by name.
    pub services: Vec<ServiceDiff>,
    /// For the rollback of a stack, the resulting specs. They can differ from those of the release.
    pub restored: Vec<ServiceSpec>,
    /// The names of the running services that have no running task at some point of the change.
    pub interrupted: BTreeSet<String>,
    /// The risks of the change to the data in volumes.
    pub warnings: Vec<String>,
}

/// Predicts the effects of `command` on a stack or, if `stack` is empty, on the services that the command affects.
///
/// # Errors
/// Returns the error that applying the command would return.
pub fn dry_run(
    state: &State,
    stack: &str,
    command: Command,
    now: Timestamp,
    ids: &mut IdSource,
) -> Result<DryRunResult, ApplyError> {
    dry_run_all(state, stack, vec![command], now, ids)
}

/// Like [`dry_run`], for the commands of one proposal. The last is the change itself.
///
/// # Errors
/// Returns the error that applying the commands would return.
pub fn dry_run_all(
    state: &State,
    stack: &str,
    commands: Vec<Command>,
    now: Timestamp,
    ids: &mut IdSource,
) -> Result<DryRunResult, ApplyError> {
    let command = commands.last();
    let lists_unchanged = matches!(command, Some(Command::ApplyStack(_)));
    let is_rollback = matches!(command, Some(Command::RollbackStack { .. }));
    let mut awaits_deadline = matches!(command, Some(Command::UpdateNode { .. }));
    let mut touched = match command {
        Some(Command::UpdateNode { node, .. }) => services_affected_by_node(state, *node),
        _ => BTreeSet::new(),
    };

    let mut draft = state.clone();
    let mut previous = state.clone();
    let mut steps = Vec::new();
    let events = apply(&mut draft, &Entry::new(now, commands))?;
    let declared = draft.clone();
    compare(ObjectKind::Route, &routes(state, stack), &routes(&declared, stack), &mut steps);
    compare(ObjectKind::Config, &preview_settings(state, stack), &preview_settings(&declared, stack), &mut steps);
    touched.extend(service_diff::affected_services(state, &declared, &events));
    touched.extend(avoided_siblings(&declared, &touched));

    // Scaling a service or draining a node does not decide a canary release that is in progress.
    let keeps_canary = |id: &ServiceId| {
        let both = state.services.get(id).zip(declared.services.get(id));
        stack.is_empty() && both.is_some_and(|(old, new)| new.is_in_canary() && old.spec_version == new.spec_version)
    };

    promote_canaries(&mut draft, touched.iter().copied().filter(|id| !keeps_canary(id)));
    skip_update_delays(&mut draft, &touched);
    pause_schedules(&mut draft);
    let mut interrupted = BTreeSet::new();
    let mut queue = WorkQueue::default();
    queue.defers_releases = true;

    let simulated = match stack {
        "" => touched.clone(),
        _ => draft.services_of_stack(stack).map(|service| service.id).collect(),
    };

    // A chain of dependencies takes rounds for each service, so a round visits only what has changed.
    for round in 0..MAX_ROUNDS + ROUNDS_PER_SERVICE * simulated.len() as u64 {
        let version = draft.version;
        // Advance the clock each round, because the newer of two tasks in a slot wins.
        let now = now.plus(Duration::from_nanos(round));
        let commands = queue.plan(&draft, now, ids).plan.commands;
        if !commands.is_empty() {
            apply(&mut draft, &Entry::new(now, commands))?;
        }

        let changed = if round == 0 { &simulated | &touched } else { changed_services(&previous, &draft) };
        let is_observed = |id: &&ServiceId| {
            touched.contains(id) && declared.services.get(id).is_some_and(|it| !merges_batches(&declared, it))
        };
        interrupted.extend(interrupted_services(state, &draft, changed.iter().filter(is_observed)));

        let is_due = queue.mark_committed();
        diff_objects(&previous, &draft, stack, &mut steps);
        previous = draft.clone();

        let mut due = Vec::from_iter(changed.intersection(&simulated).filter_map(|id| draft.services.get(id)));
        if !stack.is_empty() {
            due.sort_by_key(|service| service.spec.key());
        }
        let commands = simulate_agents(&draft, &due, &simulated, &mut steps);
        if !commands.is_empty() {
            apply(&mut draft, &Entry::new(now, commands))?;
        }

        // Releases are judged only when nothing else is left to do.
        let is_idle = draft.version == version && !is_due;
        let has_judged = !std::mem::replace(&mut queue.defers_releases, !is_idle);
        if is_idle && has_judged && !remove_retiring(&mut draft, stack, now)? {
            if !std::mem::take(&mut awaits_deadline) {
                break;
            }
            lift_budgets(&mut draft, &touched);
        }
    }

    if lists_unchanged {
        prepend_unchanged(&draft, stack, &mut steps);
    }

    let restored =
        declared.services_of_stack(stack).filter(|service| is_rollback && !service.removing && !service.retiring);
    let restored = restored.map(|service| service.spec.clone()).collect();
    interrupted.extend(interrupted_services(state, &draft, touched.iter()));
    let services = service_diff::diff_services(state, &declared, &draft, &touched);
    let warnings = super::warnings::between(state, &declared);
    Ok(DryRunResult { steps, services, restored, interrupted, warnings })
}

/// Returns both versions of each service that differs between two states.
fn service_changes<'a>(before: &'a State, after: &'a State) -> impl Iterator<Item = [Option<&'a Service>; 2]> {
    before.services.diff(&after.services).map(|item| match item {
        DiffItem::Add(_, new) => [None, Some(new)],
        DiffItem::Update { old: (_, old), new: (_, new) } => [Some(old), Some(new)],
        DiffItem::Remove(_, old) => [Some(old), None],
    })
}

/// Returns the services that differ between two states, or whose tasks do.
fn changed_services(before: &State, after: &State) -> BTreeSet<ServiceId> {
    let of_tasks = before.tasks.changes(&after.tasks).filter_map(|(old, new)| Some(new.or(old)?.service));
    of_tasks.chain(service_changes(before, after).flatten().flatten().map(|service| service.id)).collect()
}

/// Removes the services that have left the stack, as the success of its release would. Returns whether there were any.
fn remove_retiring(draft: &mut State, stack: &str, now: Timestamp) -> Result<bool, ApplyError> {
    let retiring = draft.services_of_stack(stack).filter(|service| service.retiring && !service.removing);
    let commands = retiring.map(|it| Command::WithdrawService { service: it.id, expected_version: it.meta.version });
    let entry = Entry::new(now, commands.collect());
    Ok(!apply(draft, &entry)?.is_empty())
}

/// Returns the names of those `services` that have a serving task in `before`, but none in `after`. Ignores jobs.
fn interrupted_services<'a>(
    before: &State,
    after: &State,
    services: impl Iterator<Item = &'a ServiceId>,
) -> Vec<String> {
    let serves = |state: &State, id| state.tasks_of(id).any(|task| task.is_live() && task.status.is_serving());
    let services = services.filter_map(|id| before.services.get(id)).filter(|service| !service.spec.mode.is_job());
    services.filter(|it| !serves(after, it.id) && serves(before, it.id)).map(|it| it.spec.name.clone()).collect()
}

/// Returns whether the simulation replaces all tasks of `service` together, although the real update would not.
fn merges_batches(state: &State, service: &Service) -> bool {
    let tasks = service.spec.mode.slots().map_or(state.nodes.len(), |slots| slots as usize);
    let is_rollback = service.update.as_ref().is_some_and(|update| update.state.is_rollback());
    let config = if is_rollback { service.spec.rollback } else { service.spec.update_config() };
    tasks > MAX_STEPWISE_TASKS && (1..tasks).contains(&(config.unwrap_or_default().parallelism as usize))
}

/// Returns the services whose tasks may leave `node` or start on it when its spec changes.
fn services_affected_by_node(state: &State, node: NodeId) -> BTreeSet<ServiceId> {
    let tasks = state.tasks_on(node).map(|task| &**task).chain(state.unassigned_tasks()).filter(|task| task.is_live());
    let global = state.services.values().filter(|service| service.spec.mode.is_global());
    tasks.map(|task| task.service).chain(global.map(|service| service.id)).collect()
}

/// Returns the services that may have to move away from one of `services` in their stack.
fn avoided_siblings(state: &State, services: &BTreeSet<ServiceId>) -> Vec<ServiceId> {
    let mut found = Vec::new();
    for service in services.iter().filter_map(|id| state.services.get(id)) {
        for (rule, other) in state.avoided_by(service, service.spec_version) {
            let is_sibling = other.spec.owning_stack() == service.spec.owning_stack();
            found.extend((rule.is_required && is_sibling).then_some(other.id));
        }
    }
    found
}

/// Ends the canary releases of `services`, to predict the state after their promotion.
fn promote_canaries(draft: &mut State, services: impl Iterator<Item = ServiceId>) {
    for id in services {
        if let Some(update) = draft.services.get_mut(&id).and_then(|service| service.update.as_mut()) {
            update.canary = None;
        }
    }
}

/// Lets a drain stop the tasks that it would keep only until their progress deadline.
fn lift_budgets(draft: &mut State, services: &BTreeSet<ServiceId>) {
    for id in services {
        draft.services.get_mut(id).into_iter().for_each(|service| service.spec.min_available = Some(0));
    }
}

/// Keeps occurrences from starting runs, which are not an effect of the change.
fn pause_schedules(draft: &mut State) {
    for id in Vec::from_iter(draft.services.values().filter(|it| it.is_scheduled()).map(|it| it.id)) {
        draft.services.get_mut(&id).into_iter().for_each(|service| service.runs.paused = true);
    }
}

/// Removes update delays and monitoring periods, because nothing fails on the simulated nodes.
fn skip_update_delays(draft: &mut State, touched: &BTreeSet<ServiceId>) {
    let nodes = draft.nodes.len();
    for service in touched {
        let Some(service) = draft.services.get_mut(service) else { continue };
        let tasks = service.spec.mode.slots().map_or(nodes, |slots| slots as usize);
        service.spec.ordered &= tasks <= MAX_STEPWISE_TASKS;
        let without_delays = |config: UpdateConfig| UpdateConfig {
            parallelism: if tasks > MAX_STEPWISE_TASKS { 0 } else { config.parallelism },
            delay: Duration::ZERO,
            monitor: Duration::ZERO,
            tolerate_restarts: false,
            ..config
        };
        if let Some(config) = service.spec.update_config_mut() {
            *config = without_delays(*config);
        }

        // A rollback without its own settings uses the defaults.
        let defaults = service.spec.update_config().map(|_| UpdateConfig::default());
        service.spec.rollback = service.spec.rollback.or(defaults).map(without_delays);
    }
}

/// Returns the stack's routes by name, each with its service.
fn routes<'a>(state: &'a State, stack: &str) -> BTreeMap<String, (ServiceId, &'a model::RouteSpec)> {
    let services = state.services_of_stack(stack).filter(|service| !service.removing);
    services.flat_map(|it| it.spec.routes.iter().map(|route| (route.name(), (it.id, route)))).collect()
}

/// Returns the stack's settings for previews under the name that a plan shows. They change no service.
fn preview_settings<'a>(state: &'a State, stack: &str) -> BTreeMap<String, &'a model::preview::PreviewSettings> {
    let settings = state.newest_release(stack).and_then(|release| release.previews.as_ref());
    settings.into_iter().map(|settings| ("x-orca-preview".to_owned(), settings)).collect()
}

/// Appends steps for the stack's objects that were created, updated or removed.
fn diff_objects(before: &State, after: &State, stack: &str, steps: &mut Vec<Step>) {
    let in_stack = |owner: &Option<String>| owner.as_deref() == Some(stack);
    if !before.networks.ptr_eq(&after.networks) {
        let networks = |state: &State| -> BTreeMap<String, _> {
            let own = state.networks.values().filter(|network| in_stack(&network.spec.stack));
            own.map(|network| (network.spec.name.clone(), network.spec.clone())).collect()
        };
        compare(ObjectKind::Network, &networks(before), &networks(after), steps);
    }

    let uses_other_secrets = |[old, new]: [Option<&Service>; 2]| {
        let uses_any =
            |it: &Service| it.spec.secret_files().next().is_some() || it.spec.route_secrets().next().is_some();
        old.into_iter().chain(new).any(uses_any)
            && old.zip(new).is_none_or(|(old, new)| old.removing != new.removing || old.spec != new.spec)
    };
    if !before.secrets.ptr_eq(&after.secrets) || service_changes(before, after).any(uses_other_secrets) {
        compare(ObjectKind::Secret, &secrets(before, stack), &secrets(after, stack), steps);
    }

    if !before.configs.ptr_eq(&after.configs) {
        let configs = |state: &State| -> BTreeMap<String, _> {
            let own = state.configs.values().filter(|config| !config.superseded && in_stack(&config.spec.stack));
            own.map(|config| (config.spec.name.clone(), config.spec.clone())).collect()
        };
        compare(ObjectKind::Config, &configs(before), &configs(after), steps);
    }

    let deleted = before.tasks.changes(&after.tasks).filter_map(|(old, new)| old.filter(|_| new.is_none()));
    let owners = deleted.filter_map(|task| before.services.get(&task.service));
    let owners = owners.filter(|service| service.spec.stack.as_ref().is_some_and(|member| member.stack == stack));

    for id in BTreeMap::from_iter(owners.map(|service| (service.spec.key(), service.id))).into_values() {
        let continued: BTreeSet<TaskId> = after.tasks_of(id).filter_map(|task| task.predecessor).collect();
        let is_removed = |task: &&Task| {
            task.status.container.is_some() && !after.tasks.contains_key(&task.id) && !continued.contains(&task.id)
        };

        let removed = before.tasks_of(id).filter(is_removed).map(|task| task.name.clone());
        steps.extend(removed.map(|name| Step { kind: ObjectKind::Container, name, action: Action::Removed }));
    }
}

/// Returns each secret of the stack with the values in use. The newest may have been rolled back, except in routes.
fn secrets(state: &State, stack: &str) -> BTreeMap<String, Vec<model::SecretSpec>> {
    let in_use = |newest: &model::Secret| {
        let services = || state.services_of_stack(stack).filter(|it| !it.removing && !it.spec.mode.is_job());
        let files = services().flat_map(|it| it.spec.secret_files()).filter(|file| file.secret == newest.spec.name);
        let mut ids = BTreeSet::from_iter(files.filter_map(|file| file.id));

        let mut routes = services().flat_map(|service| &service.spec.routes);
        if ids.is_empty() || routes.any(|route| route.secrets().any(|it| *it == newest.spec.name)) {
            ids.insert(newest.id);
        }

        let used = ids.into_iter().filter_map(|id| state.secret(id));
        // After `service rm`, only their label ties the secrets to the stack until it is deployed again.
        Vec::from_iter(used.map(|it| model::SecretSpec { stack: None, ..it.spec.clone() }))
    };

    let own = state.secrets.values().filter(|it| !it.superseded && it.spec.owning_stack() == Some(stack));
    own.map(|secret| (secret.spec.name.clone(), in_use(secret))).collect()
}

fn compare<T: PartialEq>(
    kind: ObjectKind,
    before: &BTreeMap<String, T>,
    after: &BTreeMap<String, T>,
    steps: &mut Vec<Step>,
) {
    let mut push_step = |name: &String, action| steps.push(Step { kind, name: name.clone(), action });
    for (name, object) in after {
        match before.get(name) {
            None => push_step(name, Action::Created),
            Some(old) if old != object => push_step(name, Action::Updated),
            Some(_) => {}
        }
    }
    before.keys().filter(|name| !after.contains_key(*name)).for_each(|name| push_step(name, Action::Removed));
}

/// Simulates the agents: advances each task of `services` by one step and returns the resulting status reports. Only
/// the `simulated` services wait for others.
fn simulate_agents(
    state: &State,
    services: &[&Service],
    simulated: &BTreeSet<ServiceId>,
    steps: &mut Vec<Step>,
) -> Vec<Command> {
    let mut reports: BTreeMap<NodeId, Vec<(TaskId, TaskStatus)>> = BTreeMap::new();

    for service in services {
        let is_awaited = |condition: DependencyCondition| {
            let dependents = state.dependents_of(service).filter(|other| simulated.contains(&other.id));
            dependents
                .filter_map(|other| other.spec.depends_on.get(service.spec.key()))
                .any(|it| it.condition == condition)
        };
        let is_job = service.spec.is_swarm() && service.spec.mode.is_job();
        let awaits = AwaitedConditions {
            health: is_awaited(DependencyCondition::ServiceHealthy),
            completion: is_job || is_awaited(DependencyCondition::ServiceCompletedSuccessfully),
        };

        let is_affected = |task: &&Task| !service.is_scheduled() || service.removing || task.run.is_none();
        for task in state.tasks_of(service.id).filter(is_affected) {
            let Some(node) = task.node else { continue };
            let Some((status, actions)) = simulate_task(task, awaits) else { continue };
            let step = |action| Step { kind: ObjectKind::Container, name: task.name.clone(), action };
            steps.extend(actions.iter().copied().map(step));
            reports.entry(node).or_default().push((task.id, status));
        }
    }
    reports.into_iter().map(|(node, reports)| Command::ReportStatuses { node, reports }).collect()
}

/// Whether other services wait for a service to become healthy or to complete (`depends_on` conditions).
#[derive(Debug, Clone, Copy)]
struct AwaitedConditions {
    health: bool,
    completion: bool,
}

/// Returns the next status that a simulated node reports for `task`, and the actions that lead to it.
fn simulate_task(task: &Task, awaits: AwaitedConditions) -> Option<(TaskStatus, Vec<Action>)> {
    if task.status.state.is_terminal() {
        return None;
    }

    let mut status = task.status.clone();
    status.revision = status.revision.saturating_add(1);
    let is_created = status.container.is_some() || task.predecessor.is_some();
    let mut container = status.container.take().unwrap_or_else(|| created_container(task));
    let up = matches!(container.phase, ContainerPhase::Running | ContainerPhase::Paused | ContainerPhase::Restarting);
    let actions = match task.desired {
        desired if desired > TaskState::Running => {
            status.state = TaskState::Shutdown;
            container.phase = ContainerPhase::Exited;
            up.then_some(Action::Stopped).into_iter().collect()
        }
        _ if status.state < TaskState::Ready => {
            status.state = TaskState::Ready;
            if is_created { Vec::new() } else { vec![Action::Created] }
        }
        TaskState::Running if task.intent.stopped => {
            if !up {
                return None;
            }
            container.phase = ContainerPhase::Exited;
            vec![Action::Stopped]
        }
        TaskState::Running if up && task.intent.restarts > container.restarts_done => {
            container.restarts_done = task.intent.restarts;
            vec![Action::Restarted]
        }
        TaskState::Running if !up => {
            status.state = TaskState::Running;
            container.restarts_done = task.intent.restarts;
            (container.phase, container.health) = (ContainerPhase::Running, Health::Healthy);
            let healthy = awaits.health.then_some(Action::Healthy);
            std::iter::once(Action::Started).chain(healthy).collect()
        }
        TaskState::Running if awaits.completion && container.started_at.is_set() => {
            status.state = TaskState::Complete;
            (container.phase, container.exit_code) = (ContainerPhase::Exited, Some(0));
            vec![Action::Exited]
        }
        _ => return None,
    };
    if matches!(actions.first(), Some(Action::Started)) {
        container.started_at = Timestamp(1);
    }

    status.container = (is_created || status.state < TaskState::Shutdown).then_some(container);
    Some((status, actions))
}

/// Returns the status of a newly created container. Its ID is a placeholder that is never read.
fn created_container(task: &Task) -> ContainerStatus {
    ContainerStatus {
        id: ContainerId::from_random([0; 32]),
        phase: ContainerPhase::Created,
        pid: None,
        exit_code: None,
        oom_killed: false,
        health: Health::None,
        restart_count: 0,
        restarts_done: task.intent.restarts,
        started_at: Timestamp::NEVER,
        finished_at: Timestamp::NEVER,
        attachments: Vec::new(),
    }
}

/// Prepends an `Unchanged` step for each running container that no other step affects.
fn prepend_unchanged(state: &State, stack: &str, steps: &mut Vec<Step>) {
    let tasks = state.services_of_stack(stack).flat_map(|service| state.tasks_of(service.id));
    let runs = |task: &&Task| {
        let phase = task.status.container.as_ref().map(|container| container.phase);
        task.status.state == TaskState::Running && phase == Some(ContainerPhase::Running)
    };
    let busy: BTreeSet<&str> =
        steps.iter().filter(|step| step.kind == ObjectKind::Container).map(|step| step.name.as_str()).collect();
    let quiet = |task: &&Task| !busy.contains(task.name.as_str());
    let stays = |task: &Task| Step { kind: ObjectKind::Container, name: task.name.clone(), action: Action::Unchanged };
    let lists_unchanged: Vec<Step> = tasks.filter(runs).filter(quiet).map(stays).collect();
    steps.splice(0..0, lists_unchanged);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::IntentAction;
    use crate::test_fixture::{STACK, TestCluster, dependency, node, replicas, rolling, service, stack};
    use model::{Availability, NodeSpec, Stack};

    fn shop() -> Stack {
        let mut web = ServiceSpec { mode: replicas(2), ..service("web") };
        web.depends_on.insert("db".into(), dependency(DependencyCondition::ServiceHealthy));
        web.depends_on.insert("init".into(), dependency(DependencyCondition::ServiceCompletedSuccessfully));
        stack([service("db"), service("init"), web])
    }

    fn planned_steps(world: &TestCluster, command: Command) -> Vec<String> {
        let before = world.state.clone();
        let steps = dry_run(&world.state, STACK, command, world.now, &mut IdSource::new(99)).unwrap();
        assert_eq!(world.state, before);
        steps.steps.into_iter().map(|step| format!("{} {:?}", step.name, step.action)).collect()
    }

    fn index_of(steps: &[String], step: &str) -> usize {
        steps.iter().position(|found| found == step).unwrap_or_else(|| panic!("no {step} in {steps:?}"))
    }

    #[test]
    fn new_stack_steps_follow_dependency_order() {
        let mut world = TestCluster::new(1);
        let command = world.apply_command(shop(), |_| ());
        let steps = planned_steps(&world, command);
        assert_eq!(index_of(&steps, "shop_default Created"), 0);
        assert!(index_of(&steps, "shop-db-1 Created") < index_of(&steps, "shop-db-1 Started"));
        assert!(index_of(&steps, "shop-db-1 Healthy") < index_of(&steps, "shop-web-1 Started"));
        assert!(index_of(&steps, "shop-init-1 Exited") < index_of(&steps, "shop-web-2 Started"));
        let create_only = world.apply_command(shop(), |apply| apply.no_start = true);
        let steps = planned_steps(&world, create_only);
        assert!(steps.iter().all(|step| step.ends_with("Created")), "{steps:?}");
        assert!(steps.len() == 5, "{steps:?}");
    }

    fn task_changes(world: &TestCluster, command: Command) -> Vec<TaskChange> {
        let result = dry_run(&world.state, "", command, world.now, &mut IdSource::new(99)).unwrap();
        result.services.into_iter().flat_map(|service| service.task_changes).collect()
    }

    fn two_replicas(nodes: u128) -> TestCluster {
        let mut world = TestCluster::new(nodes);
        world.up(stack([ServiceSpec { mode: replicas(2), ..rolling("web", |_| ()) }])).unwrap();
        world.converge();
        world
    }

    fn set_availability(world: &TestCluster, availability: Availability) -> Command {
        let first = world.state.nodes.get(&node(1)).unwrap();
        let spec = NodeSpec { availability, ..first.spec.clone() };
        Command::UpdateNode { node: first.id, spec, expected_version: first.meta.version }
    }

    #[test]
    fn forced_update_replaces_every_batch() {
        let world = two_replicas(1);
        let web = world.service("web");
        let spec = Box::new(ServiceSpec { force_update: 1, ..web.spec.clone() });
        let changes =
            task_changes(&world, Command::UpdateService { service: web.id, spec, expected_version: web.meta.version });
        assert_eq!(Vec::from_iter(changes.iter().map(|it| it.action)), [Action::Replaced; 2]);
    }

    #[test]
    fn service_is_interrupted_only_if_all_its_tasks_stop_together() {
        use model::UpdateOrder::{StartFirst, StopFirst};
        let cases = [
            (1, 1, StopFirst, true),
            (1, 1, StartFirst, false),
            (2, 1, StopFirst, false),
            (40, 1, StopFirst, false),
            (40, 0, StopFirst, true),
        ];

        for (count, parallelism, order, expected) in cases {
            let web = rolling("web", |update| (update.parallelism, update.order) = (parallelism, order));
            let web = ServiceSpec { mode: replicas(count), ..web };
            let mut world = TestCluster::new(1);
            world.up(stack([web.clone()])).unwrap();
            world.converge();
            let command = world.apply_command(stack([ServiceSpec { force_update: 1, ..web }]), |apply| {
                apply.force = vec!["web".into()]
            });
            let result = dry_run(&world.state, STACK, command, world.now, &mut IdSource::new(99)).unwrap();
            assert_eq!(!result.interrupted.is_empty(), expected, "{count} {parallelism} {order}");
        }
    }

    #[test]
    fn drain_moves_only_the_tasks_of_the_node() {
        let world = two_replicas(2);
        let changes = task_changes(&world, set_availability(&world, Availability::Drain));
        assert_eq!(Vec::from_iter(changes.iter().map(|it| (it.from, it.to))), [(Some(node(1)), Some(node(2)))]);
    }

    #[test]
    fn tasks_of_the_last_node_stay_pending_until_it_is_activated() {
        let mut world = two_replicas(1);
        let drain = set_availability(&world, Availability::Drain);
        let changes = task_changes(&world, drain.clone());
        assert_eq!(changes.iter().filter(|it| it.pending_reason.is_some()).count(), 2, "{changes:?}");
        let preview = dry_run(&world.state, "", drain.clone(), world.now, &mut IdSource::new(99)).unwrap();
        assert_eq!(preview.interrupted.len(), 1);

        world.apply([drain]);
        world.finish();
        let changes = task_changes(&world, set_availability(&world, Availability::Active));
        assert_eq!(Vec::from_iter(changes.iter().map(|it| (it.action, it.to))), [(Action::Started, Some(node(1))); 2]);
    }

    #[test]
    fn only_changed_services_are_recreated() {
        let mut world = TestCluster::new(1);
        world.up(stack([service("db"), service("web")])).unwrap();
        world.converge();
        let mut web = service("web");
        web.container.image = "other".into();
        let command = world.apply_command(stack([service("db"), web]), |_| ());
        let expected = ["db-1 Unchanged", "web-1 Stopped", "web-1 Removed", "web-1 Created", "web-1 Started"];
        assert_eq!(planned_steps(&world, command), expected.map(|step| format!("shop-{step}")));
        let same = world.apply_command(stack([service("db"), service("web")]), |_| ());
        assert_eq!(planned_steps(&world, same), ["shop-db-1 Unchanged", "shop-web-1 Unchanged"]);
    }

    #[test]
    fn stop_restart_start_and_remove_are_predicted() {
        let mut world = TestCluster::new(1);
        world.up(stack([service("db"), service("web")])).unwrap();
        world.converge();
        let tasks = || world.state.tasks.in_order().map(|task| task.id).collect::<Vec<_>>();
        let intent = |action| Command::SetIntent { tasks: tasks(), action, ids: IdSource::new(5) };
        assert_eq!(planned_steps(&world, intent(IntentAction::Stop)), ["shop-db-1 Stopped", "shop-web-1 Stopped"]);
        assert_eq!(
            planned_steps(&world, intent(IntentAction::Restart)),
            ["shop-db-1 Restarted", "shop-web-1 Restarted"]
        );

        let web = world.task("web");
        world.exit(&web, TaskState::Failed, 1);
        let start = Command::SetIntent { tasks: vec![web.id], action: IntentAction::Start, ids: IdSource::new(5) };
        assert_eq!(planned_steps(&world, start), ["shop-web-1 Started"], "the existing container is reused");

        let steps = planned_steps(&world, Command::RemoveStack { stack: STACK.into(), services: Vec::new() });
        let expected = ["shop-db-1 Stopped", "shop-db-1 Removed", "shop-web-1 Removed", "shop_default Removed"];
        assert!(expected.iter().all(|step| index_of(&steps, step) < 4), "{steps:?}");
        assert!(steps.len() == 4, "{steps:?}");
        assert!(
            dry_run(
                &world.state,
                "none",
                Command::RollbackStack {
                    stack: "none".into(),
                    release: 1,
                    secrets: Default::default(),
                    ids: IdSource::new(5)
                },
                world.now,
                &mut IdSource::new(1)
            )
            .is_err(),
            "an invalid command also fails in a dry run"
        );
    }

    /// The chain takes more than [`MAX_ROUNDS`] rounds.
    #[test]
    fn long_chain_is_predicted_to_its_end() {
        const LENGTH: usize = 2_100;
        let link = |number: usize| {
            let mut spec = ServiceSpec { network: model::NetworkMode::None, ..rolling(&format!("s{number}"), |_| ()) };
            if let Some(previous) = number.checked_sub(1) {
                let completed = dependency(DependencyCondition::ServiceCompletedSuccessfully);
                spec.depends_on.insert(format!("s{previous}"), completed);
            }
            spec.container.restart.condition = model::RestartCondition::No;
            spec
        };

        let mut world = TestCluster::new(1);
        let command = world.apply_command(stack((0..LENGTH).map(link)), |_| ());
        let result = dry_run(&world.state, STACK, command, world.now, &mut IdSource::new(99)).unwrap();

        let started = Vec::from_iter(result.steps.iter().filter(|step| step.action == Action::Started));
        assert_eq!(started.len(), LENGTH);
        assert!(started[LENGTH - 1].name.starts_with("shop-s2099."), "{:?}", started[LENGTH - 1]);
    }
}
