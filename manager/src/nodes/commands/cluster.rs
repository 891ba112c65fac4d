//! Commands that create the cluster and change its settings.

use model::{
    AddressPool, Cluster, ClusterId, ClusterSpec, Firewall, FirewallAction, FirewallMatch, IpSubnet,
    MAX_FIREWALL_RULES, Network, NetworkId, NetworkSpec, Node, NodeDescription, NodeRole, NodeSpec, NodeState, RootCa,
    RootRotation, SecretData,
};

use crate::routes::checks;
use crate::state::{ApplyError, BRIDGE, Draft, Event, InitSwarm};

/// The default address pool of a standalone node: 2,048 networks of 4,096 addresses each.
const DEFAULT_POOL: ([u8; 4], u8, u8) = ([10, 128, 0, 0], 9, 20);

pub(crate) fn init_swarm(draft: &mut Draft, init: &InitSwarm) -> Result<(), ApplyError> {
    let cluster = draft.cluster()?;
    if cluster.identity.is_some() {
        return Err(ApplyError::AlreadyExists { kind: "cluster", name: cluster.id.to_string() });
    }

    let InitSwarm { identity, spec, address_pools, node, key, manager, address, availability, data_path_port } =
        init.clone();
    let address_pools = if address_pools.is_empty() { cluster.address_pools } else { address_pools };
    draft.put_cluster(Cluster { spec, identity: Some(identity), address_pools, data_path_port, ..cluster });
    let known = draft.state.nodes.get(&node).cloned();
    let known =
        known.unwrap_or_else(|| Node::new(node, draft.new_meta(), NodeDescription::default(), NodeState::Unknown));
    let spec = NodeSpec { role: NodeRole::Manager, availability, ..known.spec.clone() };
    draft.put_node(Node { spec, key, manager: Some(manager), address, ..known });
    forget_projects(draft);
    checks::check_proxy_ports(&draft.state)
}

/// Deletes the Compose projects without stopping their tasks, which the node's project manager has taken over.
fn forget_projects(draft: &mut Draft) {
    let before = draft.state.clone();
    for service in before.services.values().filter(|service| service.spec.belongs_to_node()) {
        for task in before.tasks_of(service.id) {
            draft.state.drop_task(task.id);
            draft.events.insert(Event::Task(task.id));
        }
        draft.state.drop_service(service.id);
        draft.events.insert(Event::Service(service.id));
    }
}

pub(crate) fn update_cluster(draft: &mut Draft, spec: ClusterSpec) -> Result<(), ApplyError> {
    let cluster = draft.cluster()?;
    let moves_proxy = cluster.spec.proxy_ports != spec.proxy_ports;
    if cluster.spec != spec {
        draft.put_cluster(Cluster { spec, ..cluster });
    }
    if moves_proxy { checks::check_proxy_ports(&draft.state) } else { Ok(()) }
}

pub(crate) fn set_firewall_rule(
    draft: &mut Draft,
    clients: FirewallMatch,
    access: Option<FirewallAction>,
) -> Result<(), ApplyError> {
    let cluster = draft.cluster()?;
    if let Some(node) = clients.node.filter(|_| access.is_some()) {
        draft.node(node)?;
    }
    let mut firewall = cluster.firewall.clone();
    firewall.set(clients, access);
    put_firewall(draft, cluster, firewall)
}

fn put_firewall(draft: &mut Draft, cluster: Cluster, firewall: Firewall) -> Result<(), ApplyError> {
    if firewall.rules().len() > MAX_FIREWALL_RULES {
        return Err(ApplyError::TooManyRules { limit: MAX_FIREWALL_RULES });
    }
    if firewall != cluster.firewall {
        draft.put_cluster(Cluster { firewall, ..cluster });
    }
    Ok(())
}

pub(crate) fn rotate_token(draft: &mut Draft, role: NodeRole, secret: &SecretData) -> Result<(), ApplyError> {
    let cluster = draft.cluster()?;
    let mut identity = cluster.identity.clone().ok_or(ApplyError::NotInSwarm)?;
    match role {
        NodeRole::Worker => identity.worker_secret = secret.clone(),
        NodeRole::Manager => identity.manager_secret = secret.clone(),
    }
    draft.put_cluster(Cluster { identity: Some(identity), ..cluster });
    Ok(())
}

pub(crate) fn set_unlock_key(draft: &mut Draft, key: &SecretData) -> Result<(), ApplyError> {
    let cluster = draft.cluster()?;
    let identity = cluster.identity.clone().ok_or(ApplyError::NotInSwarm)?;
    let identity = RootCa { unlock_key: key.clone(), ..identity };
    draft.put_cluster(Cluster { identity: Some(identity), ..cluster });
    Ok(())
}

pub(crate) fn rotate_ca(draft: &mut Draft, next: &RootRotation) -> Result<(), ApplyError> {
    let cluster = draft.cluster()?;
    let identity = cluster.identity.clone().ok_or(ApplyError::NotInSwarm)?;
    // Reject a second rotation to a built-in CA while one is in progress, because it is redundant. Any other
    // rotation replaces the pending one, which may never finish if an external CA has stopped responding. Replacing
    // is safe: all nodes still trust the current CA, which has cross-signed both new CAs.
    let is_builtin = |next: &RootRotation| next.signer.is_empty();
    if identity.next.as_ref().is_some_and(|before| is_builtin(before) && is_builtin(next)) {
        return Err(ApplyError::AlreadyExists { kind: "CA rotation for cluster", name: cluster.id.to_string() });
    }

    let identity = RootCa { next: Some(next.clone()), ..identity };
    draft.put_cluster(Cluster { identity: Some(identity), ..cluster });
    Ok(())
}

pub(crate) fn finish_rotation(draft: &mut Draft) -> Result<(), ApplyError> {
    let cluster = draft.cluster()?;
    let identity = cluster.identity.clone().ok_or(ApplyError::NotInSwarm)?;
    if let Some(RootRotation { ca, ca_key, cross: _, signer }) = identity.next.clone() {
        let identity = RootCa { ca, ca_key, signer, next: None, ..identity };
        draft.put_cluster(Cluster { identity: Some(identity), ..cluster });
    }
    Ok(())
}

pub(crate) fn set_level(draft: &mut Draft, level: u32) -> Result<(), ApplyError> {
    let cluster = draft.cluster()?;
    if level > cluster.level {
        draft.put_cluster(Cluster { level, ..cluster });
    }
    Ok(())
}

pub(crate) fn bootstrap(draft: &mut Draft, id: ClusterId, bridge: NetworkId) -> Result<(), ApplyError> {
    if let Some(cluster) = &draft.state.cluster {
        return Err(ApplyError::AlreadyExists { kind: "cluster", name: cluster.id.to_string() });
    }
    if let Some(network) = draft.state.network_named(BRIDGE).or_else(|| draft.state.networks.get(&bridge)) {
        return Err(ApplyError::AlreadyExists { kind: "network", name: network.spec.name.clone() });
    }

    let (address, length, prefix) = DEFAULT_POOL;
    let pool = IpSubnet::new(address.into(), length).map(|base| AddressPool { base, prefix });
    draft.state.cluster = Some(Cluster::new(id, draft.new_meta(), pool.into_iter().collect()).into());
    draft.events.insert(Event::Cluster);
    let spec = NetworkSpec { name: BRIDGE.into(), attachable: true, ..NetworkSpec::default() };

    draft.put_network(Network {
        id: bridge,
        meta: draft.new_meta(),
        spec,
        subnets: Vec::new(),
        leases: Default::default(),
        claims: Vec::new(),
    });
    Ok(())
}
