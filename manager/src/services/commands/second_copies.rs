//! Refuses a renamed or duplicated service that would write to storage which another one is using.

use std::collections::BTreeSet;

use model::{ContainerSpec, Mount, SHARED_VOLUME_LABEL, Service, ServiceSpec, Task, has_shared_label};

use crate::state::{ApplyError, ApplyStack, State};

/// A volume or host path to which only one service should write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Storage<'a> {
    Volume(&'a str),
    HostPath(&'a str),
}

impl<'a> Storage<'a> {
    fn of(mount: &'a Mount) -> Option<Self> {
        // Two services expand such a name differently.
        let volume = mount.exclusive_volume().filter(|name| !name.contains(".Service."));
        let path = mount.exclusive_path().filter(|path| !path.contains(".Service."));
        volume.map(Self::Volume).or(path.map(Self::HostPath))
    }
}

impl std::fmt::Display for Storage<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Volume(name) => write!(f, "volume {name}"),
            Self::HostPath(path) => write!(f, "the host path {path}"),
        }
    }
}

/// Rejects the services of a deployment that become second copies of services which its file does not declare.
pub(crate) fn check_deployment(before: &State, after: &State, apply: &ApplyStack) -> Result<(), ApplyError> {
    let declared = BTreeSet::from_iter(apply.stack.services.iter().map(|spec| &spec.name));

    for spec in &apply.stack.services {
        // `up` may leave out services of its file, so it lists the others.
        let is_listed =
            |other: &ServiceSpec| is_same_stack(spec, other) && apply.orphans.iter().any(|it| it == other.key());
        check_no_original(before, after, &spec.name, |other| {
            !declared.contains(&other.name) && (spec.is_swarm() || is_listed(other))
        })?;
    }
    Ok(())
}

/// Rejects a service that becomes a second copy when a client creates or updates it without sending a file.
pub(super) fn check_service(before: &State, after: &State, name: &str) -> Result<(), ApplyError> {
    let Some(spec) = after.service_named(name).map(|it| &it.spec).filter(|it| it.is_swarm()) else { return Ok(()) };
    // The services that a stack already has were declared together.
    let is_member = before.service_named(name).is_some();
    check_no_original(before, after, name, |other| !(is_member && is_same_stack(spec, other)))
}

/// Rejects a service of a stack that starts to write to the storage of `orphan`, whatever the two run.
pub(crate) fn check_orphan(before: &State, orphan: &Service, service: &Service) -> Result<(), ApplyError> {
    let declared = before.service_named(&service.spec.name).filter(|it| !it.retiring);
    let added = &storage_of_revisions(service) - &declared.map(storage_of_revisions).unwrap_or_default();

    let taken = (&added & &storage_of_revisions(orphan)).pop_first();
    taken.map_or(Ok(()), |storage| Err(refusal(&service.spec, storage, orphan)))
}

/// Rejects a deployment that moves storage from one service of `stack` to another. Each has its own rollout, so the
/// second would start before the first has let go.
pub(crate) fn check_moved_storage(before: &State, after: &State, stack: &str) -> Result<(), ApplyError> {
    let staying = Vec::from_iter(after.services_of_stack(stack).filter(|it| !it.removing && !it.retiring));
    for giver in staying.iter().filter(|it| it.has_new_target() && !it.is_scheduled()) {
        // A sidecar that becomes a service gives up its storage, even if the rest of its group keeps it.
        let stable = giver.stable_spec();
        let leaving = stable.group.sidecars().filter(|it| staying.iter().any(|other| other.spec.key() == it.name));
        let mut dropped = &storage_of_revisions(giver) - &storage_of_service(&giver.spec).collect();
        dropped.extend(leaving.flat_map(|sidecar| storage_of(stable, &sidecar.container)));

        for taker in staying.iter().filter(|it| it.id != giver.id && !after.is_one_off(it)) {
            let known = before.services.get(&taker.id).map(storage_of_revisions).unwrap_or_default();
            if let Some(storage) = (&(&storage_of_revisions(taker) - &known) & &dropped).pop_first() {
                let reason = format!(
                    "it would write to {storage} together with {} until its update has succeeded. First scale it to \
                     0 or deploy it without the volume, or allow both writers with the label {SHARED_VOLUME_LABEL}=true",
                    taker.spec.name
                );
                return Err(ApplyError::Invalid { kind: "service", name: giver.spec.name.clone(), reason });
            }
        }
    }
    Ok(())
}

/// Rejects the service `name` if it starts to duplicate a running service for which `counts` holds.
fn check_no_original(
    before: &State,
    after: &State,
    name: &str,
    counts: impl Fn(&ServiceSpec) -> bool,
) -> Result<(), ApplyError> {
    let writes = |it: &&Service| {
        !it.spec.mode.is_job() && it.spec.max_slots() != Some(0) && storage_of_service(&it.spec).next().is_some()
    };
    let Some(service) = after.service_named(name).filter(writes) else { return Ok(()) };
    let old = before.service_named(name).filter(writes).filter(|it| !it.removing);

    let staying = after.services.values().filter(|it| !it.removing && !it.retiring && it.id != service.id);
    for other in staying.filter(|other| counts(&other.spec)) {
        if let Some(storage) = duplicated_storage(after, service, other)
            && old.is_none_or(|old| duplicated_storage(after, old, other).is_none())
        {
            return Err(refusal(&service.spec, storage, other));
        }
    }
    Ok(())
}

/// Returns storage that `other` is using, and on which `service` would run the same image with the same command.
fn duplicated_storage<'a>(state: &State, service: &'a Service, other: &'a Service) -> Option<Storage<'a>> {
    let runs = |task: &&Task| task.is_live() && !task.intent.stopped && !task.status.state.is_terminal();
    // On another node, the same path is another directory.
    let is_within_reach =
        |task: &Task| task.node.and_then(|node| state.nodes.get(&node)).is_none_or(|node| service.may_run_on(node));
    let is_in_use = |storage: &Storage<'_>| {
        state.tasks_of(other.id).filter(runs).any(|task| matches!(storage, Storage::Volume(_)) || is_within_reach(task))
    };

    service.spec.containers().find_map(|own| {
        let originals = other.spec.containers().filter(|it| own.has_same_repository(it) && own.has_same_command(it));
        let held = BTreeSet::from_iter(originals.flat_map(|original| storage_of(&other.spec, original)));
        storage_of(&service.spec, own).filter(|storage| held.contains(storage)).find(is_in_use)
    })
}

fn storage_of<'a>(spec: &'a ServiceSpec, container: &'a ContainerSpec) -> impl Iterator<Item = Storage<'a>> {
    container.mounts.iter().filter(|_| !has_shared_label(&spec.labels)).filter_map(Storage::of)
}

fn storage_of_service(spec: &ServiceSpec) -> impl Iterator<Item = Storage<'_>> {
    spec.containers().flat_map(move |container| storage_of(spec, container))
}

/// Returns the storage that the revisions of a swarm service write to.
fn storage_of_revisions(service: &Service) -> BTreeSet<Storage<'_>> {
    let runs = service.may_have_containers() && service.spec.is_swarm();
    [&service.spec, service.stable_spec()].into_iter().filter(|_| runs).flat_map(storage_of_service).collect()
}

fn is_same_stack(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    one.stack.as_ref().zip(other.stack.as_ref()).is_some_and(|(one, other)| one.stack == other.stack)
}

fn refusal(spec: &ServiceSpec, storage: Storage<'_>, writer: &Service) -> ApplyError {
    let remedy = match (is_same_stack(spec, &writer.spec), spec.is_swarm()) {
        (true, true) => "add `--prune`",
        (true, false) => "add `--remove-orphans`",
        (false, _) => "remove that one first",
    };

    let reason = format!(
        "it would write to {storage} together with service {}. If it replaces that service, {remedy}. \
         Otherwise allow both writers with the label {SHARED_VOLUME_LABEL}=true",
        writer.spec.name
    );
    ApplyError::Invalid { kind: "service", name: spec.name.clone(), reason }
}
