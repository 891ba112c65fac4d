//! Refuses a change of mounts that would start a service without its data (ADR 80).
//!
//! An empty volume never takes the place of data. A deployment that takes a volume with data away from a service, and
//! mounts no other there, needs `--prune`: the image may have a `VOLUME` at that path, which managers cannot see.
//! A user's rollback never returns to a copy that a later one has replaced.

use std::collections::BTreeMap;

use model::{Mount, MountSource, Node, Service, ServiceSpec, has_cache_label, is_per_task};

use super::ApplyError;
use super::replica_volumes::may_run;
use crate::state::{ApplyStack, State};

/// Whether the user has allowed a service to lose a volume.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Removal {
    Allowed,
    Refused,
}

/// A mount through which a replica has written data.
struct Data<'a> {
    /// The expanded name of the volume, or the host path.
    source: String,
    slot: u32,
    node: &'a Node,
}

/// Checks each service of a stack's deployment.
pub(super) fn check_deployment(before: &State, after: &State, apply: &ApplyStack) -> Result<(), ApplyError> {
    let removal = if apply.remove_orphans { Removal::Allowed } else { Removal::Refused };
    let services = apply.stack.services.iter().filter_map(|spec| after.service_named(&spec.name));
    services.filter(|service| service.spec.is_swarm()).try_for_each(|service| check(before, service, removal))
}

/// Checks a change of one service, which names each mount that it removes.
pub(super) fn check_service(before: &State, service: &Service) -> Result<(), ApplyError> {
    check(before, service, Removal::Allowed)
}

/// Checks that rolling `service` back to `restored` does not hide its data behind the storage that it had earlier. That
/// is right for a database with a volume for each version, and wrong after a rename, so the user must choose.
pub(super) fn check_rollback(state: &State, service: &Service, restored: &ServiceSpec) -> Result<(), ApplyError> {
    let stable = service.stable_spec();
    let is_kept = |source: &str| restored.mounts().any(|mount| source_of(mount) == Some(source));
    let had_anonymous_volume =
        || state.nodes.values().any(|it| it.description.anonymous_volume_owners.contains(&service.id));

    for mount in stable.mounts().filter(|mount| stable.stack.is_some() && mount.writable_volume().is_some()) {
        let Some(source) = data_source(stable, mount).filter(|source| !is_kept(source)) else { continue };
        let earlier = match restored.mounts().find(|other| other.target == mount.target) {
            Some(other) if let Some(earlier) = data_source(restored, other) => earlier,
            Some(other) if !matches!(other.source, MountSource::Volume { name: None, .. }) => continue,
            _ if had_anonymous_volume() => "its anonymous volume",
            _ => continue,
        };

        if let Some(data) = find_data(state, service, stable, source).first() {
            let reason = format!(
                "a rollback would return to the older files in {earlier}, and hide what it has written to {} since. \
                 Deploy a file that has the earlier image and the volume that you want",
                data.source
            );
            let service = service.spec.name.clone();
            return Err(ApplyError::VolumeReplaced { service, target: mount.target.clone(), reason });
        }
    }
    Ok(())
}

fn check(before: &State, service: &Service, removal: Removal) -> Result<(), ApplyError> {
    let Some(old) = before.service_named(&service.spec.name) else { return Ok(()) };
    let is_kept = |source: &str| service.spec.mounts().any(|mount| source_of(mount) == Some(source));

    for revision in [&old.spec, old.stable_spec()] {
        for mount in revision.mounts() {
            let Some(source) = data_source(revision, mount).filter(|source| !is_kept(source)) else { continue };
            let successor = successor(&service.spec, &mount.target);

            for data in find_data(before, old, revision, source) {
                let reason = match successor {
                    Some(template) => empty_successor(before, service, &data, template),
                    None if removal == Removal::Refused && mount.writable_volume().is_some() => Some(format!(
                        "the file no longer mounts the volume {}, which has its data. Mount it again, or deploy with \
                         --prune to continue without it. Its files stay on the node",
                        data.source
                    )),
                    None => None,
                };

                if let Some(reason) = reason {
                    let service = service.spec.name.clone();
                    return Err(ApplyError::VolumeReplaced { service, target: mount.target.clone(), reason });
                }
            }
        }
    }
    Ok(())
}

/// Returns the unexpanded name of a mount's volume, or its host path.
fn source_of(mount: &Mount) -> Option<&str> {
    match &mount.source {
        MountSource::Volume { name, .. } => name.as_deref(),
        MountSource::Bind { path, .. } => Some(path),
        _ => None,
    }
}

/// Returns the source of a mount if the service writes files there that outlast a task, and are not a cache.
fn data_source<'a>(service: &ServiceSpec, mount: &'a Mount) -> Option<&'a str> {
    let source = match &mount.source {
        MountSource::Volume { spec, .. } if has_cache_label(&spec.labels) => None,
        MountSource::Volume { spec, .. } if spec.is_local() || spec.is_network() || spec.driver.is_some() => {
            mount.writable_volume()
        }
        _ => mount.exclusive_path(),
    };
    source.filter(|source| !is_per_task(source) && !has_cache_label(&service.labels))
}

/// Returns the unexpanded name of the volume at `target`, if it is one that a node would create empty.
fn successor<'a>(service: &'a ServiceSpec, target: &str) -> Option<&'a str> {
    let is_plain = |mount: &Mount| matches!(&mount.source, MountSource::Volume { spec, .. } if spec.is_plain());
    let mounts = service.mounts().filter(|mount| mount.target == target && is_plain(mount));
    mounts.filter_map(source_of).find(|name| !is_per_task(name) && model::data_volumes(service).any(|it| it == *name))
}

/// Returns each copy of `source` on which the service has run, with its lowest slot.
fn find_data<'a>(state: &'a State, service: &'a Service, revision: &ServiceSpec, source: &str) -> Vec<Data<'a>> {
    let name = &service.spec.name;
    let expand = |slot, node| model::volume_name(service, revision, source, slot, node);
    // The node of a copy may have been removed. Most names are the same on any other.
    let node_of = |id| state.nodes.get(&id).or_else(|| state.nodes.values().next());

    // The records of local volumes outlast the task history, but other storage has none.
    let mut places = Vec::new();
    for copy in state.volumes.of_service(name).filter(|copy| copy.may_have_data) {
        let Some(node) = node_of(copy.node) else { continue };
        let slots = copy.users.iter().filter(|user| user.service == *name).map(|user| user.slot.max(1));
        places.extend(slots.filter(|slot| expand(*slot, node) == copy.name).map(|slot| (slot, node)));
    }
    for task in state.tasks_of(service.id).filter(|task| task.status.has_run() && !task.is_canary()) {
        let has_mount = task.spec.mounts().any(|mount| source_of(mount) == Some(source));
        places.extend(task.node.filter(|_| has_mount).and_then(node_of).map(|node| (task.slot.max(1), node)));
    }

    places.sort_by_key(|(slot, _)| *slot);
    let mut copies = BTreeMap::new();
    for (slot, node) in places {
        let source = expand(slot, node);
        copies.entry((node.id, source.clone())).or_insert(Data { source, slot, node });
    }
    copies.into_values().collect()
}

/// Describes the refusal if `template` names a volume for the replica of `data` that no node has.
fn empty_successor(state: &State, service: &Service, data: &Data<'_>, template: &str) -> Option<String> {
    let Data { source, slot, node } = data;
    let successor = model::volume_name(service, &service.spec, template, *slot, node);
    let exists = successor == *source
        || state.volumes.named(&successor).next().is_some()
        || state.nodes.values().any(|node| node.description.volumes.contains(&successor));
    if exists || *slot > 1 && !may_run(service, *slot) {
        return None;
    }

    let name = &service.spec.name;
    let host = &node.description.hostname;
    let keep = if model::is_per_replica(template) {
        "For a copy on each node, keep the old name and set `max_replicas_per_node`. To use the template,"
    } else {
        "To keep the data, mount it as before, or"
    };
    let copy = if state.volumes.get(source, node.id).is_some() {
        format!(
            "`orca service scale {name}=0`, `orca volume export --node {host} -o data.tar {source}` and \
             `orca volume import --node {host} {successor} data.tar`"
        )
    } else {
        format!(
            "`orca volume import --node {host} {successor} data.tar`, from an archive of the stopped service's files"
        )
    };
    Some(format!(
        "the empty volume {successor} would replace {source}, which has its data. {keep} first copy it with {copy}. To \
         start empty, run `orca volume create {successor}`"
    ))
}
