//! Decides what a restore writes where, and which slots follow it.

use std::collections::BTreeSet;

use api::backup::{RestoreBackupRequest, Selector};
use model::access::Scope;
use model::{
    BackupOwner, BackupPolicy, BackupRepository, ClusterVolume, Node, NodeId, NodeState, RepositoryId, RestoreIntent,
    SlotVolume,
};
use tonic::Status;

use super::records;
use super::requests::{self, admin_only};
use super::sources::Source;
use crate::state::State;
use crate::state::backups::BackupChange;

/// A restore that may go ahead.
#[derive(Debug)]
pub struct Restore {
    pub node: NodeId,
    /// The name of each volume on the node, and its repository with only the chosen backup.
    pub volumes: Vec<(String, BackupRepository)>,
    /// The changes that follow once the files are in place.
    pub rebinds: Vec<BackupChange>,
    pub notes: Vec<String>,
}

/// Resolves and checks a request.
pub fn prepare(state: &State, scope: Option<&Scope>, request: &RestoreBackupRequest) -> Result<Restore, Status> {
    if scope.is_some() && (!request.name.is_empty() || !request.node.is_empty()) {
        return Err(admin_only("restoring under another name or on another node"));
    }

    let set = chosen_set(state, scope, request)?;
    let node = destination(state, &set, &request.node)?;
    let mut restore = Restore { node: node.id, volumes: Vec::new(), rebinds: Vec::new(), notes: Vec::new() };
    for repository in &set {
        let name = if request.name.is_empty() { &repository.volume } else { &request.name };
        model::check_object_name("volume", name).map_err(|error| Status::invalid_argument(error.to_string()))?;
        requests::check_not_moving(state, name, node.id)?;

        // The name may have passed to another stack since the backup.
        if !requests::owns(scope, Source::find(state, name, node, BackupPolicy::new("")).stack.as_ref()) {
            return Err(admin_only("restoring a volume that none of your services uses"));
        }
        if *name == repository.volume {
            restore.follow(state, repository, node, request.accept_data_loss)?;
        }

        restore.notes.extend(shrinkage(state, repository));
        restore.volumes.push((name.clone(), repository.clone()));
    }

    restore.note_volumes_left_behind(state);
    Ok(restore)
}

/// Resolves a recorded restore. Fails if it would no longer do what the admin has agreed to.
pub fn resume(state: &State, intent: &RestoreIntent) -> Result<Restore, Status> {
    let volume = intent.volume.clone().unwrap_or_default();
    let request = RestoreBackupRequest {
        selector: Some(Selector { volume, backup: intent.backup.to_string(), ..Selector::default() }),
        alone: intent.volume.is_some(),
        node: intent.node.to_string(),
        accept_data_loss: intent.accepts_data_loss,
        ..RestoreBackupRequest::default()
    };
    let restore = prepare(state, None, &request)?;

    let recorded = |id: &RepositoryId| state.backups.repositories.get(id).and_then(|it| it.upkeep.restore.as_ref());
    if restore.repositories().iter().any(|id| recorded(id) != Some(intent)) {
        return Err(Status::aborted("a later restore has replaced it"));
    }
    if restore.intent(state, &request).as_ref() != Some(intent) {
        return Err(Status::aborted("the volume is available now; check that it has the data that you expect"));
    }
    Ok(restore)
}

/// Returns the repositories to restore from, each with only the chosen backup.
fn chosen_set(
    state: &State,
    scope: Option<&Scope>,
    request: &RestoreBackupRequest,
) -> Result<Vec<BackupRepository>, Status> {
    let selector = request.selector.clone().unwrap_or_default();
    let is_alone = request.alone || !request.name.is_empty();
    if selector.volume.is_empty() && selector.backup.is_empty() {
        return Err(Status::invalid_argument("name the volume or the backup to restore"));
    }

    let found = requests::select_own(state, scope, &selector)?;
    if found.iter().any(|it| it.owner == BackupOwner::Cluster) {
        return Err(Status::invalid_argument(
            "this is a backup of the cluster, not of a volume: see `orca backup rebuild --help`",
        ));
    }
    let copies = BTreeSet::from_iter(found.iter().map(|it| (&it.volume, &it.owner)));
    if copies.len() > 1 && (selector.backup.is_empty() || is_alone) {
        let names = Vec::from_iter(found.iter().take(10).map(|it| format!("{} of {}", it.volume, it.copy_name())));
        return Err(Status::invalid_argument(format!(
            "several volumes match ({}): choose one with --copy or --backup, as `orca backup ls` shows them",
            names.join(", ")
        )));
    }

    let is_outdated = |id| state.backups.repositories.get(id).is_some_and(|it| it.upkeep.is_outdated);
    if selector.backup.is_empty() && found.iter().any(|it| is_outdated(&it.id)) {
        return Err(Status::failed_precondition(
            "the managers were restored, and have yet to search the target for newer backups: check the target with \
             `orca backup ls` and try again, or choose a backup with --backup",
        ));
    }

    let is_named = !selector.backup.is_empty();
    let last = found.iter().filter_map(|it| if is_named { it.last_good() } else { it.candidates().next_back() });
    let newest = last.max_by_key(|backup| backup.at);
    let newest = newest.ok_or_else(|| damaged("the backup"))?;
    let rest = if is_alone { selector } else { Selector::default() };
    let set = requests::select_own(state, scope, &Selector { backup: newest.id.to_string(), ..rest })?;
    if let Some(broken) = set.iter().find(|it| it.last_good().is_none()) {
        return Err(damaged(&format!("backup {} of volume {}", newest.id, broken.volume)));
    }

    // The newest backup may be that of a rehearsal, or of an unrelated cluster that shares the location.
    let creators = BTreeSet::from_iter(found.iter().map(records::creator));
    if creators.len() > 1 && set.iter().any(|it| state.backups.is_adopted(it)) {
        return Err(Status::invalid_argument(
            "several clusters have made backups of this volume: choose one from `orca backup ls` with --backup",
        ));
    }
    Ok(set)
}

fn damaged(what: &str) -> Status {
    Status::data_loss(format!(
        "{what} is damaged: choose another one, or repair the target's files and run `orca backup verify`"
    ))
}

/// Returns the copy that the repository's slot is bound to now.
fn bound_copy<'a>(state: &'a State, repository: &'a BackupRepository) -> Option<&'a ClusterVolume> {
    let BackupOwner::Slot(user) = &repository.owner else { return None };
    state.volumes.named(&repository.volume).find(|copy| copy.users.contains(user))
}

fn destination<'a>(state: &'a State, set: &[BackupRepository], requested: &str) -> Result<&'a Node, Status> {
    if !requested.is_empty() {
        return requests::node(state, requested);
    }

    // A worker chooses its hostname, so only the ID says whose data this is.
    let homes = BTreeSet::from_iter(set.iter().map(|it| bound_copy(state, it).map_or(it.node, |copy| copy.node)));
    if homes.len() > 1 {
        return Err(Status::failed_precondition("the backup's volumes are on different nodes now: restore each alone"));
    }

    let home = homes.first().and_then(|home| state.nodes.get(home)).filter(|home| home.state != NodeState::Down);
    home.ok_or_else(|| Status::failed_precondition("the volume's node is down or removed: choose another with --node"))
}

/// Points to an earlier backup if the chosen one may be that of an emptied volume.
fn shrinkage(state: &State, chosen: &BackupRepository) -> Option<String> {
    let backup = chosen.last_good()?;
    let mut earlier = state.backups.repositories.get(&chosen.id)?.good().rev().skip_while(|it| it.id != backup.id);
    let larger = earlier.find(|it| !it.grace.is_zero() && backup.bytes < it.bytes / 2)?;
    Some(format!("The earlier backup {} of volume {} is more than twice as large.", larger.id, chosen.volume))
}

impl Restore {
    /// Returns the repositories that the restore reads.
    pub fn repositories(&self) -> BTreeSet<RepositoryId> {
        self.volumes.iter().map(|(_, repository)| repository.id).collect()
    }

    /// Returns the record from which the leader can repeat `request`, unless that could overwrite newer data.
    pub fn intent(&self, state: &State, request: &RestoreBackupRequest) -> Option<RestoreIntent> {
        let reported = &state.nodes.get(&self.node)?.description;
        let moves_slots = !self.rebinds.is_empty();

        // The copy of a slot gets its identity when a task starts on it. Any other volume may be used once it exists.
        let may_have_writes = |name: &String| {
            reported.volume_ids.contains_key(name)
                || state.volumes.get(name, self.node).is_some_and(|copy| copy.id.is_some())
                || !moves_slots && reported.volumes.contains(name)
        };
        let is_relocation = !request.node.is_empty() && request.name.is_empty();
        if !is_relocation || self.volumes.iter().any(|(name, _)| may_have_writes(name)) {
            return None;
        }

        let (name, first) = self.volumes.first()?;
        Some(RestoreIntent {
            backup: first.last_good()?.id,
            volume: request.alone.then(|| name.clone()),
            node: self.node,
            accepts_data_loss: request.accept_data_loss,
            moves_slots,
        })
    }

    /// Returns the changes that let tasks use the restored volumes.
    pub fn changes(&self) -> Vec<BackupChange> {
        let mut changes = self.rebinds.clone();
        for (name, repository) in &self.volumes {
            changes.push(BackupChange::Restored { repository: repository.id, volume: name.clone(), node: self.node });
        }
        changes
    }

    /// Returns the change that reports the node's `warning` in the status of a rebuild that awaits this restore.
    pub fn omission(&self, state: &State, warning: Option<&str>) -> Option<BackupChange> {
        warning.filter(|_| self.is_awaited(state)).map(|warning| BackupChange::NoteOmission(warning.to_owned()))
    }

    /// Returns whether a rebuild waits for one of the volumes.
    pub fn is_awaited(&self, state: &State) -> bool {
        let mut awaited = state.lost_volumes().filter_map(|copy| state.backup_of_lost(copy));
        awaited.any(|lost| self.volumes.iter().any(|(_, it)| it.id == lost.id))
    }

    /// Lets the repository's slot follow to `node`, if its own copy is lost.
    fn follow(
        &mut self,
        state: &State,
        repository: &BackupRepository,
        node: &Node,
        is_confirmed: bool,
    ) -> Result<(), Status> {
        let BackupOwner::Slot(user) = &repository.owner else { return Ok(()) };
        let name = &repository.volume;
        let old = bound_copy(state, repository);
        if old.is_some_and(|old| old.node == node.id) {
            return Ok(());
        }

        let host = node.name();
        let other = state.volumes.get(name, node.id).and_then(|copy| state.volume_users(copy).next());
        let service = state.service_named(&user.service);
        if let Some(other) = other.filter(|_| service.is_some()) {
            let message = format!("volume {name} on {host} has the data of {other}, not of {user}: use another node");
            return Err(Status::failed_precondition(message));
        }

        if let Some(old) = old {
            if state.is_copy_available(old) {
                let hostname = &old.hostname;
                if is_confirmed {
                    return Err(Status::failed_precondition(format!(
                        "volume {name} is available now on {hostname}, so it is not given up: if that node has just \
                         failed, wait until `orca node ls` shows it as down; otherwise use \
                         `orca volume move --to NODE {name}`"
                    )));
                }
                self.notes.push(format!("Services keep using volume {name} on {hostname}, not the copy on {host}."));
                return Ok(());
            }

            let mut mounts = service.into_iter().flat_map(|service| SlotVolume::of_slot(service, user.slot));
            let new_name = mounts.find(|it| it.matches(old)).map(|it| it.name_on(node));
            check_replaceable(state, old, new_name, is_confirmed)?;
            self.notes.push(format!(
                "{user} now uses volume {name} on {host}. If {} returns, it keeps its copy as {name}-aside-ID.",
                old.hostname
            ));
            if has_standby_copy(state, old) {
                self.notes
                    .push(format!("The standby copy of {name} may be newer. Its node sets it aside as a volume."));
            }
        }

        self.rebinds.push(BackupChange::Rebind { volume: name.clone(), user: user.clone(), node: node.id });
        Ok(())
    }

    /// Names the other volumes that still tie the rebound slots to their old node.
    fn note_volumes_left_behind(&mut self, state: &State) {
        let mut left = BTreeSet::new();
        for rebind in &self.rebinds {
            let BackupChange::Rebind { user, .. } = rebind else { continue };
            let copies = state.volumes.of_service(&user.service).filter(|copy| copy.users.contains(user));
            let others = copies.filter(|it| it.node != self.node && it.id.is_some());
            left.extend(others.map(|it| (user, &it.name, state.is_copy_available(it))));
        }

        let host = state.nodes.get(&self.node).map(Node::name).unwrap_or_default();
        left.retain(|(_, name, _)| self.volumes.iter().all(|(own, _)| own != *name));
        for (user, name, is_available) in left {
            let advice = if is_available {
                format!("Run `orca volume move --to {host} {name}`")
            } else {
                format!("Restore it on the same node, or run `orca volume rm --cluster --accept-data-loss {name}`")
            };
            self.notes.push(format!("{user} still waits for volume {name}. {advice}."));
        }
    }
}

fn has_standby_copy(state: &State, volume: &ClusterVolume) -> bool {
    let standby = state.standby_of(&volume.name, volume.node);
    standby.is_some_and(|it| it.live_copies().any(|copy| copy.report.as_of.is_set()))
}

/// Checks that a restored copy may take the place of `old`. The slot would mount it as `new_name`.
fn check_replaceable(
    state: &State,
    old: &ClusterVolume,
    new_name: Option<String>,
    is_confirmed: bool,
) -> Result<(), Status> {
    let ClusterVolume { name, hostname, .. } = old;
    if let Some(new_name) = new_name.filter(|new_name| new_name != name) {
        return Err(Status::failed_precondition(format!(
            "volume {name} is named after its node: restore it under the name {new_name}, and then run \
             `orca volume rm --cluster --accept-data-loss {name}`"
        )));
    }

    if !is_confirmed && has_standby_copy(state, old) {
        return Err(Status::failed_precondition(format!(
            "volume {name} has a standby copy, which may be newer than the backup: run `orca volume promote {name}`, \
             or use --accept-data-loss"
        )));
    }

    if !is_confirmed && state.nodes.get(&old.node).is_some_and(|node| !state.has_left(node)) {
        return Err(Status::failed_precondition(format!(
            "volume {name} on {hostname} is unavailable, but may have newer data, and its task may still be running: \
             make sure that it has stopped, and use --accept-data-loss to give that copy up"
        )));
    }
    Ok(())
}
