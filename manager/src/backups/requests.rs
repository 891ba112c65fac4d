//! Resolves and authorizes what users ask for.

use std::collections::BTreeSet;

use api::backup::{CreateBackupRequest, RemoveBackupRequest, Selector};
use api::rejected_setting::RejectedSetting;
use model::access::Scope;
use model::{Backup, BackupKind, BackupOwner, BackupPolicy, BackupRepository, Node, NodeId, RepositoryId, ServiceSpec};
use tonic::Status;

use super::records;
use super::sources::{self, Item, Source};
use crate::error::status::to_status;
use crate::raft::store::id_source;
use crate::state::backups::{BackupChange, StoredTarget};
use crate::state::{Command, State};

/// Looks up a target by name.
pub fn target<'a>(state: &'a State, name: &str) -> Result<&'a StoredTarget, Status> {
    let found = state.backups.targets.get(name).map(|it| &**it);
    found.ok_or_else(|| {
        Status::not_found(format!(
            "no such backup target: {name:.255}; create it with `orca backup target create {name:.255} URL`"
        ))
    })
}

/// Looks up a node by the ID in a request.
pub fn node<'a>(state: &'a State, id: &str) -> Result<&'a Node, Status> {
    let found = id.parse::<NodeId>().ok().and_then(|id| state.nodes.get(&id));
    found.ok_or_else(|| Status::not_found(format!("no such node: {id:.255}")))
}

/// Refuses a deployment that names an unknown target. A service may keep one that was removed by force.
pub fn check_targets(state: &State, commands: &[Command]) -> Result<(), Status> {
    commands.iter().try_for_each(|command| match command {
        Command::ApplyStack(apply) => apply.stack.services.iter().try_for_each(|spec| check_spec(state, spec)),
        Command::CreateService { spec, .. } | Command::UpdateService { spec, .. } => check_spec(state, spec),
        _ => Ok(()),
    })
}

fn check_spec(state: &State, spec: &ServiceSpec) -> Result<(), Status> {
    let deployed = state.service_named(&spec.name);
    for (name, policy) in &spec.volume_policies {
        let Some(policy) = &policy.backup else { continue };
        let is_kept = deployed.and_then(|it| it.backup_policy(name)).is_some_and(|it| it.target == policy.target);
        if !is_kept && let Err(unknown) = target(state, &policy.target) {
            let mut status = Status::invalid_argument(format!("volume {name:.255}: {}", unknown.message()));
            RejectedSetting { kind: "volume", name, attributes: model::BACKUP_ATTRIBUTE, value: "" }
                .attach(&mut status);
            return Err(status);
        }
    }
    Ok(())
}

/// Returns whether the caller is an admin, who has no scope, or a deployer of `stack`.
pub fn owns(scope: Option<&Scope>, stack: Option<&String>) -> bool {
    scope.is_none_or(|scope| stack.is_some_and(|stack| scope.includes(stack)))
}

/// Checks that a deployer of `stack` may use `target`.
pub fn check_grant(state: &State, scope: Option<&Scope>, stack: Option<&String>, target: &str) -> Result<(), Status> {
    if !owns(scope, stack) {
        return Err(admin_only("using a volume outside your stacks"));
    }

    match stack.filter(|stack| scope.is_some() && !state.grants_of(stack).backup_targets.contains(target)) {
        None => Ok(()),
        Some(stack) => Err(Status::permission_denied(format!(
            "permission denied: stack {stack} has no grant for this backup target; an admin can allow it with `{}`",
            model::grants::command(stack, "backup-target", target)
        ))),
    }
}

/// Returns the refusal of `action` to a deployer.
pub fn admin_only(action: &str) -> Status {
    Status::permission_denied(format!("permission denied: {action} requires the admin role"))
}

/// Refuses to work on a volume while it moves.
pub fn check_not_moving(state: &State, name: &str, node: NodeId) -> Result<(), Status> {
    match state.move_of(name, node) {
        Some(_) => Err(Status::failed_precondition(format!("volume {name} is moving: try again afterwards"))),
        None => Ok(()),
    }
}

/// Returns the matching repositories as clients get them, each with its matching backups.
pub fn select(state: &State, selector: &Selector) -> Vec<BackupRepository> {
    let Selector { volume, target, copy, backup } = selector;
    let is_match = |it: &&BackupRepository| {
        (volume.is_empty() || *volume == it.volume)
            && (target.is_empty() || *target == it.target)
            && (copy.is_empty() || [it.owner.to_string(), it.hostname.clone(), it.node.to_string()].contains(copy))
    };
    let has_prefix = |it: &Backup| it.id.to_string().starts_with(backup.as_str());

    let mut found = Vec::from_iter(state.backups.all().filter(is_match).map(|it| it.public(has_prefix)));
    found.retain(|it| backup.is_empty() || !it.backups.is_empty());
    found.sort_by(|one, two| (&one.volume, &one.owner, &one.target).cmp(&(&two.volume, &two.owner, &two.target)));
    found
}

/// Like [`select`], for the backups that the caller may work on. Fails if there are none.
pub fn select_own(state: &State, scope: Option<&Scope>, selector: &Selector) -> Result<Vec<BackupRepository>, Status> {
    let mut found = select(state, selector);
    found.retain(|it| !it.backups.is_empty() && owns(scope, it.stack.as_ref()));
    found.iter().try_for_each(|it| check_grant(state, scope, it.stack.as_ref(), &it.target))?;

    let ids = BTreeSet::from_iter(found.iter().flat_map(|it| &it.backups).map(|it| it.id));
    match ids.len() {
        0 if state.restore.at.is_set() && scope.is_none() => Err(Status::not_found(
            "no such backup: `orca backup ls` lists the backups. If the volume's first backup is newer than that from \
             which the managers were restored, remove the target and create it again to find it",
        )),
        0 => Err(Status::not_found("no such backup: `orca backup ls` lists the backups")),
        2.. if !selector.backup.is_empty() => {
            Err(Status::invalid_argument(format!("several backups start with {}: use a longer ID", selector.backup)))
        }
        _ => Ok(found),
    }
}

/// Returns the backups to remove.
pub fn removal(
    state: &State,
    scope: Option<&Scope>,
    request: &RemoveBackupRequest,
) -> Result<Vec<BackupRepository>, Status> {
    let selector = request.selector.clone().unwrap_or_default();
    if selector.backup.is_empty() && (selector.volume.is_empty() || !request.force) {
        return Err(Status::invalid_argument("name a backup, or use --force to remove all backups of a volume"));
    }

    let found = select_own(state, scope, &selector)?;
    // A stolen credential of a deployment pipeline must not be enough to destroy both the data and its backups.
    let has_automatic = found.iter().flat_map(|it| &it.backups).any(|it| it.kind != BackupKind::Manual);
    if scope.is_some() && (request.force || has_automatic) {
        return Err(admin_only("removing a scheduled backup, or using --force,"));
    }

    let is_last = |removed: &&BackupRepository| {
        let whole = state.backups.repositories.get(&removed.id);
        removed.last_good().is_some() && whole.is_some_and(|whole| whole.good().eq(removed.good()))
    };
    if !request.force
        && let Some(last) = found.iter().find(is_last)
    {
        return Err(Status::failed_precondition(format!(
            "this is the last good backup of {} in target {}: use --force to remove it",
            subject(last),
            last.target
        )));
    }
    Ok(found)
}

/// Returns the repositories whose volume awaits the confirmation that it was replaced on purpose.
pub fn replaced(state: &State, selector: &Selector) -> Result<Vec<BackupRepository>, Status> {
    if selector.volume.is_empty() {
        return Err(Status::invalid_argument("name the volume"));
    }

    let mut found = select_own(state, None, selector)?;
    let awaits_dump = |id| state.backups.repositories.get(&id).is_some_and(|it| it.upkeep.unloaded.is_some());
    found.retain(|it| it.replaced_at.is_set() || awaits_dump(it.id));
    if found.is_empty() {
        let volume = &selector.volume;
        return Err(Status::failed_precondition(format!("no backup has found volume {volume} replaced or emptied")));
    }
    Ok(found.iter().map(BackupRepository::status).collect())
}

/// Names what a repository holds.
pub fn subject(repository: &BackupRepository) -> String {
    match repository.owner {
        BackupOwner::Cluster => "the cluster".to_owned(),
        _ => format!("volume {}", repository.volume),
    }
}

/// Returns the volumes of a manual backup.
pub fn manual_set(state: &State, scope: Option<&Scope>, request: &CreateBackupRequest) -> Result<Vec<Source>, Status> {
    let sets = sources::sets(state);
    let copy = only_copy(state, scope, request, &sets)?;
    let is_copy = |it: &Source| it.volume == copy.volume && it.node == copy.node;
    let covered = sets.iter().flatten().find(|it| is_copy(it));

    let only_target = state.backups.targets.keys().next().filter(|_| state.backups.targets.len() == 1);
    let name =
        Some(&request.target).filter(|it| !it.is_empty()).or(covered.map(|it| &it.policy.target)).or(only_target);
    let name =
        name.ok_or_else(|| Status::invalid_argument("use --target: `orca backup target ls` lists the targets"))?;

    let scheduled = sets.iter().find(|set| set.iter().any(|it| is_copy(it) && it.policy.target == *name));
    let set = scheduled.cloned().unwrap_or_else(|| {
        // The hooks apply to every target.
        let mut source = covered.unwrap_or(&copy).clone();
        source.policy.target.clone_from(name);
        vec![source]
    });

    for source in &set {
        check_grant(state, scope, source.stack.as_ref(), name)?;
        check_not_moving(state, &source.volume, source.node)?;
    }
    target(state, name)?;
    Ok(set)
}

/// Finds the copy that a request means. One that services use takes precedence over leftovers.
fn only_copy(
    state: &State,
    scope: Option<&Scope>,
    request: &CreateBackupRequest,
    sets: &[Vec<Source>],
) -> Result<Source, Status> {
    let name = &request.volume;
    let covered = BTreeSet::from_iter(sets.iter().flatten().filter(|it| it.volume == *name).map(|it| it.node));
    let has_copy = |node: &Node| node.description.volumes.contains(name) || covered.contains(&node.id);
    let nodes = state.nodes.values().filter(|node| !state.has_left(node) && has_copy(node));
    let nodes = nodes.filter(|node| request.node.is_empty() || request.node == node.id.to_string());

    let mut copies = Vec::from_iter(nodes.map(|node| Source::find(state, name, node, BackupPolicy::new(""))));
    copies.retain(|copy| owns(scope, copy.stack.as_ref()));
    if copies.iter().any(|copy| copy.id.is_some()) {
        copies.retain(|copy| copy.id.is_some());
    }

    if copies.len() > 1 {
        let hosts = Vec::from_iter(copies.iter().take(10).map(|copy| copy.hostname.as_str())).join(", ");
        return Err(Status::invalid_argument(format!("volume {name} is on several nodes ({hosts}): use --node")));
    }
    copies.pop().ok_or_else(|| {
        Status::not_found(format!("no such volume: {name:.255}; only named local volumes can be backed up"))
    })
}

/// Finds the repositories of a manual backup. Also returns the changes that create the missing ones.
pub fn manual_items(state: &State, set: Vec<Source>) -> Result<(Vec<Item>, Vec<BackupChange>), Status> {
    let mut ids = id_source().map_err(|error| to_status(&error))?;
    let mut items = Vec::new();
    let mut changes = Vec::new();
    for source in set {
        let known = state.backups.all().find(|it| source.matches(it)).map(|it| it.id);
        let repository = known.unwrap_or_else(|| RepositoryId::from_random(ids.next_id()));
        if known.is_none() {
            let new = records::new_repository(state, &source, repository);
            records::check_new_repository(&state.backups, &new).map_err(Status::resource_exhausted)?;
            changes.push(BackupChange::PutRepository(Box::new(new)));
        }
        items.push(Item { repository, source, kind: BackupKind::Manual });
    }
    Ok((items, changes))
}
