//! Creates and removes networks, and records the addresses in them, which the allocator chooses. A network that belongs
//! to no stack exists until a user removes it.

pub(crate) mod addresses;
pub(crate) mod ipam;
#[cfg(test)]
pub(super) mod tests;

use model::{DriverOptions, Network, NetworkId, NetworkMode, NetworkSpec, Node, Service, ServiceSpec};

use super::commands::changed_objects::ChangedObjects;
use super::commands::secrets::check_unused;
use crate::state::{ApplyError, BRIDGE, Draft, Event, IdSource, Recreate, State, check_owner};

/// Network names with a special meaning on every node. `bridge` is also unavailable, because it always exists.
pub(super) const RESERVED: [&str; 3] = ["default", "host", "none"];

/// Validates the parts of a network spec that do not depend on other objects: the name, the driver options and the
/// subnets.
pub(super) fn check_network_spec(spec: &NetworkSpec) -> Result<(), ApplyError> {
    model::check_object_name("network", &spec.name)?;
    let invalid = |reason| ApplyError::Invalid { kind: "network", name: spec.name.clone(), reason };
    if let Some(config) = &spec.config_from {
        model::check_object_name("network", config)?;
        if !spec.is_shared_link() || !spec.subnets.is_empty() || !spec.options.is_empty() {
            let reason = "--config-from is only for bridge, macvlan and ipvlan networks without subnets or options";
            return Err(invalid(format!("{reason}; use --subnet and --opt instead")));
        }
        return Ok(());
    }

    DriverOptions::parse(&spec.driver, &spec.options).map_err(|error| invalid(error.to_string()))?;
    let routable = spec.subnets.iter().copied().try_for_each(model::ipam::check_routable);
    routable.map_err(|error| invalid(error.to_string()))
}

/// Creates a cluster-scoped network that any service can reference. Requires a swarm, because a standalone node
/// uses local-scope networks instead.
pub(crate) fn create_network(draft: &mut Draft, spec: &NetworkSpec, mut ids: IdSource) -> Result<(), ApplyError> {
    let name = || spec.name.clone();
    if draft.state.cluster.as_ref().is_none_or(|cluster| cluster.identity.is_none()) {
        return Err(ApplyError::NotInSwarm);
    }
    if let Some(stack) = spec.stack.clone() {
        return Err(ApplyError::NotInStack { kind: "network", name: name(), stack });
    }
    if RESERVED.contains(&spec.name.as_str()) || draft.state.network_named(&spec.name).is_some() {
        return Err(ApplyError::AlreadyExists { kind: "network", name: name() });
    }

    if let Some(other) = draft.state.networks.values().find(|other| spec.ingress && other.spec.ingress) {
        return Err(ApplyError::AlreadyExists { kind: "ingress network", name: other.spec.name.clone() });
    }

    // Any node may attach to the network later, so check all of them. Macvlan and ipvlan may overlap.
    ipam::check_node_overlap(&draft.state, spec, |_| !spec.bypasses_host())?;
    apply_network(draft, spec, Recreate::Changed, &mut ChangedObjects::default(), &mut ids)
}

/// Removes a network at a user's request. The network is deleted immediately, or the request fails if it is in use.
pub(crate) fn withdraw_network(draft: &mut Draft, id: NetworkId) -> Result<(), ApplyError> {
    let network = draft.state.networks.get(&id).filter(|network| network.spec.name != BRIDGE).cloned();
    let network = network.ok_or_else(|| ApplyError::NotFound { kind: "network", name: id.to_string() })?;
    let name = network.spec.name.clone();
    if let Some(stack) = network.spec.stack {
        return Err(ApplyError::OwnedByStack { network: name, stack });
    }
    let users = users_of_network(&draft.state, &network);
    if !users.is_empty() {
        return Err(ApplyError::NetworkInUse { network: name, users: users.join(", ") });
    }
    remove_network(draft, id, network.meta.version)
}

/// Describes the services and containers that use the network, including services that would use it again after a
/// rollback.
fn users_of_network(state: &State, network: &Network) -> Vec<String> {
    let is_on = |mode: &NetworkMode| {
        let mut attachments = mode.attachments().iter();
        attachments.any(|on| on.network == network.spec.name && !on.local)
    };
    let service = |service: &Service| {
        let name = &service.spec.name;
        let mut tasks = state.tasks_of(service.id).filter(|task| !task.status.state.is_terminal());
        if is_on(&service.spec.network) || tasks.any(|task| is_on(&task.spec.network)) {
            return Some(format!("service {name}"));
        }
        let previous = service.specs().find(|earlier| is_on(&earlier.network));
        previous.map(|_| format!("service {name}, which was on it before its last update and can be rolled back"))
    };

    let containers = |node: &Node| {
        let on = node.description.attached.iter().filter(|attached| attached.network == network.id);
        let name = node.name();
        on.filter_map(|attached| Some(format!("container {} on node {name}", attached.names.first()?)))
            .collect::<Vec<_>>()
    };

    let nodes = state.nodes.values().filter(|node| !state.has_left(node));
    state.services.values().filter_map(service).chain(nodes.flat_map(containers)).collect()
}

pub(crate) fn remove_network(draft: &mut Draft, id: NetworkId, expected_version: u64) -> Result<(), ApplyError> {
    let network = draft.network_at_version(id, expected_version)?;
    let uses =
        |spec: &ServiceSpec| spec.network.attachments().iter().any(|on| on.network == network.spec.name && !on.local);
    check_unused(&draft.state, "network", id, expected_version, uses)?;
    ipam::release_vips(draft, id);
    draft.events.insert(Event::Network(id));
    draft.state.drop_network(id);
    Ok(())
}

pub(crate) fn apply_network(
    draft: &mut Draft,
    spec: &NetworkSpec,
    recreate: Recreate,
    changed: &mut ChangedObjects,
    ids: &mut IdSource,
) -> Result<(), ApplyError> {
    check_network_spec(spec)?;
    ipam::check_subnets(&draft.state, &spec.name, &spec.subnets)?;
    let Some(network) = draft.state.network_named(&spec.name).cloned() else {
        let is_taken = |bits| draft.state.networks.contains_key(&NetworkId::from_random(bits));
        let id = NetworkId::from_random(ids.next_unused(is_taken));
        let network = Network {
            id,
            meta: draft.new_meta(),
            spec: spec.clone(),
            subnets: spec.subnets.clone(),
            leases: Default::default(),
            claims: Vec::new(),
        };

        draft.put_network(network);
        return Ok(());
    };

    check_owner("network", &spec.name, network.spec.stack.as_deref(), spec.stack.as_deref())?;
    let mut spec = spec.clone();
    if recreate == Recreate::Never {
        let before = network.spec.clone();
        spec = NetworkSpec {
            name: spec.name,
            labels: spec.labels,
            stack: spec.stack,
            attachable: spec.attachable,
            ..before
        };
    }

    if network.spec == spec {
        return Ok(());
    }

    let of =
        |spec: &NetworkSpec| (spec.subnets.clone(), spec.ipam.clone(), spec.is_shared_link(), spec.config_from.clone());
    let moved = of(&network.spec) != of(&spec);
    if moved || network.spec.internal != spec.internal || network.spec.options != spec.options {
        changed.networks.insert(spec.name.clone());
    }

    let mut network = Network { spec: spec.clone(), ..network };
    if moved {
        network.subnets.clone_from(&spec.subnets);
        network.leases.clear();
        network.claims.clear();
        ipam::release_vips(draft, network.id);
    }

    draft.put_network(network);
    Ok(())
}
