//! Binds slots to volumes as their tasks are assigned and report, and releases the volumes again.

use std::collections::BTreeSet;

use model::{ClusterVolume, Node, NodeId, SlotVolume, Task, TaskState, VolumeClaims, VolumeId, VolumeUser};

use super::task_writes;
use crate::state::{ApplyError, Draft, State};

/// Binds the task's slot to its volumes on `node`, and returns the task's claims.
pub(super) fn bind_volumes(draft: &mut Draft, task: &Task, node: NodeId) -> Result<VolumeClaims, ApplyError> {
    let mut claims = VolumeClaims::new();
    let service = draft.state.services.get(&task.service);
    let (Some(service), Some(node)) = (service, draft.state.nodes.get(&node)) else { return Ok(claims) };
    let is_moving = draft.state.blocking_move(task, node.id).is_some();
    for wanted in SlotVolume::of_task(service, task) {
        // The volume may have changed nodes, or begun to, since the scheduler decided.
        if is_moving || draft.state.volumes.bound(&wanted).is_some_and(|volume| volume.node != node.id) {
            let expected_version = task.meta.version;
            let current_version = draft.state.version;
            return Err(ApplyError::Stale { kind: "volume", id: wanted.name(), expected_version, current_version });
        }
        let volume = draft.state.volumes.bind(&wanted, node);
        claims.insert(volume.name.clone(), volume.id);
    }
    Ok(claims)
}

/// Updates the records of a task's volumes from its new status, which must already be stored.
pub(super) fn observe_task_volumes(draft: &mut Draft, task: &Task) {
    let (Some(node), status) = (task.node, &task.status) else { return };
    for name in task.volumes.keys() {
        let Some(volume) = draft.state.volumes.get(name, node).filter(|it| it.id.is_none()).cloned() else {
            continue;
        };
        let has_started = status.containers().any(|container| container.started_at.is_set());

        // The last report of an earlier task must not bring back an identity that was given up.
        let abandoned = draft.state.volumes.abandoned(name, node).and_then(|it| it.id).filter(|_| !task.is_live());
        if let Some(id) = status.volumes.get(name).filter(|id| Some(**id) != abandoned) {
            confirm_volume(draft, volume, *id);
            if status.state == TaskState::Running {
                add_to_description(draft, node, name, *id);
            }
        } else if status.state == TaskState::Running {
            // A node identifies every local volume before a task starts, so this volume is on shared storage.
            drop_volume(draft, name, node);
        } else if has_started || status.state == TaskState::Orphaned {
            draft.state.volumes.insert(ClusterVolume { may_have_data: true, ..volume });
        } else if !volume.may_have_data && active_users(&draft.state, name, node).is_empty() {
            // No task ever started on the volume, so the next one may try another node.
            drop_volume(draft, name, node);
        }
    }
}

/// Notes that a node has a volume. A task's status can arrive before the description that lists the volume, which
/// would count as missing until then.
fn add_to_description(draft: &mut Draft, node: NodeId, name: &str, id: VolumeId) {
    let outdated = draft.state.nodes.get(&node).filter(|it| !it.description.volume_ids.contains_key(name));
    let Some(mut node) = outdated.cloned() else { return };

    node.description.volumes.insert(name.to_owned());
    node.description.volume_ids.insert(name.to_owned(), id);
    draft.put_node(node);
}

/// Records the identity of a volume. From now on, tasks start only on data with that identity.
fn confirm_volume(draft: &mut Draft, volume: ClusterVolume, id: VolumeId) {
    for mut task in active_users(&draft.state, &volume.name, volume.node) {
        task.volumes.insert(volume.name.clone(), Some(id));
        task_writes::put_task(draft, task);
    }

    let confirmed = ClusterVolume { id: Some(id), released_id: None, may_have_data: true, ..volume };
    draft.state.volumes.insert(confirmed.clone());
    // The task may belong to a revision that has been given up.
    release_if_unused(draft, &confirmed);
    expire_abandoned(draft);
}

pub(crate) fn drop_volume(draft: &mut Draft, name: &str, node: NodeId) {
    for mut task in active_users(&draft.state, name, node) {
        task.volumes.remove(name);
        task_writes::put_task(draft, task);
    }
    draft.state.volumes.remove(name, node);
}

/// Returns the tasks that use a volume and have not terminated.
pub(crate) fn active_users(state: &State, name: &str, node: NodeId) -> Vec<Task> {
    let active = state.tasks_on(node).filter(|task| !task.status.state.is_terminal());
    active.filter(|task| task.volumes.contains_key(name)).map(|task| Task::clone(task)).collect()
}

/// Returns the current claims of a terminated task, or `None` if one of its volumes is no longer on its node.
pub(super) fn renewed_claims(state: &State, task: &Task) -> Option<VolumeClaims> {
    if task.node.is_some_and(|node| state.blocking_move(task, node).is_some()) {
        return None;
    }
    let wanted = SlotVolume::of_task(state.services.get(&task.service)?, task);
    let renew = |wanted: SlotVolume<'_>| {
        let volume = state.volumes.bound(&wanted).filter(|volume| Some(volume.node) == task.node)?;
        Some((volume.name.clone(), volume.id))
    };
    wanted.filter(|_| !task.volumes.is_empty()).map(renew).collect()
}

/// Forgets the abandoned copies that affect no further decision. Their files then count as spare copies.
pub(crate) fn expire_abandoned(draft: &mut Draft) {
    let volumes = draft.state.volumes.clone();
    let is_waiting = |name: &str, user: &VolumeUser| {
        let has_moved_on = volumes.named(name).any(|copy| copy.id.is_some() && copy.users.contains(user));
        !has_moved_on && draft.state.service_named(&user.service).is_some()
    };
    let waiting = volumes.all_abandoned().filter(|it| it.users.iter().any(|user| is_waiting(&it.name, user)));
    let waiting: BTreeSet<&String> = waiting.map(|volume| &volume.name).collect();

    for volume in volumes.all_abandoned().filter(|volume| !waiting.contains(&volume.name)) {
        let is_chosen = volumes.named(&volume.name).any(|copy| copy.id.is_some());
        let matters = |node: &Node| {
            draft.state.holds_volume(node, volume) || !is_chosen && node.description.volumes.contains(&volume.name)
        };
        if !draft.state.nodes.get(&volume.node).is_some_and(matters) {
            draft.state.volumes.remove_abandoned(volume);
        }
    }
}

/// Stops requiring the data that a changed or deleted service no longer needs, so that those volumes can be removed
/// and created again.
pub(super) fn release_volumes(draft: &mut Draft, service: &str) {
    let volumes = draft.state.volumes.clone();
    let mut seen = BTreeSet::new();
    for volume in volumes.of_service(service).filter(|volume| seen.insert((&volume.name, volume.node))) {
        release_if_unused(draft, volume);
    }
    expire_abandoned(draft);
}

fn release_if_unused(draft: &mut Draft, volume: &ClusterVolume) {
    if volume.id.is_some() && !draft.state.is_volume_in_use(volume) {
        draft.state.volumes.insert(ClusterVolume { id: None, released_id: volume.id, ..volume.clone() });
    }
}
