//! The tasks of one stub agent. They go through the same states as real tasks, and run until they are shut down.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use api::dispatcher::TaskReport;
use api::types as wire;
use model::{
    Assignments, ContainerId, ContainerPhase, ContainerStatus, Health, Task, TaskId, TaskState, TaskStatus, Timestamp,
};

use crate::counters::SharedCounters;
use crate::{BoxError, addresses};

pub struct Tasks {
    /// Only the tasks and the networks.
    assigned: Assignments,
    statuses: BTreeMap<TaskId, TaskStatus>,
    counters: SharedCounters,
}

impl Tasks {
    pub fn new(counters: SharedCounters) -> Self {
        Self { assigned: Assignments::default(), statuses: BTreeMap::new(), counters }
    }

    /// Applies an assignments message. Discards the data about other nodes, which one machine could not hold for
    /// thousands of agents.
    pub fn assign(&mut self, diff: wire::AssignmentsDiff, is_full: bool) -> Result<(), BoxError> {
        let wire::AssignmentsDiff { tasks, removed_tasks, mut networks, removed_networks, .. } = diff;
        networks.iter_mut().for_each(|network| network.remote_prefixes.clear());
        let own = wire::AssignmentsDiff { tasks, removed_tasks, networks, removed_networks, ..Default::default() };
        if is_full {
            self.assigned = Assignments::default();
        }

        self.assigned.apply(own.try_into()?);
        let mut counters = self.counters.lock();
        self.statuses.retain(|task, status| {
            let is_assigned = self.assigned.tasks.contains_key(task);
            counters.tasks_stopped += u64::from(!is_assigned && status.state == TaskState::Running);
            is_assigned
        });
        Ok(())
    }

    /// Moves each task one state towards its desired state, and returns the statuses that changed.
    pub fn step(&mut self) -> Vec<TaskReport> {
        let now = agent::clock::wall();
        let mut reports = Vec::new();
        for task in self.assigned.tasks.values() {
            let current = self.statuses.get(&task.id).unwrap_or(&task.status);
            let Some(next) = self.next_status(task, current, now) else { continue };
            let mut counters = self.counters.lock();
            counters.tasks_started += u64::from(next.state == TaskState::Running);
            reports.push(report((&task.id, &next)));
            let previous = self.statuses.insert(task.id, next);
            counters.tasks_stopped += u64::from(previous.is_some_and(|status| status.state == TaskState::Running));
        }
        reports
    }

    /// Returns the status of every task.
    pub fn reports(&self) -> Vec<TaskReport> {
        self.statuses.iter().map(report).collect()
    }

    /// Returns the running containers.
    pub fn running(&self) -> impl Iterator<Item = &ContainerStatus> {
        let running = self.statuses.values().filter(|status| status.state == TaskState::Running);
        running.filter_map(|status| status.container.as_ref())
    }

    /// Returns `None` if the task is in its desired state, or waits for an address block.
    fn next_status(&self, task: &Task, current: &TaskStatus, now: Timestamp) -> Option<TaskStatus> {
        let state = next_state(current.state, task.desired)?;
        let container = current.container.clone().unwrap_or_else(|| create_container(task));
        let container = match state {
            TaskState::Running => {
                let attachments = addresses::attach(task, &self.assigned, &self.used_addresses())?;
                ContainerStatus {
                    phase: ContainerPhase::Running,
                    pid: Some(1),
                    started_at: now,
                    attachments,
                    ..container
                }
            }
            TaskState::Shutdown => ContainerStatus {
                phase: ContainerPhase::Exited,
                pid: None,
                exit_code: Some(0),
                finished_at: now,
                attachments: Vec::new(),
                ..container
            },
            _ => container,
        };

        let revision = agent::worker::first_revision(task, now).max(current.revision + 1);
        Some(TaskStatus { state, revision, at: now, container: Some(container), ..TaskStatus::default() })
    }

    fn used_addresses(&self) -> BTreeSet<IpAddr> {
        let attachments = self.running().flat_map(|container| &container.attachments);
        attachments.flat_map(|attachment| &attachment.addresses).copied().collect()
    }
}

fn next_state(current: TaskState, desired: TaskState) -> Option<TaskState> {
    use TaskState::{Preparing, Ready, Running, Shutdown, Starting};
    let path: &[TaskState] = match desired {
        _ if desired.is_terminal() => &[Shutdown],
        Running => &[Preparing, Starting, Running],
        _ => &[Preparing, Ready],
    };
    path.iter().copied().find(|state| *state > current)
}

fn create_container(task: &Task) -> ContainerStatus {
    let bits = task.id.bits().to_le_bytes();
    ContainerStatus {
        id: ContainerId::from_random(std::array::from_fn(|index| bits[index % bits.len()])),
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

fn report((task, status): (&TaskId, &TaskStatus)) -> TaskReport {
    TaskReport { task: task.to_string(), status: Some(status.clone().into()) }
}
