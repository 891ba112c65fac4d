//! Volume affinity: schedules a task on the node that holds its data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{
    Availability, ClusterVolume, Node, NodeId, NodeState, Placement, Service, SlotVolume, Task, VolumeFallback,
    VolumeUser,
};

use crate::state::{State, Volumes};

/// The nodes that a task must run on because of its volumes.
#[derive(Debug, PartialEq, Eq)]
pub struct VolumeAffinity {
    pub nodes: BTreeSet<NodeId>,
    /// Where the data is, such as `volume data is on host1`.
    pub location: String,
    /// What an operator can do if none of the nodes suits the task.
    pub remedy: String,
}

/// Returns the nodes that the task's volumes allow, or `None` if they allow all nodes. `volumes` includes the bindings
/// of the current scheduling pass.
pub fn required(state: &State, volumes: &Volumes, service: &Service, task: &Task) -> Option<VolumeAffinity> {
    let wanted = SlotVolume::of_task(service, task);
    let placement = service.placement_for(task.spec_version);
    // Several containers of a group may mount the same volume.
    let mut seen = BTreeSet::new();
    let each = wanted.filter(|wanted| seen.insert(wanted.name())).filter_map(|wanted| {
        contested(state, volumes, placement, &wanted.name()).or_else(|| match volumes.bound(&wanted) {
            Some(volume) => Some(later_use(state, volumes, volume, &wanted)),
            None => first_use(state, volumes, service, placement, &wanted),
        })
    });

    each.reduce(|one, other| VolumeAffinity {
        nodes: &one.nodes & &other.nodes,
        location: format!("{}, and {}", one.location, other.location),
        remedy: if other.nodes.is_empty() { other.remedy } else { one.remedy },
    })
}

/// Asks for a choice if a removed service or revision has left a copy behind, and an operator has prepared another one.
fn contested(state: &State, volumes: &Volumes, placement: &Placement, name: &str) -> Option<VolumeAffinity> {
    let released = |copy: &ClusterVolume| copy.released_id.map(|_| host_of(copy));
    let left: Vec<String> = volumes.named(name).map(released).collect::<Option<_>>()?;
    if left.is_empty() {
        return None;
    }

    // A copy has no identity until a task has used it.
    let mut prepared = spare_copies(state, volumes, name);
    prepared.retain(|node| !node.description.volume_ids.contains_key(name) && placement.unmet(node).is_none());
    let hosts = Vec::from_iter(prepared.iter().map(|node| node.name()).chain(left));
    (!prepared.is_empty()).then(|| undecided(name, &hosts))
}

/// Restricts a slot to the copy that it is bound to.
fn later_use(state: &State, volumes: &Volumes, volume: &ClusterVolume, wanted: &SlotVolume<'_>) -> VolumeAffinity {
    if let Some(newer) = state.nodes.values().find(|node| volumes.has_newer_copy(node, volume)) {
        let mut choice = undecided(&volume.name, &[host_of(volume), newer.name()]);
        choice.location += &format!(", of which the one on {} is newer", newer.name());
        return choice;
    }

    match state.nodes.get(&volume.node) {
        Some(node) if wanted.name_on(node) != volume.name => {
            let location =
                format!("volume {} is named after {}, whose hostname has changed", volume.name, volume.hostname);
            VolumeAffinity {
                nodes: BTreeSet::new(),
                location,
                remedy: choices_without_data(state, &volume.name, &[volume]),
            }
        }
        _ => affinity(state, &volume.name, &[volume], &[]),
    }
}

/// Chooses among the copies of a volume for a slot that has never used it, or whose copy was given up.
fn first_use(
    state: &State,
    volumes: &Volumes,
    service: &Service,
    placement: &Placement,
    wanted: &SlotVolume<'_>,
) -> Option<VolumeAffinity> {
    let name = wanted.name();
    let lost = volumes.all_abandoned().find(|copy| wanted.matches(copy) && copy.users.contains(&wanted.user()));
    let taken = lost.map(|lost| sibling_nodes(volumes, wanted, lost)).unwrap_or_default();
    let recorded: Vec<&ClusterVolume> = volumes.named(&name).filter(|copy| !taken.contains(&copy.node)).collect();

    let uses_all = recorded.iter().all(|copy| copy.users.iter().any(|user| user.service == service.spec.name));
    let is_shared =
        wanted.is_shared() || state.services_sharing(&wanted.sharing_key()).any(|other| other.id != service.id);
    // As in Swarm, further replicas get a separate copy on each node. The users of a shared volume must see the same
    // files, unless a per-node limit asks for the replicas to be spread.
    let may_spread = !wanted.has_single_copy() && (!is_shared || state.limits_replicas_per_node(service, placement));
    let may_add_copy = uses_all && may_spread;
    if !recorded.is_empty() && !may_add_copy {
        return Some(affinity(state, &name, &current_copies(state, placement, wanted, recorded), &[]));
    }

    // An operator may have created or restored the volume.
    let mut spare = spare_copies(state, volumes, &name);
    if !recorded.is_empty() {
        // A further replica does not wait for a copy that was left behind on a drained node.
        spare.retain(|node| node.spec.availability == Availability::Active);
    }

    // There is nothing to choose if each copy that the constraints allow gets a replica.
    let needed = match lost {
        Some(_) => unreplaced_copies(volumes, &name),
        None if may_spread && !wanted.is_per_slot() => service.spec.mode.slots().unwrap_or(1) as usize,
        None => 1,
    };
    let allowed = spare.iter().filter(|node| placement.unmet(node).is_none() && service.unmet_grant(node).is_none());
    let allowed: Vec<String> = allowed.map(|node| node.name()).collect();
    if recorded.is_empty() && allowed.len() > needed.max(1) {
        return Some(undecided(&name, &allowed));
    }
    if !spare.is_empty() {
        return Some(affinity(state, &name, &recorded, &spare));
    }

    (!taken.is_empty()).then(|| VolumeAffinity {
        nodes: state.nodes.values().map(|node| node.id).filter(|node| !taken.contains(node)).collect(),
        location: format!("its copy of volume {name} was given up, and it needs a node without another replica's copy"),
        remedy: "add such a node, or make one available to the task".into(),
    })
}

/// Narrows the copies that a slot may share with other services. Those of replicas that were scaled away are outdated,
/// and only that of the first replica stays in use whatever the number of replicas.
fn current_copies<'a>(
    state: &State,
    placement: &Placement,
    wanted: &SlotVolume<'_>,
    mut copies: Vec<&'a ClusterVolume>,
) -> Vec<&'a ClusterVolume> {
    let mut prefer = |is_better: &dyn Fn(&ClusterVolume, &VolumeUser) -> bool| {
        let has_user = |copy: &&ClusterVolume| copy.users.iter().any(|user| is_better(copy, user));
        if copies.iter().any(has_user) {
            copies.retain(has_user);
        }
    };

    // Each replica of a renamed service keeps its own copy.
    let has_left = |name: &str| state.service_named(name).is_none_or(|it| it.retiring || it.removing);
    prefer(&|_, user| user.slot > 1 && user.slot == wanted.user().slot && has_left(&user.service));
    prefer(&|_, user| user.slot <= 1 || state.service_named(&user.service).is_some_and(|it| it.has_slot(user.slot)));
    if wanted.user().slot <= 1 {
        prefer(&|copy, user| {
            user.slot <= 1 && state.nodes.get(&copy.node).is_none_or(|it| placement.unmet(it).is_none())
        });
    }
    copies
}

/// Returns the nodes whose copy belongs to other replicas than those that used the `lost` copy.
fn sibling_nodes(volumes: &Volumes, wanted: &SlotVolume<'_>, lost: &ClusterVolume) -> BTreeSet<NodeId> {
    let service = wanted.user().service;
    let is_sibling = |user: &VolumeUser| user.service == service && !lost.users.contains(user);
    let copies = volumes.of_service(&service).filter(|copy| wanted.is_exclusive() && wanted.matches(copy));
    copies.filter(|copy| copy.users.iter().any(is_sibling)).map(|copy| copy.node).collect()
}

/// Counts the abandoned copies of a volume whose slots are not bound to another copy yet.
fn unreplaced_copies(volumes: &Volumes, name: &str) -> usize {
    let lost = volumes.all_abandoned().filter(|lost| lost.name == name && !lost.users.is_empty());
    lost.filter(|lost| volumes.named(name).all(|copy| copy.users.is_disjoint(&lost.users))).count()
}

/// Returns the nodes with a spare copy of a volume. A machine that has left and joined again counts once.
fn spare_copies<'a>(state: &'a State, volumes: &Volumes, name: &str) -> Vec<&'a Node> {
    let has_rejoined = |node: &Node| {
        state.has_left(node) && state.nodes.values().any(|other| !state.has_left(other) && other.name() == node.name())
    };
    state.nodes.values().filter(|node| volumes.is_spare(name, node) && !has_rejoined(node)).collect()
}

/// Returns the value of `--node` that selects a copy, whose node may have been removed.
fn host_of(copy: &ClusterVolume) -> String {
    if copy.hostname.is_empty() { copy.node.to_string() } else { copy.hostname.clone() }
}

/// Allows no node until an operator has chosen among the copies on `hosts`.
fn undecided(name: &str, hosts: &[String]) -> VolumeAffinity {
    /// The number of copies that are named, which limits the length of the message.
    const LISTED: usize = 5;

    let listed = &hosts[..hosts.len().min(LISTED)];
    let command = |host: &String| format!("`orca volume rm --cluster --accept-data-loss --node {host} {name}`");
    let commands: Vec<String> = listed.iter().map(command).collect();
    VolumeAffinity {
        nodes: BTreeSet::new(),
        location: format!("volume {name} has {} candidate copies", hosts.len()),
        remedy: format!(
            "choose by giving up each copy that you do not want, which deletes no files: {}",
            commands.join(" or ")
        ),
    }
}

/// Returns the operator's choices for a task that cannot reach the `copies` of its volume.
fn choices_without_data(state: &State, name: &str, copies: &[&ClusterVolume]) -> String {
    let standbys = || state.standbys.values().map(Arc::as_ref);
    let mut fallbacks =
        copies.iter().map(|copy| VolumeFallback::find(name, copy.node, standbys(), state.backups.all()));
    let fallback = fallbacks.find(|it| *it != VolumeFallback::default()).unwrap_or_default();

    match copies {
        [only] => fallback.advice(name, &host_of(only)),
        _ => fallback.advice(name, "NODE"),
    }
}

fn affinity(state: &State, name: &str, recorded: &[&ClusterVolume], unrecorded: &[&Node]) -> VolumeAffinity {
    let mut nodes: BTreeSet<NodeId> = unrecorded.iter().map(|node| node.id).collect();
    let mut places: Vec<String> = unrecorded.iter().map(|node| format!("on {}", node.name())).collect();
    for volume in recorded {
        places.push(match state.nodes.get(&volume.node).filter(|node| !state.has_left(node)) {
            None => format!("on {}, which must join the cluster again", volume.hostname),
            Some(node) if volume.id.is_some() && !state.holds_volume(node, volume) => {
                format!("missing on {}, where it was deleted or replaced, or its disk is not mounted", node.name())
            }
            Some(node) => {
                nodes.insert(node.id);
                format!("on {}", node.name())
            }
        });
    }

    let is_reachable = nodes
        .iter()
        .filter_map(|id| state.nodes.get(id))
        .any(|it| it.state == NodeState::Ready && !it.has_failed_disk());
    let remedy = if is_reachable {
        format!(
            "change the service or that node so that the task fits, or move the data with \
             `orca volume move --to NODE {name}`"
        )
    } else {
        choices_without_data(state, name, recorded)
    };
    VolumeAffinity { nodes, location: format!("volume {name} is {}", places.join(" and ")), remedy }
}

/// Returns the nodes on which the task's new volumes would also suit the services that share them, directly or through
/// other volumes. Without such services, returns the nodes with abandoned files, which are better than none.
pub fn preferred(state: &State, volumes: &Volumes, service: &Service, task: &Task) -> Option<BTreeSet<NodeId>> {
    let mut keys: Vec<String> = SlotVolume::of_task(service, task).map(|wanted| wanted.sharing_key()).collect();
    let mut group = BTreeMap::new();
    let mut names = BTreeSet::new();
    while let Some(key) = keys.pop() {
        for other in state.services_sharing(&key).filter(|other| other.id != service.id) {
            if group.insert(other.id, other).is_none() {
                let new = SlotVolume::of_slot(other, task.slot).filter(|it| names.insert(it.name()));
                keys.extend(new.map(|wanted| wanted.sharing_key()));
            }
        }
    }

    if group.is_empty() {
        let is_usable = |copy: &&ClusterVolume| {
            SlotVolume::of_task(service, task).any(|wanted| wanted.matches(copy))
                && volumes.get(&copy.name, copy.node).is_none()
                && state.nodes.get(&copy.node).is_some_and(|node| node.description.volumes.contains(&copy.name))
        };
        let nodes: BTreeSet<NodeId> = volumes.all_abandoned().filter(is_usable).map(|copy| copy.node).collect();
        return (!nodes.is_empty()).then_some(nodes);
    }

    let has =
        |node: &Node, name: &String| volumes.get(name, node.id).is_some() || node.description.volumes.contains(name);
    names.retain(|name| state.nodes.values().any(|node| has(node, name)));
    let suits =
        |node: &&Node| group.values().all(|other| other.may_run_on(node)) && names.iter().all(|it| has(node, it));
    let nodes: BTreeSet<NodeId> = state.nodes.values().filter(suits).map(|node| node.id).collect();

    // A replica that is tied to a node may have the data for a new volume there.
    let live = group.keys().flat_map(|id| state.tasks_of(*id)).filter(|other| other.is_live());
    let homes = BTreeSet::from_iter(live.filter_map(|other| state.home_of(other)).filter(|it| nodes.contains(it)));
    Some(if homes.is_empty() { nodes } else { homes })
}
