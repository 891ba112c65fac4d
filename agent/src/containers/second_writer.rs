//! Refuses to run a service's program twice on the same storage, whichever client has created the containers.

use model::{ContainerId, Mount, SHARED_VOLUME_LABEL, STACK_LABEL, compose_label, has_shared_label};

use super::ContainerManagerInner;
use crate::record::ContainerRecord;
use crate::{Error, Result};

impl ContainerManagerInner {
    /// Checks that a container may start next to the others that write to its volumes or host paths.
    pub(super) fn check_second_writer(&self, id: ContainerId) -> Result<()> {
        let assigned = self.executor.contents().borrow().clone();
        let allows_sharing = |record: &ContainerRecord| {
            let labels =
                record.task.and_then(|it| Some(assigned.endpoints.get(&it.service)?.labels_for(it.spec_version)));
            labels.is_some_and(has_shared_label) || has_shared_label(&record.spec.labels)
        };
        let is_shared =
            |name: &str| self.executor.volumes().get(name).is_some_and(|it| has_shared_label(&it.spec.labels));

        let state = self.state.lock();
        let Some(entry) = state.entries.get(&id) else { return Ok(()) };
        let own = &entry.record;
        let paths = exclusive_paths(own).filter(|path| own.is_swarm_task() && !entry.is_dataless(path));

        let conflicts =
            |other: &ContainerRecord| is_duplicate(own, other) || is_copy(own, other) || is_copy(other, own);
        for name in exclusive_volumes(own).chain(paths).filter(|name| !is_shared(name) && !allows_sharing(own)) {
            let active =
                state.entries.values().filter(|entry| entry.machine.holds_resources()).map(|entry| &entry.record);
            let mut writers =
                active.filter(|other| exclusive_volumes(other).chain(exclusive_paths(other)).any(|it| it == name));
            if let Some(other) = writers.find(|other| conflicts(other) && !allows_sharing(other)) {
                let reason = format!(
                    "container {} already runs the same program on it; remove that container or its service, or allow \
                     both writers with the label {SHARED_VOLUME_LABEL}=true",
                    other.name
                );
                return Err(Error::Volume { name: name.into(), reason });
            }
        }
        Ok(())
    }
}

fn exclusive_volumes(record: &ContainerRecord) -> impl Iterator<Item = &str> {
    // A copy shares the anonymous volumes of its original.
    let anonymous = record.volumes.iter().filter(|volume| volume.anonymous && !record.is_balanced());
    record.spec.mounts.iter().filter_map(Mount::exclusive_volume).chain(anonymous.map(|volume| volume.name.as_str()))
}

fn exclusive_paths(record: &ContainerRecord) -> impl Iterator<Item = &str> {
    record.spec.mounts.iter().filter_map(Mount::exclusive_path)
}

/// Returns whether a swarm task and a container from outside its stack run the same image with the same command.
fn is_duplicate(one: &ContainerRecord, other: &ContainerRecord) -> bool {
    let service = |record: &ContainerRecord| record.task.filter(|_| record.is_balanced()).map(|task| task.service);
    let is_same_stack = one.spec.labels.get(STACK_LABEL) == other.spec.labels.get(STACK_LABEL);
    let are_both_tasks = service(one).is_some() && service(other).is_some();
    let is_same_image = one.image_id == other.image_id || one.spec.has_same_repository(&other.spec);

    is_same_image
        && has_same_command(one, other)
        && service(one) != service(other)
        && !(are_both_tasks && is_same_stack)
}

/// Returns whether `copy` is a standalone container with the labels and the command of a project's `replica`.
fn is_copy(copy: &ContainerRecord, replica: &ContainerRecord) -> bool {
    let slot = compose_label::copied_replica(&copy.spec.labels, &replica.spec.labels);
    let is_same_replica = copy.task.is_none() && replica.task.is_some_and(|task| Some(task.slot) == slot);
    is_same_replica && has_same_command(copy, replica)
}

/// Returns whether two containers have the same command. One may spell out what the other takes from its image.
fn has_same_command(one: &ContainerRecord, other: &ContainerRecord) -> bool {
    one.args == other.args || one.spec.has_same_command(&other.spec)
}
