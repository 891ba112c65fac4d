//! Gives a project's task the copy of its container that a tool such as Watchtower has created.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{ContainerId, IpcMode, Mount, MountSource, NetworkMode, PidMode, RestartCondition, Task, compose_label};
use volume::{Volumes, is_anonymous_name};

use super::create::volumes_pending_removal;
use super::entry::Entry;
use super::state::State;
use super::{ContainerManagerInner, volumes_from};
use crate::record::{ContainerRecord, GroupRole, TaskRef};
use crate::task::{ContainerState, DesiredState, Event, HookCounts, Policy};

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

        let pending_removal = volumes_pending_removal(&state);
        let copy = state.entries.get_mut(&id)?;
        inherit_volumes(&mut copy.record, TaskRef::from_task(task), self.executor.volumes(), &pending_removal);
        mark_anonymous(&mut copy.record, &task.spec.container.mounts);
        complete_copy(&mut copy.record, task);
        set_standalone(copy, false);
        if let Some(role) = GroupRole::main_of(&task.spec.group) {
            copy.record.group = Some(role);
            copy.machine.lead_group();
        }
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

impl State {
    /// Returns whether a container that does not run is an original whose slot now belongs to a newer container.
    pub(super) fn is_superseded(&self, id: ContainerId) -> bool {
        let Some(Entry { record, machine, .. }) = self.entries.get(&id) else { return false };
        if record.task.is_some() || matches!(machine.state(), ContainerState::Running { .. }) {
            return false;
        }

        let Some((service, slot)) = record.service().zip(compose_label::replica_number(&record.spec.labels)) else {
            return false;
        };
        self.service_containers(record, service).any(|other| {
            other.record.task.is_some_and(|task| task.slot == slot) && other.record.created_at > record.created_at
        })
    }
}

/// Replaces the new anonymous volumes of a copy with those of its slot. The new ones stay until a prune,
/// because the tool may have copied files into them.
fn inherit_volumes(copy: &mut ContainerRecord, task: TaskRef, volumes: &Volumes, pending_removal: &BTreeSet<String>) {
    // The task of a slot that scaling has added reuses no volume, but a copy does replace a container.
    let since = task.volumes_since.filter(|since| *since < u64::MAX).unwrap_or(0);
    for volume in copy.volumes.iter_mut().filter(|it| it.anonymous && !names_volume(&copy.spec.mounts, &it.name)) {
        let kept = volumes.find_reusable(&task.volume_owner(&volume.target), since, pending_removal);
        let Some(kept) = kept.filter(|kept| *kept != volume.name) else { continue };

        let is_new = volumes.get(&volume.name).is_some_and(|it| it.created_at >= copy.created_at);
        if is_new && copy.lifecycle.generation == 0 {
            volume.name = kept;
        } else {
            tracing::warn!(container = %copy.name, volume = %kept, "the copy has its own data, so the replica's volume is now unused");
        }
    }
}

/// Treats the anonymous volumes that the tool has mounted by name as anonymous again, so that the slot passes them on.
fn mark_anonymous(copy: &mut ContainerRecord, declared: &[Mount]) {
    for mount in &copy.spec.mounts {
        let MountSource::Volume { name: Some(name), no_copy, .. } = &mount.source else { continue };
        // `volumes_from` mounts the volumes of another slot with `nocopy`.
        let is_borrowed = *no_copy && !volumes_from::sources(declared).is_empty();
        if let Some(volume) = copy.volumes.iter_mut().find(|volume| volume.target == mount.target) {
            volume.anonymous = is_anonymous_name(name) && !is_borrowed && !names_volume(declared, name);
        }
    }
}

fn names_volume(mounts: &[Mount], volume: &str) -> bool {
    mounts.iter().any(|mount| matches!(&mount.source, MountSource::Volume { name: Some(name), .. } if name == volume))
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
    record.spec.inherit_extensions(declared);
    record.spec.probes.clone_from(&declared.probes);
    record.spec.post_start.clone_from(&declared.post_start);
    record.spec.pre_stop.clone_from(&declared.pre_stop);
    record.spec.systemd = declared.systemd;
    record.required_ports.clone_from(&task.spec.required_ports);

    // Docker's policy has no delay or window, and has a limit only for `on-failure`.
    let restart = &mut record.spec.restart;
    if restart.condition == declared.restart.condition {
        let has_limit = restart.condition == RestartCondition::OnFailure;
        let max_attempts = if has_limit { restart.max_attempts } else { declared.restart.max_attempts };
        restart.clone_from(&declared.restart);
        restart.max_attempts = max_attempts;
    }

    // The copy refers to other containers by ID, which would not outlast their replacement.
    let sources = volumes_from::sources(&declared.mounts);
    if sources.len() == record.volumes_from.len() {
        record.volumes_from = sources;
    }
    if let (PidMode::Container(own), PidMode::Container(name)) = (&mut record.spec.pid, &declared.pid) {
        own.clone_from(name);
    }
    if let (IpcMode::Container(own), IpcMode::Container(name)) = (&mut record.spec.ipc, &declared.ipc) {
        own.clone_from(name);
    }
    if record.network.is_shared() && matches!(task.spec.network, NetworkMode::Service(_)) {
        record.network.clone_from(&task.spec.network);
    }
}

fn set_standalone(entry: &mut Entry, standalone: bool) {
    let hooks = HookCounts::from_spec(&entry.record.spec, !standalone);
    let policy = Policy { hooks, standalone, ..entry.machine.policy().clone() };
    entry.machine.set_policy(policy);
}

#[cfg(test)]
pub(super) mod tests {
    use compose_label::{CONFIG_HASH, CONTAINER_NUMBER, PROJECT, SERVICE, VERSION};

    use super::super::create;
    use super::*;
    use crate::db::tests::record;
    use crate::task::StateMachine;

    pub fn insert(state: &mut State, created_at: u8, task: Option<TaskRef>) -> ContainerRecord {
        let id = ContainerId::from_random([created_at; 32]);
        let mut record = ContainerRecord { id, task, created_at: model::Timestamp(created_at.into()), ..record() };
        let labels = [(PROJECT, "shop"), (SERVICE, "db"), (CONFIG_HASH, "a"), (VERSION, "5"), (CONTAINER_NUMBER, "3")];
        record.spec.labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();

        let machine = StateMachine::new(create::policy(&record, None).unwrap(), DesiredState::Created);
        state.entries.insert(id, Entry::new(record.clone(), machine));
        record
    }

    #[test]
    fn only_an_original_whose_slot_is_taken_is_superseded() {
        let mut state = State::default();
        let original = insert(&mut state, 1, None);
        assert!(!state.is_superseded(original.id));

        let replica = insert(&mut state, 2, record().task);
        let duplicate = insert(&mut state, 3, None);
        assert_eq!([original.id, replica.id, duplicate.id].map(|id| state.is_superseded(id)), [true, false, false]);
    }

    #[test]
    fn services_in_volumes_from_are_shown_as_containers() {
        let mut state = State::default();
        let source = insert(&mut state, 1, record().task);
        let mut user = insert(&mut state, 2, record().task);
        user.volumes_from = ["service:db:ro", "service:gone", "other:ro"].map(String::from).into();

        assert_eq!(volumes_from::resolved_sources(&state, &user), [format!("{}:ro", source.id), "other:ro".into()]);
    }
}
