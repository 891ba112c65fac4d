//! Gives the services and releases of format 1 revisions and statuses.
//!
//! The result restarts no container, opens no path and rolls nothing back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::route_lookup::find_route;
use model::{
    Need, NeedKind, Release, ReleaseStatus, Revision, RouteSpec, RouteTls, Service, ServiceId, ServiceSpec,
    StorageStart, Task, TaskState, Timestamp, Traffic, UpdateState, UpdateStatus,
};

use super::old_fields::{OldRevision, OldService, OldState};
use crate::routes::traffic::changed_yields;
use crate::state::codec::CodecError;
use crate::state::{State, is_same_revision};

/// Completes a `state` that was decoded without its `old` fields.
pub fn convert(state: &mut State, old: OldState) -> Result<(), CodecError> {
    let mut denials = BTreeMap::new();
    let mut handovers = Vec::new();
    for mut old in old.services {
        let Some(mut service) = old.id.parse::<ServiceId>().ok().and_then(|id| state.services.get(&id)).cloned() else {
            continue;
        };
        add_revisions(state, &mut service, &mut old)?;
        record_starts(state, &mut service);

        let has_worked = |task: &Task| task.status.is_serving() || task.status.state == TaskState::Complete;
        let is_first = service.spec_version == 1 && old.proven_version == 0 && service.wants_containers();
        service.is_new = is_first
            && Service::new(service.id, service.meta, service.spec.clone(), false).is_new
            && !state.tasks_of(service.id).any(has_worked);

        let outgoing = Traffic::try_from(old.outgoing.take().unwrap_or_default())?;
        if !outgoing.is_empty() && !service.removing {
            keep_outgoing(state, &mut service, &outgoing);
            handovers.push((service.id, outgoing));
        }

        denials.insert(service.spec.name.clone(), keep_access_rules(&mut service, old)?);
        state.put_service(service);
    }

    for service in state.services.clone().values().filter(|service| service.spec.is_swarm()) {
        record_needs(state, service);
        record_homes(state, service);
        record_anonymous_volumes(state, service.id);
    }

    for (giver, outgoing) in handovers {
        await_takers(state, giver, &outgoing);
    }
    for stack in BTreeSet::from_iter(state.services.values().filter_map(|it| Some(it.spec.stack.clone()?.stack))) {
        for (id, yielded) in changed_yields(state, &stack) {
            let service = state.services.get(&id).cloned();
            service.into_iter().for_each(|it| state.put_service(Service { yielded: yielded.clone(), ..it }));
        }
    }

    let converged = old.releases.into_iter().filter(|it| it.converged).map(|it| (it.stack, it.number));
    let converged = BTreeSet::from_iter(converged);
    for (stack, mut releases) in state.releases.clone() {
        let newest = releases.back().map(|release| release.number);
        for release in releases.iter_mut().map(Arc::make_mut) {
            release.status = match release.number {
                number if converged.contains(&(stack.clone(), number)) => ReleaseStatus::Succeeded,
                number if Some(number) == newest => status_of_newest(state, release),
                _ => ReleaseStatus::Replaced,
            };
            complete_snapshot(state, release, &denials);
            // Routes have always used the current versions, so only those of the newest release are known.
            if Some(release.number) == newest {
                let current = release
                    .services
                    .iter()
                    .flat_map(ServiceSpec::route_secrets)
                    .filter_map(|it| state.secret_named(it));
                let own = current.filter(|secret| secret.spec.stack.as_ref() == Some(&stack));
                release.secrets.extend(own.map(|secret| (secret.spec.name.clone(), secret.id)));
            }
        }
        state.releases.insert(stack, releases);
    }
    Ok(())
}

/// Makes the serving revision stable, and keeps the others that have tasks.
fn add_revisions(state: &State, service: &mut Service, old: &mut OldService) -> Result<(), CodecError> {
    let convert = |old: OldRevision| -> Result<Revision, CodecError> {
        Ok(Revision { spec: old.spec.unwrap_or_default().try_into()?, spec_version: old.spec_version })
    };

    let is_rejected = old.previous.as_ref().is_some_and(OldRevision::is_rejected);
    let previous = old.previous.take().map(convert).transpose()?;
    match &previous {
        Some(it) if old.is_candidate && it.spec_version != service.spec_version => {
            service.stable = Some(it.spec_version)
        }
        Some(it) if is_rejected => service.former = service.former.take().or(Some(Box::new(it.spec.clone()))),
        Some(it) => service.previous = Some(Box::new(it.spec.clone())),
        None => {}
    }

    let mut earlier = Vec::from_iter(previous.into_iter().chain(old.reserve.take().map(convert).transpose()?));
    for leftover in old.leftovers.drain(..) {
        let Revision { spec: ServiceSpec { routes, ports, .. }, spec_version } = convert(leftover)?;
        let Some(task) = state.tasks_of(service.id).find(|task| task.spec_version == spec_version) else { continue };

        let container = task.spec.container.clone();
        let group = task.spec.group.clone();
        let network = task.spec.network.clone();
        let spec = ServiceSpec { container, group, network, routes, ports, ..service.spec.clone() };
        earlier.push(Revision { spec, spec_version });
    }

    for revision in earlier {
        let runs =
            |task: &Task| task.spec_version == revision.spec_version && (task.is_live() || task.needs_networks());
        let is_used = service.stable == Some(revision.spec_version) || state.tasks_of(service.id).any(runs);
        if is_used && service.revision(revision.spec_version).is_none() {
            service.revisions.push(revision);
        }
    }
    Ok(())
}

/// Computes [`Service::started_on`]. A task that was allowed to run counts as started, and an unknown revision as the
/// target.
fn record_starts(state: &State, service: &mut Service) {
    let is_guarded =
        service.earlier_stable().is_some_and(|it| it.spec.shares_storage_with_other_writers(&service.spec));
    let has_started = |task: &&Task| {
        let may_have_run = task.desired == TaskState::Running || task.status.state == TaskState::Orphaned;
        task.node.is_some()
            && !task.is_canary()
            && (may_have_run || task.status.containers().any(|it| it.has_ever_run()))
    };

    let mut tasks = Vec::from_iter(state.tasks_of(service.id).filter(|_| is_guarded).filter(has_started));
    tasks.sort_by_key(|task| task.meta.created_at);
    let last = BTreeMap::from_iter(tasks.into_iter().map(|task| (task.slot_key(), task.spec_version)));

    // A bind mount was not exclusive, so the stable revision may have healed a slot after the target.
    let stable = service.stable_version();
    for (slot, version) in last.into_iter().filter(|(_, version)| *version > stable) {
        let spec_version = if service.revision(version).is_some() { version } else { service.spec_version };
        let start =
            StorageStart { spec_version, first_task: None, earlier_version: None, stable_until: Timestamp::NEVER };
        service.started_on.insert(slot, start);
    }
}

/// Gives the stable revision the traffic that the service kept for another one. If the target was stable, its tasks
/// stay with the old number, and join the new one when that traffic has moved.
fn keep_outgoing(state: &State, service: &mut Service, outgoing: &Traffic) {
    if !service.has_new_target() && takers(state, service, outgoing).next().is_some() {
        let newest = state.tasks_of(service.id).map(|task| task.spec_version).fold(service.newest_version(), u64::max);
        let started_at = state.next_update_time(service.id, service.meta.updated_at);

        service.revisions.push(Revision { spec: service.spec.clone(), spec_version: service.spec_version });
        service.stable = Some(service.spec_version);
        service.spec_version = newest + 1;
        service.update = Some(UpdateStatus::started(UpdateState::Updating, started_at));
    }

    let stable = service.revisions.iter_mut().find(|it| Some(it.spec_version) == service.stable);
    let spec = stable.map_or(&mut service.spec, |stable| &mut stable.spec);
    add_missing(&mut spec.routes, &outgoing.routes);
    spec.ports.extend(Vec::from_iter(outgoing.ports.iter().filter(|it| !spec.ports.contains(it)).cloned()));
}

/// Returns the other services of its stack that declare a host or a port of the `outgoing` traffic of `giver`.
fn takers<'a>(state: &'a State, giver: &'a Service, outgoing: &'a Traffic) -> impl Iterator<Item = &'a Service> {
    let takes = |spec: &ServiceSpec| {
        spec.routes.iter().any(|new| outgoing.routes.iter().any(|old| old.host == new.host))
            || spec.ports.iter().any(|new| outgoing.ports.iter().any(|old| old.conflicts_with(new)))
    };
    let members = giver.spec.stack.iter().flat_map(|member| state.services_of_stack(&member.stack));
    members.filter(move |it| it.id != giver.id && !it.removing && !it.retiring && takes(&it.spec))
}

/// Makes a target that has not started wait for the services that take its traffic, unless they wait for it.
fn await_takers(state: &mut State, id: ServiceId, outgoing: &Traffic) {
    let Some(mut giver) = state.services.get(&id).cloned() else { return };
    let need = |taker: &Service| {
        let spec_version = if taker.needs.contains_key(&id) { taker.stable_version() } else { taker.spec_version };
        (taker.id, Need { spec_version, kind: NeedKind::Success })
    };

    let needs = Vec::from_iter(takers(state, &giver, outgoing).map(need));
    giver.needs.extend(needs);
    state.put_service(giver);
}

/// Gives each revision the access rules that were in force for all. Returns the routes that deny its closed paths.
fn keep_access_rules(service: &mut Service, old: OldService) -> Result<Vec<RouteSpec>, CodecError> {
    let mut rules = Vec::from_iter(service.stable_spec().routes.iter().cloned());
    // The rules that a candidate added applied immediately.
    rules.extend(service.spec.routes.iter().filter(|_| !old.has_old_rules).cloned());
    for route in old.interim_routes {
        rules.push(route.try_into()?);
    }

    let served = Vec::from_iter(service.all_routes());
    let denials = Vec::from_iter(old.closed_routes.iter().filter_map(|name| denial(&served, name)));
    rules.retain(|route| route.is_protected() && (service.has_unfinished_rollout() || route.is_closed()));

    for spec in service.revisions.iter_mut().map(|it| &mut it.spec).chain([&mut service.spec]) {
        add_missing(&mut spec.routes, &denials);
        rules.iter().for_each(|rule| protect(&mut spec.routes, rule));
    }
    service.previous.iter_mut().for_each(|spec| add_missing(&mut spec.routes, &denials));
    Ok(denials)
}

/// Returns a route that denies the requests for `name`, which one of `routes` would get.
fn denial(routes: &[&RouteSpec], name: &str) -> Option<RouteSpec> {
    let host = RouteSpec::named(name).host;
    let matching = routes.iter().filter(|route| model::host_covers(&route.host, &host));
    match matching.min_by_key(|route| route.host != host) {
        Some(wider) => Some(wider.closed(name)),
        // The default host would get the requests. This host has no certificate any more.
        None => Some(RouteSpec { tls: RouteTls::Off, ..routes.first()?.closed(name) }),
    }
}

fn add_missing(routes: &mut Vec<RouteSpec>, added: &[RouteSpec]) {
    routes.extend(Vec::from_iter(added.iter().filter(|it| routes.iter().all(|own| !own.has_same_name(it))).cloned()));
}

/// Applies the access rules of `rule` to its requests, if `routes` would forward them without any.
fn protect(routes: &mut Vec<RouteSpec>, rule: &RouteSpec) {
    let table = BTreeMap::from_iter(routes.iter().enumerate().map(|(index, route)| (route.name(), index)));
    let found = find_route(&table, &rule.name()).and_then(|index| routes.get_mut(*index));
    let Some(open) = found.filter(|route| !route.is_protected() && route.redirect.is_none()) else { return };

    if open.has_same_name(rule) {
        open.add_protection(rule);
    } else {
        let mut narrower = RouteSpec { tls: open.tls.clone(), strip_path: false, ..rule.clone() };
        narrower.copy_target(open);
        routes.push(narrower);
    }
}

fn record_needs(state: &mut State, service: &Service) {
    let needed = state.dependencies_of(service).filter(|_| !service.has_started());
    let needs = needed.map(|it| (it.id, Need { spec_version: it.spec_version, kind: NeedKind::Condition }));
    let service = Service { needs: needs.collect(), ..service.clone() };
    state.put_service(service);
}

/// Ties the replicas that write to a host path to their nodes.
fn record_homes(state: &mut State, service: &Service) {
    let keeps_data = |task: &&Task| {
        task.is_live() && task.pinned_node.is_none() && service.spec_for(task.spec_version).has_exclusive_path()
    };

    let tasks = state.tasks_of(service.id).filter(keeps_data).filter(|_| !state.is_one_off(service));
    for task in Vec::from_iter(tasks.cloned()) {
        state.put_task(Task { home: task.node, ..task });
    }
}

/// Gives the replicas the anonymous volumes that their tasks have.
fn record_anonymous_volumes(state: &mut State, id: ServiceId) {
    for mut task in Vec::from_iter(state.tasks_of(id).filter(|task| task.status.has_anonymous_volume).cloned()) {
        if let Some(since) = state.claim_anonymous_volume(&mut task)
            && let Some(service) = state.services.get(&id).cloned()
        {
            state.put_service(Service { anonymous_volume_since: Some(since), ..service });
        }
        state.put_task(task);
    }
}

/// Returns the status of a release that was not known to have converged. The managers judge a running one, so one that
/// they could take for a failure is paused. It still succeeds once its services have.
fn status_of_newest(state: &State, release: &Release) -> ReleaseStatus {
    let is_doubtful = |spec: &ServiceSpec| {
        state.service_named(&spec.name).is_some_and(|service| {
            let is_rolled_back = service.update.as_ref().is_some_and(|update| update.state.is_rollback());
            service.is_paused()
                || service.is_new
                || is_rolled_back && !is_same_revision(&service.spec, spec)
                || state.is_release_step(service)
                    && service.spec.mode.slots() != Some(0)
                    && !state.is_completed_one_off(service)
        })
    };
    if release.services.iter().any(is_doubtful) { ReleaseStatus::Paused } else { ReleaseStatus::Running }
}

/// Adds the versions of its secrets to a release, and the routes without which a rollback would open a closed path.
fn complete_snapshot(state: &State, release: &mut Release, denials: &BTreeMap<String, Vec<RouteSpec>>) {
    let is_own = |name: &str| state.secret_named(name).is_some_and(|it| it.spec.stack.as_ref() == Some(&release.stack));
    let files = release.services.iter().flat_map(ServiceSpec::secret_files).filter(|file| is_own(&file.secret));
    release.secrets = files.filter_map(|file| Some((file.secret.clone(), file.id?))).collect();

    for spec in release.services.iter_mut().filter(|spec| !spec.routes.is_empty()) {
        add_missing(&mut spec.routes, denials.get(&spec.name).map_or(&[], Vec::as_slice));
    }
}
