//! Turns the backup of a lost cluster into the first state of a new one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{
    BackupChoice, BackupId, BackupOwner, BackupRepository, Cluster, ClusterId, ClusterVolume, Node, NodeId, NodeRole,
    RepositoryId, RootCa, RunRequest, Service, SurvivingVolumes, Task, TaskState, TaskStatus, Timestamp,
};

use super::{lost_migrations, survivors};
use crate::nodes::commands::membership;
use crate::services::commands::{one_off, runs, task_writes};
use crate::state::backups::StoredTarget;
use crate::state::rebuild::{OldNode, Rebuild, is_backup_of, pinned_volumes};
use crate::state::{ApplyError, Draft, State};

/// The arguments of [`rebuild`].
pub struct NewCluster {
    pub id: ClusterId,
    /// `None` for a standalone node.
    pub identity: Option<RootCa>,
    /// The first node.
    pub node: NodeId,
    /// The volumes that it has kept from the lost cluster.
    pub surviving: SurvivingVolumes,
    /// Later backups of volumes are not restored.
    pub until: Timestamp,
    /// The plan, without old nodes and volumes.
    pub plan: Rebuild,
}

/// Returns `saved` without its nodes, and with a plan for their replacements. A swarm still needs its first manager
/// from [`restore`](super::restore()).
///
/// # Errors
/// Fails if `saved` has no cluster, or has the new node.
pub fn rebuild(saved: &State, new: NewCluster, now: Timestamp) -> Result<State, ApplyError> {
    let NewCluster { id, identity, node, surviving, until, mut plan } = new;
    let cluster = saved.cluster.as_deref().ok_or(ApplyError::NotInSwarm)?;
    if saved.nodes.contains_key(&node) {
        let reason = "it was part of the cluster in the backup; to keep its volumes, rebuild on another server with \
                      --nodes 2, and join this one; to erase it, run `orca system reset` on it, move its data \
                      directory away, and start its daemon";
        return Err(ApplyError::Invalid { kind: "node", name: node.to_string(), reason: reason.into() });
    }

    let saved = &without_previews(saved);
    let mut draft = Draft::new(saved, now, "");
    saved.services.values().for_each(|service| carry_over(&mut draft, service, node));
    one_off::withdraw_one_offs(&mut draft, |_| true);
    // The nodes keep their settings, even if they stood in for those of an earlier rebuild.
    draft.state.backups.rebuild = None;
    for old in saved.nodes.keys() {
        draft.state.nodes.modify(*old, |it| {
            it.spec.role = NodeRole::Worker;
            it.manager = None;
        });
        membership::remove_node(&mut draft, *old, true)?;
    }

    let mut state = State {
        version: draft.version,
        // This keeps the firewall rules of the old nodes for their replacements.
        cluster: Some(Arc::new(Cluster { id, identity, removed: BTreeMap::new(), ..cluster.clone() })),
        volumes: Default::default(),
        moves: Default::default(),
        standbys: Default::default(),
        former_services: Default::default(),
        backup_images: Default::default(),
        restore: Default::default(),
        ..draft.state
    };
    Arc::make_mut(&mut state.alerts).log = Default::default();
    inherit_backups(&mut state, now);
    record_lost_copies(saved, &mut state, &mut plan, until);
    survivors::keep(saved, &mut state, &mut plan, (node, &surviving), until);
    lost_migrations::repeat(saved, &mut state, &mut plan, &surviving);
    note_former_members(saved, &mut plan);

    plan.old_nodes = old_nodes(saved);
    state.backups.rebuild = Some(Arc::new(plan));
    Ok(state)
}

/// Names the backups that are not restored because their node gets no replacement.
fn note_former_members(saved: &State, plan: &mut Rebuild) {
    let is_orphan = |it: &&BackupRepository| {
        matches!(it.owner, BackupOwner::Node(_))
            && it.last_good().is_some()
            && saved.nodes.get(&it.node).is_none_or(|node| saved.has_left(node))
            && saved.volumes.get(&it.volume, it.node).is_none()
    };
    plan.note(
        "These volumes of former nodes have backups, which only `orca backup restore --node NODE VOLUME` restores",
        saved.backups.all().filter(is_orphan).map(|it| format!("{} ({})", it.volume, it.hostname)),
    );
}

/// Skips the missed runs of a schedule, and moves a project to `node`. Finished tasks stay finished.
fn carry_over(draft: &mut Draft, service: &Service, node: NodeId) {
    let mut next = service.clone();
    if next.is_scheduled() {
        runs::mark_handled(&mut next.runs, draft.now, true);
    }
    next.spec.placement.node = next.spec.placement.node.and(Some(node));
    draft.state.put_service(next);

    // The orchestrator does not replace the containers of a project without a restart policy.
    let tasks = draft.state.tasks_of(service.id).filter(|task| task.is_compose_container() && task.is_live());
    let unfinished = tasks.filter(|task| task.run.is_none() && !task.status.state.is_terminal());
    for task in Vec::from_iter(unfinished.cloned()) {
        draft.state.drop_task(task.id);
        task_writes::put_task(
            draft,
            Task {
                node: None,
                pinned_node: task.pinned_node.and(Some(node)),
                desired: TaskState::Ready,
                intent: RunRequest { stopped: task.is_down(), restarts: 0 },
                predecessor: None,
                status: TaskStatus { state: TaskState::Pending, at: draft.now, ..TaskStatus::default() },
                ..task
            },
        );
    }
}

/// Holds all targets, and keeps the repositories of volumes only to restore from them.
fn inherit_backups(state: &mut State, now: Timestamp) {
    let saved = std::mem::take(&mut state.backups);
    for (name, stored) in &saved.targets {
        let mut stored = StoredTarget::clone(stored);
        stored.target.is_held = true;
        stored.target.held_at = now;
        state.backups.targets.insert(name.clone(), Arc::new(stored));
    }

    for mut repository in saved.all().filter(|it| it.owner != BackupOwner::Cluster && !it.backups.is_empty()).cloned() {
        repository.inherit();
        state.backups.repositories.insert(repository.id, Arc::new(repository));
    }
}

fn old_nodes(saved: &State) -> Vec<OldNode> {
    let members = saved.nodes.values().filter(|node| !saved.has_left(node));
    // The backup may be that of an unfinished rebuild.
    let earlier = saved.backups.rebuild.iter().flat_map(|it| &it.old_nodes).filter(|it| it.replacement.is_none());
    let earlier = earlier.map(|it| &it.node).filter(|node| saved.volumes.on(node.id).next().is_some());

    let mut nodes = Vec::from_iter(members.chain(earlier));
    nodes.sort_by_key(|node| (node.spec.role != NodeRole::Manager, node.meta.created_at));
    nodes.into_iter().map(|node| OldNode { node: node.clone(), replacement: None }).collect()
}

fn record_lost_copies(saved: &State, state: &mut State, plan: &mut Rebuild, until: Timestamp) {
    let mut unused = Vec::new();
    for (mut copy, is_needed) in copies(saved) {
        let backup = newest_backup(saved, &copy, &plan.target, until);
        if !is_needed && backup.is_none() && saved.doubt_about(&copy, until).is_none() {
            unused.push(format!("{} ({})", copy.name, copy.hostname));
            continue;
        }

        // The copies of an unfinished rebuild that no slot is bound to follow their node's replacement.
        copy.node = saved.replacement_node_of(&copy).filter(|_| copy.users.is_empty()).unwrap_or(copy.node);
        plan.volumes.insert((copy.name.clone(), copy.node), backup);
        state.volumes.insert(ClusterVolume { id: None, released_id: None, may_have_data: true, ..copy });
    }

    plan.note("These volumes have no backup, and no service of the cluster waits for them", unused);
}

/// Returns the copies of volumes on the old nodes, each with whether a service needs its data.
fn copies(saved: &State) -> Vec<(ClusterVolume, bool)> {
    let is_needed = |copy: &ClusterVolume| saved.is_volume_in_use(copy) || saved.lost_volumes().any(|it| it == copy);
    let mut copies = Vec::from_iter(saved.volumes.values().map(|copy| (copy.clone(), is_needed(copy))));

    // These are caches or leftovers, unless a slot is bound to them.
    let mounts = saved.services.values().flat_map(|service| service.spec.mounts());
    let mounted = BTreeSet::from_iter(mounts.filter_map(|mount| mount.writable_volume()));

    for node in saved.nodes.values().filter(|node| !saved.has_left(node)) {
        let pinned = pinned_on(saved, node);
        for name in &unbound_volumes(saved, node) {
            if pinned.contains(name) || !mounted.contains(name.as_str()) {
                copies.push((ClusterVolume::new(name.clone(), node.id, node.name()), pinned.contains(name)));
            }
        }
    }
    copies
}

fn unbound_volumes(saved: &State, node: &Node) -> BTreeSet<String> {
    // A node does not list its projects' volumes with driver options.
    let mut names = node.description.volumes.clone();
    let projects = saved.services.values().filter(|service| service.spec.belongs_to_node());
    names.extend(projects.flat_map(|service| pinned_volumes(service, node)));
    names.extend(node.description.project_backups.iter().map(|it| it.volume.clone()));

    for copy in saved.lost_volumes().filter(|copy| saved.replacement_node_of(copy) == Some(node.id)) {
        names.remove(&copy.name);
    }
    names.retain(|name| saved.volumes.get(name, node.id).or(saved.volumes.abandoned(name, node.id)).is_none());
    names
}

fn pinned_on(saved: &State, node: &Node) -> BTreeSet<String> {
    let services = saved.services.values().filter(|service| service.may_run_on(node));
    services.flat_map(|service| pinned_volumes(service, node)).collect()
}

/// Chooses the backup of `copy`, unless the operator must. A directory other than `target` comes last, because it was
/// on a lost node.
fn newest_backup(
    saved: &State,
    copy: &ClusterVolume,
    target: &str,
    until: Timestamp,
) -> Option<(RepositoryId, BackupId)> {
    if saved.doubt_about(copy, until).is_some() {
        return None;
    }

    let candidate = |repository: &BackupRepository| {
        let BackupChoice::Clear(backup) = repository.choose(until)? else { return None };
        let is_bucket = saved.backups.targets.get(&repository.target)?.target.node.is_none();
        Some((is_bucket || repository.target == target, backup.at, repository.id, backup.id))
    };

    // An adopted repository may have the data of an unrelated service with the same name.
    let own = saved.backups.all().filter(|it| !saved.backups.is_adopted(it));
    let newest = own.filter(|it| is_backup_of(it, copy)).filter_map(candidate).max();
    newest.map(|(_, _, repository, backup)| (repository, backup))
}

/// Returns `saved` without its previews, whose data and images are in no backup.
fn without_previews(saved: &State) -> State {
    let mut state = State { previews: Default::default(), ..saved.clone() };
    for service in saved.services.values() {
        let Some(stack) = service.spec.preview() else { continue };
        saved.tasks_of(service.id).for_each(|task| state.drop_task(task.id));
        saved.volumes.of_service(&service.spec.name).for_each(|copy| state.volumes.remove(&copy.name, copy.node));
        state.drop_service(service.id);
        state.pull_credentials.remove(&service.id);
        state.releases.remove(stack);
    }

    for node in saved.nodes.values().filter(|node| !node.description.previews.is_empty()) {
        let is_copy = |name: &String| node.description.previews.iter().any(|it| name.starts_with(&format!("{it}_")));
        state.nodes.modify(node.id, |it| {
            it.description.volumes.retain(|name| !is_copy(name));
            it.description.volume_ids.retain(|name, _| !is_copy(name));
        });
    }
    state
}
