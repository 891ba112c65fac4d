//! Volume affinity: schedules a task on the node that holds its data (ADR 60).

use std::collections::{BTreeMap, BTreeSet};

use model::{Availability, ClusterVolume, Node, NodeId, Service, SlotVolume, Task};

use crate::state::{State, Volumes};

/// The nodes that a task must run on because of its volumes.
#[derive(Debug, PartialEq, Eq)]
pub struct VolumeAffinity {
    pub nodes: BTreeSet<NodeId>,
    /// Where the data is, such as `volume data is on host1`.
    pub location: String,
}

/// The operator's choices for a task that cannot run on the node with its data.
pub const CHOICES: &str = "make that node available to the task, move the data with `orca volume move`, \
    or start without the data: `orca volume rm --cluster --accept-data-loss VOLUME`";

/// Returns the nodes that the task's volumes allow, or `None` if they allow all nodes. `volumes` includes the bindings
/// of the current scheduling pass.
pub fn required(state: &State, volumes: &Volumes, service: &Service, task: &Task) -> Option<VolumeAffinity> {
    let wanted = SlotVolume::all(service, &task.spec.container, task.slot);
    let each = wanted.filter_map(|wanted| match volumes.bound(&wanted) {
        Some(volume) => Some(later_use(state, volume, &wanted)),
        None => first_use(state, volumes, service, &wanted),
    });
    each.reduce(|one, other| VolumeAffinity {
        nodes: &one.nodes & &other.nodes,
        location: format!("{}, and {}", one.location, other.location),
    })
}

/// Restricts a slot to the copy that it is bound to.
fn later_use(state: &State, volume: &ClusterVolume, wanted: &SlotVolume<'_>) -> VolumeAffinity {
    match state.nodes.get(&volume.node) {
        Some(node) if wanted.name_on(node.id, &node.description.hostname) != volume.name => {
            let location =
                format!("volume {} is named after {}, whose hostname has changed", volume.name, volume.hostname);
            VolumeAffinity { nodes: BTreeSet::new(), location }
        }
        _ => affinity(state, &volume.name, &[volume], &[]),
    }
}

/// Chooses among the copies of a volume for a slot that has never used it.
fn first_use(state: &State, volumes: &Volumes, service: &Service, wanted: &SlotVolume<'_>) -> Option<VolumeAffinity> {
    let name = wanted.name();
    let recorded: Vec<&ClusterVolume> = volumes.named(&name).collect();
    let uses_all = recorded.iter().all(|copy| copy.users.iter().any(|user| user.service == service.spec.name));
    let is_shared = state.services_sharing(&wanted.sharing_key()).any(|other| other.id != service.id);
    // As in Swarm, further replicas get a separate copy on each node. Services that share the volume must see the same
    // files, unless a per-node limit asks for the replicas to be spread.
    let may_add_copy = uses_all && (!is_shared || service.spec.placement.max_replicas > 0);
    if !recorded.is_empty() && !may_add_copy {
        return Some(affinity(state, &name, &recorded, &[]));
    }
    // An operator may have created or restored the volume.
    let is_unrecorded =
        |node: &&Node| node.description.volumes.contains(&name) && volumes.get(&name, node.id).is_none();
    // A further replica does not wait for a copy that was left behind on a drained node.
    let may_wait = |node: &&Node| recorded.is_empty() || node.spec.availability == Availability::Active;
    let unrecorded: Vec<&Node> = state.nodes.values().filter(is_unrecorded).filter(may_wait).collect();
    (!unrecorded.is_empty()).then(|| affinity(state, &name, &recorded, &unrecorded))
}

fn affinity(state: &State, name: &str, recorded: &[&ClusterVolume], unrecorded: &[&Node]) -> VolumeAffinity {
    let mut nodes: BTreeSet<NodeId> = unrecorded.iter().map(|node| node.id).collect();
    let mut places: Vec<String> = unrecorded.iter().map(|node| format!("on {}", node.name())).collect();
    for volume in recorded {
        places.push(match state.nodes.get(&volume.node).filter(|node| !state.has_left(node)) {
            None => format!("on {}, which must join the cluster again", volume.hostname),
            Some(node) if volume.id.is_some() && !state.holds_volume(node, volume) => {
                format!("missing on {}, where it was deleted or replaced", node.name())
            }
            Some(node) => {
                nodes.insert(node.id);
                format!("on {}", node.name())
            }
        });
    }
    VolumeAffinity { nodes, location: format!("volume {name} is {}", places.join(" and ")) }
}

/// Returns the nodes on which the task's new volumes would also suit the services that share them, directly or through
/// other volumes. Returns `None` if there are no such services.
pub fn preferred(state: &State, volumes: &Volumes, service: &Service, task: &Task) -> Option<BTreeSet<NodeId>> {
    let mut keys: Vec<String> =
        SlotVolume::all(service, &task.spec.container, task.slot).map(|wanted| wanted.sharing_key()).collect();
    let (mut group, mut names) = (BTreeMap::new(), BTreeSet::new());
    while let Some(key) = keys.pop() {
        for other in state.services_sharing(&key).filter(|other| other.id != service.id) {
            if group.insert(other.id, other).is_none() {
                let new = SlotVolume::all(other, &other.spec.container, task.slot).filter(|it| names.insert(it.name()));
                keys.extend(new.map(|wanted| wanted.sharing_key()));
            }
        }
    }
    if group.is_empty() {
        return None;
    }
    let has =
        |node: &Node, name: &String| volumes.get(name, node.id).is_some() || node.description.volumes.contains(name);
    names.retain(|name| state.nodes.values().any(|node| has(node, name)));
    let suits = |node: &&Node| {
        group.values().all(|other| other.spec.placement.unmet(node).is_none()) && names.iter().all(|it| has(node, it))
    };
    Some(state.nodes.values().filter(suits).map(|node| node.id).collect())
}
