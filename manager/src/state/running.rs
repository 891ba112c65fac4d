//! Queries for whether a task runs, and whether it may be interrupted.

use std::time::Duration;

use model::{Availability, ContainerPhase, NodeId, Service, ServiceId, ServiceMode, Task, TaskState, Timestamp};

use super::State;

/// Returns whether the task's container may be running, or may start without a further command.
pub fn may_run(task: &Task) -> bool {
    task.desired >= TaskState::Running && task.node.is_some() && !task.status.state.is_terminal()
}

impl State {
    /// Returns whether a reservation keeps `task` off `node`. A task whose data is already there has no other node, so
    /// it stays until the data is moved.
    pub(crate) fn is_kept_off(&self, service: &Service, task: &Task, node: &model::Node) -> bool {
        let has_data = || {
            let mut volumes = model::SlotVolume::of_task(service, task).filter_map(|it| self.volumes.bound(&it));
            let is_tied = task.node == Some(node.id) && task.pinned_node.is_none() && service.keeps_data();
            is_tied || task.home == Some(node.id) || volumes.any(|copy| copy.node == node.id)
        };
        service.is_kept_off(service.placement_for(task.spec_version), node) && !has_data()
    }

    /// Returns whether the task serves, and not only between two crashes.
    pub(crate) fn is_steady(&self, task: &Task, now: Timestamp) -> bool {
        task.is_available(task.node.and_then(|node| self.nodes.get(&node))) && !task.status.is_crash_looping(now)
    }

    /// Returns the node that `task` must run on, because its slot has data there. An operator releases the slot by
    /// removing that node, or by excluding it with a constraint. Draining it releases only a host path.
    pub(crate) fn home_of(&self, task: &Task) -> Option<NodeId> {
        let node = self.nodes.get(&task.home?).filter(|node| !self.has_left(node))?;
        let service = self.services.get(&task.service)?;
        let placement = service.placement_for(task.spec_version);

        let is_excluded = placement.unmet(node).is_some() || service.unmet_grant(node).is_some();
        let is_released =
            placement.availability(node) == Availability::Drain && !task.keeps_anonymous_volume(Some(service));
        (!is_released && !is_excluded).then_some(node.id)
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
