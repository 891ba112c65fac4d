//! Decides when the cluster is backed up, and where the lost volumes of a rebuild are restored. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::{
    Availability, BackupOperation, BackupOwner, BackupRepository, ClusterVolume, Node, NodeId, NodeState, RepositoryId,
    RepositoryUpkeep, Timestamp,
};

use super::DIRECTORY;
use super::forecast::Forecast;
use crate::backups::plan::{Activity, FIRST_RESTORE_RETRY, FIRST_RETRY, HOUR, retry_at};
use crate::backups::records::{self, DAY};
use crate::backups::restore::Restore;
use crate::scheduling::scheduler::anti_affinity;
use crate::scheduling::scheduler::volume_move::check_room;
use crate::state::backups::BackupChange;
use crate::state::{IdSource, State};

/// How long a backup waits for further changes.
pub const DEBOUNCE: Duration = Duration::from_secs(10);
/// The shortest time between two automatic backups.
pub const INTERVAL_MIN: Duration = Duration::from_secs(60);

/// What the leader does next.
#[derive(Debug, Default)]
pub struct Plan {
    pub changes: Vec<BackupChange>,
    /// The repositories to back the cluster up to.
    pub backups: Vec<RepositoryId>,
    pub restores: Vec<Restore>,
    pub wake_at: Option<Timestamp>,
}

/// Computes the next steps of the leader `own`.
pub fn plan(state: &State, own: NodeId, activity: &Activity, now: Timestamp, ids: &mut IdSource) -> Plan {
    let mut plan = Plan { changes: missing_repositories(state, own, ids), ..Plan::default() };
    for repository in state.backups.all().filter(|it| it.owner == BackupOwner::Cluster) {
        if activity.busy.contains(&repository.id) {
            continue;
        }

        if state.backups.receives_cluster(&repository.target) {
            plan.back_up(state, repository, now);
        } else {
            plan.retire(repository);
        }
    }
    plan.restore(state, activity, now);
    plan
}

/// Returns the cluster's repository in each target that gets its state.
pub fn repositories(state: &State) -> impl Iterator<Item = &BackupRepository> {
    state.backups.all().filter(|it| it.owner == BackupOwner::Cluster && state.backups.receives_cluster(&it.target))
}

/// Returns the cluster's repository in the target of `volume`, or else in another one, if its last backup may lack that
/// new repository.
pub fn unaware_of(state: &State, volume: &BackupRepository) -> Option<RepositoryId> {
    let own = repositories(state).min_by_key(|it| it.target != volume.target)?;
    (volume.upkeep.key_id.is_empty() && own.upkeep.saved_version < volume.version).then_some(own.id)
}

/// Returns the changes that give the cluster a repository in each target that gets its state.
pub fn missing_repositories(state: &State, own: NodeId, ids: &mut IdSource) -> Vec<BackupChange> {
    let Some(cluster) = &state.cluster else { return Vec::new() };
    let create = |target: &String| {
        let id = RepositoryId::from_random(ids.next_id());
        BackupChange::PutRepository(Box::new(BackupRepository {
            id,
            version: 0,
            target: target.clone(),
            path: format!("{DIRECTORY}/{}-{:.8}", cluster.id, id.to_string()),
            volume: BackupRepository::CLUSTER.to_owned(),
            owner: BackupOwner::Cluster,
            stack: None,
            node: own,
            hostname: String::new(),
            services: BTreeSet::new(),
            backups: Vec::new(),
            failures: Vec::new(),
            due_at: Timestamp::NEVER,
            verified_at: Timestamp::NEVER,
            restored_at: Timestamp::NEVER,
            replaced_at: Timestamp::NEVER,
            upkeep: RepositoryUpkeep::default(),
        }))
    };

    let receivers = state.backups.targets.keys().filter(|name| state.backups.receives_cluster(name));
    receivers.filter(|name| repositories(state).all(|it| it.target != **name)).map(create).collect()
}

impl Plan {
    fn has_come(&mut self, at: Timestamp, now: Timestamp) -> bool {
        if at > now {
            self.wake_at = Some(self.wake_at.map_or(at, |other| other.min(at)));
        }
        at <= now
    }

    /// Ends the backups to a target that no longer gets the state, and forgets the repository once it is empty.
    fn retire(&mut self, repository: &BackupRepository) {
        let mut next = BackupRepository { due_at: Timestamp::NEVER, ..repository.clone() };
        next.failures.retain(|it| it.operation != BackupOperation::Backup && !records::reports_old_versions(it));

        if next.backups.is_empty() && !next.upkeep.prune_at.is_set() {
            self.changes.push(BackupChange::RemoveRepository(next.id));
        } else if next != *repository {
            self.changes.push(BackupChange::PutRepository(Box::new(next)));
        }
    }

    fn back_up(&mut self, state: &State, repository: &BackupRepository, now: Timestamp) {
        let is_current = state.backups.changed_version <= repository.upkeep.saved_version;
        let delay = match repository.backups.last().filter(|last| !last.is_damaged) {
            Some(_) if is_current => DAY,
            Some(last) => INTERVAL_MIN.saturating_sub(now.since(last.at)).max(DEBOUNCE),
            None => DEBOUNCE,
        };

        // Further changes do not postpone a backup.
        let due_at = now.plus(delay);
        if !repository.due_at.is_set() || due_at < repository.due_at {
            let next = BackupRepository { due_at, ..repository.clone() };
            self.changes.push(BackupChange::PutRepository(Box::new(next)));
            return;
        }

        let at = match repository.failure(BackupOperation::Backup) {
            Some(_) if has_new_target(state, repository) => now,
            // The last run has saved the state without some image, so its failure must not delay the next change.
            Some(failure) if repository.due_at > failure.at => {
                retry_at(failure, FIRST_RETRY, HOUR, now).min(repository.due_at)
            }
            Some(failure) => retry_at(failure, FIRST_RETRY, HOUR, now),
            None => repository.due_at,
        };
        if self.has_come(at, now) {
            self.backups.push(repository.id);
        }
    }

    fn restore(&mut self, state: &State, activity: &Activity, now: Timestamp) {
        // The copies of one volume take turns, so that two of them never choose the same node.
        let working = activity.busy.iter().filter_map(|id| state.backups.repositories.get(id));
        let mut names = BTreeSet::from_iter(working.filter(|it| it.upkeep.is_inherited).map(|it| it.volume.clone()));

        for (group, node) in destinations(state, &activity.restoring) {
            let Some(node) = node else { continue };
            let chosen =
                |copy: &&ClusterVolume| Some((state.name_after_rebuild(copy, node), state.backup_of_lost(copy)?));
            let mut volumes = Vec::from_iter(group.iter().filter_map(chosen));

            // A restore reads one target. The rest of the group follows it to the same node.
            let Some(target) = volumes.first().map(|(_, it)| it.target.clone()) else { continue };
            volumes.retain(|(_, it)| it.target == target);

            let failures = volumes.iter().filter_map(|(_, it)| it.failure(BackupOperation::Restore));
            let at = failures.map(|it| retry_at(it, FIRST_RESTORE_RETRY, HOUR, now)).max().unwrap_or(now);
            if group.iter().all(|copy| !names.contains(&copy.name)) && self.has_come(at, now) {
                names.extend(group.iter().map(|copy| copy.name.clone()));
                self.restores.push(Restore::new(node.id, volumes));
            }
        }
    }
}

fn has_new_target(state: &State, repository: &BackupRepository) -> bool {
    state.backups.targets.get(&repository.target).is_some_and(|it| it.version > repository.version)
}

/// Returns the lost copies, in groups that must end up on one node.
fn groups(state: &State) -> Vec<Vec<&ClusterVolume>> {
    let mut groups: Vec<Vec<&ClusterVolume>> = Vec::new();
    for copy in state.lost_volumes() {
        let is_related = |other: &&ClusterVolume| other.node == copy.node && !other.users.is_disjoint(&copy.users);
        let mut group = Vec::from_iter(groups.extract_if(.., |group| group.iter().any(is_related)).flatten());
        group.push(copy);
        groups.push(group);
    }
    groups
}

/// Returns each group with its node, if it has a backup and a node suits it. `restoring` has the restores in progress.
pub fn destinations<'a>(
    state: &'a State,
    restoring: &BTreeMap<RepositoryId, NodeId>,
) -> Vec<(Vec<&'a ClusterVolume>, Option<&'a Node>)> {
    let mut all = Vec::from_iter(groups(state).into_iter().map(|group| {
        let node = group.iter().find_map(|copy| state.nodes.get(restoring.get(&state.backup_of_lost(copy)?.id)?));
        (group, node)
    }));
    if all.is_empty() || state.backups.rebuild.as_ref().is_some_and(|it| it.awaited_nodes > 0) {
        return all;
    }

    // Lower slots come first, because scaling down keeps them.
    all.sort_by_cached_key(|(group, node)| {
        let slot = group.iter().flat_map(|copy| &copy.users).map(|user| user.slot).min();
        (node.is_none(), slot, group.iter().all(|copy| state.replacement_node_of(copy).is_none()))
    });

    let mut forecast = Forecast::new(state);
    for (group, node) in &mut all {
        if node.is_none() && group.iter().any(|copy| state.backup_of_lost(copy).is_some()) {
            *node = destination(&mut forecast, group).and_then(|id| state.nodes.get(&id));
        }
        if let Some(node) = *node {
            forecast.restore(group, node);
        }
    }
    all
}

/// Chooses the node for a group: its old node's replacement if that suits, or else the one with the fewest volumes.
fn destination(forecast: &mut Forecast, group: &[&ClusterVolume]) -> Option<NodeId> {
    let tasks = forecast.tasks(group);
    let state = &forecast.state;

    let replacement = state.replacement_node_of(group.first()?);
    let ready = state.nodes.values().filter(|node| node.state == NodeState::Ready);
    let suitable = ready.filter(|node| group.iter().all(|copy| suits(state, copy, node)));
    let with_room = suitable.filter(|node| check_room(state, tasks.iter(), node).is_ok());

    // Anti-affinity only ranks, because the new cluster may have fewer nodes.
    let is_too_close = |id| anti_affinity::check(state, tasks.iter(), id).is_err();
    with_room
        .map(|node| node.id)
        .min_by_key(|id| (is_too_close(*id), Some(*id) != replacement, state.volumes.on(*id).count()))
}

/// Returns whether `other` is used only by higher slots of the services that use `copy`.
fn precedes(copy: &ClusterVolume, other: &ClusterVolume) -> bool {
    !other.users.is_empty()
        && other
            .users
            .iter()
            .all(|later| copy.users.iter().any(|it| it.service == later.service && it.slot < later.slot))
}

fn suits(state: &State, copy: &ClusterVolume, node: &Node) -> bool {
    let name = state.name_after_rebuild(copy, node);
    let is_swarm = state.cluster.as_ref().is_some_and(|cluster| cluster.identity.is_some());
    let is_used = state.volumes.get(&name, node.id).is_some()
        || node.description.volume_ids.contains_key(&name)
        || is_swarm && node.description.project_backups.iter().any(|it| it.volume == name);
    if is_used {
        return false;
    }

    let belongs_here = |it: &ClusterVolume| state.replacement_node_of(it) == Some(node.id);
    if copy.users.is_empty() {
        return belongs_here(copy);
    }

    let is_reserved =
        !belongs_here(copy) && state.volumes.named(&copy.name).any(|it| belongs_here(it) && !precedes(copy, it));
    let fits = state.volume_users(copy).all(|user| {
        let mut bound = state.volumes.of_service(&user.service).filter(|it| it.users.contains(user));
        bound.all(|it| it.node == node.id || !state.nodes.contains_key(&it.node))
            && state.service_named(&user.service).is_none_or(|service| service.may_run_on(node))
    });
    fits && !is_reserved && node.spec.availability == Availability::Active
}
