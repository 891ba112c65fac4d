//! Snapshots of a project's state as reported by the manager, converted to model types.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::client::retry::{RETRY_TIMEOUT, RetryWindow};
use api::client::{Connection, PolicyChannel};
use api::control::control_client::ControlClient;
use api::control::{StackState, WatchStackRequest};
use api::node::Container;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use model::{Service, ServiceId, SlotKey, Task, TaskId};
use tonic::{Status, Streaming};

use super::containers;
use crate::error::{Error, Result};

/// A snapshot of a project's services and tasks.
#[derive(Debug, Clone, Default)]
pub struct ProjectState {
    pub services: Vec<Service>,
    /// The tasks, in the order of their services and then by slot.
    pub tasks: Vec<Task>,
    /// The number of networks that the project still has.
    pub networks: usize,
    /// The reason why each waiting task has not started yet.
    pub waiting: BTreeMap<TaskId, String>,
    /// The tasks that wait for a condition that will not be met without user action.
    pub blocked: BTreeSet<TaskId>,
    /// The version of the cluster state in which the snapshot was taken.
    pub version: u64,
}

/// Assembles snapshots from the messages of one `WatchStack` stream.
#[derive(Default)]
struct Assembler {
    /// The latest state, without its tasks.
    state: ProjectState,
    tasks: BTreeMap<TaskId, Task>,
}

impl Assembler {
    /// Applies a message, and returns the new snapshot unless the update continues in the next message.
    fn apply(&mut self, message: StackState) -> Result<Option<ProjectState>> {
        let state = &mut self.state;
        let delta = message.delta.unwrap_or_default();
        if !delta.same_services {
            state.services = message.services.into_iter().map(Service::try_from).collect::<Result<_, api::Error>>()?;
        }

        let changed = api::client::decode_tasks(message.tasks)?;
        let parse = |id: &String| id.parse::<TaskId>().ok();
        for id in delta.removed_tasks.iter().filter_map(parse).chain(changed.iter().map(|task| task.id)) {
            self.tasks.remove(&id);
            state.waiting.remove(&id);
            state.blocked.remove(&id);
        }

        self.tasks.extend(changed.into_iter().map(|task| (task.id, task)));
        state.waiting.extend(message.waiting.into_iter().filter_map(|(id, why)| Some((parse(&id)?, why))));
        state.blocked.extend(message.blocked.iter().filter_map(parse));
        (state.networks, state.version) = (message.networks.len(), message.version);
        Ok((!delta.partial).then(|| self.snapshot()))
    }

    fn snapshot(&self) -> ProjectState {
        let positions = BTreeMap::from_iter(self.state.services.iter().enumerate().map(|(index, it)| (it.id, index)));
        let mut tasks = Vec::from_iter(self.tasks.values());
        tasks.sort_by_cached_key(|task| (positions.get(&task.service), task.slot_key()));
        ProjectState { tasks: tasks.into_iter().cloned().collect(), ..self.state.clone() }
    }
}

/// How long to wait for the managers to learn what a node has already reported to the client.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

impl ProjectState {
    /// Returns the project's containers on this node, and a snapshot that includes their latest starts and exits. The
    /// managers learn of those with a delay, so a command that directly follows `kill` would otherwise miss the exit.
    pub async fn with_containers(
        client: &Connection,
        project: &str,
        retry: RetryWindow,
    ) -> Result<(Self, Vec<Container>)> {
        let listing = async { containers::list(client, project, &[], true).await.map_err(Error::from) };
        let (mut watch, containers) = tokio::try_join!(StateWatch::open(client, project, retry), listing)?;

        let mut view = watch.next().await?;
        let deadline = tokio::time::Instant::now() + REPORT_TIMEOUT;
        while view.lags_behind(&containers) {
            let Ok(next) = tokio::time::timeout_at(deadline, watch.next()).await else { break };
            view = next?;
        }
        Ok((view, containers))
    }

    /// Like [`with_containers`](Self::with_containers), but returns only the snapshot, and retries silently.
    pub async fn current(client: &Connection, project: &str) -> Result<Self> {
        Ok(Self::with_containers(client, project, RetryWindow::new(RETRY_TIMEOUT, drop)).await?.0)
    }

    fn lags_behind(&self, containers: &[Container]) -> bool {
        let live = self.tasks.iter().filter(|task| task.is_live());
        let known: BTreeMap<String, &Task> = live.map(|task| (task.id.to_string(), task)).collect();
        let lags = |container: &Container| {
            let task = known.get(&container.task.as_ref()?.task)?;
            let actual = container.status.as_ref()?;
            let reported = match containers::member(container) {
                Some(name) => task.status.members.get(name),
                None => task.status.container.as_ref(),
            };
            let reported = reported.map_or(0, |it| it.started_at.max(it.finished_at).0);
            Some(reported < actual.started_at.max(actual.finished_at))
        };
        containers.iter().any(|container| lags(container) == Some(true))
    }

    /// Returns all tasks of the services with these keys.
    pub fn tasks_of_keys<'a>(&'a self, keys: &'a [String]) -> impl Iterator<Item = &'a Task> {
        keys.iter().filter_map(|key| self.service(key)).flat_map(|service| self.tasks_of(service))
    }

    /// Returns the current tasks of a service, except those that are about to be replaced or removed. A scheduled job
    /// has none, so that no command starts its containers or waits for them.
    pub fn replicas(&self, service: &Service) -> Vec<&Task> {
        let mut tasks = if service.is_scheduled() { Vec::new() } else { self.current_tasks(service) };
        tasks.retain(|task| task.is_live() && task.spec_version == service.spec_version && service.has_slot(task.slot));
        tasks
    }

    /// Returns the service with the given key.
    pub fn service(&self, key: &str) -> Option<&Service> {
        self.services.iter().find(|service| service.spec.key() == key)
    }

    /// Returns the tasks of a service without scanning those of the other services.
    pub fn service_tasks(&self, service: ServiceId) -> &[Task] {
        let position = |id: ServiceId| self.services.iter().position(|service| service.id == id);
        let wanted = position(service);
        let rest = &self.tasks[self.tasks.partition_point(|task| position(task.service) < wanted)..];
        &rest[..rest.partition_point(|task| task.service == service)]
    }

    /// Returns the tasks of a service, ordered by slot.
    pub fn tasks_of(&self, service: &Service) -> Vec<&Task> {
        let mut tasks: Vec<&Task> = self.service_tasks(service.id).iter().collect();
        tasks.sort_by_key(|task| (task.slot, task.meta.created_at, task.id));
        tasks
    }

    /// Returns the current task of each slot: the newest task whose desired state is at most `Running`. If a slot has
    /// no such task, returns its newest finished task.
    pub fn current_tasks(&self, service: &Service) -> Vec<&Task> {
        let mut newest: BTreeMap<SlotKey, &Task> = BTreeMap::new();
        for task in self.tasks_of(service) {
            let kept = newest.get(&task.slot_key()).is_some_and(|kept| kept.is_live() && !task.is_live());
            if !kept && (task.is_live() || task.status.state.is_terminal()) {
                newest.insert(task.slot_key(), task);
            }
        }
        newest.into_values().collect()
    }

    /// Returns whether each of these services has a live, up-to-date task for every replica. Tasks that are being
    /// replaced do not count.
    pub fn has_all_tasks(&self, keys: &[String]) -> bool {
        let is_complete = |service: &Service| {
            let is_current = |task: &&&Task| task.is_live() && task.spec_version == service.spec_version;
            let wanted = service.spec.mode.slots().unwrap_or(1) as usize;
            service.removing
                || service.is_scheduled()
                || self.tasks_of(service).iter().filter(is_current).count() >= wanted
        };
        keys.iter().filter_map(|key| self.service(key)).all(is_complete)
    }

    /// Returns whether `service` is expected to exit, because another service depends on it with
    /// `service_completed_successfully`.
    pub fn is_awaited_to_complete(&self, service: &Service) -> bool {
        service.spec.is_awaited(self.services.iter().map(|other| &other.spec))
    }
}

/// A stream of snapshots of a project or a set of services, starting with the current state. It reconnects after a
/// leader change or a daemon restart.
pub struct StateWatch(BoxStream<'static, Result<ProjectState>>);

impl StateWatch {
    /// Starts watching a project. `retry` limits how long the managers may be unavailable.
    pub async fn open(client: &Connection, stack: &str, retry: RetryWindow) -> Result<Self> {
        Self::start(client, WatchStackRequest { stack: stack.into(), ..Default::default() }, retry).await
    }

    /// Starts watching the services with the given IDs.
    pub async fn services(client: &Connection, services: Vec<String>, retry: RetryWindow) -> Result<Self> {
        Self::start(client, WatchStackRequest { services, ..Default::default() }, retry).await
    }

    async fn start(client: &Connection, request: WatchStackRequest, retry: RetryWindow) -> Result<Self> {
        let control = client.control.clone();
        let mut watcher = Watcher { control, request, states: None, assembler: Assembler::default(), retry };
        let first = watcher.next().await?;
        let rest = stream::try_unfold(watcher, |mut watcher| async move {
            let next = watcher.next().await?;
            Ok::<_, Error>(Some((next, watcher)))
        });
        Ok(Self(stream::iter([Ok(first)]).chain(rest).boxed()))
    }

    /// Waits for the next snapshot.
    pub async fn next(&mut self) -> Result<ProjectState> {
        let next = self.0.try_next().await?;
        next.ok_or(Error::WatchEnded)
    }
}

/// Receives state updates, and reopens the stream when it breaks.
struct Watcher {
    control: ControlClient<PolicyChannel>,
    request: WatchStackRequest,
    states: Option<Streaming<StackState>>,
    assembler: Assembler,
    retry: RetryWindow,
}

impl Watcher {
    async fn next(&mut self) -> Result<ProjectState> {
        loop {
            let failure = match self.receive().await {
                Ok(Some(state)) => {
                    self.retry.reset();
                    match self.assembler.apply(state)? {
                        Some(snapshot) => return Ok(snapshot),
                        None => continue,
                    }
                }
                Ok(None) => Status::unavailable("the manager closed the watch stream"),
                Err(status) => status,
            };

            (self.states, self.assembler) = (None, Assembler::default());
            self.retry.wait_to_retry(failure).await?;
        }
    }

    async fn receive(&mut self) -> Result<Option<StackState>, Status> {
        let states = match &mut self.states {
            Some(states) => states,
            none => none.insert(self.control.watch_stack(self.request.clone()).await?.into_inner()),
        };
        states.message().await
    }
}

#[cfg(test)]
mod tests {
    use api::control::StackDelta;
    use api::types;

    use super::*;

    fn task(slot: u32) -> types::Task {
        types::Task {
            id: TaskId::from_random((9 - slot).into()).to_string(),
            meta: Some(model::Meta::default().into()),
            service: ServiceId::from_random(1).to_string(),
            slot,
            spec: Some(model::TaskSpec::default().into()),
            desired: model::TaskState::Running as u32,
            status: Some(model::TaskStatus::default().into()),
            ..Default::default()
        }
    }

    #[test]
    fn deltas_give_complete_snapshots() {
        let mut assembler = Assembler::default();
        let mut apply = |slot: u32, waits: bool, delta: Option<StackDelta>| {
            let blocked = Vec::from_iter(waits.then(|| task(slot).id));
            let waiting = blocked.iter().map(|id| (id.clone(), "db failed".into())).collect();
            let message = StackState { tasks: vec![task(slot)], waiting, blocked, delta, ..Default::default() };
            let view = assembler.apply(message).unwrap()?;
            Some((Vec::from_iter(view.tasks.iter().map(|task| task.slot)), view.waiting.len(), view.blocked.len()))
        };
        assert_eq!(apply(1, true, Some(StackDelta { partial: true, ..Default::default() })), None);
        assert_eq!(apply(2, true, Some(StackDelta::default())), Some((vec![1, 2], 2, 2)));

        let removal = StackDelta { removed_tasks: vec![task(1).id], ..Default::default() };
        assert_eq!(apply(2, false, Some(removal)), Some((vec![2], 0, 0)));
    }
}
