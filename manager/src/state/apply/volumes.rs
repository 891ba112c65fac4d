//! Maintains the cluster's volume records as tasks are assigned and nodes report (ADR 60).

use std::collections::BTreeSet;

use model::{ClusterVolume, Node, NodeId, NodeState, SlotVolume, Task, TaskState, VolumeClaims, VolumeId, VolumeUser};

use super::{ApplyError, Draft, backups, cluster, moves, tasks};
use crate::state::{Event, NodeVolumes, State};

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
    cluster::put_node(draft, node);
}

/// Records the identity of a volume. From now on, tasks start only on data with that identity.
fn confirm_volume(draft: &mut Draft, volume: ClusterVolume, id: VolumeId) {
    for mut task in active_users(&draft.state, &volume.name, volume.node) {
        task.volumes.insert(volume.name.clone(), Some(id));
        tasks::put_task(draft, task);
    }

    let confirmed = ClusterVolume { id: Some(id), released_id: None, may_have_data: true, ..volume };
    draft.state.volumes.insert(confirmed.clone());
    // The task may belong to a revision that has been given up.
    release_if_unused(draft, &confirmed);
    expire_abandoned(draft);
}

fn drop_volume(draft: &mut Draft, name: &str, node: NodeId) {
    for mut task in active_users(&draft.state, name, node) {
        task.volumes.remove(name);
        tasks::put_task(draft, task);
    }
    draft.state.volumes.remove(name, node);
}

/// Returns the tasks that use a volume and have not terminated.
fn active_users(state: &State, name: &str, node: NodeId) -> Vec<Task> {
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

/// Updates the volume records from a node's new description, which must already be stored.
pub(super) fn observe_node_volumes(draft: &mut Draft, node: NodeId) {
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
        tasks::put_task(draft, Task { desired: TaskState::Shutdown, ..task });
    }
}

/// Forgets the abandoned copies that affect no further decision. Their files then count as spare copies.
fn expire_abandoned(draft: &mut Draft) {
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

/// Moves a record to the node that now has its data, such as a removed machine that has joined again. A worker
/// can claim only data that it has had, because it learns no other IDs.
fn follow_data(draft: &mut Draft, volume: &ClusterVolume) {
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

/// Unbinds all slots from a copy of a volume, so that they may start on another copy or on an empty volume.
pub(super) fn abandon_volume(draft: &mut Draft, name: &str, id: NodeId) -> Result<(), ApplyError> {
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
pub(super) fn bind_restored_copy(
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
            moves::set_aside(draft, &old, node, old.id.map(|id| id.successor(0)))?;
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
pub(super) fn has_awaited_copy(draft: &Draft, node: &Node) -> bool {
    let state = &draft.state;
    state.services.values().any(|service| {
        let waiting = state.tasks_of(service.id).filter(|task| task.is_live() && task.node.is_none());
        let mut wanted = waiting.flat_map(|task| SlotVolume::of_task(service, task));
        wanted.any(|volume| state.volumes.is_spare(&volume.name(), node))
    })
}

/// Returns the volumes in which global services have data on `node`. No slot is bound to them.
pub(super) fn global_data(state: &State, node: &Node) -> Vec<String> {
    let names = state.services.values().flat_map(|service| model::global_volumes(service, node));
    names.filter(|name| node.description.volumes.contains(name)).collect()
}

/// Returns the error for the removal of a node whose `volumes` are in use.
fn removal_error(state: &State, id: NodeId, node: String, volumes: Vec<String>) -> ApplyError {
    let mut copied = volumes.clone();
    copied.retain(|name| state.standby_of(name, id).is_some_and(|it| state.has_copy_elsewhere(it, id)));

    if copied.is_empty() {
        ApplyError::NodeHasVolumes { node, volumes }
    } else {
        ApplyError::NodeHasCopiedVolumes { node, volumes, copied }
    }
}

/// Removes a node at a user's request, and applies `policy` to the records of its volumes.
pub(super) fn remove_node_and_volumes(
    draft: &mut Draft,
    id: NodeId,
    force: bool,
    policy: NodeVolumes,
) -> Result<(), ApplyError> {
    let node = draft.state.nodes.get(&id).map(Node::name).unwrap_or_default();
    let singleton = draft.state.leased_tasks_on(id).next().map(|task| task.name.clone());
    let of_global = draft.state.nodes.get(&id).map(|node| global_data(&draft.state, node)).unwrap_or_default();
    let last = draft.state.standbys.values().filter(|standby| draft.state.has_last_copy(standby, id));
    let last = Vec::from_iter(last.flat_map(|standby| standby.volumes.keys().cloned()));

    cluster::remove_node(draft, id, force)?;
    moves::fail_moves_to(draft, id)?;
    let volumes: Vec<String> = draft.state.volumes.on(id).map(|volume| volume.name.clone()).collect();
    let used = draft.state.volumes.on(id).filter(|volume| draft.state.is_volume_in_use(volume));
    let used = Vec::from_iter(BTreeSet::from_iter(used.map(|volume| volume.name.clone()).chain(of_global)));

    match policy {
        NodeVolumes::Protect if !last.is_empty() => Err(ApplyError::NodeHasLastCopy { node, volumes: last }),
        NodeVolumes::Protect if !used.is_empty() => Err(removal_error(&draft.state, id, node, used)),
        NodeVolumes::Protect | NodeVolumes::Keep => {
            // The machine may already have joined again.
            draft.state.volumes.clone().on(id).for_each(|volume| follow_data(draft, volume));
            Ok(())
        }
        NodeVolumes::Abandon => volumes.iter().try_for_each(|name| abandon_volume(draft, name, id)),
    }?;

    // This check is last, so that its error shows that nothing else prevents the removal.
    singleton.map_or(Ok(()), |task| Err(ApplyError::MayStillRun { node: id, task }))
}
