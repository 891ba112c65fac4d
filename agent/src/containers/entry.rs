//! The in-memory state of one container, and how events update it.

use std::collections::BTreeSet;

use model::{ErrorText, Timestamp};
use tokio::sync::watch;

use crate::clock::Now;
use crate::health::Monitor;
use crate::record::{ContainerRecord, task_status};
use crate::task::{Action, ContainerState, Event, Exit, MainEvent, StateMachine};
use crate::worker::group_status;

/// The in-memory state of one container.
#[derive(Debug)]
pub struct Entry {
    pub record: ContainerRecord,
    pub machine: StateMachine,
    /// Publishes the container's progress to waiters.
    pub progress: watch::Sender<Progress>,
    /// The init PIDs and start times of the namespace owners when this container was last restarted to rejoin them.
    /// Prevents restart loops.
    pub restarted_for: Vec<RunId>,
    /// The generation of the last run that was assigned its addresses.
    pub addressed_generation: u64,
    /// The last run after which this daemon has begun to remove the task's scratch volumes.
    pub scratch_freed_after: Option<u64>,
    /// Whether that removal is in progress.
    pub is_freeing_scratch: bool,
    /// The clients that are attached to each new run.
    pub followers: Vec<Follower>,
    pub boot: Boot,
    /// The health monitor of the last run that has exited, whose results `inspect` still shows.
    pub last_monitor: Option<Monitor>,
    /// The host paths that have turned out to be sockets or devices. `None` until the node has looked.
    pub dataless_paths: Option<BTreeSet<String>>,
}

/// Identifies one run of a container by its init PID and start time.
pub type RunId = (u32, Timestamp);

/// How far a container of the previous daemon has got since this daemon started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Boot {
    /// It is not known yet whether the container runs or has to start.
    Recovering,
    /// The container has not started yet. Its restart policy may be about to start it.
    Recovered,
    /// The container has started or failed to start, or was created later.
    Done,
}

/// A client that is attached to each new run of a container.
#[derive(Debug, Clone)]
pub struct Follower {
    pub sessions: tokio::sync::mpsc::Sender<crate::shim_client::Session>,
    /// Whether the client writes to standard input.
    pub stdin: bool,
    pub size: Option<model::shim::TerminalSize>,
}

/// The container state that waiters observe. It uses counters, so that a waiter cannot miss a transition between two
/// reads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// The number of runs started since the daemon started.
    pub starts: u64,
    /// The number of failed starts, preparations and removals.
    pub failures: u64,
    /// Docker's exit code and the error message of the last failure.
    pub failure: Option<(i32, ErrorText)>,
    /// The number of failed removals.
    pub remove_failures: u64,
    /// The number of runs that have exited, including failed starts.
    pub exits: u64,
    /// The exit status of the last run.
    pub exit: Option<Exit>,
    /// Whether the container is running or about to run.
    pub active: bool,
    /// Whether a user has stopped the container.
    pub stopped: bool,
    /// Whether the container has been removed.
    pub removed: bool,
}

/// The result of applying an event to a container.
#[derive(Debug, Default)]
pub struct StepOutcome {
    /// The actions to execute.
    pub actions: Vec<Action>,
    /// The record to save, if it has changed.
    pub save: Option<ContainerRecord>,
    /// Whether the container has been removed.
    pub removed: bool,
}

impl Entry {
    pub fn new(record: ContainerRecord, machine: StateMachine) -> Self {
        let active = machine.is_active();
        let stopped = machine.is_stopped();
        let exit = machine.last_exit();
        let progress = Progress { active, stopped, exit, ..Progress::default() };
        Self {
            record,
            machine,
            progress: watch::Sender::new(progress),
            restarted_for: Vec::new(),
            addressed_generation: 0,
            scratch_freed_after: None,
            is_freeing_scratch: false,
            followers: Vec::new(),
            boot: Boot::Done,
            last_monitor: None,
            dataless_paths: None,
        }
    }

    /// Returns whether `storage` is known to be a socket or a device.
    pub fn is_dataless(&self, storage: &str) -> bool {
        self.dataless_paths.as_ref().is_some_and(|paths| paths.contains(storage))
    }

    /// Returns [`ContainerRecord::exclusive_storage`] without sockets and devices.
    pub fn exclusive_storage(&self) -> impl Iterator<Item = &str> {
        self.record.exclusive_storage().filter(|storage| !self.is_dataless(storage))
    }

    /// Returns whether the container's IP addresses are reserved for it. This is false for a stopped container, which
    /// only remembers its last addresses, and for a starting container until the addresses are revalidated.
    pub fn has_addresses(&self) -> bool {
        match self.machine.state() {
            ContainerState::Starting if self.machine.round().is_none() => {
                self.addressed_generation == self.machine.generation()
            }
            _ => self.machine.holds_resources(),
        }
    }

    /// Applies an event to the state machine, and updates the record, the task status and the waiters.
    pub fn step(&mut self, event: Event, now: Now) -> StepOutcome {
        let before = self.machine.last_exit();
        let started = matches!(event, Event::Started { .. });
        let ends_round = matches!(event, Event::Main(MainEvent::Closed));
        let remove_failed = matches!(event, Event::RemoveFailed(_));
        let failure = match &event {
            Event::StartFailed { error, .. } => Some((model::start_failure::client_exit_code(error), error.clone())),
            Event::PrepareFailed(error) | Event::RemoveFailed(error) => Some((125, error.clone())),
            Event::Main(MainEvent::StepFailed { error, .. } | MainEvent::MemberFailed(error)) => {
                Some((125, error.clone()))
            }
            _ => None,
        };
        if let (Event::Exited { .. }, Some(monitor)) = (&event, self.machine.monitor()) {
            self.last_monitor = Some(monitor.clone());
        }
        if started || failure.is_some() {
            self.boot = Boot::Done;
        }

        let actions = self.machine.step(event, now);
        let after = self.machine.last_exit();
        let exited = before != after || failure.is_some() && !remove_failed;
        let removed = self.machine.state() == ContainerState::Removed;
        let active = self.machine.is_active();
        let stopped = self.machine.is_stopped();

        self.progress.send_if_modified(|progress| {
            let old = progress.clone();
            progress.starts += u64::from(started);
            progress.remove_failures += u64::from(remove_failed);
            if let Some(failure) = failure {
                progress.failures += 1;
                progress.failure = Some(failure);
            }
            progress.exits += u64::from(exited);
            progress.exit = after;
            (progress.active, progress.stopped, progress.removed) = (active, stopped, removed);
            *progress != old || ends_round
        });

        let save = self.refresh(now).then(|| self.record.clone());
        StepOutcome { actions, save, removed }
    }

    /// Copies the state machine's state into the record and the task status. Returns whether either changed.
    pub fn refresh(&mut self, now: Now) -> bool {
        let lifecycle = self.machine.save();
        let mut status = group_status(&self.machine, task_status(&self.record, &self.machine), &self.record.status);
        (status.revision, status.at) = (self.record.status.revision, self.record.status.at);
        let reported = status != self.record.status && !self.machine.defers_exit_report();
        if reported {
            status.revision += 1;
            status.at = now.wall;
            self.record.status = status;
        }

        let changed = lifecycle != self.record.lifecycle;
        self.record.lifecycle = lifecycle;
        changed || reported
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::DesiredState;

    #[test]
    fn failed_removal_is_not_an_exit() {
        let record = crate::db::tests::record();
        let machine = StateMachine::new(super::super::create::policy(&record, None).unwrap(), DesiredState::Created);
        let mut entry = Entry::new(record, machine);
        entry.step(Event::SetDesiredState(DesiredState::Remove { volumes: false, force: false }), crate::clock::now());
        entry.step(Event::RemoveFailed("busy".into()), crate::clock::now());
        let progress = entry.progress.borrow();
        assert_eq!((progress.remove_failures, progress.exits), (1, 0));
    }
}
