//! Moves a service from one revision to the next.

use std::collections::BTreeSet;

use model::confinement::CONFINED_LABEL;
use model::{
    Availability, ContainerPhase, MountSource, Node, NodeState, RestartCondition, Revision, STACK_LABEL, Service,
    ServiceId, ServiceMode, ServiceSpec, Task, TaskState, UpdateState, UpdateStatus,
};

use super::scale_down::slots_after;
use super::{autoscale, canary, task_writes};
use crate::state::{ApplyError, Draft, Recreate, State, backup_authorship};

/// Returns the service with a new spec. `recreate` says whether its containers differ (`Changed`), must be replaced
/// for another reason (`Force`), or stay (`Never`).
pub(crate) fn with_new_spec(
    draft: &mut Draft,
    mut before: Service,
    mut spec: ServiceSpec,
    recreate: Recreate,
) -> Service {
    super::autoscale::keep_autoscaled_count(&mut spec, Some(&before));
    autoscale::wake_for_change(draft, &mut before, &spec);

    if !spec.is_swarm() {
        return with_compose_spec(&draft.state, before, spec, recreate != Recreate::Never);
    }

    if recreate == Recreate::Force && [&before.spec, before.stable_spec()].iter().any(|it| !it.needs_recreate(&spec)) {
        spec.force_update = before.spec.force_update.max(before.stable_spec().force_update) + 1;
    }
    let replaces_tasks = recreate != Recreate::Never
        || displaces_tasks(&draft.state, &before, &spec)
        || awaits_dropped_port(&draft.state, &before, &spec)
        || awaits_confinement(&draft.state, &before, &spec)
        || may_lose_volume(&before.spec, &spec) && !draft.state.is_one_off(&before);
    let is_reconsidered = replaces_tasks || before.spec.placement != spec.placement;

    // Submitting a spec resumes a paused update. Scaling to 0 does not, because it would then succeed untested.
    let is_stopped = spec.mode.slots() == Some(0) && before.has_new_target() && !before.is_in_canary();
    let update = if replaces_tasks || before.is_paused() && !is_stopped {
        Some(start_update(draft, before.id, UpdateState::Updating))
    } else {
        before.update.clone()
    };

    let mut after = Service {
        slots: slots_after(&draft.state, &before, &spec),
        update: update.filter(|_| !spec.mode.is_job()),
        is_new: before.is_new && !spec.mode.is_job(),
        spec,
        ..before.clone()
    };
    if is_reconsidered && before.earlier_stable().is_some_and(|it| can_keep_tasks(&it.spec, &after.spec)) {
        return_to_stable(&before, &mut after);
    } else if replaces_tasks {
        add_revision(&draft.state, &before, &mut after);
    } else {
        amend_target(&before, &mut after);
    }

    let mut after = canary::with_canary(draft, &before, after);
    if recreate == Recreate::Never {
        keep_placed_tasks(draft, &before, &mut after);
    }
    after.former = (after.previous_spec() != Some(&before.spec)).then(|| Box::new(before.spec));
    after
}

/// Gives the target of `after` a new number.
fn add_revision(state: &State, before: &Service, after: &mut Service) {
    after.revisions.push(Revision { spec: before.spec.clone(), spec_version: before.spec_version });
    after.spec_version = next_version(state, before);
    after.stable = can_serve_until(state, before, &after.spec).then(|| before.stable_version());
    after.previous = after.stable.is_none().then(|| Box::new(before.stable_spec().clone()));

    // An update that replaces an unfinished one still waits for its migration.
    if before.has_started() {
        after.needs.clear();
    }
    if after.stable.is_none() {
        after.started_on.clear();
    }
}

/// Gives a number to a target that replaces no container, so that it can wait while its tasks serve as `before`.
pub(crate) fn split_target(draft: &Draft, before: &Service, after: &mut Service) {
    let spec = ServiceSpec { mode: after.spec.mode, ..before.stable_spec().clone() };
    let spec_version = next_version(&draft.state, after);

    after.revisions.push(Revision { spec, spec_version: after.spec_version });
    after.stable = Some(after.spec_version);
    after.spec_version = spec_version;
    after.previous = None;
    after.update = Some(start_update(draft, after.id, UpdateState::Updating));
}

/// Makes the target of `service` its stable revision.
pub(super) fn succeed(draft: &mut Draft, service: &mut Service) {
    if service.changes_only_traffic() {
        relabel_tasks(draft, service, service.stable_version(), |_, _| true);
    }
    if let Some(stable) = service.earlier_stable() {
        service.previous = Some(Box::new(stable.spec.clone()));
        service.started_version = service.spec_version;
    }

    if service.has_anonymous_volume() && draft.state.has_dropped_anonymous_volumes(service) {
        service.anonymous_volume_since = None;
        release_homes(draft, service);
    }

    service.stable = None;
    service.started_on.clear();
}

/// Unties the live tasks of `service` from their nodes, unless they write to a host path.
fn release_homes(draft: &mut Draft, service: &Service) {
    let is_free = |task: &&Task| {
        task.is_live() && task.home.is_some() && !service.spec_for(task.spec_version).has_exclusive_path()
    };
    for task in Vec::from_iter(draft.state.tasks_of(service.id).filter(is_free).cloned()) {
        task_writes::put_task(draft, Task { home: None, ..task });
    }
}

pub(crate) fn record_first_success(draft: &mut Draft, id: ServiceId, expected_version: u64) -> Result<(), ApplyError> {
    draft.service_at_version(id, expected_version)?;
    draft.amend_service(id, |service| service.is_new = false);
    Ok(())
}

/// Forgets the revisions to which nothing refers. Call this once, after the commands of an entry.
pub(crate) fn forget_revisions(draft: &mut Draft, before: &State) {
    for id in draft.changed_services(before) {
        let Some(service) = draft.state.services.get(&id).filter(|it| !it.revisions.is_empty()) else { continue };
        // Most entries of a rollout only report on tasks, of which a service may have thousands.
        let is_rolling = service.update.as_ref().is_some_and(|update| update.state.is_in_progress());
        if is_rolling && service.meta.version != draft.version {
            continue;
        }

        let active = draft.state.tasks_of(id).filter(|task| task.is_live() || !task.status.state.is_terminal());
        let mut used = BTreeSet::from_iter(active.map(|task| task.spec_version).chain(service.stable));
        used.extend(service.started_on.values().flat_map(|it| it.earlier_version.into_iter().chain([it.spec_version])));
        if service.revisions.iter().any(|revision| !used.contains(&revision.spec_version)) {
            draft.amend_service(id, |it| it.revisions.retain(|revision| used.contains(&revision.spec_version)));
        }
    }
}

fn with_compose_spec(state: &State, before: Service, spec: ServiceSpec, recreate: bool) -> Service {
    let spec_version = if recreate { next_version(state, &before) } else { before.spec_version };
    let mut slots = before.slots.clone();
    if recreate {
        slots.added.clear();
    }
    slots.scale(before.spec.mode.slots().unwrap_or(0), spec.mode.slots().unwrap_or(0));
    Service { spec, spec_version, slots, ..before }
}

/// Returns a spec version that is higher than that of every existing task, even after rollbacks.
pub(super) fn next_version(state: &State, service: &Service) -> u64 {
    state.tasks_of(service.id).map(|task| task.spec_version).fold(service.newest_version(), u64::max) + 1
}

/// Returns whether the service has a revision that can stand in until `next` has succeeded. A migration has none,
/// because an older one must not run again.
pub(super) fn can_serve_until(state: &State, service: &Service, next: &ServiceSpec) -> bool {
    // A failed release may have left the service behind, for its logs.
    let is_leftover = service.retiring && service.is_new && !service.wants_containers();
    let has_revision = (service.has_started() || service.has_new_target()) && !is_leftover;
    if next.schedule.is_some() {
        let is_ready = has_revision || service.spec.depends_on.is_empty();
        let awaits_others = !next.depends_on.is_empty();
        return service.is_scheduled() && !service.removing && is_ready && awaits_others;
    }

    let ends = next.mode.is_job() || state.is_one_off(service) || has_run_once(state, service, next);
    has_revision && !service.removing && !ends
}

/// Returns whether the service is used like a job: it takes no traffic, may end, and all its replicas have exited.
fn has_run_once(state: &State, service: &Service, next: &ServiceSpec) -> bool {
    let may_end = matches!(next.container.restart.condition, RestartCondition::No | RestartCondition::OnFailure);
    let takes_traffic = !next.routes.is_empty() || !next.ports.is_empty();
    let has_exited = |task: &Task| {
        let is_restarting = task.status.container.as_ref().is_some_and(|it| it.phase == ContainerPhase::Restarting);
        is_restarting || matches!(task.status.state, TaskState::Complete | TaskState::Failed | TaskState::Rejected)
    };

    let is_replica = |task: &&Task| task.is_live() && task.spec_version == service.stable_version();
    let mut replicas = state.tasks_of(service.id).filter(is_replica).peekable();
    may_end && !takes_traffic && replicas.peek().is_some() && replicas.all(has_exited)
}

/// Returns whether a task may be waiting to listen on a port that `spec` no longer routes to or publishes.
fn awaits_dropped_port(state: &State, before: &Service, spec: &ServiceSpec) -> bool {
    let publishes_tcp = |spec: &ServiceSpec| spec.ports.iter().any(|port| port.protocol == model::Protocol::Tcp);
    let is_unpublished = spec.stack.is_some() && publishes_tcp(&before.spec) && !publishes_tcp(spec);
    let dropped = &before.spec.required_ports() - &spec.required_ports();

    let mut waiting = state.tasks_of(before.id).filter(|task| task.is_live() && !task.status.is_serving());
    waiting.any(|task| is_unpublished || !task.spec.required_ports.is_disjoint(&dropped))
}

/// Returns whether the constraints of `spec` exclude a node that has a replica.
pub(super) fn displaces_tasks(state: &State, before: &Service, spec: &ServiceSpec) -> bool {
    let mut replicas = state.tasks_of(before.id).filter(|task| task.is_live() && task.pinned_node.is_none());
    !spec.mode.is_job()
        && before.spec.placement.constraints != spec.placement.constraints
        && replicas.any(|task| is_displaced(state, task, spec))
}

/// Rejects constraints that would stop every task of a global service, and start none that has its data.
pub(super) fn check_global_placement(state: &State, spec: &ServiceSpec) -> Result<(), ApplyError> {
    let is_guarded = spec.mode == ServiceMode::Global && spec.is_swarm() && spec.min_available != Some(0);
    let is_changed = |before: &&Service| is_guarded && before.spec.placement.constraints != spec.placement.constraints;
    let Some(before) = state.service_named(&spec.name).filter(is_changed) else { return Ok(()) };

    let is_eligible = |node: &Node| {
        let volumes = model::global_volumes(before, node);
        node.state != NodeState::Down
            && node.spec.availability != Availability::Drain
            && spec.placement.unmet(node).is_none()
            && (volumes.is_empty() || !volumes.is_disjoint(&node.description.volumes))
    };
    let serving = || state.tasks_of(before.id).filter(|task| task.is_live() && task.status.is_serving());
    let stops_all = serving().next().is_some() && serving().all(|task| is_displaced(state, task, spec));
    if !stops_all || state.nodes.values().any(is_eligible) {
        return Ok(());
    }

    let reason = "no available node meets the new constraints and has the service's volumes, so every task would \
                  stop. Correct them, or allow this with `--min-available 0` (`deploy.x-orca-min-available: 0` in \
                  a stack file)";
    Err(ApplyError::Invalid { kind: "service", name: spec.name.clone(), reason: reason.into() })
}

/// Rejects a new global service whose volume has data only on nodes that it may not use, as after a rename.
pub(super) fn check_global_volumes(state: &State, spec: &ServiceSpec) -> Result<(), ApplyError> {
    let is_guarded = spec.mode == ServiceMode::Global && spec.is_swarm() && spec.has_exclusive_storage();
    if !is_guarded || state.service_named(&spec.name).is_some() {
        return Ok(());
    }

    for volume in spec.mounts().filter_map(model::Mount::exclusive_volume) {
        let mut allowed = state.nodes.values().filter(|node| spec.placement.unmet(node).is_none());
        let has_copy =
            |node: &Node| node.description.volumes.contains(volume) || state.volumes.get(volume, node.id).is_some();
        if let Some(copy) = state.volumes.named(volume).find(|it| it.may_have_data)
            && !allowed.any(has_copy)
        {
            let reason = format!(
                "volume {volume} is on {}, where it may not run. Correct its constraints, move the data with \
                 `orca volume move --to NODE {volume}`, or create an empty volume on one of its nodes with \
                 `orca volume create {volume}`",
                copy.hostname
            );
            return Err(ApplyError::Invalid { kind: "service", name: spec.name.clone(), reason });
        }
    }
    Ok(())
}

/// Rejects another mode for a swarm service that serves or has data, as Swarm does. Its tasks would have other
/// slots, so an update could neither replace them one by one nor fall back to them.
pub(crate) fn check_mode(state: &State, before: &Service, spec: &ServiceSpec) -> Result<(), ApplyError> {
    let is_changed = before.spec.mode.as_str() != spec.mode.as_str();
    let is_guarded = before.spec.is_swarm() && !before.removing && !state.is_one_off(before);
    let serves = || state.tasks_of(before.id).any(|task| task.is_live() && task.status.is_serving());
    let has_storage = before.spec.has_exclusive_storage() || before.has_anonymous_volume();
    let has_data = || before.has_started() && has_storage && !spec.mode.is_job();
    if !is_changed || !is_guarded || !(serves() || has_data()) {
        return Ok(());
    }

    let name = spec.name.clone();
    let reason = format!("its mode cannot change. Give it another name, or first run `orca service rm {name}`");
    Err(ApplyError::Invalid { kind: "service", name, reason })
}

fn is_displaced(state: &State, task: &Task, spec: &ServiceSpec) -> bool {
    let node = task.node.and_then(|node| state.nodes.get(&node));
    node.is_some_and(|node| spec.placement.unmet(node).is_some())
}

/// Hands tasks over to a revision that differs only in its constraints. As in Swarm, the update then moves only the
/// replicas that those exclude.
pub(super) fn keep_placed_tasks(draft: &mut Draft, before: &Service, after: &mut Service) {
    let is_moved = before.spec.placement.constraints != after.spec.placement.constraints;
    let is_other_revision = after.spec_version != before.spec_version && !after.is_in_canary();
    if !is_moved || !is_other_revision || before.spec.needs_recreate(&after.spec) {
        return;
    }

    if before.has_started() {
        after.started_version = after.spec_version;
    }
    relabel_tasks(draft, after, before.spec_version, |draft, task| {
        task.node.is_some() && !is_displaced(&draft.state, task, &after.spec)
    });
}

/// Lets the live tasks of revision `from` for which `stays` holds join the target without a restart.
fn relabel_tasks(draft: &mut Draft, service: &Service, from: u64, stays: impl Fn(&Draft, &Task) -> bool) {
    let tasks = draft.state.tasks_of(service.id).filter(|task| task.is_live() && task.spec_version == from);
    for task in Vec::from_iter(tasks.filter(|task| stays(draft, task)).cloned()) {
        task_writes::put_task(draft, Task { spec_version: service.spec_version, ..task });
    }
}

/// Returns the status of an update that starts now.
pub(crate) fn start_update(draft: &Draft, service: ServiceId, state: UpdateState) -> UpdateStatus {
    UpdateStatus::started(state, draft.state.next_update_time(service, draft.now))
}

/// Records that the revision of a swarm service has got past its dependencies, with which a scheduled job's
/// target has succeeded. The service keeps its version, so that a concurrent update or a saved plan stays valid.
pub(crate) fn record_start(draft: &mut Draft, id: ServiceId, spec_version: u64) {
    let is_first =
        |service: &&Service| service.spec_version == spec_version && !service.has_started() && service.spec.is_swarm();
    let Some(service) = draft.state.services.get(&id).filter(is_first).cloned() else { return };

    let mut started = Service { started_version: spec_version, ..service };
    if started.is_scheduled() {
        succeed(draft, &mut started);
    }
    draft.amend_service(id, |service| *service = started);
}

/// Returns whether the tasks of `earlier` can run as tasks of `next`.
fn can_keep_tasks(earlier: &ServiceSpec, next: &ServiceSpec) -> bool {
    !earlier.needs_recreate(next) && earlier.placement == next.placement && !may_lose_volume(earlier, next)
}

/// Gives `after` the number of the stable revision, and so abandons the target of `before`.
pub(super) fn return_to_stable(before: &Service, after: &mut Service) {
    after.spec_version = before.stable_version();
    after.started_version = after.spec_version;
    after.revisions.retain(|revision| revision.spec_version != after.spec_version);
    after.revisions.push(Revision { spec: before.spec.clone(), spec_version: before.spec_version });

    after.stable = None;
    after.previous = None;
    after.needs.clear();
    after.started_on.clear();
}

/// Completes a change that replaces no task.
fn amend_target(before: &Service, after: &mut Service) {
    let is_scaled = (before.spec.mode, before.spec.autoscale) != (after.spec.mode, after.spec.autoscale);
    match after.revisions.iter_mut().find(|it| Some(it.spec_version) == before.stable) {
        // A rollback must not undo scaling that came during the update.
        Some(stable) if is_scaled => {
            stable.spec.mode = after.spec.mode;
            if after.spec.autoscale.is_none() && before.spec.autoscale.is_some() {
                stable.spec = stable.spec.manually_scaled(after.spec.mode);
            }
        }
        None if !before.spec.has_same_settings(&after.spec) => after.previous = Some(Box::new(before.spec.clone())),
        Some(_) | None => {}
    }
}

/// Returns whether `spec` brings a deployer's backup commands, which could not run in the tasks that an admin started.
fn awaits_confinement(state: &State, before: &Service, spec: &ServiceSpec) -> bool {
    let is_admins = |task: &Task| task.is_live() && !task.spec.container.labels.contains_key(CONFINED_LABEL);
    backup_authorship::has_deployer_commands(spec)
        && !state.is_one_off(before)
        && state.tasks_of(before.id).any(is_admins)
}

/// Returns whether nodes begin to check a volume that the stack has not created, so that new tasks may be refused.
fn may_lose_volume(before: &ServiceSpec, after: &ServiceSpec) -> bool {
    let is_foreign = |mount: &model::Mount| match &mount.source {
        MountSource::Volume { name: Some(_), spec, .. } => spec.external || !spec.labels.contains_key(STACK_LABEL),
        _ => false,
    };
    after.labels.contains_key(CONFINED_LABEL)
        && !before.labels.contains_key(CONFINED_LABEL)
        && after.mounts().any(is_foreign)
}

/// Says whether the containers of a service are recreated, and whether that has a reason outside their spec.
pub(crate) fn recreation(recreate: bool, is_forced: bool) -> Recreate {
    match (recreate, is_forced) {
        (false, _) => Recreate::Never,
        (true, false) => Recreate::Changed,
        (true, true) => Recreate::Force,
    }
}
