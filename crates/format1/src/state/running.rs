//! Queries for whether a task runs, and whether it may be interrupted.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::model::{
    ContainerPhase, NodeState, Service, ServiceId, ServiceMode, SlotVolume, Task, TaskState, Timestamp,
};

use super::State;

/// How long a task must serve to show that its revision works.
pub const STEADY_AFTER: Duration = Duration::from_secs(10);

/// Returns whether the task's container may be running, or may start without a further command.
pub fn may_run(task: &Task) -> bool {
    task.desired >= TaskState::Running && task.node.is_some() && !task.status.state.is_terminal()
}

impl State {
    /// Returns whether the task serves, and not only between two crashes.
    pub(crate) fn is_steady(&self, task: &Task, now: Timestamp) -> bool {
        task.is_available(task.node.and_then(|node| self.nodes.get(&node))) && !task.status.is_crash_looping(now)
    }

    /// Returns whether the slot has a volume on a node that is down.
    pub(crate) fn is_stranded(&self, service: &Service, slot: u32) -> bool {
        let copies = SlotVolume::of_slot(service, slot).filter_map(|volume| self.volumes.bound(&volume));
        copies.filter_map(|copy| self.nodes.get(&copy.node)).any(|node| node.state == NodeState::Down)
    }

    /// Returns since when none of the serving revision's replicas has worked, if it has had any on a node.
    pub(crate) fn serving_down_since(&self, service: &Service, now: Timestamp) -> Option<Timestamp> {
        let own = || self.replicas_of(service, service.serving_version());
        let is_observed = service.has_candidate() || service.reserve.is_some();
        let known = service.update.as_ref().filter(|_| is_observed).and_then(|it| it.repair.serving_down_since);

        let since = known.or_else(|| own().any(|task| task.node.is_some()).then_some(now));
        since.filter(|_| !own().any(|task| self.is_steady(task, now)))
    }

    /// Returns whether the serving revision is down, and the candidate works, or has worked for a while since.
    pub(crate) fn depends_on_candidate(&self, service: &Service, now: Timestamp) -> bool {
        let Some(down_since) = self.serving_down_since(service, now).filter(|_| service.has_candidate()) else {
            return false;
        };
        let outage_since = service.update.as_ref().and_then(|update| update.repair.outage_since);
        let has_outlasted = outage_since.is_some_and(|since| since.since(down_since) >= STEADY_AFTER);

        has_outlasted && service.proven_version == service.spec_version
            || self.replicas_of(service, service.spec_version).any(|task| self.is_steady(task, now))
    }

    /// Returns whether the candidate has worked for a while, or did so at its last report. Its node may be down.
    pub(crate) fn has_candidate_worked(&self, service: &Service, now: Timestamp) -> bool {
        let works = |task: &Task| task.status.is_serving() && !task.status.is_crash_looping(now);
        service.proven_version == service.spec_version || self.replicas_of(service, service.spec_version).any(works)
    }

    /// Returns whether the candidate has taken every slot from the serving revision, and has worked with its routes.
    pub(crate) fn has_candidate_taken_over(&self, service: &Service, now: Timestamp) -> bool {
        let replicas = |version| self.replicas_of(service, version);
        let (old, new) = (service.serving_version(), service.spec_version);
        // At 0 replicas, only the task history shows how far it got.
        let slots = |version| {
            BTreeSet::from_iter(self.tasks_of(service.id).filter(|it| it.spec_version == version).map(Task::slot_key))
        };
        let has_all =
            replicas(old).next().is_none() && (replicas(new).next().is_some() || slots(old).is_subset(&slots(new)));

        service.has_candidate()
            && has_all
            && self.has_candidate_worked(service, now)
            && replicas(new).all(|task| task.status.failed_handshakes.is_empty())
    }

    /// Returns the start time of an update that begins `now`. It is later than the creation time of every task of the
    /// service, regardless of clock skew between managers.
    pub(crate) fn next_update_time(&self, service: ServiceId, now: Timestamp) -> Timestamp {
        let created = self.tasks_of(service).map(|task| task.meta.created_at);
        created.max().map_or(now, |newest| now.max(newest.plus(Duration::from_nanos(1))))
    }

    /// Returns whether a live task of any revision serves.
    pub(crate) fn has_serving_task(&self, service: &Service) -> bool {
        self.tasks_of(service.id).any(|task| task.is_live() && task.status.is_serving())
    }

    /// Returns the live tasks of the service that have the spec `version`, except canaries.
    pub(crate) fn replicas_of(&self, service: &Service, version: u64) -> impl Iterator<Item = &Task> {
        self.tasks_of(service.id)
            .filter(move |task| task.is_live() && !task.is_canary() && task.spec_version == version)
    }
}

/// Returns how often the task's node has restarted its container.
pub fn restart_count(task: &Task) -> u32 {
    task.status.container.as_ref().map_or(0, |container| container.restart_count)
}

/// Returns whether the task's restart policy sets no limit on further attempts.
pub fn restarts_forever(task: &Task) -> bool {
    task.spec.container.restart.may_restart_forever(restart_count(task))
}

/// Returns whether the task is a migration that a deployment must not interrupt. One that is between two attempts may
/// be, and so may one that has failed and would be retried forever.
pub fn is_running_migration(state: &State, service: &Service, task: &Task) -> bool {
    let is_waiting = task.status.container.as_ref().is_some_and(|it| it.phase == ContainerPhase::Restarting);
    let is_hopeless = restart_count(task) > 0 && restarts_forever(task);
    let runs = task.is_live() && may_run(task) && task.status.state >= TaskState::Ready && !is_waiting && !is_hopeless;
    let is_stack_job = service.spec.stack.is_some() && matches!(service.spec.mode, ServiceMode::ReplicatedJob { .. });
    runs && (is_stack_job || state.has_completion_dependents(service))
}
