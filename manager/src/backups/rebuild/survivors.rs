//! Lets a rebuilt cluster continue with the volumes that its first node has kept, instead of older backups.

use std::sync::Arc;

use model::{BackupOwner, ClusterVolume, Node, NodeId, SurvivingVolume, SurvivingVolumes, Timestamp};

use crate::state::State;
use crate::state::rebuild::{Rebuild, is_backup_of};

/// Binds services to the `surviving` volumes of `node`, and notes the standby copies that are not used.
///
/// A volume that may be outdated stays lost. The operator then chooses between it and the backup.
pub(super) fn keep(
    saved: &State,
    state: &mut State,
    plan: &mut Rebuild,
    (node, surviving): (NodeId, &SurvivingVolumes),
    until: Timestamp,
) {
    let mut kept = Vec::new();
    let mut doubtful = Vec::new();
    for (name, volume) in surviving {
        let Some(lost) = original(saved, state, name, volume).cloned() else { continue };
        let date = model::rfc3339::format_utc(volume.as_of.unix_seconds(), 0);
        let description = format!("{name} (data of {date})");

        let current = saved.volumes.get(name, lost.node).and_then(|copy| copy.id);
        let is_replaced = current.zip(volume.id).is_some_and(|(current, own)| current.supersedes(own));
        if is_replaced || !(plan.backup_time(saved, &lost)..=until).contains(&volume.as_of) {
            doubtful.push(description);
            continue;
        }

        plan.volumes.remove(&(name.clone(), lost.node));
        move_records(state, lost, node);
        kept.push(description);
    }

    plan.note("These volumes have survived on this node, and are used instead of their backups", kept);
    plan.note("This node's copies of these volumes are older than their backups, or later than --at", doubtful);

    let unused = saved.standbys.values().filter_map(|standby| {
        let standby_node = saved.nodes.get(&standby.standby_node()?).map(Node::name)?;
        let is_unused = standby.volumes.keys().all(|name| !surviving.contains_key(name));
        is_unused.then(|| format!("{} (on {standby_node})", standby.names()))
    });
    plan.note(
        "These volumes had standby copies. If such a node has survived, rebuild on it, because its data is newer",
        unused,
    );
}

/// Returns the lost copy that `volume` continues: the node's own, the one whose standby it held, or the only one.
fn original<'a>(saved: &State, state: &'a State, name: &'a str, volume: &SurvivingVolume) -> Option<&'a ClusterVolume> {
    // Tasks would mount a volume with another name.
    if name.contains(&volume.node.to_string()) {
        return None;
    }

    let copies = Vec::from_iter(state.volumes.named(name));
    let was_held = |copy: &&ClusterVolume| {
        saved.standby_of(name, copy.node).is_some_and(|it| it.live_copies().any(|held| held.node == volume.node))
    };

    let own = copies.iter().copied().find(|copy| copy.node == volume.node);
    let only = copies.first().copied().filter(|_| copies.len() == 1);
    own.or_else(|| copies.iter().copied().find(was_held)).or(only)
}

/// Moves the record of `lost` and those of its backups to `node`.
fn move_records(state: &mut State, lost: ClusterVolume, node: NodeId) {
    for mut repository in Vec::from_iter(state.backups.all().filter(|it| is_backup_of(it, &lost)).cloned()) {
        if let BackupOwner::Node(owner) = &mut repository.owner {
            *owner = node;
        }
        repository.node = node;
        state.backups.repositories.insert(repository.id, Arc::new(repository));
    }

    state.volumes.remove(&lost.name, lost.node);
    if !lost.users.is_empty() {
        state.volumes.insert(ClusterVolume { node, ..lost });
    }
}
