//! Commands for cluster bootstrap, network allocation, service endpoints and object removal.

use model::{
    AddressPool, Cluster, ClusterId, Endpoint, IpSubnet, Network, NetworkId, NetworkSpec, Node, NodeId, Service,
    ServiceId, ServiceSpec,
};

use super::{ApplyError, Draft, check_version};
use crate::state::Event;

/// The default address pool of a standalone node: 2,048 networks of 4,096 addresses each.
const DEFAULT_POOL: ([u8; 4], u8, u8) = ([10, 128, 0, 0], 9, 20);

/// Longest allowed IPv4 subnet prefix. A /29 has 8 addresses: two are reserved, one is for the node, and some are for
/// service VIPs.
const PREFIX_MAX: u8 = 29;

/// Longest allowed IPv6 subnet prefix.
const PREFIX_MAX_V6: u8 = 120;

/// Name of the default network for standalone containers. Each node has a separate instance.
pub const BRIDGE: &str = "bridge";

impl Draft<'_> {
    pub(super) fn bootstrap(&mut self, id: ClusterId, bridge: NetworkId) -> Result<(), ApplyError> {
        if let Some(cluster) = &self.state.cluster {
            return Err(ApplyError::AlreadyExists { kind: "cluster", name: cluster.id.to_string() });
        }
        if let Some(network) = self.state.network_named(BRIDGE).or_else(|| self.state.networks.get(&bridge)) {
            return Err(ApplyError::AlreadyExists { kind: "network", name: network.spec.name.clone() });
        }

        let (address, length, prefix) = DEFAULT_POOL;
        let pool = IpSubnet::new(address.into(), length).map(|base| AddressPool { base, prefix });
        self.state.cluster = Some(Cluster::new(id, self.new_meta(), pool.into_iter().collect()).into());
        self.events.insert(Event::Cluster);
        let spec = NetworkSpec { name: BRIDGE.into(), attachable: true, ..NetworkSpec::default() };

        self.put_network(Network {
            id: bridge,
            meta: self.new_meta(),
            spec,
            subnets: Vec::new(),
            leases: Default::default(),
            claims: Vec::new(),
        });
        Ok(())
    }

    pub(super) fn put_network(&mut self, mut network: Network) {
        network.meta = self.updated_meta(network.meta);
        self.events.insert(Event::Network(network.id));
        self.state.put_network(network);
    }

    fn network_at_version(&self, id: NetworkId, expected_version: u64) -> Result<Network, ApplyError> {
        let network = self.state.networks.get(&id).cloned();
        let network = network.ok_or_else(|| ApplyError::NotFound { kind: "network", name: id.to_string() })?;
        check_version("network", id, network.meta, expected_version, self.version)?;
        Ok(network)
    }

    pub(super) fn set_subnets(
        &mut self,
        id: NetworkId,
        subnets: &[IpSubnet],
        expected_version: u64,
    ) -> Result<(), ApplyError> {
        let network = self.network_at_version(id, expected_version)?;
        self.check_subnets(&network.spec.name, subnets)?;
        if network.subnets != subnets {
            self.release_vips(id);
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
    pub(super) fn check_subnets(&self, name: &str, subnets: &[IpSubnet]) -> Result<(), ApplyError> {
        let is_small = |subnet: &&IpSubnet| subnet.prefix() > if subnet.is_ipv4() { PREFIX_MAX } else { PREFIX_MAX_V6 };
        if let Some(subnet) = subnets.iter().find(is_small) {
            return Err(ApplyError::SubnetTooSmall { network: name.to_owned(), subnet: *subnet });
        }

        for (index, subnet) in subnets.iter().enumerate() {
            if let Some(other) = subnets[..index].iter().find(|other| other.overlaps(subnet)) {
                let network = name.to_owned();
                let other_subnet = *other;
                return Err(ApplyError::SubnetOverlap {
                    other: network.clone(),
                    network,
                    subnet: *subnet,
                    other_subnet,
                });
            }
        }

        for other in self.state.networks.values().filter(|other| other.spec.name != name) {
            let overlap = |subnet: &IpSubnet| other.subnets.iter().find(|taken| taken.overlaps(subnet)).copied();
            if let Some((subnet, other_subnet)) = subnets.iter().find_map(|subnet| Some((*subnet, overlap(subnet)?))) {
                let network = name.to_owned();
                let other = other.spec.name.clone();
                return Err(ApplyError::SubnetOverlap { network, subnet, other, other_subnet });
            }
        }
        Ok(())
    }

    /// Checks that user-specified subnets do not overlap the local subnets of nodes that may run the network's
    /// services. If a node gets an overlapping subnet later, the scheduler skips that node.
    pub(super) fn check_host_subnets(&self, network: &NetworkSpec, services: &[ServiceSpec]) -> Result<(), ApplyError> {
        let known = self.state.network_named(&network.name);
        // A macvlan or ipvlan network is expected to share its parent interface's subnet.
        if known.is_some_and(|known| known.spec.subnets == network.subnets) || network.bypasses_host() {
            return Ok(());
        }

        let is_on =
            |spec: &&ServiceSpec| spec.network.attachments().iter().any(|on| on.network == network.name && !on.local);
        let on: Vec<&ServiceSpec> = services.iter().filter(is_on).collect();
        let may_run = |node: &Node, spec: &ServiceSpec| {
            spec.placement.node.is_none_or(|pinned| pinned == node.id) && spec.placement.unmet(node).is_none()
        };
        self.check_node_overlap(network, |node| on.iter().any(|spec| may_run(node, spec)))
    }

    /// Rejects subnets that overlap a local subnet of any node selected by `filter`.
    pub(super) fn check_node_overlap(
        &self,
        network: &NetworkSpec,
        filter: impl Fn(&Node) -> bool,
    ) -> Result<(), ApplyError> {
        for node in self.state.nodes.values().filter(|node| !self.state.has_left(node)) {
            let found = node.description.overlap(&network.subnets);
            if let Some((subnet, other, holder)) = found.filter(|_| filter(node)) {
                let network = network.name.clone();
                let node = node.name();
                let holder = holder.to_owned();
                return Err(ApplyError::NodeSubnetOverlap { network, subnet, node, other, holder });
            }
        }
        Ok(())
    }

    pub(super) fn set_lease(
        &mut self,
        id: NetworkId,
        node: NodeId,
        blocks: &[IpSubnet],
        expected_version: u64,
    ) -> Result<(), ApplyError> {
        let not_found = || ApplyError::NotFound { kind: "network", name: id.to_string() };
        let network = self.state.networks.get(&id).ok_or_else(not_found)?;
        check_version("network", id, network.meta, expected_version, self.version)?;
        self.check_blocks(network, node, blocks)?;
        let is_needed = blocks.is_empty()
            && match network.spec.bypasses_host() && network.spec.config_from.is_none() {
                // Any node gives up its last LAN address if another needs it.
                true => self.state.has_task_on(network, node),
                false => self.state.may_hold_lease(network, node),
            };
        // A retry may have put a task on the node since the allocator decided, which leaves the network unchanged.
        if is_needed && network.spec.config_from.is_none() {
            let current_version = self.state.version;
            return Err(ApplyError::Stale { kind: "network", id: id.to_string(), expected_version, current_version });
        }

        // Take the network instead of copying it, because one entry can set hundreds of its leases.
        let mut network = self.state.networks.remove(&id).ok_or_else(not_found)?;
        if blocks.is_empty() && !is_needed {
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
        service.revised_at = match self.state.services.get(&service.id) {
            Some(before) if before.spec_version == service.spec_version => before.revised_at,
            Some(before) => before.revised_at.max(self.now),
            None => self.now,
        };

        service.granted_nodes = self.state.granted_nodes(&service).to_vec();
        sys::crash::inject("apply", &service.spec.labels);
        let is_changed = |before: &Service| {
            before.spec_version != service.spec_version || !before.spec.has_same_settings(&service.spec)
        };
        if service.quarantine.is_some() && self.state.services.get(&service.id).is_some_and(is_changed) {
            service.quarantine = None;
        }
        service.rebalances &= service.quarantine.is_none();
        service.scaling.is_stopped &= service.spec.autoscale.is_some() && service.spec.mode.slots() == Some(0);

        if service.removing && self.state.services.get(&service.id).is_some_and(|before| !before.removing) {
            self.remember_replicas(&service);
        }

        self.sync_schedule(&mut service);
        service.meta = self.updated_meta(service.meta);
        self.events.insert(Event::Service(service.id));

        let name = service.spec.name.clone();
        if !service.removing {
            self.state.former_services.remove(&name);
        }
        self.state.put_service(service);
        self.release_volumes(&name);
    }

    pub(super) fn service_at_version(&self, id: ServiceId, expected_version: u64) -> Result<Service, ApplyError> {
        let service = self.state.services.get(&id).cloned();
        let service = service.ok_or_else(|| ApplyError::NotFound { kind: "service", name: id.to_string() })?;
        check_version("service", id, service.meta, expected_version, self.version)?;
        Ok(service)
    }

    pub(super) fn set_endpoint(
        &mut self,
        id: ServiceId,
        endpoint: &Endpoint,
        expected_version: u64,
    ) -> Result<(), ApplyError> {
        let service = self.service_at_version(id, expected_version)?;
        self.check_vips(&service, endpoint)?;
        self.put_service(Service { endpoint: endpoint.clone(), ..service });
        Ok(())
    }

    pub(super) fn remove_service(&mut self, id: ServiceId, expected_version: u64) -> Result<(), ApplyError> {
        let service = self.service_at_version(id, expected_version)?;
        if let Some(task) = self.state.tasks_of(id).next() {
            return Err(ApplyError::AlreadyExists { kind: "task", name: task.name.clone() });
        }
        self.events.insert(Event::Service(id));
        self.state.drop_service(id);
        self.release_volumes(&service.spec.name);
        if service.spec.is_derived() {
            self.unbind_one_off(&service.spec.name);
        }
        if let Some(member) = &service.spec.stack {
            self.delete_releases_if_empty(&member.stack);
        }
        Ok(())
    }

    /// Checks that no service uses an object that is about to be removed. Returns [`ApplyError::Stale`] if a service
    /// has started to use the object, even though the object itself is unchanged.
    pub(super) fn check_unused(
        &self,
        kind: &'static str,
        id: impl ToString,
        expected_version: u64,
        uses: impl Fn(&ServiceSpec) -> bool,
    ) -> Result<(), ApplyError> {
        match self.state.service_specs().any(uses) {
            true => Err(ApplyError::Stale {
                kind,
                id: id.to_string(),
                expected_version,
                current_version: self.state.version,
            }),
            false => Ok(()),
        }
    }

    pub(super) fn remove_network(&mut self, id: NetworkId, expected_version: u64) -> Result<(), ApplyError> {
        let network = self.network_at_version(id, expected_version)?;
        let uses = |spec: &ServiceSpec| {
            spec.network.attachments().iter().any(|on| on.network == network.spec.name && !on.local)
        };
        self.check_unused("network", id, expected_version, uses)?;
        self.release_vips(id);
        self.events.insert(Event::Network(id));
        self.state.drop_network(id);
        Ok(())
    }
}
