//! Reference and conflict checks for services. Referenced objects must exist, and published ports and static IP
//! addresses must not be in use by anything else.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::{
    AddressClaim, NetworkMode, Node, NodeDescription, NodeId, PortSpec, Protocol, PublishMode, RestartCondition,
    Service, ServiceMode, ServiceSpec, Task, UpdateOrder,
};

use super::{one_off, revisions, secrets};
use crate::routes::checks;
use crate::routes::traffic::{are_in_one_stack, is_stopped, needs_ports};
use crate::state::{ApplyError, State};

/// Returns an error message if the service is a singleton and its spec could run two containers at the same time.
fn singleton_violation(spec: &ServiceSpec) -> Option<&'static str> {
    let starts_first =
        |config: &Option<model::UpdateConfig>| config.is_some_and(|c| c.order == UpdateOrder::StartFirst);
    match spec.mode {
        _ if !spec.singleton => None,
        ServiceMode::Replicated { replicas: 0 | 1 }
            if starts_first(&spec.update_config()) || starts_first(&spec.rollback) =>
        {
            Some("it cannot use the start-first order; use stop-first")
        }
        ServiceMode::Replicated { replicas: 0 | 1 } => None,
        ServiceMode::Replicated { .. } => Some("it can have one replica at most"),
        _ => Some("it must be a replicated service"),
    }
}

/// Validates a service spec, including its references to networks, secrets and configs.
pub(crate) fn check_service(state: &State, spec: &ServiceSpec) -> Result<(), ApplyError> {
    super::replicas::check_replicas(spec)?;
    super::size_limits::check_spec(spec)?;
    one_off::check_one_off(state, spec)?;
    let invalid =
        |reason: &str| ApplyError::Invalid { kind: "service", name: spec.name.clone(), reason: reason.into() };
    spec.validate_autoscale().map_err(invalid)?;

    let slots = spec.max_slots();
    let service = || spec.name.clone();
    let many = |why| match slots {
        Some(replicas) => ApplyError::CannotScale { service: service(), replicas, why },
        None => ApplyError::CannotBeGlobal { service: service(), why },
    };
    let is_many = spec.placement.node.is_none() && slots.is_none() || slots.is_some_and(|slots| slots > 1);
    let ends = matches!(spec.container.restart.condition, RestartCondition::No | RestartCondition::OnFailure);
    if spec.mode.is_job() && !ends {
        return Err(ApplyError::JobRestarts { service: service() });
    }

    super::schedules::check_schedule(spec)?;
    check_update_settings(state, spec)?;
    revisions::check_global_placement(state, spec)?;
    revisions::check_global_volumes(state, spec)?;
    spec.validate_canary().map_err(|reason| super::canary::refusal(spec, reason))?;
    if let Some(reason) = singleton_violation(spec) {
        return Err(ApplyError::Singleton { service: service(), reason });
    }

    if let Some(name) = &spec.container_name {
        model::check_object_name("container", name)?;
        // The replicas of a swarm service get generated names instead.
        if is_many && !spec.is_swarm() {
            return Err(many("a container_name"));
        }
    }

    let too_many = |error| ApplyError::TooManyPorts { service: spec.name.clone(), error };
    model::check_port_count(spec.ports.len()).map_err(too_many)?;
    check_attachments(state, spec)?;
    checks::check_routes(state, spec)?;
    spec.validate_endpoints().map_err(|reason| ApplyError::Invalid { kind: "service", name: service(), reason })?;
    if fixed_addresses(&spec.network).next().is_some() && is_many {
        return Err(many("a fixed address"));
    }
    secrets::check_secrets_and_configs(state, spec)
}

fn check_update_settings(state: &State, spec: &ServiceSpec) -> Result<(), ApplyError> {
    let invalid = |reason| ApplyError::Invalid { kind: "service", name: spec.name.clone(), reason };
    if [spec.update_config(), spec.rollback].into_iter().flatten().any(|config| config.progress_deadline.is_zero()) {
        return Err(invalid("the progress deadline must be longer than 0s".into()));
    }

    // A service can always be scaled and rolled back, so only a new minimum is checked.
    let stored = state.service_named(&spec.name).into_iter();
    let mut stored = stored.flat_map(|service| [Some(&service.spec), service.previous_spec()]).flatten();
    if stored.any(|stored| stored.min_available == spec.min_available) {
        return Ok(());
    }
    spec.validate_min_available().map_err(invalid)
}

/// Rejects a WireGuard key that belongs to another node. The key identifies a node in the mesh, so a duplicate
/// would receive the other node's traffic.
pub(crate) fn check_mesh_key(state: &State, id: NodeId, description: &NodeDescription) -> Result<(), ApplyError> {
    let Some(end) = description.mesh else { return Ok(()) };
    let is_other_member = |node: &&Node| node.id != id && !node.key.is_empty();
    let Some(holder) = state.nodes.with_mesh_key(end.key).find(is_other_member).map(Node::name) else {
        return Ok(());
    };
    let node = if description.hostname.is_empty() { id.to_string() } else { description.hostname.clone() };
    Err(ApplyError::DuplicateMeshKey { node, holder })
}

fn check_attachments(state: &State, spec: &ServiceSpec) -> Result<(), ApplyError> {
    let mut seen = std::collections::BTreeSet::new();
    // Node-local networks are known only to the node's agent.
    for attachment in spec.network.attachments().iter().filter(|attachment| !attachment.local) {
        if !seen.insert(&attachment.network) {
            let reason = format!("network {} is given more than once", attachment.network);
            return Err(ApplyError::Invalid { kind: "service", name: spec.name.clone(), reason });
        }

        let Some(network) = state.network_named(&attachment.network) else {
            return Err(ApplyError::NotFound { kind: "network", name: attachment.network.clone() });
        };
        for address in attachment.ipv4_address.iter().chain(&attachment.ipv6_address) {
            let has = |subnets: &[model::IpSubnet]| subnets.iter().any(|subnet| subnet.contains(*address));
            let is_valid = match network.spec.config_from {
                // Only the node knows the subnet.
                Some(_) => !state.networks.values().any(|other| has(&other.subnets)),
                None => has(&network.spec.subnets),
            };
            if !is_valid {
                let service = spec.name.clone();
                let network = attachment.network.clone();
                return Err(ApplyError::AddressOutsideSubnet { service, address: *address, network });
            }
        }
    }
    Ok(())
}

/// Checks a service's ports, routes and static addresses for conflicts. Call this after the whole stack is in the
/// draft, so that services can swap ports in one deployment.
pub(crate) fn check_conflicts(state: &State, name: &str) -> Result<(), ApplyError> {
    let Some(service) = state.service_named(name) else { return Ok(()) };
    super::canary::check_compatible(service)?;
    check_ports(state, service)?;
    checks::check_route_conflicts(state, service)?;
    let addresses: BTreeSet<IpAddr> = held_addresses(state, service).collect();
    if addresses.is_empty() {
        return Ok(());
    }

    for other in state.services.values().filter(|other| other.id != service.id && !other.removing) {
        if let Some(address) = held_addresses(state, other).find(|address| addresses.contains(address)) {
            let (service, holder) = (name.to_owned(), format!("service {}", other.spec.name));
            return Err(ApplyError::AddressInUse { service, address, holder });
        }
    }

    if let Some(claim) = state.claims().find(|claim| addresses.contains(&claim.address)) {
        let service = name.to_owned();
        let holder = describe_claimant(state, claim);
        return Err(ApplyError::AddressInUse { service, address: claim.address, holder });
    }
    Ok(())
}

/// Returns the static addresses that no other service may request.
fn held_addresses<'s>(state: &'s State, service: &'s Service) -> impl Iterator<Item = IpAddr> + 's {
    let attachments = service.attachments();
    let addresses =
        attachments.flat_map(|on| on.ipv4_address.into_iter().chain(on.ipv6_address).map(move |at| (on, at)));
    addresses.filter(move |(on, _)| !on.local || !is_stopped(state, service)).map(|(_, address)| address)
}

/// Returns whether the scheduler places both services, and no node has an active task of both. A new port applies
/// to existing tasks, so tasks on the same node would receive each other's traffic.
fn are_scheduled_apart(state: &State, one: &Service, other: &Service) -> bool {
    let nodes = |service: &Service| -> BTreeSet<NodeId> {
        let active = state.tasks_of(service.id).filter(|task| !task.status.state.is_terminal());
        active.filter_map(|task| task.node).collect()
    };
    one.spec.placement.node.or(other.spec.placement.node).is_none() && nodes(one).is_disjoint(&nodes(other))
}

/// Returns whether another service's task on `node` holds a host-mode port of `task`. Each task has the ports of
/// its own revision.
pub(super) fn is_host_port_taken(state: &State, task: &Task, node: NodeId) -> bool {
    let ports_of = |task: &Task| {
        let spec = state.services.get(&task.service).map(|service| service.spec_for(task.spec_version));
        spec.into_iter().flat_map(|spec| &spec.ports)
    };
    ports_of(task).filter(|port| port.mode == PublishMode::Host).any(|port| {
        let mut others = state.tasks_on(node).filter(|it| it.service != task.service && !it.status.state.is_terminal());
        others.any(|other| ports_of(other).any(|held| held.conflicts_with(port)))
    })
}

/// Checks that no other service publishes the same port. Two services may share a port if they bind different
/// addresses, are pinned to different nodes, or if either service does not currently need its ports. As in Swarm,
/// they may also share a host-mode port, because the scheduler keeps their tasks on different nodes.
fn check_ports(state: &State, service: &Service) -> Result<(), ApplyError> {
    if !needs_ports(state, service) {
        return Ok(());
    }

    // The current holder of each port. Ports are looked up by number, because each service may have thousands.
    let ports = &service.spec.ports;
    let mut holders: Vec<Option<&Service>> = vec![None; ports.len()];
    let mut wanted: BTreeMap<(Protocol, u16), Vec<usize>> = BTreeMap::new();
    for (index, port) in ports.iter().enumerate() {
        let Some(number) = port.published else { continue };
        let same = wanted.entry((port.protocol, number)).or_default();
        holders[index] = same.iter().any(|before| ports[*before].conflicts_with(port)).then_some(service);
        same.push(index);
    }

    if wanted.is_empty() {
        return Ok(());
    }

    let others = state.services.values().filter(|other| other.id != service.id && needs_ports(state, other));
    for other in others.filter(|other| may_share_node(&service.spec, &other.spec)) {
        let are_apart = std::cell::LazyCell::new(|| are_scheduled_apart(state, service, other));
        // Within a stack, a release may hand a port over to another service.
        let stable = other.earlier_stable().map(|it| &it.spec).filter(|_| !are_in_one_stack(service, other));
        let stable_ports = stable.into_iter().flat_map(|spec| &spec.ports).map(|port| (port, false));
        let is_requested =
            |port: &PortSpec| requests_port(&other.spec, port) || stable.is_some_and(|spec| requests_port(spec, port));

        for (held, is_allocated) in held_ports(other).chain(stable_ports) {
            let Some(number) = held.published else { continue };
            for index in wanted.get(&(held.protocol, number)).into_iter().flatten() {
                let is_free = holders[*index].is_none();
                let is_per_node = !is_allocated && [held.mode, ports[*index].mode] == [PublishMode::Host; 2];
                let is_given_up = (other.retiring || service.retiring) && are_in_one_stack(service, other);
                if is_free
                    && !(is_given_up && crate::routes::traffic::can_hand_over(held, &ports[*index]))
                    && !(is_per_node && *are_apart)
                    && held.conflicts_with(&ports[*index])
                    && (!is_allocated || is_requested(held))
                {
                    holders[*index] = Some(other);
                }
            }
        }
    }

    match ports.iter().zip(holders).find_map(|(port, holder)| Some((port, holder?))) {
        None => Ok(()),
        Some((port, holder)) => Err(ApplyError::PortInUse {
            service: service.spec.name.clone(),
            port: port.published.unwrap_or_default(),
            protocol: port.protocol,
            holder: holder.spec.name.clone(),
        }),
    }
}

pub(crate) fn fixed_addresses(network: &NetworkMode) -> impl Iterator<Item = IpAddr> + '_ {
    let attachments = network.attachments().iter();
    attachments.flat_map(|attachment| attachment.ipv4_address.into_iter().chain(attachment.ipv6_address))
}

/// Returns the service's ports, each with a flag that is `false` for a port in the spec and `true` for an allocated
/// port. An allocated port only causes conflicts while a revision still requests it.
fn held_ports(service: &Service) -> impl Iterator<Item = (&PortSpec, bool)> {
    let allocated = service.endpoint.ports.iter().map(|port| (port, true));
    service.spec.ports.iter().map(|port| (port, false)).chain(allocated)
}

fn requests_port(spec: &ServiceSpec, allocated: &PortSpec) -> bool {
    spec.ports.contains(&PortSpec { published: None, ..allocated.clone() })
}

/// Returns whether both services may publish ports on the same node. A pinned service, such as one created by `orca
/// up`, publishes only on its node.
fn may_share_node(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let places = one.placement.node.zip(other.placement.node);
    places.is_none_or(|(one, other)| one == other)
}

/// Describes the container and node that own a claim, for error messages.
pub(crate) fn describe_claimant(state: &State, claim: &AddressClaim) -> String {
    on_node(state, &format!("container {}", claim.container), claim.node)
}

pub(crate) fn on_node(state: &State, who: &str, node: NodeId) -> String {
    format!("{who} on node {}", state.nodes.get(&node).map_or_else(|| node.to_string(), Node::name))
}
