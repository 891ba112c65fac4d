//! Decides which volumes move together, and whether a node can take them and their tasks.

use std::collections::{BTreeMap, BTreeSet};

use model::confinement::CONFINED_LABEL;
use model::{
    Availability, MountSource, MoveId, MovePhase, Node, NodeId, NodeState, PortSpec, PublishMode, SlotVolume, Task,
    TemplateContext, VolumeClaims, VolumeMove, VolumeUser,
};

use super::anti_affinity::{self, Neighbours};
use super::filter::rejection_reason;
use super::node_info::AvailableResources;
use crate::state::State;

/// Builds a move of the volume `name` away from `source`. Without a `target`, it chooses the node of the standby
/// copy, or else the suitable node with the fewest tasks, and avoids nodes with conditions.
///
/// # Errors
/// Returns the reason why the volume cannot move.
pub fn prepare(
    state: &State,
    id: MoveId,
    name: &str,
    source: NodeId,
    target: Option<NodeId>,
) -> Result<VolumeMove, String> {
    let source =
        state.nodes.get(&source).filter(|node| !state.has_left(node)).ok_or("its node has left the cluster")?;
    if source.state == NodeState::Down {
        return Err(format!("its node {} is down", source.name()));
    }

    let volumes = group(state, name, source);
    for (name, id) in &volumes {
        let reported = &source.description;
        // The names come from a worker, and become paths on the target.
        model::check_object_name("volume", name).map_err(|error| error.to_string())?;
        if state.move_of(name, source.id).is_some() {
            return Err(format!("{name} is already being moved: wait, or run `orca volume move --cancel {name}`"));
        } else if !reported.volumes.contains(name) || reported.volume_ids.get(name) != id.as_ref() {
            return Err(format!("{name} is missing on {}", source.name()));
        }
    }

    let records = volumes.keys().filter_map(|name| state.volumes.get(name, source.id));
    let users = records.flat_map(|volume| state.volume_users(volume));
    let mut services = users.filter_map(|user| state.service_named(&user.service));
    if let Some(service) = services.find(|service| service.has_anonymous_volume()) {
        return Err(format!(
            "service {} also keeps files in an anonymous volume or an image's VOLUME, which would stay behind: copy \
             them to a named volume and mount it at that path, or mount a tmpfs there if they need not last",
            service.spec.name
        ));
    }

    let standby = volumes.keys().find_map(|name| state.standby_of(name, source.id));
    let copy_on = |node: NodeId| standby?.live_copies().find(|it| it.node == node && it.report.as_of.is_set());

    let neighbours = Vec::from_iter(tasks(state, &volumes, source).map(|task| (task, Neighbours::of(state, task))));
    let is_wanted = |node: &&Node| node.id != source.id && target.is_none_or(|target| target == node.id);
    let mut candidates: Vec<&Node> = state.nodes.values().filter(is_wanted).collect();
    candidates.sort_by_cached_key(|node| {
        // A node whose volumes are leaving is probably about to be drained.
        let is_emptying = state.moves.iter().any(|it| it.source == node.id && it.involves(node.id));
        let lacks_copy = copy_on(node.id).is_none_or(|copy| !copy.report.obstacle.is_empty());
        (
            lacks_copy,
            is_emptying,
            node.description.conditions.is_impaired(),
            neighbours.iter().map(|(task, it)| it.penalty(task, node.id)).sum::<usize>(),
            AvailableResources::new(state, node).tasks(),
        )
    });

    let mut reasons = BTreeMap::new();
    for node in candidates {
        let checked = check_target(state, &volumes, source, node)
            .and_then(|()| anti_affinity::check(state, tasks(state, &volumes, source), node.id));
        let reason = match checked {
            Err(reason) => reason,
            Ok(()) => {
                let moving = Vec::from_iter(tasks(state, &volumes, source));
                return Ok(VolumeMove {
                    id,
                    source: source.id,
                    target: node.id,
                    volumes,
                    images: moving.iter().flat_map(|task| task.spec.container_images()).map(str::to_owned).collect(),
                    confined_stacks: moving
                        .iter()
                        .filter_map(|task| task.spec.container.labels.get(CONFINED_LABEL).cloned())
                        .collect(),
                    bind_sources: moving.iter().flat_map(|task| bind_sources(state, task, node)).collect(),
                    host_ports: moving.iter().flat_map(|task| host_ports(state, task)).collect(),
                    standby: copy_on(node.id).map(|copy| copy.report.id),
                    promotion: None,
                    phase: MovePhase::Copying,
                    step: 0,
                    error: String::new(),
                });
            }
        };
        if target.is_some() {
            return Err(format!("node {} is not suitable: {reason}", node.name()));
        }
        *reasons.entry(reason).or_default() += 1;
    }
    Err(if reasons.is_empty() { "there is no other node to move it to".into() } else { super::explain(&reasons) })
}

/// Returns the host paths that `task` would mount on `node`, and that the node does not create.
pub(super) fn bind_sources(state: &State, task: &Task, node: &Node) -> Vec<String> {
    let Some(service) = state.services.get(&task.service) else { return Vec::new() };
    let names = TemplateContext {
        node_id: node.id.to_string(),
        service_name: service.spec.name.clone(),
        service_labels: service.spec_for(task.spec_version).labels.clone(),
        ..TemplateContext::new(task, None, &node.description.hostname, &node.description.architecture)
    };

    let sources = task.spec.mounts().filter_map(|mount| match &mount.source {
        MountSource::Bind { path, create: false, .. } => Some(names.expand(path)),
        _ => None,
    });
    sources.filter(|path| !model::api_socket::is_source(path)).collect()
}

pub(super) fn host_ports(state: &State, task: &Task) -> Vec<PortSpec> {
    let ports = state.services.get(&task.service).into_iter().flat_map(|it| &it.spec_for(task.spec_version).ports);
    ports.filter(|port| port.mode == PublishMode::Host).cloned().collect()
}

/// Checks that a move would still be accepted. The cluster may have changed while the files were copied.
///
/// # Errors
/// Returns the reason why the move must not continue.
pub fn revalidate(state: &State, current: &VolumeMove, source: &Node, target: &Node) -> Result<(), String> {
    let mut needed = current.volumes.keys().flat_map(|name| group(state, name, source).into_keys());
    if let Some(added) = needed.find(|name| !current.volumes.contains_key(name)) {
        return Err(format!("its tasks now also use volume {added}: run the command again"));
    }
    let mut without = state.clone();
    without.moves.retain(|other| other.id != current.id);
    check_target(&without, &current.volumes, source, target)
        .map_err(|reason| format!("node {} is no longer suitable: {reason}", target.name()))
}

/// Returns the identity that the data of a volume on `node` has, as far as the managers know.
pub fn identity(state: &State, name: &str, node: &Node) -> Option<model::VolumeId> {
    let recorded = state.volumes.get(name, node.id).and_then(|volume| volume.id);
    recorded.or(node.description.volume_ids.get(name).copied())
}

/// Returns `name` and the volumes that share a slot with it, directly or through other volumes.
pub(super) fn group(state: &State, name: &str, node: &Node) -> VolumeClaims {
    let overlaps = |one: &VolumeUser, other: &VolumeUser| {
        one.service == other.service && (one.slot == other.slot || one.slot.min(other.slot) == 0)
    };
    let mut found = VolumeClaims::new();
    let mut pending = vec![name];
    while let Some(name) = pending.pop() {
        if found.insert(name.to_owned(), identity(state, name, node)).is_none() {
            let users = state.volumes.get(name, node.id).into_iter().flat_map(|volume| &volume.users);
            let is_user = |other: &VolumeUser| users.clone().any(|user| overlaps(user, other));
            let related = state.volumes.on(node.id).filter(|other| other.users.iter().any(is_user));
            pending.extend(related.map(|other| other.name.as_str()));

            // A target that was only prepared has created its new volumes, but is not bound to them.
            let slots = users.filter_map(|user| Some((state.service_named(&user.service)?, user.slot)));
            let wanted = slots.flat_map(|(service, slot)| SlotVolume::of_slot(service, slot));
            let prepared = wanted.filter_map(|wanted| node.description.volumes.get(&wanted.name()));
            pending.extend(prepared.map(String::as_str).filter(|name| state.volumes.named(name).next().is_none()));
        }
    }
    found
}

/// Returns one task for each slot that is bound to the volumes and should run, if possible of the stable revision.
pub fn tasks<'a>(state: &'a State, volumes: &VolumeClaims, node: &Node) -> impl Iterator<Item = &'a Task> + use<'a> {
    let users = volumes.keys().filter_map(|name| state.volumes.get(name, node.id)).flat_map(|volume| &volume.users);
    let services: BTreeSet<&str> = users.map(|user| user.service.as_str()).collect();
    let mut slots = BTreeMap::new();
    for service in services.into_iter().filter_map(|name| state.service_named(name)) {
        for task in state.tasks_of(service.id).filter(|task| task.is_live() && !task.status.state.is_terminal()) {
            let mut bound = SlotVolume::of_task(service, task).filter_map(|it| state.volumes.bound(&it));
            if bound.any(|volume| volume.node == node.id && volumes.contains_key(&volume.name)) {
                let chosen = slots.entry((service.id, task.slot)).or_insert(task);
                if task.spec_version == service.stable_version() {
                    *chosen = task;
                }
            }
        }
    }
    slots.into_values()
}

pub(super) fn check_target(state: &State, volumes: &VolumeClaims, source: &Node, target: &Node) -> Result<(), String> {
    if target.state != NodeState::Ready {
        return Err("down".into());
    } else if target.spec.availability != Availability::Active {
        return Err(format!("availability is {}", target.spec.availability));
    }

    for name in volumes.keys() {
        if state.move_of(name, target.id).is_some() {
            return Err(format!("another move of {name} has not finished there"));
        } else if target.description.volumes.contains(name) || state.volumes.get(name, target.id).is_some() {
            return Err(format!("it already has a volume named {name}"));
        }

        for user in state.volumes.get(name, source.id).into_iter().flat_map(|volume| &volume.users) {
            let Some(service) = state.service_named(&user.service) else { continue };
            let is_renamed = |wanted: SlotVolume<'_>| {
                let [before, after] = [source, target].map(|node| wanted.name_on(node));
                before == *name && after != *name
            };
            if SlotVolume::of_slot(service, user.slot).any(is_renamed) {
                return Err(format!("service {} names the volume after its node", user.service));
            }
        }
    }

    check_room(state, tasks(state, volumes, source), target)
}

/// Checks that `target` can run all of `arriving` in addition to its own tasks.
pub(crate) fn check_room<'a>(
    state: &'a State,
    arriving: impl Iterator<Item = &'a Task>,
    target: &'a Node,
) -> Result<(), String> {
    let mut free = AvailableResources::new(state, target);
    let mut placed = Vec::new();
    placed.extend(state.tasks_on(target.id).filter(|it| !it.status.state.is_terminal()).map(|it| it.service));
    for task in arriving {
        let replicas = placed.iter().filter(|service| **service == task.service).count();
        // The stable revision follows its data to any node that the target's constraints allow.
        let newest = state.services.get(&task.service).filter(|service| service.spec.placement.unmet(target).is_none());
        let moved = Task { spec_version: newest.map_or(task.spec_version, |it| it.spec_version), ..task.clone() };
        if let Some(reason) = rejection_reason(state, &moved, target.id, Some(&free), replicas, &[]) {
            let service = state.services.get(&task.service).map_or("", |service| &service.spec.name);
            return Err(format!("{reason} for service {service}"));
        }
        free.reserve(task);
        placed.push(task.service);
    }
    Ok(())
}
