//! Warns about changes after which a service is not placed, updated or reached as a user would expect.

use model::{SHARED_VOLUME_LABEL, Service, ServiceSpec, UpdateOrder};

use crate::scheduling::scheduler::anti_affinity::Neighbours;
use crate::state::State;

/// Warns if the host cannot forward the service's published ports to any of its networks.
pub(crate) fn unreachable_ports(state: &State, spec: &ServiceSpec) -> Option<String> {
    let attachments = spec.network.attachments();
    let network = &attachments.first()?.network;
    let bypasses_host = attachments.iter().all(|on| state.network_of(on).is_some_and(|it| it.spec.bypasses_host()));

    (bypasses_host && !spec.ports.is_empty()).then(|| {
        format!(
            "the published ports of service {} reach no task: on network {network}, clients connect to each task's \
             own address; to publish them, also attach the service to an overlay network",
            spec.name
        )
    })
}

/// Warns if an anti-affinity rule names no service, or a task breaks a required one.
pub(crate) fn unmet_anti_affinity(state: &State, service: &Service) -> Option<String> {
    let name = &service.spec.name;
    let rules = &service.spec.placement.anti_affinity;
    if let Some(rule) = rules.iter().find(|rule| state.avoided_service(service, rule).is_none()) {
        return Some(format!("service {name} has anti-affinity with {}, but finds no such service", rule.service));
    }

    rules.iter().find(|rule| rule.is_required)?;
    let mut tasks = state.tasks_of(service.id).filter(|task| task.is_live()).peekable();
    let newest = model::Task { spec_version: service.spec_version, ..model::Task::clone(tasks.peek()?) };
    let neighbours = Neighbours::of(state, &newest);
    tasks.any(|task| neighbours.is_too_close(task)).then(|| {
        format!(
            "service {name} does not meet its anti-affinity rules yet: replicas move when another node suits them, \
             but those with volumes need `orca volume move --to NODE VOLUME`"
        )
    })
}

/// Warns if the image is for no node's platform. A global service would have no task to show that.
pub(crate) fn no_supported_node(state: &State, spec: &ServiceSpec) -> Option<String> {
    let platforms = spec.placement.platforms.join(", ");
    let has_node = platforms.is_empty() || state.nodes.values().any(|node| spec.placement.supports_platform(node));
    (!has_node).then(|| {
        format!("no node can run service {}: its image is only for {platforms}; build it for your nodes", spec.name)
    })
}

/// Warns if the node grant of the service's stack leaves it no node.
pub(crate) fn no_granted_node(state: &State, service: &Service) -> Option<String> {
    let grant = service.describe_node_grant()?;
    let has_node = state.nodes.values().any(|node| service.may_run_on(node));
    (!has_node).then(|| format!("no node can run service {}: {grant}", service.spec.name))
}

/// Warns if a service has just been pruned, and keeps resources that the release may need.
pub(crate) fn kept_reservation(before: &State, retiring: &Service) -> Option<String> {
    let name = &retiring.spec.name;
    let is_new = before.services.get(&retiring.id).is_some_and(|old| !old.retiring);
    (is_new && retiring.spec.reservations() != Default::default()).then(|| {
        format!(
            "service {name} keeps its reserved resources until the release has succeeded; if new tasks wait for them, \
             run `orca service rm {name}`"
        )
    })
}

/// Returns whether a service has routes or asks for start-first, and would get it without exclusive storage.
fn expects_start_first(spec: &ServiceSpec) -> bool {
    let Some(order) = spec.update_config().map(|config| config.order) else { return false };
    let asks = order == UpdateOrder::StartFirst || spec.rollback.is_some_and(|it| it.order == UpdateOrder::StartFirst);
    let is_default = order == UpdateOrder::Auto && !spec.routes.is_empty();

    // A service with an exclusive container always stops first, whatever its mounts and labels are.
    (asks || is_default) && !spec.at_max_scale().has_exclusive_container()
}

/// Warns if an update stops first only because of an anonymous volume, which the user's file may not show.
pub(crate) fn stop_first_for_anonymous_volume(old: &Service, new: &Service) -> Option<String> {
    let is_only_reason = new.has_exclusive_anonymous_volume() && !new.spec.has_exclusive_storage();
    (is_only_reason && old.spec_version != new.spec_version && expects_start_first(&new.spec)).then(|| {
        format!(
            "service {} uses stop-first instead of start-first, because its replicas keep an anonymous volume or an \
             image's VOLUME, so each is down while it is replaced; if those files need not last, mount a tmpfs or a \
             scratch volume there, and later updates start first",
            new.spec.name
        )
    })
}

/// Warns if exclusive storage makes a service update stop-first, although it has routes or asks for start-first.
pub(crate) fn forced_stop_first(spec: &ServiceSpec) -> Option<String> {
    let storage = spec.exclusive_storage().next().filter(|_| expects_start_first(spec))?;
    let (kind, owner) = if storage.contains('/') { ("host path", "service") } else { ("volume", "volume") };
    Some(format!(
        "service {} uses stop-first instead of start-first, because two containers would write to {kind} {storage}, \
         so each replica is down while it is replaced; if sharing is safe, give the {owner} the label \
         {SHARED_VOLUME_LABEL}=true",
        spec.name
    ))
}
