//! Computes the actions that bring interfaces, addresses and routes in line with a plan.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::{IpSubnet, NetworkDriver};

use super::{AttachmentPlan, Family, MeshPlan, NetworkPlan, NodePlan, SubnetPlan, VipPlan};
use crate::peers::ConntrackZone;

/// The interfaces, addresses and routes in the kernel that belong to this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observed {
    /// The node's bridges, and the interfaces whose names start with its prefix, such as the host sides of veth pairs.
    pub devices: BTreeSet<String>,
    /// The interfaces that this node created under other names: VLAN interfaces and the re-injection veth pair.
    pub aliased: BTreeSet<String>,
    /// This node's addresses on the loopback interface.
    pub loopback: BTreeSet<IpAddr>,
    /// Subnet routes to the loopback interface, each with its source address.
    pub subnets: BTreeMap<IpSubnet, IpAddr>,
    /// Routes to other nodes, each with its source address.
    pub remote_routes: BTreeMap<IpSubnet, IpAddr>,
    /// The zones that have an fwmark policy routing rule. Each zone stands for another node.
    pub mark_rules: BTreeSet<ConntrackZone>,
    /// The zones whose mark-based routing is in place, per address family.
    pub mark_routes: BTreeSet<(Family, ConntrackZone)>,
    /// Maps an address to its interface: a container's address to the veth that it is routed to, or a gateway address
    /// to the bridge that holds it.
    pub address_devices: BTreeMap<IpAddr, String>,
    /// Maps each bridge port to its bridge.
    pub bridge_ports: BTreeMap<String, String>,
    /// Maps the subnet of a bridge to the bridge that it is routed to.
    pub bridge_routes: BTreeMap<IpSubnet, String>,
    /// The interfaces that are down.
    pub down: BTreeSet<String>,
}

impl Observed {
    /// Returns the state that the kernel has after `plan` is applied.
    ///
    /// A macvlan or ipvlan parent interface may belong to the host. It counts as Orca's only if it is in `created`.
    pub fn from_plan(plan: &NodePlan, created: &BTreeSet<String>) -> Self {
        let (devices, parents) = devices(plan);
        let aliased = created.intersection(&parents).cloned().collect();
        let mark_rules = routed_zones(plan);
        let mark_routes = mark_rules.iter().flat_map(|zone| Family::ALL.map(|family| (family, *zone))).collect();
        let (address_devices, bridge_ports) = device_assignments(plan);

        Self {
            devices,
            aliased,
            loopback: addresses(plan),
            subnets: subnets(plan),
            remote_routes: remote_routes(plan),
            mark_rules,
            mark_routes,
            address_devices,
            bridge_ports,
            bridge_routes: bridge_routes(plan),
            down: BTreeSet::new(),
        }
    }

    /// Records the interfaces and addresses of the containers in the partial plan `part`. Their networks must already
    /// exist.
    pub(crate) fn add(&mut self, part: &NodePlan) {
        let (at, ports) = device_assignments(part);
        self.devices.extend(devices(part).0);
        self.address_devices.extend(at);
        self.bridge_ports.extend(ports);
    }
}

/// One idempotent change to interfaces, addresses or routes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action<'a> {
    /// Deletes an interface, such as a veth pair, together with its routes.
    RemoveDevice(String),
    /// Deletes a subnet's route.
    RemoveSubnet(IpSubnet),
    /// Deletes an address from the loopback interface.
    RemoveAddress(IpAddr),
    /// Adds an address to the loopback interface.
    AddAddress(IpAddr),
    /// Routes a subnet to the loopback interface.
    ///
    /// The route lets the host itself send packets to VIPs, and keeps packets to unassigned addresses off the default
    /// route. IPv6 cannot route a subnet to loopback. An IPv6 subnet is instead unreachable except for container
    /// addresses, and each VIP is local to the host.
    AddSubnet {
        subnet: IpSubnet,
        /// The host's address in the subnet.
        source: IpAddr,
    },
    /// Deletes a route to another node.
    RemoveRemoteRoute(IpSubnet),
    /// Creates the mesh interface, or adopts the existing one.
    Mesh {
        /// The interface name.
        device: String,
        /// The MTU in bytes.
        mtu: u32,
    },
    /// Removes the mark-based routing for a zone.
    RemoveMarkRoute(ConntrackZone),
    /// Creates or adopts the ingress interface, which carries published-port traffic between nodes, and sets up
    /// mark-based routing.
    Ingress {
        /// The interface name.
        device: String,
        /// The MTU in bytes.
        mtu: u32,
        /// The zones that need a mark-based route.
        zones: BTreeSet<ConntrackZone>,
    },
    /// Routes a prefix on another node through the mesh interface.
    AddRemoteRoute {
        prefix: IpSubnet,
        /// The host's address in the prefix's network.
        source: IpAddr,
        /// The name of the mesh interface.
        device: String,
    },
    /// Creates or adopts a network's bridge or VLAN interface.
    Link(&'a NetworkPlan),
    /// Creates a veth pair or adopts the existing one, and configures both sides.
    Attach {
        attachment: &'a AttachmentPlan,
        network: &'a NetworkPlan,
        /// Whether the interface already exists.
        adopt: bool,
    },
}

/// Returns the ordered actions that turn `observed` into `desired`. Removals come first to free their names and
/// addresses.
pub fn diff<'a>(observed: &Observed, desired: &'a NodePlan) -> Vec<Action<'a>> {
    let (devices, aliased) = devices(desired);
    let subnets = subnets(desired);
    let addresses = addresses(desired);
    let remote = remote_routes(desired);

    let mut actions = Vec::new();
    actions.extend(observed.devices.difference(&devices).cloned().map(Action::RemoveDevice));
    actions.extend(observed.aliased.difference(&aliased).cloned().map(Action::RemoveDevice));
    let stale = |(prefix, source): &(&IpSubnet, &IpAddr)| remote.get(prefix) != Some(*source);
    // If the mesh interface is removed, the kernel deletes its routes too.
    let gone = observed.remote_routes.iter().filter(stale).filter(|_| desired.mesh.is_some());
    actions.extend(gone.map(|(prefix, _)| Action::RemoveRemoteRoute(*prefix)));
    let zones = routed_zones(desired);
    actions.extend(observed.mark_rules.difference(&zones).copied().map(Action::RemoveMarkRoute));
    let stale_route = |(subnet, source): &(&IpSubnet, &IpAddr)| subnets.get(subnet) != Some(*source);
    actions.extend(observed.subnets.iter().filter(stale_route).map(|(subnet, _)| Action::RemoveSubnet(*subnet)));
    actions.extend(observed.loopback.difference(&addresses).copied().map(Action::RemoveAddress));
    actions.extend(addresses.difference(&observed.loopback).copied().map(Action::AddAddress));
    let missing_route = |(subnet, source): &(&IpSubnet, &IpAddr)| observed.subnets.get(subnet) != Some(*source);
    actions.extend(subnets.iter().filter(missing_route).map(|(&subnet, &source)| Action::AddSubnet { subnet, source }));
    if let Some(MeshPlan { mesh, .. }) = &desired.mesh {
        actions.push(Action::Mesh { device: mesh.device.clone(), mtu: mesh.mtu });
        if let Some(ingress) = &mesh.ingress {
            actions.push(Action::Ingress { device: ingress.device.clone(), mtu: mesh.ingress_mtu(), zones });
        }

        let missing = |(prefix, source): &(&IpSubnet, &IpAddr)| {
            observed.remote_routes.get(prefix) != Some(*source) || !observed.devices.contains(&mesh.device)
        };
        let device = || mesh.device.clone();
        actions.extend(remote.iter().filter(missing).map(|(&prefix, &source)| Action::AddRemoteRoute {
            prefix,
            source,
            device: device(),
        }));
    }
    let links = desired.networks.iter().filter(|network| network.link != NetworkDriver::Routed);
    actions.extend(links.map(Action::Link));
    let mut new = Vec::new();
    for attachment in &desired.attachments {
        let Some(network) = desired.network(attachment.network) else { continue };
        let adopt = observed.devices.contains(&desired.device(attachment));
        let list = if adopt { &mut actions } else { &mut new };
        list.push(Action::Attach { attachment, network, adopt });
    }
    // An existing interface must record that it loses the default route before a new one takes it. Otherwise a crash in
    // between would leave the container without that route.
    actions.append(&mut new);
    actions
}

fn routed(plan: &NodePlan) -> impl Iterator<Item = &NetworkPlan> {
    plan.networks.iter().filter(|network| network.link == NetworkDriver::Routed)
}

/// Returns the subnets and IPv6 VIPs of routed networks, each with the node's gateway address.
fn subnets(plan: &NodePlan) -> BTreeMap<IpSubnet, IpAddr> {
    let whole = routed(plan).flat_map(|network| &network.subnets).map(|entry| (entry.subnet, entry.gateway));
    whole.chain(plan.vips.iter().filter_map(|vip| vip_route(plan, vip))).collect()
}

/// Returns the route that lets the host's own packets to an IPv6 VIP reach DNAT.
fn vip_route(plan: &NodePlan, vip: &VipPlan) -> Option<(IpSubnet, IpAddr)> {
    let family = Family::of(vip.address);
    let network =
        plan.network(vip.network).filter(|network| network.link == NetworkDriver::Routed && family == Family::V6)?;
    Some((IpSubnet::new(vip.address, family.width())?, network.subnet(family)?.gateway))
}

/// Returns the prefixes of routed networks that are on other nodes, each with this node's gateway address in that
/// network.
fn remote_routes(plan: &NodePlan) -> BTreeMap<IpSubnet, IpAddr> {
    let entries = routed(plan).flat_map(|network| network.subnets.iter().map(move |entry| (network.id, entry)));
    let prefixes_of = |(id, entry): (_, &SubnetPlan)| {
        let gateway = entry.gateway;
        plan.remote_prefixes(id, Family::of(gateway)).map(move |prefix| (prefix, gateway)).collect::<Vec<_>>()
    };
    entries.flat_map(prefixes_of).collect()
}

/// Returns the zones that need mark-based routing: one per peer, plus the zone for packets whose route is not chosen
/// yet. Empty if the routing mesh is unused.
fn routed_zones(plan: &NodePlan) -> BTreeSet<ConntrackZone> {
    let Some((mesh, _)) = plan.ingress().filter(|(mesh, _)| mesh.ingress.is_some()) else { return BTreeSet::new() };
    mesh.peers.iter().map(|peer| peer.zone).chain([ConntrackZone::NONE]).collect()
}

/// Returns the addresses to assign to the loopback interface.
fn addresses(plan: &NodePlan) -> BTreeSet<IpAddr> {
    let next_hop = routed(plan).next().map(|_| Family::V4.next_hop());
    subnets(plan).into_values().chain(next_hop).collect()
}

/// Returns the subnets in which a bridge has an address, each with the name of its bridge.
fn bridged_subnets(plan: &NodePlan) -> impl Iterator<Item = (&SubnetPlan, String)> {
    let entries = plan.networks.iter().flat_map(|network| network.subnets.iter().map(move |entry| (network, entry)));
    let entries = entries.filter(|(_, entry)| entry.has_host_address());
    entries.filter_map(|(network, entry)| Some((entry, network.bridge(&plan.node_key)?)))
}

/// Returns the routes that the kernel adds for the addresses of bridges. A single address has no such route.
fn bridge_routes(plan: &NodePlan) -> BTreeMap<IpSubnet, String> {
    let routes = bridged_subnets(plan).map(|(entry, bridge)| (entry.subnet, bridge));
    routes.filter(|(subnet, _)| subnet.size() > 1).collect()
}

/// Returns the interface of each routed container address and bridge gateway, and the bridge of each bridge port.
fn device_assignments(plan: &NodePlan) -> (BTreeMap<IpAddr, String>, BTreeMap<String, String>) {
    let mut at = BTreeMap::new();
    let mut ports = BTreeMap::new();
    at.extend(bridged_subnets(plan).map(|(entry, bridge)| (entry.gateway, bridge)));
    for attachment in &plan.attachments {
        let Some(network) = plan.network(attachment.network) else { continue };
        if network.link == NetworkDriver::Routed {
            at.extend(attachment.addresses.iter().map(|address| (*address, plan.device(attachment))));
        }
        ports.extend(network.bridge(&plan.node_key).map(|bridge| (plan.device(attachment), bridge)));
    }
    (at, ports)
}

/// Returns two sets of interface names that the plan needs. The first is for [`Observed::devices`].
/// The second has the re-injection veth pair and the macvlan and ipvlan parents.
fn devices(plan: &NodePlan) -> (BTreeSet<String>, BTreeSet<String>) {
    let is_host_routed = |a: &&AttachmentPlan| plan.network(a.network).is_some_and(NetworkPlan::is_host_routed);
    let mut devices: BTreeSet<String> =
        plan.attachments.iter().filter(is_host_routed).map(|a| plan.device(a)).collect();
    devices.extend(plan.mesh.iter().map(|mesh| mesh.mesh.device.clone()));
    devices.extend(plan.mesh.iter().filter_map(|mesh| Some(mesh.mesh.ingress.as_ref()?.device.clone())));

    let mut aliased = BTreeSet::new();
    if plan.uses_host_firewall() {
        aliased.extend([plan.node_key.reinject_tx_device(), plan.node_key.reinject_rx_device()]);
    }

    for network in &plan.networks {
        match &network.link {
            NetworkDriver::Routed => {}
            NetworkDriver::Bridge { .. } => devices.extend(network.bridge(&plan.node_key)),
            NetworkDriver::Macvlan { parent, .. } | NetworkDriver::Ipvlan { parent, .. } => {
                aliased.insert(parent.clone());
            }
        }
    }
    (devices, aliased)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixtures::{plan, small_plans};
    use proptest::prelude::*;

    /// Simulates the effect of an action on the kernel's state.
    fn apply_action(observed: &mut Observed, action: &Action<'_>, plan: &NodePlan) {
        match action {
            Action::RemoveDevice(name) => {
                assert!(observed.devices.remove(name) || observed.aliased.remove(name));
                observed.address_devices.retain(|_, device| device != name);
                observed.bridge_routes.retain(|_, bridge| bridge != name);
                observed.bridge_ports.retain(|port, bridge| port != name && bridge != name);
                if *name == plan.node_key.mesh_device() {
                    observed.remote_routes.clear();
                }
            }
            Action::RemoveRemoteRoute(prefix) => assert!(observed.remote_routes.remove(prefix).is_some()),
            Action::Mesh { device, .. } => drop(observed.devices.insert(device.clone())),
            Action::RemoveMarkRoute(zone) => {
                assert!(observed.mark_rules.remove(zone));
                observed.mark_routes.retain(|(_, mark_routes)| mark_routes != zone);
            }
            Action::Ingress { device, zones, .. } => {
                observed.devices.insert(device.clone());
                observed.mark_rules.extend(zones);
                observed.mark_routes.extend(zones.iter().flat_map(|zone| Family::ALL.map(|family| (family, *zone))));
            }
            Action::AddRemoteRoute { prefix, source, device } => {
                assert!(observed.loopback.contains(source), "the kernel rejects an unassigned source address");
                assert!(observed.devices.contains(device), "the route's device does not exist");
                observed.remote_routes.insert(*prefix, *source);
            }
            Action::Link(network) => match &network.link {
                NetworkDriver::Routed => panic!("a routed network has no device to create"),
                NetworkDriver::Bridge { .. } => {
                    let bridge = plan.node_key.bridge(network.id);
                    observed.devices.insert(bridge.clone());
                    observed.bridge_routes.extend(network.subnets.iter().map(|entry| (entry.subnet, bridge.clone())));
                    observed.address_devices.retain(|_, device| *device != bridge);
                    observed
                        .address_devices
                        .extend(network.subnets.iter().map(|entry| (entry.gateway, bridge.clone())));
                }
                NetworkDriver::Macvlan { parent, .. } | NetworkDriver::Ipvlan { parent, .. } => {
                    observed.aliased.insert(parent.clone());
                }
            },
            Action::RemoveSubnet(subnet) => assert!(observed.subnets.remove(subnet).is_some()),
            Action::RemoveAddress(address) => {
                assert!(observed.loopback.remove(address));
                // The kernel deletes a route when its source address is removed.
                observed.subnets.retain(|_, source| source != address);
                observed.remote_routes.retain(|_, source| source != address);
            }
            Action::AddAddress(address) => assert!(observed.loopback.insert(*address)),
            Action::AddSubnet { subnet, source } => {
                assert!(observed.loopback.contains(source), "the kernel rejects an unassigned source address");
                observed.subnets.insert(*subnet, *source);
            }
            Action::Attach { attachment, network, adopt } => {
                let device = plan.device(attachment);
                match network.link {
                    NetworkDriver::Routed => {
                        observed.address_devices.retain(|_, at| *at != device);
                        observed
                            .address_devices
                            .extend(attachment.addresses.iter().map(|address| (*address, device.clone())));
                    }
                    NetworkDriver::Bridge { .. } => {
                        observed.bridge_ports.insert(device.clone(), plan.node_key.bridge(network.id));
                    }
                    NetworkDriver::Macvlan { .. } | NetworkDriver::Ipvlan { .. } => return,
                }
                assert!(observed.devices.insert(device) != *adopt);
            }
        }
    }

    #[test]
    fn existing_devices_are_adopted_and_stale_ones_removed() {
        let plan = plan();
        let mut observed = Observed::default();
        observed.devices.insert(plan.device(&plan.attachments[0]));
        observed.devices.insert("ogone0000000000".into());
        let actions = diff(&observed, &plan);
        assert_eq!(actions.first(), Some(&Action::RemoveDevice("ogone0000000000".into())));

        let adopted: Vec<bool> = actions
            .iter()
            .filter_map(|a| if let Action::Attach { adopt, .. } = a { Some(*adopt) } else { None })
            .collect();
        assert_eq!(adopted.iter().filter(|adopt| **adopt).count(), 1);
        assert_eq!(adopted.len(), plan.attachments.len());
    }

    proptest! {
        #[test]
        fn diff_converges_between_any_two_plans((before, after) in (small_plans(), small_plans())) {
            let mut observed = Observed::default();
            for plan in [&before, &after, &NodePlan::empty(after.node_key.clone())] {
                for action in diff(&observed, plan) {
                    apply_action(&mut observed, &action, plan);
                }
                prop_assert_eq!(&observed, &Observed::from_plan(plan, &observed.aliased));
                let left = diff(&observed, plan);
                let is_adoption = |action: &Action<'_>| match action {
                    Action::Attach { adopt, network, .. } => *adopt || !network.is_host_routed(),
                    Action::Link(_) | Action::Mesh { .. } | Action::Ingress { .. } => true,
                    _ => false,
                };
                prop_assert!(left.iter().all(is_adoption), "{:?}", left);
            }
            prop_assert_eq!(observed, Observed::default());
        }
    }
}
