//! The network controller's mutable inputs, guarded by a single lock.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use model::{
    Assignments, ContainerId, LocalNetwork, NetworkId, NodeId, PortRange, PortSpec, Protocol, ServiceEndpoint,
};

use super::NetnsOwner;
use super::config_only::{Configs, configure_all};
use super::inputs::Sandboxes;
use super::recent_backends::RecentBackends;

/// Host ports on any address. The number of ports bounds the set, so nothing has to be evicted.
pub type Ports = BTreeSet<(Protocol, u16)>;

/// The controller's lifecycle. It only moves forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The previous daemon's containers are still being adopted, so the plan is incomplete and is not applied.
    Restoring,
    Running,
    /// The network has been removed permanently. Later changes are not applied.
    TornDown,
}

/// The mutable inputs of the network plan. See [`NetworkController`](super::NetworkController) for the locking rule.
pub(super) struct State {
    pub phase: Phase,
    /// This node's ID as used in the current assignments.
    pub node: NodeId,
    pub assigned: Arc<Assignments>,
    /// The ports that confined services may publish only with a grant.
    pub closed_ports: Ports,
    /// `assigned` without the ports that are closed to their services, and with the settings of `configs`.
    pub permitted: Arc<Assignments>,
    pub recent_backends: RecentBackends,
    pub configs: Configs,
    /// Local-scope networks, except for the config-only ones.
    pub local: Arc<BTreeMap<NetworkId, LocalNetwork>>,
    /// Warnings about networks that overlap host subnets which appeared after the network was created.
    pub overlaps: Vec<String>,
    pub sandboxes: Sandboxes,
    /// For each container that shares another container's network namespace, the namespace used by its current or next
    /// run.
    pub shared_netns: BTreeMap<ContainerId, NetnsOwner>,
    /// The address at which other nodes reach this node. `None` on a standalone node.
    pub advertise_addr: Option<IpAddr>,
    /// The smallest path MTU to any other node, in bytes, or 0 if unknown.
    pub path_mtu: u32,
    /// The TCP ports on which the daemon listens.
    pub daemon_ports: BTreeSet<u16>,
}

impl State {
    pub fn new(
        node: NodeId,
        assigned: Assignments,
        local: BTreeMap<NetworkId, LocalNetwork>,
        closed_ports: Ports,
    ) -> Self {
        let assigned = Arc::new(assigned);
        let mut recent_backends = RecentBackends::default();
        recent_backends.update(&assigned, node, Instant::now());

        let mut state = Self {
            phase: Phase::Restoring,
            node,
            permitted: assigned.clone(),
            assigned,
            closed_ports,
            recent_backends,
            configs: Configs::new(),
            local: Arc::default(),
            overlaps: Vec::new(),
            sandboxes: Sandboxes::new(),
            shared_netns: BTreeMap::new(),
            advertise_addr: None,
            path_mtu: 0,
            daemon_ports: BTreeSet::new(),
        };
        state.set_own_networks(local);
        state
    }

    /// Returns the local-scope networks, including the config-only ones.
    pub fn own_networks(&self) -> BTreeMap<NetworkId, LocalNetwork> {
        self.local.iter().chain(&self.configs).map(|(id, network)| (*id, network.clone())).collect()
    }

    /// Replaces the [`own_networks`](Self::own_networks).
    pub fn set_own_networks(&mut self, all: BTreeMap<NetworkId, LocalNetwork>) {
        let (configs, local): (Configs, _) = all.into_iter().partition(|(_, network)| network.is_config_only());
        self.configs = configs;
        self.local = Arc::new(local);
        self.refresh_permitted();
    }

    /// Computes `permitted` again after one of its inputs has changed.
    pub fn refresh_permitted(&mut self) {
        self.permitted = configure_all(permitted(&self.assigned, &self.closed_ports), &self.configs);
    }

    /// Replaces the assignments, which are those of `node`.
    pub fn assign(&mut self, node: NodeId, assigned: Arc<Assignments>) {
        self.recent_backends.update(&assigned, node, Instant::now());
        self.node = node;
        self.assigned = assigned;
        self.refresh_permitted();
    }

    /// Allows the plan to be applied, unless the network has already been torn down.
    pub fn mark_restored(&mut self) {
        if self.phase == Phase::Restoring {
            self.phase = Phase::Running;
        }
    }

    /// Drops the cached backends and containers of other nodes, which are stale after a reboot. No traffic is routed to
    /// other nodes until the managers send new assignments.
    pub fn clear_remote_endpoints(&mut self) {
        let mut assigned = Assignments::clone(&self.assigned);
        for endpoint in assigned.endpoints.values_mut() {
            endpoint.backends.retain(|backend| backend.node == self.node);
            endpoint.starting.clear();
        }
        assigned.peer_endpoints.clear();
        self.assigned = Arc::new(assigned);
        self.refresh_permitted();
    }
}

/// Returns the host port if the service is confined and has no grant for it.
pub fn ungranted(service: &ServiceEndpoint, port: &PortSpec) -> Option<(Protocol, u16)> {
    let number = port.published.filter(|_| service.confined_to().is_some())?;
    let is_granted = service.granted_ports.iter().any(|range| range.covers(PortRange::single(number)));
    (!is_granted).then_some((port.protocol, number))
}

/// Returns the assignments without the ports that are closed to their services.
fn permitted(assigned: &Arc<Assignments>, closed: &Ports) -> Arc<Assignments> {
    let mut result = assigned.clone();
    for (id, service) in &assigned.endpoints {
        let is_open = |port: &PortSpec| ungranted(service, port).is_none_or(|port| !closed.contains(&port));
        if !service.ports.iter().all(is_open)
            && let Some(copy) = Arc::make_mut(&mut result).endpoints.get_mut(id)
        {
            copy.ports.retain(is_open);
        }
    }
    result
}
