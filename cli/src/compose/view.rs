//! Snapshots of a project's state as reported by the manager, converted to model types.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::client::Guarded;
use api::control::control_client::ControlClient;
use api::control::{StackState, WatchStackRequest};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use model::{DependencyCondition, Place, Service, Task, TaskId};
use tonic::{Status, Streaming};

use crate::absence::{Absence, PATIENCE};
use crate::client::Client;
use crate::error::{Error, Result};

/// A snapshot of a project's services and tasks.
#[derive(Debug, Clone, Default)]
pub struct View {
    pub services: Vec<Service>,
    pub tasks: Vec<Task>,
    /// The number of networks that the project still has.
    pub networks: usize,
    /// The reason why each waiting task has not started yet.
    pub waiting: BTreeMap<TaskId, String>,
    /// The tasks that wait for a condition that will not be met without user action.
    pub hopeless: BTreeSet<TaskId>,
    /// The version of the cluster state in which the snapshot was taken.
    pub version: u64,
}

impl TryFrom<StackState> for View {
    type Error = Error;

    fn try_from(state: StackState) -> Result<Self> {
        let services: Result<Vec<Service>, api::Error> = state.services.into_iter().map(Service::try_from).collect();
        let tasks: Result<Vec<Task>, api::Error> = state.tasks.into_iter().map(Task::try_from).collect();
        let waiting = state.waiting.into_iter().filter_map(|(id, why)| Some((id.parse().ok()?, why)));
        Ok(Self {
            services: services?,
            tasks: tasks?,
            networks: state.networks.len(),
            waiting: waiting.collect(),
            hopeless: state.hopeless.iter().filter_map(|id| id.parse().ok()).collect(),
            version: state.version,
        })
    }
}

impl View {
    /// Returns the service with the given key.
    pub fn service(&self, key: &str) -> Option<&Service> {
        self.services.iter().find(|service| service.spec.key() == key)
    }

    /// Returns the tasks of a service, ordered by slot.
    pub fn tasks_of(&self, service: &Service) -> Vec<&Task> {
        let mut tasks: Vec<&Task> = self.tasks.iter().filter(|task| task.service == service.id).collect();
        tasks.sort_by_key(|task| (task.slot, task.meta.created_at, task.id));
        tasks
    }

    /// Returns the current task of each slot: the newest task whose desired state is at most `Running`, or else the
    /// newest finished one.
    pub fn current_tasks(&self, service: &Service) -> Vec<&Task> {
        let mut newest: BTreeMap<Place, &Task> = BTreeMap::new();
        for task in self.tasks_of(service) {
            let held = newest.get(&task.place()).is_some_and(|held| held.is_live() && !task.is_live());
            if !held && (task.is_live() || task.status.state.is_terminal()) {
                newest.insert(task.place(), task);
            }
        }
        newest.into_values().collect()
    }

    /// Returns whether each of these services has a live, up-to-date task for every replica. Tasks that are being
    /// replaced do not count.
    pub fn is_whole(&self, keys: &[String]) -> bool {
        let is_there = |service: &Service| {
            let is_current = |task: &&&Task| task.is_live() && task.spec_version == service.spec_version;
            let wanted = service.spec.mode.slots().unwrap_or(1) as usize;
            service.removing || self.tasks_of(service).iter().filter(is_current).count() >= wanted
        };
        keys.iter().filter_map(|key| self.service(key)).all(is_there)
    }

    /// Returns whether another service depends on this one with `service_completed_successfully`, so that its exit is
    /// expected.
    pub fn is_awaited(&self, service: &Service) -> bool {
        let waits = |other: &Service| {
            let dependency = other.spec.depends_on.get(service.spec.key());
            dependency.is_some_and(|on| on.condition == DependencyCondition::ServiceCompletedSuccessfully)
        };
        self.services.iter().any(waits)
    }
}

/// A stream of snapshots of a project or a set of services, starting with the current state. It reconnects after a
/// leader change or a daemon restart.
pub struct Watch(BoxStream<'static, Result<View>>);

impl Watch {
    /// Starts watching a project.
    pub async fn open(client: &mut Client, stack: &str) -> Result<Self> {
        Self::begin(client, WatchStackRequest { stack: stack.into(), services: Vec::new() }, PATIENCE).await
    }

    /// Starts watching the services with the given IDs.
    pub async fn services(client: &mut Client, services: Vec<String>) -> Result<Self> {
        Self::begin(client, WatchStackRequest { stack: String::new(), services }, PATIENCE).await
    }

    /// Starts watching a project for a command that also streams container logs. The log streams end when the daemon
    /// exits, so this watch does not wait for the daemon to return either.
    pub async fn beside_output(client: &mut Client, stack: &str) -> Result<Self> {
        Self::begin(client, WatchStackRequest { stack: stack.into(), services: Vec::new() }, Duration::ZERO).await
    }

    async fn begin(client: &mut Client, request: WatchStackRequest, patience: Duration) -> Result<Self> {
        let absence = Absence::new(patience);
        let mut watcher = Watcher { control: client.control.clone(), request, states: None, absence };
        let first = watcher.next().await?;
        let rest = stream::try_unfold(watcher, |mut watcher| async move {
            let next = watcher.next().await?;
            Ok::<_, Error>(Some((next, watcher)))
        });
        Ok(Self(stream::iter([Ok(first)]).chain(rest).boxed()))
    }

    /// Waits for the next snapshot.
    pub async fn next(&mut self) -> Result<View> {
        let next = self.0.try_next().await?;
        next.ok_or_else(|| Error::NotConverged("the watch on the managers has ended".into()))
    }
}

/// Receives state updates, and reopens the stream when it breaks.
struct Watcher {
    control: ControlClient<Guarded>,
    request: WatchStackRequest,
    states: Option<Streaming<StackState>>,
    absence: Absence,
}

impl Watcher {
    async fn next(&mut self) -> Result<View> {
        loop {
            let broken = match self.ask().await {
                Ok(Some(state)) => {
                    self.absence.end();
                    return View::try_from(state);
                }
                Ok(None) => Status::unavailable("the manager closed the watch stream"),
                Err(status) => status,
            };
            self.states = None;
            self.absence.bear(broken).await?;
        }
    }

    async fn ask(&mut self) -> Result<Option<StackState>, Status> {
        let states = match &mut self.states {
            Some(states) => states,
            none => none.insert(self.control.watch_stack(self.request.clone()).await?.into_inner()),
        };
        states.message().await
    }
}
