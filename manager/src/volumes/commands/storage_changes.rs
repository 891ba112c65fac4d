//! Refuses a deployment or rollback after which a service would not find its data, unless the user allows it.
//!
//! Managers cannot distinguish a rename from a typo, or a current copy from a stale one. They only check that each
//! service keeps the same storage at the same path, on the same node.

use model::{Mount, MountSource, Service, ServiceSpec, Stack, Task, has_cache_label, is_per_task};

use crate::state::{ApplyError, Command, State};

/// Checks the stacks that the users' `commands` have changed.
pub(crate) fn check_entry(before: &State, after: &State, commands: &[Command]) -> Result<(), ApplyError> {
    if commands.contains(&Command::AllowStorageChange) {
        return Ok(());
    }

    for command in commands {
        match command {
            Command::ApplyStack(apply) => {
                for (old, new) in changed(before, after, &apply.stack.name) {
                    check_mounts(before, old, &old.spec, new)?;
                    check_service(before, old, new)?;
                }
                check_renames(before, &apply.stack)?;
            }
            // A rollback may abandon the storage of a target that has not succeeded.
            Command::RollbackStack { stack, .. } => {
                changed(before, after, stack).try_for_each(|(old, new)| check_service(before, old, new))?;
            }
            Command::RollbackService { service, failed: None, .. } => {
                let released =
                    |old: &&Service| old.spec.owning_stack().and_then(|it| before.newest_release(it)).is_some();
                let pair = before.services.get(service).filter(released).zip(after.services.get(service));
                pair.map_or(Ok(()), |(old, new)| check_service(before, old, new))?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns the swarm services of `stack` whose spec has changed, each before and after.
fn changed<'a>(
    before: &'a State,
    after: &'a State,
    stack: &'a str,
) -> impl Iterator<Item = (&'a Service, &'a Service)> {
    let pairs = before.services_of_stack(stack).filter_map(|old| Some((old, after.services.get(&old.id)?)));
    pairs.filter(|(old, new)| old.spec.is_swarm() && !old.removing && old.spec != new.spec)
}

fn check_service(state: &State, old: &Service, new: &Service) -> Result<(), ApplyError> {
    check_mounts(state, old, old.stable_spec(), new)?;
    if !new.has_anonymous_volume() && !new.spec.has_exclusive_path() {
        return Ok(());
    }

    let tasks = state.tasks_of(old.id).filter(|task| task.is_live() && task.status.has_run());
    let mut homes = tasks.filter_map(|task| state.nodes.get(&state.home_of(task)?));
    match homes.find(|node| new.spec.placement.unmet(node).is_some()) {
        Some(node) => {
            let reason = format!("its placement would exclude node {}, which has its files", node.name());
            Err(refusal(&new.spec, "", reason))
        }
        None => Ok(()),
    }
}

/// Checks that `new` has every mount through which a `revision` of `old` has written data.
fn check_mounts(state: &State, old: &Service, revision: &ServiceSpec, new: &Service) -> Result<(), ApplyError> {
    match lost_mount(state, old, revision, &new.spec) {
        Some((source, target)) => {
            Err(refusal(&new.spec, target, format!("it would no longer have {source} at {target}")))
        }
        None => Ok(()),
    }
}

/// Checks that no new service is a copy of one that `stack` no longer declares, without that one's data.
fn check_renames(state: &State, stack: &Stack) -> Result<(), ApplyError> {
    let is_dropped = |old: &&Service| !old.removing && stack.services.iter().all(|spec| spec.name != old.spec.name);
    let added = stack.services.iter().filter(|spec| spec.is_swarm() && state.service_named(&spec.name).is_none());

    for new in added {
        let is_copy = |old: &&Service| {
            old.spec.container.has_same_repository(&new.container)
                && old.spec.container.has_same_command(&new.container)
        };
        for old in state.services_of_stack(&stack.name).filter(is_dropped).filter(is_copy) {
            let lost = match lost_mount(state, old, old.stable_spec(), new) {
                Some((source, _)) => source,
                None if old.has_anonymous_volume() => "anonymous volume",
                None => continue,
            };
            return Err(refusal(
                new,
                "",
                format!("it looks like {} renamed, but would lack its {lost}", old.spec.name),
            ));
        }
    }
    Ok(())
}

/// Returns the source and target of a mount of `revision` that has data, and that `next` lacks.
fn lost_mount<'a>(
    state: &State,
    service: &Service,
    revision: &'a ServiceSpec,
    next: &ServiceSpec,
) -> Option<(&'a str, &'a str)> {
    let mut lost = revision.mounts().filter(|mount| !next.mounts().any(|other| is_same_place(mount, other)));
    lost.find_map(|mount| {
        let source = data_source(mount).filter(|_| !has_cache_label(&revision.labels))?;
        let has_written = |task: &Task| task.status.has_run() && task.spec.mounts().any(|it| is_same_place(mount, it));

        // The records of local volumes outlast the task history.
        let mut copies = state.volumes.of_service(&service.spec.name);
        let is_recorded = copies.any(|copy| copy.may_have_data && (copy.name == source || source.contains("{{")));
        (is_recorded || state.tasks_of(service.id).any(has_written)).then_some((source, mount.target.as_str()))
    })
}

/// Returns whether two mounts show the same files at the same path.
fn is_same_place(first: &Mount, second: &Mount) -> bool {
    let has_same_source = match (&first.source, &second.source) {
        (MountSource::Bind { path, .. }, MountSource::Bind { path: other, .. }) => path == other,
        (MountSource::Volume { name, subpath, .. }, MountSource::Volume { name: other, subpath: within, .. }) => {
            name == other && subpath == within
        }
        _ => false,
    };
    has_same_source && first.target == second.target
}

/// Returns the volume or host path of a writable mount whose files outlast a task, and are not a cache.
fn data_source(mount: &Mount) -> Option<&str> {
    match &mount.source {
        MountSource::Volume { spec, .. } if has_cache_label(&spec.labels) => None,
        MountSource::Volume { spec, .. } if spec.is_local() || spec.is_network() || spec.driver.is_some() => {
            mount.writable_volume().filter(|name| !is_per_task(name))
        }
        _ => mount.exclusive_path(),
    }
}

fn refusal(service: &ServiceSpec, target: &str, reason: String) -> ApplyError {
    ApplyError::StorageChange { service: service.name.clone(), target: target.to_owned(), reason }
}
