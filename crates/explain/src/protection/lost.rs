//! Says what to do about the volumes of a node that is down. Pure.

use std::collections::BTreeSet;

use model::{BackupOwner, Node, Standby, Timestamp, VolumeFallback};

use crate::names::list;
use crate::state::ClusterState;
use crate::text::ago;

/// The most volumes that get a separate sentence, which keeps an alert within its size.
const VOLUMES_MAX: usize = 4;

/// Returns the advice for the volume `name` on the lost `node`, after the ages of its copies.
pub fn describe_volume(state: &ClusterState, name: &str, node: &Node, now: Timestamp) -> String {
    let fallback = VolumeFallback::find(name, node.id, state.standbys(), state.repositories());
    let copies = [("standby copy", fallback.standby), ("backup", fallback.backup)].into_iter();
    let ages = Vec::from_iter(copies.filter_map(|(kind, at)| Some(format!("{kind} from {}", ago(at?, now)))));

    let ages = if ages.is_empty() { String::new() } else { format!(" ({})", ages.join(", ")) };
    format!("{name} is on that node{ages}: {}", fallback.advice(name, &node.name()))
}

/// Returns sentences about the volumes of the lost `node` that have copies, and about the copies that it holds.
pub fn describe_node(state: &ClusterState, node: &Node, now: Timestamp) -> Vec<String> {
    let standbys = Vec::from_iter(state.standbys().filter(|it| it.source == node.id && it.newest().is_some()));
    let is_saved = |it: &&model::BackupRepository| {
        let has_standby = standbys.iter().any(|standby| standby.covers(&it.volume, node.id));
        it.node == node.id && it.owner != BackupOwner::Cluster && it.last_good().is_some() && !has_standby
    };

    // One promotion covers all volumes of a standby. One that does not wait is already in progress.
    let waiting = standbys.iter().filter(|it| !it.waiting.is_empty()).filter_map(|it| it.volumes.keys().next());
    let volumes = BTreeSet::from_iter(waiting.chain(state.repositories().filter(is_saved).map(|it| &it.volume)));
    let describe = |name: &&String| format!("Volume {}.", describe_volume(state, name, node, now));
    let mut lines = Vec::from_iter(volumes.iter().take(VOLUMES_MAX).map(describe));

    let more = BTreeSet::from_iter(volumes.into_iter().skip(VOLUMES_MAX).cloned());
    if !more.is_empty() {
        lines.push(format!("For its other volumes, run `orca why VOLUME`: {}.", list(more)));
    }

    let held =
        BTreeSet::from_iter(state.standbys().filter(|it| it.standby_node() == Some(node.id)).map(Standby::names));
    if !held.is_empty() {
        lines.push(format!("Its standby copies are no longer updated: {}.", list(held)));
    }
    lines
}
