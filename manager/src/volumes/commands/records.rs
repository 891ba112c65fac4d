//! Maintains the cluster's volume records as nodes report, and as users abandon and restore data.

use std::collections::BTreeSet;

use model::{ClusterVolume, Node, NodeId, NodeState, SlotVolume, Task, TaskState, VolumeUser};

use super::{backups, moves};
use crate::services::commands::bindings::{active_users, drop_volume, expire_abandoned};
use crate::services::commands::task_writes;
use crate::state::{ApplyError, Draft, Event, State};

/// Updates the volume records from a node's new description, which must already be stored.
pub(crate) fn observe_node_volumes(draft: &mut Draft, node: NodeId) {
    let before = draft.state.clone();
    let Some(node) = before.nodes.get(&node) else { return };
    let reported = &node.description;
    let is_arriving = |name: &str| before.move_of(name, node.id).is_some_and(|it| it.target == node.id);
    for volume in before.volumes.on(node.id).filter(|volume| volume.id.is_none() && !is_arriving(&volume.name)) {
        if !volume.may_have_data && reported.volume_ids.contains_key(&volume.name) {
            draft.state.volumes.insert(ClusterVolume { may_have_data: true, ..volume.clone() });
        } else if !reported.volumes.contains(&volume.name) && !before.is_volume_in_use(volume) {
            drop_volume(draft, &volume.name, node.id);
        }
    }
    let unrecorded = reported.volume_ids.keys().filter(|name| before.volumes.get(name, node.id).is_none());
    let elsewhere = unrecorded.flat_map(|name| before.volumes.named(name));
    before.volumes.on(node.id).chain(elsewhere).for_each(|volume| {
        follow_data(draft, volume);
        if before.volumes.has_newer_copy(node, volume) {
            stop_users(draft, volume);
        }
    });

    // A volume that is named after its node keeps the hostname that identifies it.
    let is_renamed = |it: &&ClusterVolume| it.hostname != reported.hostname && !it.name.contains(&it.hostname);
    for volume in draft.state.volumes.clone().on(node.id).filter(is_renamed) {
        draft.state.volumes.insert(ClusterVolume { hostname: reported.hostname.clone(), ..volume.clone() });
    }
    expire_abandoned(draft);
}

/// Shuts down the tasks on a copy that is outdated or missing.
fn stop_users(draft: &mut Draft, volume: &ClusterVolume) {
    for task in active_users(&draft.state, &volume.name, volume.node).into_iter().filter(Task::is_live) {
        task_writes::put_task(draft, Task { desired: TaskState::Shutdown, ..task });
    }
}

/// Moves a record to the node that now has its data, such as a removed machine that has joined again. A worker
/// can claim only data that it has had, because it learns no other IDs.
pub(crate) fn follow_data(draft: &mut Draft, volume: &ClusterVolume) {
    let state = &draft.state;
    let data = ClusterVolume { id: volume.id.or(volume.released_id), ..volume.clone() };
    if data.id.is_none() || state.nodes.get(&volume.node).is_some_and(|node| state.holds_volume(node, &data)) {
        return;
    }
    if state.move_of(&volume.name, volume.node).is_some_and(|it| it.phase >= model::MovePhase::Releasing) {
        return;
    }

    // Records from a backup miss later moves. If older files remain, a handover or the operator must decide.
    let remains = |node: &&Node| !state.has_left(node) && node.description.volumes.contains(&volume.name);
    let older_files = state.nodes.get(&volume.node).filter(remains).map(|node| node.id);
    let id_on = |node: &Node| {
        let id = *node.description.volume_ids.get(&volume.name)?;
        let is_moved = id.supersedes(data.id?) && older_files.is_none_or(|at| at == node.id);
        let is_free = node.id == volume.node || state.volumes.get(&volume.name, node.id).is_none();
        (!state.has_left(node) && is_free && (data.id == Some(id) || is_moved)).then_some(id)
    };

    let copies = state.nodes.values().filter_map(|node| Some((node, id_on(node)?)));
    let newest = copies.reduce(|one, other| if other.1.supersedes(one.1) { other } else { one });
    let Some((home, id)) = newest else { return };

    // If the volume is named after its node, tasks on the new node would mount a volume with another name.
    let is_renamed = home.description.hostname != volume.hostname && volume.name.contains(&volume.hostname);
    if is_renamed || volume.name.contains(&volume.node.to_string()) {
        return;
    }

    let moved = ClusterVolume {
        node: home.id,
        hostname: home.description.hostname.clone(),
        id: volume.id.and(Some(id)),
        released_id: volume.released_id.and(Some(id)),
        ..volume.clone()
    };

    draft.state.volumes.remove(&volume.name, volume.node);
    draft.state.volumes.insert(moved);
}

/// Unbinds all slots from a copy of a volume, so that they may start on another copy or on an empty volume.
pub(crate) fn abandon_volume(draft: &mut Draft, name: &str, id: NodeId) -> Result<(), ApplyError> {
    let node = draft.state.nodes.get(&id).cloned();
    let is_reported = node.as_ref().is_some_and(|node| node.description.volumes.contains(name));
    if draft.state.volumes.get(name, id).is_none() && !is_reported {
        return Err(ApplyError::NotFound { kind: "volume", name: name.to_owned() });
    }
    let is_up = node.as_ref().is_some_and(|node| node.state != NodeState::Down);
    let is_missing =
        |it: &&ClusterVolume| it.id.is_some() && node.as_ref().is_some_and(|at| !draft.state.holds_volume(at, it));
    if let Some(missing) = draft.state.volumes.get(name, id).filter(is_missing).cloned().filter(|_| is_up) {
        // An update leaves these tasks running, because their replacements fit nowhere.
        stop_users(draft, &missing);
    } else if let Some(task) = active_users(&draft.state, name, id).pop().filter(|_| is_up) {
        return Err(ApplyError::VolumeInUse { volume: name.to_owned(), task: task.name });
    }

    draft.events.insert(Event::VolumesAbandoned(id));
    moves::abandon_move(draft, name, id)?;
    if let Some(node) = &node {
        accept_older_copies(draft, name, node);
    }

    let spare = node.map(|node| ClusterVolume {
        id: node.description.volume_ids.get(name).copied(),
        ..ClusterVolume::new(name.to_owned(), id, node.description.hostname)
    });
    let known = draft.state.volumes.get(name, id).or(draft.state.volumes.abandoned(name, id));
    if let Some(volume) = known.cloned().or(spare) {
        backups::abandon_backed_up(draft, &volume)?;
        draft.state.volumes.insert_abandoned(volume);
    }
    drop_volume(draft, name, id);
    Ok(())
}

/// Binds `user`, and the slots that shared its lost copy, to a copy that was restored on `node`. That copy gets the
/// next generation of the lost one's identity when its first task starts.
pub(crate) fn bind_restored_copy(
    draft: &mut Draft,
    name: &str,
    user: &VolumeUser,
    node: NodeId,
) -> Result<(), ApplyError> {
    let hostname = draft.state.nodes.get(&node).map(|it| it.description.hostname.clone());
    let hostname = hostname.ok_or_else(|| ApplyError::NotFound { kind: "node", name: node.to_string() })?;

    let mut users = BTreeSet::from([user.clone()]);
    let old = draft.state.volumes.named(name).find(|it| it.node != node && it.users.contains(user)).cloned();
    if let Some(old) = old {
        if draft.state.is_copy_available(&old) {
            let reason = format!(
                "its copy on {} became available during the restore, so services do not use the one on {hostname}",
                old.hostname
            );
            return Err(ApplyError::Invalid { kind: "volume", name: name.to_owned(), reason });
        }

        stop_users(draft, &old);
        abandon_volume(draft, name, old.node)?;
        if draft.state.nodes.get(&old.node).is_some_and(|it| !draft.state.has_left(it)) {
            moves::rename_outdated_copy(draft, &old, node, old.id.map(|id| id.next_generation(0)))?;
        }
        users.extend(old.users);
    }

    let known = draft.state.volumes.get(name, node).cloned();
    let mut copy = known.unwrap_or_else(|| ClusterVolume::new(name.to_owned(), node, hostname));
    copy.users.extend(users);
    draft.state.volumes.insert(ClusterVolume { may_have_data: true, released_id: None, ..copy });
    draft.events.insert(Event::Node(node));
    Ok(())
}

/// Lets slots run on the copies that the one on `node` had replaced, and that lost their identity at that time.
fn accept_older_copies(draft: &mut Draft, name: &str, node: &Node) {
    let volumes = draft.state.volumes.clone();
    for volume in volumes.named(name).filter(|volume| volumes.has_newer_copy(node, volume)) {
        let home = draft.state.nodes.get(&volume.node).map(|home| &home.description);
        if home.is_some_and(|home| home.volumes.contains(name) && !home.volume_ids.contains_key(name)) {
            draft.state.volumes.insert(ClusterVolume { id: None, ..volume.clone() });
        }
    }
}

/// Returns whether `node` has an unrecorded copy of a volume that a task without a node needs.
pub(crate) fn has_awaited_copy(draft: &Draft, node: &Node) -> bool {
    let state = &draft.state;
    state.services.values().any(|service| {
        let waiting = state.tasks_of(service.id).filter(|task| task.is_live() && task.node.is_none());
        let mut wanted = waiting.flat_map(|task| SlotVolume::of_task(service, task));
        wanted.any(|volume| state.volumes.is_spare(&volume.name(), node))
    })
}

/// Returns the volumes in which global services have data on `node`. No slot is bound to them.
pub(crate) fn global_data(state: &State, node: &Node) -> Vec<String> {
    let names = state.services.values().flat_map(|service| model::global_volumes(service, node));
    names.filter(|name| node.description.volumes.contains(name)).collect()
}
