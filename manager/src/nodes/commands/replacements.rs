//! Lets the nodes of a rebuilt cluster replace the old ones and take their volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{
    Attribute, BackupOwner, ClusterVolume, Constraint, FirewallMatch, Node, NodeId, NodeRole, NodeState, RepositoryId,
    SlotKey, Task, TaskState,
};

use crate::services::commands::task_writes;
use crate::state::rebuild::{OldNode, Rebuild, is_backup_of};
use crate::state::{ApplyError, Draft, Event, State};
use crate::volumes::commands::{backups, records};

pub(super) fn change_rebuild(draft: &mut Draft, change: impl FnOnce(&mut Rebuild)) {
    if let Some(rebuild) = &mut draft.state.backups.rebuild {
        change(Arc::make_mut(rebuild));
        draft.events.insert(Event::BackupTargets);
    }
}

/// Matches the old nodes to the current ones, if this entry has changed a node.
pub(crate) fn match_nodes(draft: &mut Draft) {
    let Some(rebuild) = draft.state.backups.rebuild.clone() else { return };
    let has_changed = draft.events.iter().any(|event| matches!(event, Event::Node(_)));
    if !has_changed || rebuild.awaited_nodes == 0 && !draft.state.has_open_rebuild() {
        return;
    }

    for id in rebuild.old_nodes.iter().filter_map(|it| it.replacement) {
        if draft.state.nodes.get(&id).is_none_or(|node| draft.state.has_left(node)) {
            unassign(draft, id);
        }
    }

    // Unless the hostnames are known, any awaited node may have that of an old node without a replacement.
    let needs_hostname = rebuild.awaited_nodes > 0 && rebuild.hostnames.is_empty();
    for id in spare_nodes(&draft.state) {
        choose_old_node(draft, id, needs_hostname);
    }
    share_remaining_nodes(draft);

    for down in Vec::from_iter(draft.state.nodes.down().cloned()) {
        take_over_from(draft, down);
    }
}

/// Returns the ready nodes that replace no old one: managers first, and otherwise in the order in which they have
/// joined.
fn spare_nodes(state: &State) -> Vec<NodeId> {
    let Some(rebuild) = &state.backups.rebuild else { return Vec::new() };
    let ready = state.nodes.values().filter(|node| node.state == NodeState::Ready);
    let mut spare = Vec::from_iter(ready.filter(|node| !rebuild.is_replacement(node.id)));
    spare.sort_by_key(|node| (node.spec.role != NodeRole::Manager, node.meta.created_at));
    spare.into_iter().map(|node| node.id).collect()
}

/// Lets a spare node take over from a replacement that is `down`, unless that one has begun its work.
fn take_over_from(draft: &mut Draft, mut down: Node) {
    let id = down.id;
    let Some(rebuild) = draft.state.backups.rebuild.clone() else { return };
    if rebuild.awaited_nodes > 0 || !rebuild.is_replacement(id) || !is_replaceable(draft, &down) {
        return;
    }

    let spare = spare_nodes(&draft.state).into_iter().filter_map(|id| draft.state.nodes.get(&id));
    let best = spare.min_by_key(|node| (node.name() != down.name(), node.spec.role != down.spec.role));
    let Some(next) = best.map(|node| node.id) else { return };

    inherit_settings(draft, id, next);
    inherit_completed_jobs(draft, id, next);
    for OldNode { node: old, .. } in rebuild.old_nodes.iter().filter(|it| it.replacement == Some(id)) {
        // If the node returns, it must not attract the tasks of the old node.
        down.spec.labels.retain(|key, _| key != Constraint::MET_LABEL && !old.spec.labels.contains_key(key));
        if let Some(node) = draft.state.nodes.get(&next).cloned() {
            assign(draft, old, node);
        }
    }
    draft.put_node(down);
}

/// Returns whether `node` has no data, and either blocks a restore or has no tasks.
fn is_replaceable(draft: &Draft, node: &Node) -> bool {
    let state = &draft.state;
    let has_data = state.volumes.on(node.id).next().is_some()
        || !records::global_data(&draft.state, node).is_empty()
        || state.backups.targets.values().any(|it| it.target.node == Some(node.id))
        // A restore moves the repository before the node reports the volume.
        || state.backups.all().any(|it| it.node == node.id && it.upkeep.is_inherited);

    let blocks_restore = state.lost_volumes().any(|copy| state.replacement_node_of(copy) == Some(node.id));
    !has_data && (blocks_restore || state.tasks_on(node.id).next().is_none())
}

/// Makes the old nodes that `id` replaces wait for a replacement again, unless the rebuild is over.
pub(super) fn unassign(draft: &mut Draft, id: NodeId) {
    let Some(rebuild) = draft.state.backups.rebuild.clone().filter(|_| draft.state.has_open_rebuild()) else {
        return;
    };
    let Some(first) = rebuild.old_nodes.iter().find(|it| it.replacement == Some(id)) else { return };

    inherit_settings(draft, id, first.node.id);
    change_rebuild(draft, |rebuild| {
        for entry in rebuild.old_nodes.iter_mut().filter(|it| it.replacement == Some(id)) {
            entry.replacement = None;
            rebuild.hostnames.retain(|name| *name != entry.node.name());
        }
    });
}

/// Lets a node replace the old node with its hostname or, unless it `needs_hostname`, the next one.
fn choose_old_node(draft: &mut Draft, id: NodeId, needs_hostname: bool) {
    let Some(rebuild) = draft.state.backups.rebuild.clone() else { return };
    let Some(node) = draft.state.nodes.get(&id).cloned() else { return };
    let is_open = draft.state.has_open_rebuild();

    let remaining = || rebuild.old_nodes.iter().filter(|it| is_open && it.replacement.is_none()).map(|it| &it.node);
    let unreserved = remaining().filter(|old| !needs_hostname && !rebuild.hostnames.contains(&old.name()));
    let namesake = remaining().find(|old| old.name() == node.name());
    if let Some(old) = namesake.or_else(|| unreserved.min_by_key(|old| old.spec.role != node.spec.role)) {
        let mut next = node.clone();
        // With fewer nodes, those that were drained may have to run tasks.
        if rebuild.awaited_nodes as usize >= rebuild.old_nodes.len() {
            next.spec.availability = old.spec.availability;
        }
        assign(draft, old, next);
    }
}

/// Sets how many nodes the cluster gets, unless all old nodes are replaced and tasks may start.
pub(super) fn await_nodes(draft: &mut Draft, count: u32) {
    change_rebuild(draft, |rebuild| {
        if rebuild.awaited_nodes > 0 || rebuild.old_nodes.iter().any(|it| it.replacement.is_none()) {
            rebuild.awaited_nodes = count;
        }
    });
    share_remaining_nodes(draft);
}

/// Once all awaited nodes are ready, lets one of them replace each remaining old node.
fn share_remaining_nodes(draft: &mut Draft) {
    let Some(rebuild) = draft.state.backups.rebuild.clone().filter(|it| it.awaited_nodes > 0) else { return };
    let is_ready = |node: &&Node| node.state == NodeState::Ready;
    if draft.state.nodes.values().filter(is_ready).count() < rebuild.awaited_nodes as usize {
        return;
    }

    for id in spare_nodes(&draft.state) {
        choose_old_node(draft, id, false);
    }

    let Some(rebuild) = draft.state.backups.rebuild.clone() else { return };
    for OldNode { node: old, .. } in rebuild.old_nodes.iter().filter(|it| it.replacement.is_none()) {
        let rank = |node: &&Node| {
            let old_nodes = draft.state.backups.rebuild.iter().flat_map(|it| &it.old_nodes);
            (node.spec.role != old.spec.role, old_nodes.filter(|it| it.replacement == Some(node.id)).count())
        };
        if let Some(node) = draft.state.nodes.values().filter(is_ready).min_by_key(rank).cloned() {
            drop_second_copies(draft, old, &node);
            assign(draft, old, node);
        }
    }
    change_rebuild(draft, |rebuild| rebuild.awaited_nodes = 0);
}

/// Keeps one copy of each name that could only go to `node`, which is about to replace `old`. A volume
/// that `node` has already, or that a slot needs there, stays. Otherwise the newest backup wins.
fn drop_second_copies(draft: &mut Draft, old: &Node, node: &Node) {
    let state = draft.state.clone();
    let mut own: BTreeMap<String, Vec<&ClusterVolume>> = BTreeMap::new();
    for copy in state.lost_volumes().filter(|copy| state.replacement_node_of(copy) == Some(node.id)) {
        own.entry(state.name_after_rebuild(copy, node)).or_default().push(copy);
    }

    let saved_at = |copy: &ClusterVolume| state.backup_of_lost(copy)?.last_good().map(|backup| backup.at);
    let mut dropped = Vec::new();
    for copy in state.volumes.on(old.id).filter(|copy| copy.users.is_empty()) {
        let name = state.name_after_rebuild(copy, node);
        let rivals = own.remove(&name).unwrap_or_default();
        let is_newest = rivals.iter().all(|it| it.users.is_empty() && saved_at(it) < saved_at(copy));
        if is_newest && !node.description.volumes.contains(&name) {
            dropped.extend(rivals);
        } else {
            dropped.push(copy);
        }
    }

    for copy in &dropped {
        draft.state.volumes.remove(&copy.name, copy.node);
    }
    let text = format!("These volumes are not restored, because {} has or gets another copy", node.name());
    change_rebuild(draft, |rebuild| {
        rebuild.volumes.extend(dropped.iter().map(|copy| ((copy.name.clone(), copy.node), None)));
        rebuild.note(&text, dropped.iter().map(|copy| format!("{} ({})", copy.name, copy.hostname)));
    });
}

fn assign(draft: &mut Draft, old: &Node, mut node: Node) {
    // A server that has survived has newer data than any backup.
    let is_first = !draft.state.backups.rebuild.iter().any(|it| it.is_replacement(node.id));
    let is_present = |copy: &&ClusterVolume| {
        // A copy that is bound to another slot has only the name in common.
        let is_free = draft.state.volumes.get(&copy.name, node.id).is_none();
        // The server may have held the standby of another node's copy.
        let is_original = copy.node == old.id || draft.state.volumes.named(&copy.name).count() == 1;
        is_first && is_free && is_original && node.description.volumes.contains(&copy.name)
    };

    let present = Vec::from_iter(draft.state.lost_volumes().filter(is_present).map(|it| (it.name.clone(), it.node)));
    change_rebuild(draft, |rebuild| {
        rebuild.volumes.extend(present.iter().map(|copy| (copy.clone(), None)));
        let text = format!("{} has joined with these volumes, so they are not restored", node.name());
        rebuild.note(&text, present.into_iter().map(|(name, _)| name));
        for entry in rebuild.old_nodes.iter_mut().filter(|it| it.node.id == old.id) {
            entry.replacement = Some(node.id);
        }
    });

    inherit_settings(draft, old.id, node.id);
    inherit_completed_jobs(draft, old.id, node.id);
    inherit_labels(&draft.state, old, &mut node);
    draft.put_node(node);
}

/// Adds the labels of `old` to `node`, and lets it meet the constraints that still only `old` meets.
fn inherit_labels(state: &State, old: &Node, node: &mut Node) {
    for (key, value) in old.spec.labels.iter().filter(|(key, _)| *key != Constraint::MET_LABEL) {
        node.spec.labels.entry(key.clone()).or_insert_with(|| value.clone());
    }

    let specs = state.service_specs().chain(state.release_specs());
    let granted = state.grants.values().flat_map(|grants| &grants.nodes);
    let constraints = specs.flat_map(|spec| &spec.placement.constraints).chain(granted);
    let is_inherited = |constraint: &&Constraint| match constraint.attribute() {
        Attribute::Os | Attribute::Arch => false,
        // A worker chooses its own hostname, so that must not get it the tasks of managers.
        Attribute::Role if node.spec.role == NodeRole::Worker => false,
        _ => constraint.is_met(old) && !constraint.is_met(node),
    };

    let mut met = BTreeSet::from_iter(constraints.filter(is_inherited).map(ToString::to_string));
    met.extend(node.spec.labels.remove(Constraint::MET_LABEL));
    if !met.is_empty() {
        node.spec.labels.insert(Constraint::MET_LABEL.into(), Vec::from_iter(met).join(";"));
    }
}

/// Moves the firewall rules and the directory targets of `old` to `new`.
fn inherit_settings(draft: &mut Draft, old: NodeId, new: NodeId) {
    if let Some(cluster) = &mut draft.state.cluster {
        let rules = cluster.firewall.clone();
        for rule in rules.rules().iter().filter(|rule| rule.clients.node == Some(old)) {
            let firewall = &mut Arc::make_mut(cluster).firewall;
            firewall.set(rule.clients, None);
            firewall.set(FirewallMatch { node: Some(new), ..rule.clients }, Some(rule.access));
            draft.events.insert(Event::Cluster);
        }
    }

    let targets = draft.state.backups.targets.clone();
    for (name, mut stored) in targets.into_iter().filter(|(_, it)| it.target.node == Some(old)) {
        let changed = Arc::make_mut(&mut stored);
        changed.target.node = Some(new);
        changed.version = draft.version;
        draft.state.backups.targets.insert(name, stored);
    }
}

/// Keeps the global jobs that have completed on `old` from running on `new`.
fn inherit_completed_jobs(draft: &mut Draft, old: NodeId, new: NodeId) {
    let before = draft.state.clone();
    for task in before.tasks_on(old).filter(|task| task.is_live() && task.pinned_node.is_some()) {
        let is_free = draft.state.tasks_in_slot(task.service, SlotKey::Node(new)).next().is_none();
        if is_free && task.status.state == TaskState::Complete {
            draft.state.drop_task(task.id);
            task_writes::put_task(draft, Task { node: Some(new), pinned_node: Some(new), ..Task::clone(task) });
        }
    }
}

/// Lets the volume `name`, which was restored from `repository` on `node`, replace its lost copy.
pub(super) fn replace_lost_copy(
    draft: &mut Draft,
    repository: RepositoryId,
    name: &str,
    node: NodeId,
) -> Result<(), ApplyError> {
    let state = draft.state.clone();
    let Some(repository) = state.backups.repositories.get(&repository) else { return Ok(()) };
    let Some(node) = state.nodes.get(&node) else { return Ok(()) };
    let is_replaced = |copy: &&ClusterVolume| {
        (is_backup_of(repository, copy) || state.backup_of_lost(copy).is_some_and(|it| it.id == repository.id))
            && state.name_after_rebuild(copy, node) == name
            && (!copy.users.is_empty() || state.replacement_node_of(copy).is_none_or(|it| it == node.id))
    };
    let Some(lost) = state.lost_volumes().find(is_replaced) else { return Ok(()) };

    if state.volumes.get(name, node.id).is_some() {
        let reason = format!("another replica has begun to use it on {}", node.name());
        return Err(ApplyError::Invalid { kind: "volume", name: name.to_owned(), reason });
    }

    draft.state.volumes.remove(&lost.name, lost.node);
    draft.events.insert(Event::Node(node.id));
    if !lost.users.is_empty() {
        let hostname = node.description.hostname.clone();
        draft.state.volumes.insert(ClusterVolume { name: name.to_owned(), node: node.id, hostname, ..lost.clone() });
    }

    // A later restore or rebuild finds the backups by the new name and node.
    for mut moved in state.backups.all().filter(|it| it.id == repository.id || is_backup_of(it, lost)).cloned() {
        if let BackupOwner::Node(owner) = &mut moved.owner {
            *owner = node.id;
        }
        name.clone_into(&mut moved.volume);
        moved.node = node.id;
        moved.hostname = node.name();
        backups::put_repository(draft, &moved)?;
    }
    Ok(())
}
