//! Refuses several replicas on one writable volume, unless the spec says whether they share a copy.
//!
//! Compose gives replicas the same files, and Swarm gives each node its own. A directory of uploads needs the first,
//! and the members of a database need the second.

use std::mem::discriminant;

use model::{
    ClusterVolume, Mount, MountSource, SHARED_VOLUME_LABEL, SINGLE_COPY_LABEL, Service, ServiceMode, has_cache_label,
    has_shared_label,
};

use crate::state::{ApplyError, ApplyStack, State};

/// Why the replicas of a service cannot use a volume.
enum Problem {
    /// The spec asks neither for one copy nor for separate ones.
    Undeclared,
    /// The spec asks for both.
    Contradictory,
    /// The spec asks for one copy, but the replicas have their data on these nodes.
    Split(Vec<String>),
}

/// Rejects a deployment with a service that breaks the rule, even if the service runs that way already.
pub(crate) fn check_deployment(after: &State, apply: &ApplyStack) -> Result<(), ApplyError> {
    let services = apply.stack.services.iter().filter_map(|spec| after.service_named(&spec.name));
    for service in services.filter(|it| it.spec.is_swarm() || it.spec.autoscale.is_some()) {
        if let Some((volume, mount, problem)) = problems(after, service).next() {
            return Err(refusal(after, service, volume, mount, &problem));
        }
    }
    Ok(())
}

/// Rejects a change of one service that breaks the rule, or adds replicas to a service that does.
///
/// A service that is not part of a release has Swarm's meaning, unless it is autoscaled.
pub(super) fn check_service(before: &State, after: &State, name: &str) -> Result<(), ApplyError> {
    let is_covered = |service: &&Service| {
        let release = service.spec.stack.as_ref().and_then(|member| after.newest_release(&member.stack));
        service.spec.autoscale.is_some() || release.is_some_and(|release| release.service(name).is_some())
    };
    let Some(service) = after.service_named(name).filter(is_covered) else { return Ok(()) };

    let old = before.service_named(name).filter(is_covered);
    let old = old.filter(|old| old.spec.max_slots() >= service.spec.max_slots());
    for (volume, mount, problem) in problems(after, service) {
        let had_problem = |old: &Service| {
            let mut known = problems(before, old);
            known.any(|(name, _, it)| name == volume && discriminant(&it) == discriminant(&problem))
        };
        if !old.is_some_and(had_problem) {
            return Err(refusal(after, service, volume, mount, &problem));
        }
    }
    Ok(())
}

/// Returns the volumes of `service` that break the rule, each with its mount.
fn problems<'a>(state: &'a State, service: &'a Service) -> impl Iterator<Item = (&'a str, &'a Mount, Problem)> {
    // The tasks of a job always use one copy.
    let has_replicas = matches!(service.spec.mode, ServiceMode::Replicated { .. }) && most_replicas(service) > 1;

    service.spec.mounts().filter(move |_| has_replicas).filter_map(move |mount| {
        let volume = mount.writable_volume().filter(|name| !model::is_per_replica(name))?;
        Some((volume, mount, problem_of(state, service, volume, mount)?))
    })
}

fn problem_of(state: &State, service: &Service, volume: &str, mount: &Mount) -> Option<Problem> {
    let MountSource::Volume { spec, .. } = &mount.source else { return None };
    let is_cache = has_cache_label(&spec.labels) || has_cache_label(&service.spec.labels);
    if is_cache || spec.labels.get(SINGLE_COPY_LABEL).is_some_and(|value| value == "true") {
        return None;
    }

    let is_shared = has_shared_label(&spec.labels) || has_shared_label(&service.spec.labels);
    if !spec.is_local() || !service.spec.is_swarm() {
        // There is only one copy, but load must not add a writer unasked.
        let adds_writers = service.spec.autoscale.is_some() && mount.exclusive_volume().is_some() && !is_shared;
        return adds_writers.then_some(Problem::Undeclared);
    }

    match (is_shared, state.limits_replicas_per_node(service, &service.spec.placement)) {
        (false, false) => Some(Problem::Undeclared),
        (false, true) => None,
        (true, true) => Some(Problem::Contradictory),
        (true, false) => {
            let is_bound = |copy: &&ClusterVolume| {
                copy.users.iter().any(|user| user.service == service.spec.name && may_run(service, user.slot))
            };
            let hosts = Vec::from_iter(state.volumes.named(volume).filter(is_bound).map(|it| it.hostname.clone()));
            (hosts.len() > 1).then_some(Problem::Split(hosts))
        }
    }
}

fn most_replicas(service: &Service) -> u32 {
    service.spec.max_slots().unwrap_or(0)
}

/// Returns whether the service has the slot, or can get it by autoscaling.
fn may_run(service: &Service, slot: u32) -> bool {
    service.has_slot(slot) || service.spec.autoscale.is_some_and(|autoscale| slot <= autoscale.max)
}

fn refusal(state: &State, service: &Service, volume: &str, mount: &Mount, problem: &Problem) -> ApplyError {
    let label = format!("{SHARED_VOLUME_LABEL}=true");
    let has_data = state.volumes.of_service(&service.spec.name).any(|copy| copy.name == volume && copy.may_have_data);
    // A template names other volumes, which would be empty.
    let separate = if has_data {
        "set `max_replicas_per_node`"
    } else {
        "put {{.Task.Slot}} in the volume's name, or use `mode: global` or `max_replicas_per_node`"
    };

    let reason = match problem {
        Problem::Undeclared if service.spec.is_swarm() => format!(
            "say whether they share its files. For one copy, give the volume or the service the label {label}. For \
             separate copies, {separate}"
        ),
        Problem::Undeclared => format!("set max to 1, or if they can share it, give the volume the label {label}"),
        Problem::Contradictory => format!(
            "the label {label} asks for one copy, and the limit per node or anti-affinity for separate ones. Remove \
             one of them"
        ),
        Problem::Split(hosts) => format!(
            "the label {label} asks for one copy, but they have separate ones on {}. Scale to 1, merge the files into \
             that replica's copy, and give up each other one with `orca volume rm --cluster --accept-data-loss --node \
             NODE {volume}`. To keep them separate, replace the label with `max_replicas_per_node`",
            hosts.join(", ")
        ),
    };

    ApplyError::ReplicasOnVolume {
        service: service.spec.name.clone(),
        replicas: most_replicas(service),
        volume: volume.to_owned(),
        target: mount.target.clone(),
        reason,
    }
}
