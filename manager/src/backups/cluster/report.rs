//! Reports what a rebuild has done, and what it cannot do. Pure.

use std::collections::{BTreeMap, BTreeSet};

use api::backup::{ClusterContents, LostVolumeStatus, PlaceStatus, RebuildStatus, SavedImage};
use model::{BackupOperation, ClusterVolume, Mount, MountSource, Node, NodeRole, NodeState, Task};

use super::plan::destinations;
use crate::backups::unloaded_dumps;
use crate::state::State;
use crate::state::rebuild::{OldNode, Rebuild};

/// The number of failed attempts after which a client stops waiting for a restore.
const ATTEMPTS: u32 = 3;

/// Returns the progress of the rebuild, or `None` if the cluster was not rebuilt.
pub fn status(state: &State) -> Option<RebuildStatus> {
    let rebuild = state.backups.rebuild.as_ref()?;
    let node_status = |old: &OldNode| PlaceStatus {
        hostname: old.node.name(),
        is_manager: old.node.spec.role == NodeRole::Manager,
        successor: old
            .replacement
            .map(|id| state.nodes.get(&id).map_or_else(|| id.to_string(), |node| label(state, node))),
    };

    let mut volumes = Vec::new();
    for (group, node) in destinations(state, &BTreeMap::new()) {
        let mut members = Vec::from_iter(group.iter().map(|copy| volume_status(state, copy, node.is_some())));
        let advances = node.is_some() && !group.iter().any(|copy| keeps_failing(state, copy));
        members.iter_mut().for_each(|it| it.is_restoring = advances && it.saved_at.is_some());
        volumes.extend(members);
    }
    volumes.extend(unloaded_dumps::of_rebuild(state));

    let mut notes = rebuild.notes.clone();
    notes.extend(state.nodes.down().map(|node| format!("The {}.", describe_down(node))));

    let services = state.services.values().filter(|it| !it.removing).map(|it| it.spec.name.clone());
    Some(RebuildStatus {
        source: rebuild.source.to_string(),
        saved_at: rebuild.saved_at.0,
        target: rebuild.target.clone(),
        is_held: state.is_unconfirmed(),
        is_swarm: state.cluster.as_ref()?.identity.is_some(),
        services: BTreeSet::from_iter(services).into_iter().collect(),
        places: rebuild.old_nodes.iter().map(node_status).collect(),
        volumes,
        skipped: skipped(state, rebuild),
        notes,
        awaited_nodes: rebuild.awaited_nodes,
    })
}

/// Returns the copies that were given up instead of restored.
fn skipped(state: &State, rebuild: &Rebuild) -> Vec<LostVolumeStatus> {
    let given_up = rebuild
        .volumes
        .iter()
        .filter(|((name, node), backup)| state.volumes.get(name, *node).is_none() && backup.is_none());
    let statuses = given_up.filter_map(|((name, node), _)| {
        let old = rebuild.old_nodes.iter().find(|it| it.node.id == *node)?;
        Some(LostVolumeStatus { name: name.clone(), hostname: old.node.name(), ..LostVolumeStatus::default() })
    });
    statuses.collect()
}

/// Names a replacement, with its address if other nodes have the same hostname.
fn label(state: &State, node: &Node) -> String {
    let name = node.name();
    let is_ambiguous = state.nodes.values().any(|it| it.id != node.id && it.description.hostname == name);
    let name = if is_ambiguous { format!("{name} at {}", node.address) } else { name };
    if node.state == NodeState::Down { format!("{name} (down)") } else { name }
}

fn describe_down(node: &Node) -> String {
    let id = node.id;
    let demote =
        if node.spec.role == NodeRole::Manager { format!("`orca node demote {id}` and ") } else { String::new() };
    format!("node {} is down: start it, or remove it with {demote}`orca node rm {id}`", node.name())
}

fn keeps_failing(state: &State, copy: &ClusterVolume) -> bool {
    let chosen = state.backup_of_lost(copy);
    chosen.as_ref().and_then(|it| it.failure(BackupOperation::Restore)).is_some_and(|it| it.count >= ATTEMPTS)
}

fn volume_status(state: &State, copy: &ClusterVolume, has_destination: bool) -> LostVolumeStatus {
    let replacement = state.replacement_node_of(copy).and_then(|id| state.nodes.get(&id));
    let down = replacement.filter(|node| !has_destination && node.state == NodeState::Down);

    let chosen = state.backup_of_lost(copy);
    let failure = chosen.as_ref().and_then(|it| it.failure(BackupOperation::Restore));
    LostVolumeStatus {
        name: copy.name.clone(),
        hostname: copy.hostname.clone(),
        saved_at: chosen.as_ref().and_then(|it| it.last_good()).map(|backup| backup.at.0),
        is_restoring: false,
        reason: state.describe_lost(copy),
        error: down.map(describe_down).or_else(|| failure.map(|it| it.error.clone())),
        awaits_dump: false,
    }
}

fn mounts(state: &State) -> impl Iterator<Item = &Mount> {
    state.services.values().flat_map(|service| service.spec.mounts())
}

/// Returns the volumes on shared storage that services write to.
fn shared_volumes(state: &State) -> BTreeSet<String> {
    let is_shared = |mount: &&Mount| match &mount.source {
        MountSource::Volume { spec, .. } => spec.is_network() || spec.driver.is_some(),
        _ => false,
    };
    mounts(state).filter(is_shared).filter_map(Mount::writable_volume).map(str::to_owned).collect()
}

/// Notes what the rebuilt cluster lacks, compared to `saved`.
pub fn add_notes(plan: &mut Rebuild, saved: &State, contents: &ClusterContents) {
    if let Some(identity) = saved.cluster.as_ref().and_then(|cluster| cluster.identity.as_ref()) {
        let autolock = "Autolock is off. Turn it on with `orca swarm update --autolock`, which prints a new key.";
        plan.notes.extend(identity.unlock_key().map(|_| autolock.to_owned()));

        let ca = "The nodes use a built-in CA. Return to yours with \
            `orca swarm ca --rotate --external-ca protocol=cfssl,url=URL`.";
        plan.notes.extend((!identity.signer.is_empty()).then(|| ca.to_owned()));

        let projects = saved.nodes.values().flat_map(|node| &node.description.project_backups);
        plan.note(
            "Compose projects on swarm members are not rebuilt. Once their volumes are restored, run `orca up` for",
            projects.map(|it| it.service.clone()),
        );
    }

    let missing = contents.images.iter().filter(|(_, image)| **image == SavedImage::default());
    plan.note("These images are not in the backup, because no node had them", missing.map(|(name, _)| name.clone()));

    let paths = mounts(saved).filter_map(|mount| match &mount.source {
        MountSource::Bind { path, .. } if !model::api_socket::is_source(path) => Some(path.clone()),
        _ => None,
    });
    plan.note("Services mount these paths of their host, which no backup has", paths);
    plan.note("These volumes are on shared storage, and are used as they are", shared_volumes(saved));

    let with_options = mounts(saved).filter_map(|mount| match &mount.source {
        MountSource::Volume { name, spec, .. } if spec.is_local() && !spec.driver_opts.is_empty() => name.clone(),
        _ => None,
    });
    plan.note("A restore puts these volumes in the data directory, without their driver_opts", with_options);
    let incomplete = saved.backups.all().filter(|it| it.last_good().is_some_and(|backup| backup.is_incomplete));
    plan.note("The last backups of these volumes lack some files", incomplete.map(|it| it.volume.clone()));

    let with_task = |is_selected: fn(&Task) -> bool| {
        saved.services.values().filter(move |it| saved.tasks_of(it.id).any(|task| task.is_live() && is_selected(task)))
    };
    let anonymous = with_task(|task| task.status.has_anonymous_volume);
    plan.note("These services start with empty anonymous volumes", anonymous.map(|it| it.spec.name.clone()));
    let unfinished = with_task(|task| !task.status.state.is_terminal()).filter(|it| saved.is_one_off(it));
    plan.note("These jobs had not finished, so check their results", unfinished.map(|it| it.spec.name.clone()));

    plan.note("Alerts and heartbeats go to the original's alert targets", saved.alerts.targets.keys().cloned());
    let others = saved.backups.targets.without(&plan.target);
    plan.note("These backup targets must also be confirmed", others.keys().cloned());
}
