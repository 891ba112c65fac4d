//! Decides what a restore writes where, and which slots follow it.

use std::collections::BTreeSet;

use api::backup::{RestoreBackupRequest, Selector};
use model::access::Scope;
use model::{
    BackupContent, BackupOwner, BackupPolicy, BackupRepository, ClusterVolume, Node, NodeId, NodeState, RepositoryId,
    RestoreIntent, SlotVolume,
};
use tonic::Status;

use super::requests::{self, admin_only};
use super::selection;
use super::sources::Source;
use crate::state::State;
use crate::state::backups::BackupChange;

/// A restore that may go ahead.
#[derive(Debug)]
pub struct Restore {
    pub node: NodeId,
    /// The name of each volume on the node, and its repository with only the chosen backup.
    pub volumes: Vec<(String, BackupRepository)>,
    /// The lost volumes that come along although the user has not named them. The node must not have them.
    pub unnamed: BTreeSet<String>,
    /// Unless it is empty, only these paths of the only volume are restored.
    pub paths: Vec<String>,
    /// The changes that follow once the files are in place.
    pub rebinds: Vec<BackupChange>,
    pub notes: Vec<String>,
}

/// Resolves and checks a request.
pub fn prepare(state: &State, scope: Option<&Scope>, request: &RestoreBackupRequest) -> Result<Restore, Status> {
    if scope.is_some() && (!request.name.is_empty() || !request.node.is_empty()) {
        return Err(admin_only("restoring under another name or on another node"));
    }
    place(state, scope, request, &selection::choose(state, scope, request)?)
}

/// Checks a request whose backups are chosen already. They may have expired since, because their files stay until the
/// next pruning, which waits for the restore.
pub fn place(
    state: &State,
    scope: Option<&Scope>,
    request: &RestoreBackupRequest,
    set: &[BackupRepository],
) -> Result<Restore, Status> {
    let node = destination(state, set, &request.node)?;
    let named = selection::named_volumes(request);
    let mut restore = Restore { paths: selection::paths(request)?, ..Restore::new(node.id, Vec::new()) };

    for repository in set {
        let name = if request.name.is_empty() { &repository.volume } else { &request.name };
        model::check_object_name("volume", name).map_err(|error| Status::invalid_argument(error.to_string()))?;
        requests::check_grant(state, scope, repository.stack.as_ref(), &repository.target)?;
        requests::check_not_moving(state, name, node.id)?;

        // The name may have passed to another stack since the backup.
        if !requests::owns(scope, Source::find(state, name, node, BackupPolicy::new("")).stack.as_ref()) {
            return Err(admin_only("restoring a volume that none of your services uses"));
        }

        if !named.is_empty() && !named.contains(repository.volume.as_str()) {
            if !is_lost(state, repository, node) {
                return Err(selection::unnamed_refusal(state, request, repository));
            }
            restore.unnamed.insert(name.clone());
        }

        if !restore.paths.is_empty() {
            check_paths(repository, name, node)?;
        } else if *name == repository.volume {
            restore.follow(state, repository, node, request.accept_data_loss)?;
        }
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
        other_volumes: intent.other_volumes.clone(),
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

/// Returns the node that has the copy of `repository`, or had it last.
pub fn home(state: &State, repository: &BackupRepository) -> NodeId {
    state.bound_copy(repository).map_or(repository.node, |copy| copy.node)
}

/// Returns whether the backup is all that is left of a copy, so that restoring it on `node` undoes nothing.
fn is_lost(state: &State, repository: &BackupRepository, node: &Node) -> bool {
    let home = state.nodes.get(&home(state, repository));
    let home = home.filter(|home| home.state != NodeState::Down && !state.has_left(home));
    let exists = home.into_iter().chain([node]).any(|it| it.description.volumes.contains(&repository.volume));
    !exists && !state.bound_copy(repository).is_some_and(|copy| has_standby_copy(state, copy))
}

/// Checks that single paths of `repository` can be restored to the volume `name` on `node`.
fn check_paths(repository: &BackupRepository, name: &str, node: &Node) -> Result<(), Status> {
    if repository.last_good().is_some_and(|backup| backup.content != BackupContent::Files) {
        return Err(Status::invalid_argument("this backup is a dump, which has no paths: leave out --path"));
    }

    // A service would take a few paths for all its data.
    if name == repository.volume && !node.description.volumes.contains(name) {
        return Err(Status::failed_precondition(format!(
            "{} has no volume {name}: restore all of it, or put the paths into a new volume with --name",
            node.name()
        )));
    }
    Ok(())
}

fn destination<'a>(state: &'a State, set: &[BackupRepository], requested: &str) -> Result<&'a Node, Status> {
    if !requested.is_empty() {
        return requests::node(state, requested);
    }

    // A worker chooses its hostname, so only the ID says whose data this is.
    let homes = BTreeSet::from_iter(set.iter().map(|it| home(state, it)));
    if homes.len() > 1 {
        return Err(Status::failed_precondition("the volumes are on different nodes: restore each with --alone"));
    }

    let home = homes.first().and_then(|home| state.nodes.get(home)).filter(|home| home.state != NodeState::Down);
    home.ok_or_else(|| Status::failed_precondition("the volume's node is down or removed: choose another with --node"))
}

impl Restore {
    /// Describes the restore of whole `volumes` on `node`, which no slot follows.
    pub fn new(node: NodeId, volumes: Vec<(String, BackupRepository)>) -> Self {
        Self { node, volumes, unnamed: BTreeSet::new(), paths: Vec::new(), rebinds: Vec::new(), notes: Vec::new() }
    }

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
        let is_relocation = !request.node.is_empty() && request.name.is_empty() && self.paths.is_empty();
        if !is_relocation || self.volumes.iter().any(|(name, _)| may_have_writes(name)) {
            return None;
        }

        // The record has room for one backup.
        let backup = self.volumes.first()?.1.last_good()?.id;
        if self.volumes.iter().any(|(_, it)| it.last_good().is_none_or(|own| own.id != backup)) {
            return None;
        }

        let mut only = self.volumes.iter().filter(|_| request.alone).map(|(name, _)| name.clone());
        Some(RestoreIntent {
            backup,
            volume: only.next(),
            other_volumes: only.collect(),
            node: self.node,
            accepts_data_loss: request.accept_data_loss,
            moves_slots,
        })
    }

    /// Returns the changes that let tasks use the restored volumes.
    pub fn changes(&self) -> Vec<BackupChange> {
        let mut changes = self.rebinds.clone();
        for (name, repository) in self.volumes.iter().filter(|_| self.paths.is_empty()) {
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
        let old = state.bound_copy(repository);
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
                self.notes.push(format!("The standby copy of {name} may be newer. Its node preserves it as a volume."));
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
