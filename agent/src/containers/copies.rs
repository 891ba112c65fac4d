//! Gives a project's task the copy of its container that a tool such as Watchtower has created (ADR 104).

use std::sync::Arc;

use model::{ContainerId, NetworkMode, Task, compose_label};

use super::ContainerManagerInner;
use super::state::Entry;
use crate::record::{ContainerRecord, TaskRef};
use crate::task::{DesiredState, Event, HookCounts, Policy};

impl ContainerManagerInner {
    /// Prepares the copy that a new task should adopt, if there is one, and returns its ID. The container of the task's
    /// predecessor becomes standalone, because the tool either removes it or goes back to it.
    pub(super) fn claim_copy(self: &Arc<Self>, task: &Task) -> Option<ContainerId> {
        let mut state = self.state.lock();
        let id = state.by_name(&task.name).filter(|id| state.get(*id).is_ok_and(|entry| is_copy(entry, task)))?;

        let mut previous = None;
        let mut waiting = None;
        let original = task.predecessor.and_then(|predecessor| state.by_task(predecessor));
        if let Some(entry) = original.and_then(|original| state.entries.get_mut(&original)) {
            entry.record.spec.labels = entry.record.own_labels();
            previous = entry.record.task.take().map(|owner| (owner, entry.record.status.clone()));
            set_standalone(entry, true);
            self.db.save_container(&entry.record);
            waiting = original.filter(|_| entry.machine.desired_state() != DesiredState::Run);
        }

        let copy = state.entries.get_mut(&id)?;
        complete_copy(&mut copy.record, task);
        set_standalone(copy, false);
        // The adoption reports the end of the task that it finds in the record.
        if let Some((owner, status)) = previous {
            copy.record.task = Some(owner);
            copy.record.status = status;
        }

        for volume in copy.record.volumes.iter().filter(|volume| volume.anonymous) {
            let owner = TaskRef::from_task(task).volume_owner(&volume.target);
            self.executor.volumes().transfer(&owner, &volume.name).iter().for_each(|it| self.db.save_volume(it));
        }
        drop(state);

        // No manager would end the original's wait for its dependencies.
        if let Some(original) = waiting {
            self.dispatch(original, Event::SetDesiredState(DesiredState::Created));
        }
        Some(id)
    }
}

/// Returns whether a container is standalone, is meant to stay, and has the labels of the task's replica. The labels
/// of its image do not count.
fn is_copy(entry: &Entry, task: &Task) -> bool {
    let record = &entry.record;
    let is_leaving = record.auto_remove || matches!(entry.machine.desired_state(), DesiredState::Remove { .. });
    let slot = compose_label::copied_replica(&record.spec.labels, &task.spec.container.labels);
    task.is_compose_container() && record.task.is_none() && !is_leaving && slot == Some(task.slot)
}

/// Adds the settings that `inspect` does not show, and that the tool therefore could not copy.
fn complete_copy(record: &mut ContainerRecord, task: &Task) {
    let declared = &task.spec.container;
    record.spec.secrets.clone_from(&declared.secrets);
    record.spec.configs.clone_from(&declared.configs);
    record.spec.post_start.clone_from(&declared.post_start);
    record.spec.pre_stop.clone_from(&declared.pre_stop);
    record.spec.systemd = declared.systemd;
    record.required_ports.clone_from(&task.spec.required_ports);

    if record.network.is_shared() && matches!(task.spec.network, NetworkMode::Service(_)) {
        record.network.clone_from(&task.spec.network);
    }
}

fn set_standalone(entry: &mut Entry, standalone: bool) {
    let hooks = HookCounts::from_spec(&entry.record.spec, !standalone);
    let policy = Policy { hooks, standalone, ..entry.machine.policy().clone() };
    entry.machine.set_policy(policy);
}
