//! Applies a declared stack to the current state. Only services whose containers would change get a new `spec_version`.

use std::collections::BTreeSet;

use model::{
    ContainerSpec, NetworkMode, Service, ServiceId, ServiceSpec, Stack, Task, TaskId, TaskState, compose_label,
};

use super::needs::Cause;
use super::releases::Origin;
use super::{needs, orphans, previews, releases, validate};
use crate::routes::certificates::backend_cas;
use crate::routes::checks;
use crate::services::commands::changed_objects::ChangedObjects;
use crate::services::commands::previews::forget_preview;
use crate::services::commands::revisions::{self, recreation};
use crate::services::commands::{
    canary, conflicts, jobs, one_off, removed_replicas, schedules, secrets, service_writes, stack_label, task_writes,
    tasks,
};
use crate::services::networks::{apply_network, ipam};
use crate::state::{ApplyError, ApplyStack, Draft, IdSource, IntentAction, Recreate, State, check_owner};

/// The effect of deploying a stack on its services, as lists of service keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StackChanges {
    /// Services that did not exist before.
    pub created: Vec<String>,
    /// Services whose spec changed or whose containers are recreated.
    pub updated: Vec<String>,
    /// Services that the deployment left as they were.
    pub unchanged: Vec<String>,
    /// Orphaned services that were marked for removal.
    pub removed: Vec<String>,
}

/// Compares a stack's services before and after the stack was applied.
pub fn changed_services(before: &State, after: &State, apply: &ApplyStack) -> StackChanges {
    let mut changes = StackChanges::default();
    for spec in &apply.stack.services {
        let key = spec.key().to_owned();
        let old = before.service_named(&spec.name);
        let new = after.service_named(&spec.name);
        match (old, new) {
            // A preview leaves out scheduled jobs.
            (None, None) => {}
            (None, _) => changes.created.push(key),
            (Some(old), Some(new)) if is_same(old, new) => changes.unchanged.push(key),
            _ => changes.updated.push(key),
        }
    }

    for service in after.services_of_stack(&apply.stack.name).filter(|service| service.removing || service.retiring) {
        if before.services.get(&service.id).is_some_and(|old| !old.removing) {
            changes.removed.push(service.spec.key().to_owned());
        }
    }
    changes
}

fn is_same(old: &Service, new: &Service) -> bool {
    old.spec == new.spec && old.spec_version == new.spec_version && !old.removing
}

pub(crate) fn apply_stack(draft: &mut Draft, apply: &ApplyStack) -> Result<(), ApplyError> {
    model::check_project_name(&apply.stack.name)?;
    validate::check_settings(&apply.stack)?;
    previews::begin_deployment(draft, &apply.stack)?;

    let before = draft.state.clone();
    let mut ids = apply.ids;
    super::validate::check_members(&apply.stack)?;
    validate::check_same_kind(&draft.state, &apply.stack)?;
    if let Some(expected_version) = apply.expected_version {
        check_unchanged(&draft.state, &apply.stack, expected_version)?;
    }

    // A Compose project must not take over the objects of a stack that has the same name.
    if apply.stack.services.iter().any(ServiceSpec::is_swarm) {
        stack_label::adopt_labelled(draft, &apply.stack.name);
    }

    let mut changed = ChangedObjects::default();
    for network in &apply.stack.networks {
        ipam::check_host_subnets(&draft.state, network, &apply.stack.services)?;
        apply_network(draft, network, apply.recreate, &mut changed, &mut ids)?;
    }

    for name in &apply.stack.external_networks {
        if draft.state.network_named(name).is_none() {
            return Err(ApplyError::NotFound { kind: "external network", name: name.clone() });
        }
    }

    for secret in &apply.stack.secrets {
        if secrets::apply_secret(draft, secret, apply.recreate, &mut ids)? {
            changed.secrets.insert(secret.name.clone());
        }
    }

    for config in &apply.stack.configs {
        if secrets::apply_config(draft, config, apply.recreate, &mut ids)? {
            changed.configs.insert(config.name.clone());
        }
    }

    let mut recreated = BTreeSet::new();
    for spec in &apply.stack.services {
        let service = apply_service(draft, spec, apply, &changed, &mut ids)?;
        recreated.extend(service);
    }

    remove_former_steps(draft, &apply.stack);
    // `up` may declare only some of a project's services, so it lists the orphans.
    let is_listed = |key: &str| apply.orphans.is_empty() || apply.orphans.iter().any(|orphan| orphan == key);
    let is_pruned = |spec: &ServiceSpec| apply.remove_orphans && is_listed(spec.key());
    if apply.deferred.is_empty() {
        orphans::settle_orphans(draft, &before, &apply.stack.name, &apply.stack.services, is_pruned)?;
        crate::services::commands::second_copies::check_deployment(&before, &draft.state, apply)?;
    } else if !apply.stack.services.iter().all(|spec| spec.is_swarm() && spec.mode.is_job()) {
        let reason = "only jobs can be deployed while other services are deferred".into();
        return Err(ApplyError::Invalid { kind: "stack", name: apply.stack.name.clone(), reason });
    }

    record_passed_hooks(draft, &before, apply);
    roll_other_users(draft, apply, &changed, &mut recreated)?;
    crate::services::commands::second_copies::check_moved_storage(&before, &draft.state, &apply.stack.name)?;
    crate::services::commands::replica_volumes::check_deployment(&draft.state, apply)?;
    checks::check_size_of_routes(&draft.state)?;
    for spec in &apply.stack.services {
        conflicts::check_conflicts(&draft.state, &spec.name)
            .map_err(|error| with_prune_hint(&draft.state, apply, error))?;
        canary::check_keeps_traffic(&draft.state, &before, &spec.name)?;
        checks::check_keeps_auth_route(&draft.state, &before, &spec.name)?;
    }

    validate::drop_reversed_dependencies(draft, &apply.stack);
    validate::check_dependencies(&draft.state, &apply.stack.name)?;
    restart_dependents(draft, &apply.stack.name, &apply.stack.services, &recreated, &mut ids);
    if apply.start_stopped {
        start_stopped(draft, &apply.stack.services, &mut ids);
    }

    needs::record_needs(draft, &before, &apply.stack.name, &apply.stack.services, Cause::Deployment);
    releases::record_release(draft, &before, &apply.stack.name, Origin::Deployment(apply), &apply.keep_replicas);
    Ok(())
}

/// Lets the deferred services whose hooks have succeeded finish their rollout. They would otherwise wait for the
/// hooks of the next release, and fail with them.
fn record_passed_hooks(draft: &mut Draft, before: &State, apply: &ApplyStack) {
    let find = |key: &String| before.service_of_stack(&apply.stack.name, key);
    let has_passed = |service: &&Service| {
        let mut hooks = service.spec.depends_on.keys().map(find).peekable();
        hooks.peek().is_some() && hooks.all(|hook| hook.is_some_and(|it| before.is_completed_one_off(it)))
    };
    for service in apply.deferred.iter().filter_map(find).filter(has_passed) {
        revisions::record_start(draft, service.id, service.spec_version);
    }
}

/// Rejects the deployment if any object of the stack has changed since state version `expected_version`.
fn check_unchanged(state: &State, stack: &Stack, expected_version: u64) -> Result<(), ApplyError> {
    let is_own = |owner: &Option<String>| owner.as_ref() == Some(&stack.name);
    let services = state.services_of_stack(&stack.name).map(|found| ("service", &found.spec.name, found.meta));
    let networks = state.networks.values().filter(|found| is_own(&found.spec.stack));
    let networks = networks.map(|found| ("network", &found.spec.name, found.meta));
    let secrets = state.secrets.values().filter(|found| is_own(&found.spec.stack));
    let secrets = secrets.map(|found| ("secret", &found.spec.name, found.meta));
    let configs = state.configs.values().filter(|found| is_own(&found.spec.stack));
    let configs = configs.map(|found| ("config", &found.spec.name, found.meta));
    let mut all = services.chain(networks).chain(secrets).chain(configs);
    match all.find(|(_, _, meta)| meta.version > expected_version) {
        None => Ok(()),
        Some((kind, name, meta)) => {
            Err(ApplyError::Stale { kind, id: name.clone(), expected_version, current_version: meta.version })
        }
    }
}

/// Creates or updates one service. Returns its ID if its containers must be recreated.
fn apply_service(
    draft: &mut Draft,
    spec: &ServiceSpec,
    apply: &ApplyStack,
    changed: &ChangedObjects,
    ids: &mut IdSource,
) -> Result<Option<ServiceId>, ApplyError> {
    model::check_object_name("service", &spec.name)?;
    let mut spec = spec.clone();
    let before = draft.state.service_named(&spec.name).cloned();
    keep_replicas(&mut spec, before.as_ref(), &apply.keep_replicas);
    if let Some(before) = before.as_ref().filter(|_| spec.is_swarm() && spec.force_update == 0) {
        keep_restart_counter(&mut spec, before);
    }

    let unchanged = before.as_ref().filter(|_| apply.recreate == Recreate::Never);
    if !unchanged.is_some_and(|before| keep_containers(&mut spec, &before.spec)) {
        secrets::pin_secrets_and_configs(&draft.state, &mut spec)?;
    }
    backend_cas::pin_backend_cas(&draft.state, &mut spec, unchanged.iter().flat_map(|before| &before.spec.backend_cas));

    conflicts::check_service(&draft.state, &spec)?;
    let Some(before) = before else {
        service_writes::put_service(
            draft,
            removed_replicas::new_service(
                draft,
                removed_replicas::unused_service_id(&draft.state, ids),
                spec,
                apply.no_start,
            ),
        );
        return Ok(None);
    };

    let owner = |spec: &ServiceSpec| spec.stack.as_ref().map(|member| member.stack.clone());
    check_owner("service", &spec.name, owner(&before.spec).as_deref(), owner(&spec).as_deref())?;
    if before.spec.is_swarm() && !spec.is_swarm() {
        return Err(ApplyError::Immutable { service: spec.name, what: "update strategy" });
    }

    revisions::check_mode(&draft.state, &before, &spec)?;
    check_keeps_variables(&before.spec, &spec)?;
    let declared_labels = Vec::from_iter(spec.containers().map(|container| container.labels.clone()));
    spec.containers_mut().zip(before.spec.containers()).for_each(|(to, from)| copy_descriptive_labels(to, from));
    let is_forced = apply.force.iter().any(|key| key == spec.key()) || changed.affects(&spec);
    let (current, outdated) = partition_tasks(&draft.state, &before, &spec, &apply.stale_tasks);
    let recreate = match apply.recreate {
        Recreate::Changed => is_forced || before.spec.needs_recreate(&spec) || !outdated.is_empty(),
        Recreate::Force => true,
        Recreate::Never => false,
    };

    let is_partial = apply.recreate == Recreate::Changed && !is_forced && !apply.renew_volumes;
    let stays = |task: &&&Task| recreate && is_partial && can_keep(task, &before.spec, &spec);
    let kept: Vec<Task> = current.iter().filter(stays).copied().cloned().collect();
    let keeps_all = !kept.is_empty() && kept.len() == current.len() + outdated.len();
    if recreate {
        spec.containers_mut().zip(declared_labels).for_each(|(container, labels)| container.labels = labels);
    }

    jobs::redeploy_job(draft, &before, &mut spec, recreate)?;

    let id = before.id;
    let create_only = apply.no_start || before.create_only && !apply.start_stopped;
    let is_paused = before.is_paused() || before.is_scheduled() && before.has_new_target();
    // `up` starts an idle service, like any other that has no container.
    let starts = !spec.is_swarm() && before.spec.mode != spec.mode;
    if recreate
        || starts
        || before.removing
        || before.retiring
        || before.create_only != create_only
        || !before.spec.has_same_settings(&spec)
        || is_paused
    {
        let is_forced = is_forced || apply.recreate == Recreate::Force;
        // A target that only waits to give up traffic is judged again, against the stable revision.
        let is_changed = recreate || before.changes_only_traffic();
        let after = revisions::with_new_spec(draft, before, spec, recreation(is_changed, is_forced));
        let renews = recreate && apply.renew_volumes;
        let volumes_since = if renews { after.spec_version } else { after.volumes_since };
        for task in kept {
            task_writes::put_task(draft, Task { spec_version: after.spec_version, ..task });
        }
        service_writes::put_service(
            draft,
            Service { volumes_since, removing: false, retiring: false, create_only, ..after },
        );
    } else if before.update.as_ref().is_some_and(|update| update.state == model::UpdateState::RollbackCompleted) {
        // The file declares what the rollback has restored, so the failure is settled.
        service_writes::put_service(draft, Service { update: None, ..before });
    }
    Ok((recreate && !keeps_all).then_some(id))
}

/// Splits the tasks of a Compose service into those that have the definition in `spec` and those that are outdated.
/// A service has both kinds after `up --no-recreate` has added replicas.
fn partition_tasks<'a>(
    state: &'a State,
    service: &Service,
    spec: &ServiceSpec,
    stale: &[TaskId],
) -> (Vec<&'a Task>, Vec<&'a Task>) {
    if spec.is_swarm() || spec.schedule.is_some() {
        return Default::default();
    }
    let tasks = state.tasks_of(service.id).filter(|task| task.is_live() && task.spec_version == service.spec_version);
    tasks.partition(|task| {
        !stale.contains(&task.id)
            && task.spec.network == spec.network
            && task.spec.ports == spec.container_ports().unwrap_or_default()
            && task.spec.containers().count() == spec.containers().count()
            && task.spec.containers().zip(spec.containers()).all(|(own, declared)| is_same_container(own, declared))
    })
}

/// Recreates the services that use a network, secret or config changed by this deployment, but that are not part of
/// the deployment themselves.
fn roll_other_users(
    draft: &mut Draft,
    apply: &ApplyStack,
    changed: &ChangedObjects,
    recreated: &mut BTreeSet<ServiceId>,
) -> Result<(), ApplyError> {
    if apply.recreate == Recreate::Never {
        return Ok(());
    }

    let declared: BTreeSet<&str> = apply.stack.services.iter().map(|spec| spec.name.as_str()).collect();
    let deferred = apply.deferred.iter().filter_map(|key| draft.state.service_of_stack(&apply.stack.name, key));
    let deferred = BTreeSet::from_iter(deferred.map(|service| service.id));
    let concerned = |service: &&Service| {
        !declared.contains(service.spec.name.as_str())
            && !service.retiring
            && !service.spec.is_derived()
            && (!deferred.contains(&service.id) || changed.affects_network(&service.spec))
            && (changed.affects(&service.spec) || changed.affects_backend_ca(&service.spec))
    };
    for service in draft.state.services.values().filter(concerned).cloned().collect::<Vec<_>>() {
        let is_forced = changed.affects(&service.spec);
        let mut spec = service.spec.clone();
        if is_forced {
            secrets::pin_secrets_and_configs(&draft.state, &mut spec)?;
        }
        backend_cas::pin_backend_cas(&draft.state, &mut spec, []);

        let recreate = is_forced || service.spec.needs_recreate(&spec);
        recreated.extend(recreate.then_some(service.id));
        let after = revisions::with_new_spec(draft, service, spec, recreation(recreate, is_forced));
        service_writes::put_service(draft, after);
    }
    Ok(())
}

/// Implements `depends_on: { x: { restart: true } }`: restarts the dependents of recreated services, unless the
/// dependents are being recreated too.
///
/// A dependent with rolling updates is replaced task by task once its dependency is available again. A dependent
/// that shares the dependency's network namespace is skipped here, because it would join the old container's
/// namespace. The node restarts such a dependent once the new container exists.
///
/// As in Compose, any other dependent is restarted only if it is one of the `selected` services and is not stopped.
pub(super) fn restart_dependents(
    draft: &mut Draft,
    stack: &str,
    selected: &[ServiceSpec],
    recreated: &BTreeSet<ServiceId>,
    ids: &mut IdSource,
) {
    let keys: BTreeSet<String> = recreated
        .iter()
        .filter_map(|id| draft.state.services.get(id))
        .map(|service| service.spec.key().to_owned())
        .collect();

    let depends = |service: &&Service| {
        let mut restarting = service.spec.depends_on.iter().filter(|(_, dependency)| dependency.restart);
        let shares = |key: &String| matches!(&service.spec.network, NetworkMode::Service(owner) if owner == key);
        !recreated.contains(&service.id)
            && !service.retiring
            && restarting.any(|(key, _)| keys.contains(key) && !shares(key))
    };

    let rolls = |service: &Service| service.spec.is_swarm() && !service.spec.mode.is_job() && !service.removing;
    let dependents = draft.state.services_of_stack(stack).filter(depends).cloned();
    let (rolling, others): (Vec<Service>, Vec<Service>) = dependents.partition(rolls);
    for service in rolling {
        let spec = service.spec.clone();
        let after = revisions::with_new_spec(draft, service, spec, Recreate::Force);
        service_writes::put_service(draft, after);
    }

    let is_selected = |service: &&Service| selected.iter().any(|spec| spec.name == service.spec.name);
    let others = others.iter().filter(is_selected).map(|service| service.id).collect();
    for task in live_tasks(&draft.state, others).filter(|task| !task.is_down()).collect::<Vec<_>>() {
        tasks::set_run_request(draft, task, IntentAction::Restart, ids);
    }
}

/// Starts tasks that a user has stopped or that have terminated.
pub(super) fn start_stopped(draft: &mut Draft, specs: &[ServiceSpec], ids: &mut IdSource) {
    let service = |spec: &ServiceSpec| draft.state.service_named(&spec.name);
    let services: Vec<ServiceId> = specs.iter().filter_map(service).map(|service| service.id).collect();
    let paused: Vec<Service> = specs.iter().filter_map(service).filter(|it| it.runs.paused).cloned().collect();
    paused.into_iter().for_each(|service| schedules::set_paused(draft, service, false));

    for task in live_tasks(&draft.state, services).filter(Task::is_down).collect::<Vec<_>>() {
        let Some(service) = draft.state.services.get(&task.service) else { continue };
        // A completed `pre_start` step or deployment task runs only once per spec version.
        let once = service.spec.step_of.is_some() || service.spec.is_swarm();
        let passed = once && task.status.state == TaskState::Complete;
        if service.spec_version != task.spec_version || passed || !service.has_slot(task.slot) {
            continue;
        }

        if !task.is_compose_container() || service.is_scheduled() {
            tasks::set_run_request(draft, task, IntentAction::Start, ids);
        } else {
            tasks::start_in_order(draft, task, ids);
        }
    }
}

fn live_tasks(state: &State, services: Vec<ServiceId>) -> impl Iterator<Item = Task> {
    let tasks = services.into_iter().flat_map(|id| state.tasks_of(id));
    tasks.filter(|task| task.desired <= TaskState::Running).cloned()
}

/// Marks `pre_start` steps for removal if the service that owns them no longer declares them.
fn remove_former_steps(draft: &mut Draft, stack: &Stack) {
    let declared: BTreeSet<&str> = stack.services.iter().map(ServiceSpec::key).collect();
    let is_former = |service: &&Service| {
        let owner = service.spec.step_of.as_deref();
        !service.removing && !declared.contains(service.spec.key()) && owner.is_some_and(|key| declared.contains(key))
    };
    let former = draft.state.services_of_stack(&stack.name).filter(is_former);
    for service in former.cloned().collect::<Vec<_>>() {
        service_writes::put_service(draft, Service { removing: true, ..service });
    }
}

pub(crate) fn remove_stack(draft: &mut Draft, stack: &str, keys: &[String]) -> Result<(), ApplyError> {
    let found: Vec<Service> = draft.state.services_of_stack(stack).cloned().collect();
    if keys.is_empty() && found.iter().all(|service| service.spec.is_swarm()) {
        stack_label::adopt_labelled(draft, stack);
    }

    let keys = BTreeSet::from_iter(keys.iter().map(String::as_str));
    let named = |it: &Service| keys.is_empty() || keys.contains(it.spec.key()) || keys.contains(it.spec.owner());
    for service in found.into_iter().filter(|service| named(service) && !service.removing) {
        tasks::remove_member(draft, service);
    }

    if draft.state.services_of_stack(stack).all(|service| service.removing) {
        service_writes::forget_services(draft, |spec| spec.owning_stack() == Some(stack));
        one_off::withdraw_one_offs(draft, |job| job.spec.owning_stack() == Some(stack));
        if draft.state.previews.contains_key(stack) {
            forget_preview(draft, stack);
            releases::announce_release(draft, stack);
        }
    }
    Ok(())
}

/// Removes a preview, unless a deployment has changed when it expires.
pub(crate) fn end_preview(draft: &mut Draft, stack: &str, expires_at: model::Timestamp) -> Result<(), ApplyError> {
    let is_current = draft.state.previews.get(stack).is_some_and(|preview| preview.expires_at == expires_at);
    if is_current { remove_stack(draft, stack, &[]) } else { Ok(()) }
}

/// Gives `spec` the restart counter of the revision whose containers it has, so that it restarts nothing.
pub(super) fn keep_restart_counter(spec: &mut ServiceSpec, before: &Service) {
    let is_target = crate::state::is_same_revision(spec, &before.spec) && !before.is_paused();
    spec.force_update = if is_target { &before.spec } else { before.stable_spec() }.force_update;
}

/// Rejects a swarm service whose file takes a variable from the shell, if it had a value and this shell has none.
fn check_keeps_variables(before: &ServiceSpec, spec: &ServiceSpec) -> Result<(), ApplyError> {
    let had_value = |name: &&String| before.containers().any(|old| old.env.contains_key(*name));
    let has_value = |name: &&String| spec.containers().any(|new| new.env.contains_key(*name));
    let unset = spec.containers().flat_map(|container| &container.unset_env);

    let lost = Vec::from_iter(unset.filter(had_value).filter(|name| !has_value(name)).map(String::as_str));
    if lost.is_empty() || !spec.is_swarm() {
        return Ok(());
    }

    let reason = format!(
        "it runs with a value for {}, which your shell and .env do not set. Set it, or remove it from `environment`",
        lost.join(", ")
    );
    Err(ApplyError::Invalid { kind: "service", name: spec.name.clone(), reason })
}

/// Names `--prune` in a conflict with a service that the stack's file no longer declares, as after a rename.
fn with_prune_hint(state: &State, apply: &ApplyStack, error: ApplyError) -> ApplyError {
    let (ApplyError::PortInUse { service, .. } | ApplyError::Route { service, .. }) = &error else { return error };
    let Some(spec) = apply.stack.services.iter().find(|spec| spec.name == *service) else { return error };

    let has_same_traffic = |other: &ServiceSpec| {
        other.ports.iter().any(|held| spec.ports.iter().any(|port| held.conflicts_with(port)))
            || other.routes.iter().any(|held| spec.routes.iter().any(|route| held.has_same_name(route)))
    };
    let is_orphan = |other: &ServiceSpec| {
        apply.stack.services.iter().all(|it| it.name != other.name)
            && (spec.is_swarm() || apply.orphans.iter().any(|key| key == other.key()))
    };
    let mut members = state.services_of_stack(&apply.stack.name).filter(|it| !it.removing && !it.retiring);
    let Some(old) = members.find(|it| is_orphan(&it.spec) && has_same_traffic(&it.spec)) else { return error };

    let flag = if spec.is_swarm() { "--prune" } else { "--remove-orphans" };
    ApplyError::HeldByOrphan { conflict: error.to_string(), orphan: old.spec.name.clone(), flag }
}

/// Keeps the current replica count if the service is autoscaled or listed in `keys`.
pub(super) fn keep_replicas(spec: &mut ServiceSpec, before: Option<&Service>, keys: &[String]) {
    let keeps = keys.iter().any(|key| key == spec.key());
    if let Some(before) = before.filter(|before| keeps && before.spec.mode.as_str() == spec.mode.as_str()) {
        spec.mode = if before.is_idle() { model::ServiceMode::default() } else { before.spec.mode };
    }
    crate::services::commands::autoscale::keep_autoscaled_count(spec, before);
}

/// Copies the fields of `before` into `spec` that cannot change unless the containers are recreated. Returns whether
/// that includes the container's definition.
///
/// In a Compose project it does not, because replicas that are added get the new definition. For a service with rolling
/// updates, the next deployment detects the pending change by comparing the specs.
fn keep_containers(spec: &mut ServiceSpec, before: &ServiceSpec) -> bool {
    spec.container_name.clone_from(&before.container_name);
    spec.placement.clone_from(&before.placement);
    if spec.is_swarm() {
        spec.container.clone_from(&before.container);
        spec.group.clone_from(&before.group);
        spec.network.clone_from(&before.network);
    }
    spec.is_swarm()
}

/// Copies the labels that only describe how a container was created. As a result, `up --no-deps`, or deploying the same
/// file from another directory, changes nothing.
fn copy_descriptive_labels(to: &mut ContainerSpec, from: &ContainerSpec) {
    for key in compose_label::DESCRIPTIVE {
        match from.labels.get(key) {
            Some(value) => to.labels.insert(key.to_owned(), value.clone()),
            None => to.labels.remove(key),
        };
    }
}

/// Returns whether a task that has the definition in `after` can move to the new spec version without being replaced.
fn can_keep(task: &Task, before: &ServiceSpec, after: &ServiceSpec) -> bool {
    let mut of_task = ServiceSpec {
        container: task.spec.container.clone(),
        group: task.spec.group.clone(),
        network: task.spec.network.clone(),
        ports: task.spec.ports.clone(),
        ..before.clone()
    };
    of_task
        .containers_mut()
        .zip(after.containers())
        .for_each(|(own, declared)| own.labels.clone_from(&declared.labels));
    !of_task.needs_recreate(after)
}

/// Returns whether a task's container has the declared definition. Ignores descriptive labels, and the IDs of secrets
/// and configs, which a task has even if its service has none.
fn is_same_container(of_task: &ContainerSpec, declared: &ContainerSpec) -> bool {
    let without_ids = |spec: &ContainerSpec| {
        let mut spec = spec.clone();
        copy_descriptive_labels(&mut spec, declared);
        spec.secrets.iter_mut().for_each(|file| file.id = None);
        spec.configs.iter_mut().for_each(|file| file.id = None);
        spec
    };
    of_task == declared || without_ids(of_task) == without_ids(declared)
}
