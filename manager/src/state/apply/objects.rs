//! Commands for cluster bootstrap, network allocation, service endpoints and object removal.

use model::{
    AddressPool, Cluster, ClusterId, Endpoint, IpSubnet, Network, NetworkId, NetworkSpec, Node, NodeId, NodeState,
    Service, ServiceId, ServiceSpec,
};

use super::{Draft, Refusal, check_seen};
use crate::state::Event;

/// The default address pool of a standalone node: 2,048 networks of 4,096 addresses each.
const POOL: ([u8; 4], u8, u8) = ([10, 128, 0, 0], 9, 20);

/// Longest allowed IPv4 subnet prefix. A /29 has 8 addresses: two are reserved, one is for the node, and some are for
/// service VIPs.
const PREFIX_MAX: u8 = 29;

/// Longest allowed IPv6 subnet prefix.
const PREFIX_MAX_V6: u8 = 120;

/// Name of the default network for standalone containers. Each node has a separate instance.
pub const BRIDGE: &str = "bridge";

/// Returns whether the node has left the cluster.
pub(super) fn has_left(node: &Node) -> bool {
    node.key.is_empty() && node.state == NodeState::Down
}

impl Draft<'_> {
    pub(super) fn bootstrap(&mut self, id: ClusterId, bridge: NetworkId) -> Result<(), Refusal> {
        if let Some(cluster) = &self.state.cluster {
            return Err(Refusal::Exists { kind: "cluster", name: cluster.id.to_string() });
        }
        if let Some(network) = self.state.network_named(BRIDGE).or_else(|| self.state.networks.get(&bridge)) {
            return Err(Refusal::Exists { kind: "network", name: network.spec.name.clone() });
        }
        let (address, length, prefix) = POOL;
        let pool = IpSubnet::new(address.into(), length).map(|base| AddressPool { base, prefix });
        self.state.cluster = Some(Cluster::new(id, self.born(), pool.into_iter().collect()).into());
        self.events.insert(Event::Cluster);
        let spec = NetworkSpec { name: BRIDGE.into(), attachable: true, ..NetworkSpec::default() };
        self.put_network(Network {
            id: bridge,
            meta: self.born(),
            spec,
            subnets: Vec::new(),
            leases: Default::default(),
            claims: Vec::new(),
        });
        Ok(())
    }

    pub(super) fn put_network(&mut self, mut network: Network) {
        network.meta = self.touched(network.meta);
        self.events.insert(Event::Network(network.id));
        self.state.put_network(network);
    }

    fn seen_network(&self, id: NetworkId, seen: u64) -> Result<Network, Refusal> {
        let network = self.state.networks.get(&id).cloned();
        let network = network.ok_or_else(|| Refusal::NotFound { kind: "network", name: id.to_string() })?;
        check_seen("network", id, network.meta, seen, self.version)?;
        Ok(network)
    }

    pub(super) fn set_subnets(&mut self, id: NetworkId, subnets: &[IpSubnet], seen: u64) -> Result<(), Refusal> {
        let network = self.seen_network(id, seen)?;
        self.check_subnets(&network.spec.name, subnets)?;
        if network.subnets != subnets {
            self.withdraw_vips(id);
            self.put_network(Network {
                subnets: subnets.to_vec(),
                leases: Default::default(),
                claims: Vec::new(),
                ..network
            });
        }
        Ok(())
    }

    /// Checks that the subnets are large enough and overlap neither each other nor any other network in the cluster.
    pub(super) fn check_subnets(&self, name: &str, subnets: &[IpSubnet]) -> Result<(), Refusal> {
        let is_small = |subnet: &&IpSubnet| subnet.prefix() > if subnet.is_ipv4() { PREFIX_MAX } else { PREFIX_MAX_V6 };
        if let Some(subnet) = subnets.iter().find(is_small) {
            return Err(Refusal::SubnetTooSmall { network: name.to_owned(), subnet: *subnet });
        }
        for (index, subnet) in subnets.iter().enumerate() {
            if let Some(other) = subnets[..index].iter().find(|other| other.overlaps(subnet)) {
                let (network, other_subnet) = (name.to_owned(), *other);
                return Err(Refusal::SubnetOverlap { other: network.clone(), network, subnet: *subnet, other_subnet });
            }
        }
        for other in self.state.networks.values().filter(|other| other.spec.name != name) {
            let overlap = |subnet: &IpSubnet| other.subnets.iter().find(|taken| taken.overlaps(subnet)).copied();
            if let Some((subnet, other_subnet)) = subnets.iter().find_map(|subnet| Some((*subnet, overlap(subnet)?))) {
                let (network, other) = (name.to_owned(), other.spec.name.clone());
                return Err(Refusal::SubnetOverlap { network, subnet, other, other_subnet });
            }
        }
        Ok(())
    }

    /// Checks that user-specified subnets do not overlap the local subnets of nodes that may run the network's
    /// services. The scheduler skips nodes that develop an overlap later.
    pub(super) fn check_surroundings(&self, network: &NetworkSpec, services: &[ServiceSpec]) -> Result<(), Refusal> {
        let known = self.state.network_named(&network.name);
        // A macvlan or ipvlan network is expected to share its parent interface's subnet.
        if known.is_some_and(|known| known.spec.subnets == network.subnets) || network.is_elsewhere() {
            return Ok(());
        }
        let is_on =
            |spec: &&ServiceSpec| spec.network.attachments().iter().any(|on| on.network == network.name && !on.local);
        let on: Vec<&ServiceSpec> = services.iter().filter(is_on).collect();
        let may_run = |node: &Node, spec: &ServiceSpec| {
            spec.placement.node.is_none_or(|pinned| pinned == node.id) && spec.placement.unmet(node).is_none()
        };
        self.check_nodes(network, |node| on.iter().any(|spec| may_run(node, spec)))
    }

    /// Rejects subnets that overlap a local subnet of any node selected by `filter`.
    pub(super) fn check_nodes(&self, network: &NetworkSpec, is_of: impl Fn(&Node) -> bool) -> Result<(), Refusal> {
        for node in self.state.nodes.values().filter(|node| !has_left(node)) {
            let found = node.description.overlap(&network.subnets);
            if let Some((subnet, other, holder)) = found.filter(|_| is_of(node)) {
                let (network, node, holder) = (network.name.clone(), node.name(), holder.to_owned());
                return Err(Refusal::SubnetOfNode { network, subnet, node, other, holder });
            }
        }
        Ok(())
    }

    pub(super) fn set_lease(
        &mut self,
        id: NetworkId,
        node: NodeId,
        blocks: &[IpSubnet],
        seen: u64,
    ) -> Result<(), Refusal> {
        let mut network = self.seen_network(id, seen)?;
        self.check_blocks(&network, node, blocks)?;
        if blocks.is_empty() {
            network.leases.remove(&node);
            // A granted claim is a route to the node, so it must be removed with the node's address blocks.
            network.claims.retain(|claim| claim.node != node);
        } else {
            network.leases.insert(node, blocks.to_vec());
        }
        self.put_network(network);
        Ok(())
    }

    pub(super) fn put_service(&mut self, mut service: Service) {
        service.meta = self.touched(service.meta);
        self.events.insert(Event::Service(service.id));
        self.state.put_service(service);
    }

    pub(super) fn seen_service(&self, id: ServiceId, seen: u64) -> Result<Service, Refusal> {
        let service = self.state.services.get(&id).cloned();
        let service = service.ok_or_else(|| Refusal::NotFound { kind: "service", name: id.to_string() })?;
        check_seen("service", id, service.meta, seen, self.version)?;
        Ok(service)
    }

    pub(super) fn set_endpoint(&mut self, id: ServiceId, endpoint: &Endpoint, seen: u64) -> Result<(), Refusal> {
        let service = self.seen_service(id, seen)?;
        self.check_vips(&service, endpoint)?;
        self.put_service(Service { endpoint: endpoint.clone(), ..service });
        Ok(())
    }

    pub(super) fn remove_service(&mut self, id: ServiceId, seen: u64) -> Result<(), Refusal> {
        let service = self.seen_service(id, seen)?;
        if let Some(task) = self.state.tasks_of(id).next() {
            return Err(Refusal::Exists { kind: "task", name: task.name.clone() });
        }
        self.events.insert(Event::Service(id));
        self.state.drop_service(id);
        if let Some(member) = &service.spec.stack {
            self.forget_releases(&member.stack);
        }
        Ok(())
    }

    /// Rejects the removal of an object as stale if a service has started to use it, even though the object itself is
    /// unchanged.
    pub(super) fn check_unused(
        &self,
        kind: &'static str,
        id: impl ToString,
        seen: u64,
        uses: impl Fn(&ServiceSpec) -> bool,
    ) -> Result<(), Refusal> {
        match self.state.declared().any(uses) {
            true => Err(Refusal::Stale { kind, id: id.to_string(), seen, now: self.state.version }),
            false => Ok(()),
        }
    }

    pub(super) fn remove_network(&mut self, id: NetworkId, seen: u64) -> Result<(), Refusal> {
        let network = self.seen_network(id, seen)?;
        let uses = |spec: &ServiceSpec| {
            spec.network.attachments().iter().any(|on| on.network == network.spec.name && !on.local)
        };
        self.check_unused("network", id, seen, uses)?;
        self.withdraw_vips(id);
        self.events.insert(Event::Network(id));
        self.state.drop_network(id);
        Ok(())
    }
}
