//! Computes the actions that bring interfaces, addresses and routes in line with a plan.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::{IpSubnet, Link};

use super::{AttachmentPlan, Family, MeshPlan, NetworkPlan, NodePlan, VipPlan};
use crate::peers::Zone;

/// The interfaces, addresses and routes in the kernel that belong to this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observed {
    /// The interfaces whose names start with this node's prefix, such as the host sides of veth pairs.
    pub devices: BTreeSet<String>,
    /// The interfaces that this node created under other names: VLAN interfaces and the re-injection veth pair.
    pub marked: BTreeSet<String>,
    /// This node's addresses on the loopback interface.
    pub loopback: BTreeSet<IpAddr>,
    /// Subnet routes to the loopback interface, each with its source address.
    pub subnets: BTreeMap<IpSubnet, IpAddr>,
    /// Routes to other nodes, each with its source address.
    pub foreign: BTreeMap<IpSubnet, IpAddr>,
    /// The zones of the nodes for which a policy routing rule selects routes by mark.
    pub ways: BTreeSet<Zone>,
    /// The zones whose mark-based routing is in place, per address family.
    pub led: BTreeSet<(Family, Zone)>,
    /// The interface of each single address: the target of a container's host route, or the bridge that holds a gateway
    /// address.
    pub at: BTreeMap<IpAddr, String>,
    /// Maps each bridge port to its bridge.
    pub ports: BTreeMap<String, String>,
    /// The interfaces that are down.
    pub down: BTreeSet<String>,
}

impl Observed {
    /// Returns the state that the kernel has after `plan` is applied.
    ///
    /// A macvlan or ipvlan parent interface may belong to the host. It counts as Orca's only if it is in `made`.
    pub fn of(plan: &NodePlan, made: &BTreeSet<String>) -> Self {
        let (devices, parents) = devices(plan);
        let marked = made.intersection(&parents).cloned().collect();
        let ways = ways(plan);
        let led = ways.iter().flat_map(|zone| Family::ALL.map(|family| (family, *zone))).collect();
        let (at, ports) = places(plan);
        Self {
            devices,
            marked,
            loopback: addresses(plan),
            subnets: subnets(plan),
            foreign: foreign(plan),
            ways,
            led,
            at,
            ports,
            down: BTreeSet::new(),
        }
    }

    /// Adds the containers of a partial plan whose networks already exist.
    pub(crate) fn add(&mut self, part: &NodePlan) {
        let (at, ports) = places(part);
        self.devices.extend(devices(part).0);
        self.at.extend(at);
        self.ports.extend(ports);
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
    /// This gives the host's own packets to VIPs a route, and keeps packets to unassigned addresses off the default
    /// route. IPv6 has no such routes. An IPv6 subnet is instead unreachable except for container addresses, and each
    /// VIP is local to the host.
    AddSubnet {
        subnet: IpSubnet,
        /// The host's address in the subnet.
        source: IpAddr,
    },
    /// Deletes a route to another node.
    RemoveForeign(IpSubnet),
    /// Creates the mesh interface, or adopts the existing one.
    Mesh {
        /// The interface name.
        device: String,
        /// The MTU in bytes.
        mtu: u32,
    },
    /// Removes the mark-based routing for a zone.
    RemoveWay(Zone),
    /// Creates or adopts the ingress interface, which carries published-port traffic between nodes, and sets up
    /// mark-based routing.
    Ingress {
        /// The interface name.
        device: String,
        /// The MTU in bytes.
        mtu: u32,
        /// The zones that need a mark-based route.
        ways: BTreeSet<Zone>,
    },
    /// Routes a prefix on another node through the mesh interface.
    AddForeign {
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
    let (devices, marked) = devices(desired);
    let (subnets, addresses, foreign) = (subnets(desired), addresses(desired), foreign(desired));

    let mut actions = Vec::new();
    actions.extend(observed.devices.difference(&devices).cloned().map(Action::RemoveDevice));
    actions.extend(observed.marked.difference(&marked).cloned().map(Action::RemoveDevice));
    let stale = |(prefix, source): &(&IpSubnet, &IpAddr)| foreign.get(prefix) != Some(*source);
    // If the mesh interface is removed, the kernel deletes its routes too.
    let gone = observed.foreign.iter().filter(stale).filter(|_| desired.mesh.is_some());
    actions.extend(gone.map(|(prefix, _)| Action::RemoveForeign(*prefix)));
    let ways = ways(desired);
    actions.extend(observed.ways.difference(&ways).copied().map(Action::RemoveWay));
    let stale_route = |(subnet, source): &(&IpSubnet, &IpAddr)| subnets.get(subnet) != Some(*source);
    actions.extend(observed.subnets.iter().filter(stale_route).map(|(subnet, _)| Action::RemoveSubnet(*subnet)));
    actions.extend(observed.loopback.difference(&addresses).copied().map(Action::RemoveAddress));
    actions.extend(addresses.difference(&observed.loopback).copied().map(Action::AddAddress));
    let missing_route = |(subnet, source): &(&IpSubnet, &IpAddr)| observed.subnets.get(subnet) != Some(*source);
    actions.extend(subnets.iter().filter(missing_route).map(|(&subnet, &source)| Action::AddSubnet { subnet, source }));
    if let Some(MeshPlan { mesh, .. }) = &desired.mesh {
        actions.push(Action::Mesh { device: mesh.device.clone(), mtu: mesh.mtu });
        if let Some(ingress) = &mesh.ingress {
            actions.push(Action::Ingress { device: ingress.device.clone(), mtu: mesh.ingress_mtu(), ways });
        }
        let missing = |(prefix, source): &(&IpSubnet, &IpAddr)| {
            observed.foreign.get(prefix) != Some(*source) || !observed.devices.contains(&mesh.device)
        };
        let device = || mesh.device.clone();
        actions.extend(foreign.iter().filter(missing).map(|(&prefix, &source)| Action::AddForeign {
            prefix,
            source,
            device: device(),
        }));
    }
    let links = desired.networks.iter().filter(|network| network.link != Link::Routed);
    actions.extend(links.map(Action::Link));
    for attachment in &desired.attachments {
        let Some(network) = desired.network(attachment.network) else { continue };
        let adopt = observed.devices.contains(&desired.device(attachment));
        actions.push(Action::Attach { attachment, network, adopt });
    }
    actions
}

fn routed(plan: &NodePlan) -> impl Iterator<Item = &NetworkPlan> {
    plan.networks.iter().filter(|network| network.link == Link::Routed)
}

/// Returns the subnets and IPv6 VIPs of routed networks, each with the node's gateway address.
fn subnets(plan: &NodePlan) -> BTreeMap<IpSubnet, IpAddr> {
    let whole = routed(plan).flat_map(|network| &network.subnets).map(|side| (side.subnet, side.gateway));
    whole.chain(plan.vips.iter().filter_map(|vip| own_route(plan, vip))).collect()
}

/// Returns the route that lets the host's own packets to an IPv6 VIP reach DNAT.
fn own_route(plan: &NodePlan, vip: &VipPlan) -> Option<(IpSubnet, IpAddr)> {
    let family = Family::of(vip.address);
    let network = plan.network(vip.network).filter(|network| network.link == Link::Routed && family == Family::V6)?;
    Some((IpSubnet::new(vip.address, family.width())?, network.side(family)?.gateway))
}

/// Returns the prefixes of routed networks that are on other nodes, each with this node's gateway address in that
/// network.
fn foreign(plan: &NodePlan) -> BTreeMap<IpSubnet, IpAddr> {
    let sides = routed(plan).flat_map(|network| network.subnets.iter().map(move |side| (network.id, side)));
    let of_side = |(id, side): (_, &super::SubnetPlan)| {
        let gateway = side.gateway;
        plan.foreign(id, Family::of(gateway)).map(move |prefix| (prefix, gateway)).collect::<Vec<_>>()
    };
    sides.flat_map(of_side).collect()
}

/// Returns the zones that need mark-based routing: one per peer, plus the zone for packets whose route is not chosen
/// yet. Empty if the routing mesh is unused.
fn ways(plan: &NodePlan) -> BTreeSet<Zone> {
    let Some((mesh, _)) = plan.crossing().filter(|(mesh, _)| mesh.ingress.is_some()) else { return BTreeSet::new() };
    mesh.peers.iter().map(|peer| peer.zone).chain([Zone::NONE]).collect()
}

/// Returns the addresses to assign to the loopback interface.
fn addresses(plan: &NodePlan) -> BTreeSet<IpAddr> {
    let next_hop = routed(plan).next().map(|_| Family::V4.next_hop());
    subnets(plan).into_values().chain(next_hop).collect()
}

/// Returns the interface of each routed container address and bridge gateway, and the bridge of each bridge port.
fn places(plan: &NodePlan) -> (BTreeMap<IpAddr, String>, BTreeMap<String, String>) {
    let (mut at, mut ports) = (BTreeMap::new(), BTreeMap::new());
    for network in plan.networks.iter().filter(|network| matches!(network.link, Link::Bridge { .. })) {
        at.extend(network.subnets.iter().map(|side| (side.gateway, plan.node_key.bridge(network.id))));
    }
    for attachment in &plan.attachments {
        match plan.network(attachment.network).map(|network| &network.link) {
            Some(Link::Routed) => {
                at.extend(attachment.addresses.iter().map(|address| (*address, plan.device(attachment))))
            }
            Some(Link::Bridge { .. }) => {
                ports.insert(plan.device(attachment), plan.node_key.bridge(attachment.network));
            }
            Some(Link::Macvlan { .. } | Link::Ipvlan { .. }) | None => {}
        }
    }
    (at, ports)
}

/// Returns the interfaces that have this node's name prefix, and separately the re-injection pair and the macvlan and
/// ipvlan parents.
fn devices(plan: &NodePlan) -> (BTreeSet<String>, BTreeSet<String>) {
    let meets_host = |a: &&AttachmentPlan| plan.network(a.network).is_some_and(NetworkPlan::meets_host);
    let mut devices: BTreeSet<String> = plan.attachments.iter().filter(meets_host).map(|a| plan.device(a)).collect();
    devices.extend(plan.mesh.iter().map(|mesh| mesh.mesh.device.clone()));
    devices.extend(plan.mesh.iter().filter_map(|mesh| Some(mesh.mesh.ingress.as_ref()?.device.clone())));
    let mut marked = BTreeSet::new();
    if plan.asks_host() {
        marked.extend([plan.node_key.asks(), plan.node_key.asked()]);
    }
    for network in &plan.networks {
        match &network.link {
            Link::Routed => {}
            Link::Bridge { .. } => drop(devices.insert(plan.node_key.bridge(network.id))),
            Link::Macvlan { parent, .. } | Link::Ipvlan { parent, .. } => drop(marked.insert(parent.clone())),
        }
    }
    (devices, marked)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::sample::{plan, small_plans};
    use proptest::prelude::*;

    /// Simulates the effect of an action on the kernel's state.
    fn carry_out(observed: &mut Observed, action: &Action<'_>, plan: &NodePlan) {
        match action {
            Action::RemoveDevice(name) => {
                assert!(observed.devices.remove(name) || observed.marked.remove(name));
                observed.at.retain(|_, device| device != name);
                observed.ports.retain(|port, bridge| port != name && bridge != name);
                if *name == plan.node_key.mesh() {
                    observed.foreign.clear();
                }
            }
            Action::RemoveForeign(prefix) => assert!(observed.foreign.remove(prefix).is_some()),
            Action::Mesh { device, .. } => drop(observed.devices.insert(device.clone())),
            Action::RemoveWay(zone) => {
                assert!(observed.ways.remove(zone));
                observed.led.retain(|(_, led)| led != zone);
            }
            Action::Ingress { device, ways, .. } => {
                observed.devices.insert(device.clone());
                observed.ways.extend(ways);
                observed.led.extend(ways.iter().flat_map(|zone| Family::ALL.map(|family| (family, *zone))));
            }
            Action::AddForeign { prefix, source, device } => {
                assert!(observed.loopback.contains(source), "the kernel rejects an unassigned source address");
                assert!(observed.devices.contains(device), "the route's device does not exist");
                observed.foreign.insert(*prefix, *source);
            }
            Action::Link(network) => match &network.link {
                Link::Routed => panic!("a routed network has no device to create"),
                Link::Bridge { .. } => {
                    let bridge = plan.node_key.bridge(network.id);
                    observed.devices.insert(bridge.clone());
                    observed.at.retain(|_, device| *device != bridge);
                    observed.at.extend(network.subnets.iter().map(|side| (side.gateway, bridge.clone())));
                }
                Link::Macvlan { parent, .. } | Link::Ipvlan { parent, .. } => {
                    observed.marked.insert(parent.clone());
                }
            },
            Action::RemoveSubnet(subnet) => assert!(observed.subnets.remove(subnet).is_some()),
            Action::RemoveAddress(address) => {
                assert!(observed.loopback.remove(address));
                // The kernel deletes a route when its source address is removed.
                observed.subnets.retain(|_, source| source != address);
                observed.foreign.retain(|_, source| source != address);
            }
            Action::AddAddress(address) => assert!(observed.loopback.insert(*address)),
            Action::AddSubnet { subnet, source } => {
                assert!(observed.loopback.contains(source), "the kernel rejects an unassigned source address");
                observed.subnets.insert(*subnet, *source);
            }
            Action::Attach { attachment, network, adopt } => {
                let device = plan.device(attachment);
                match network.link {
                    Link::Routed => {
                        observed.at.retain(|_, at| *at != device);
                        observed.at.extend(attachment.addresses.iter().map(|address| (*address, device.clone())));
                    }
                    Link::Bridge { .. } => {
                        observed.ports.insert(device.clone(), plan.node_key.bridge(network.id));
                    }
                    Link::Macvlan { .. } | Link::Ipvlan { .. } => return,
                }
                assert!(observed.devices.insert(device) != *adopt);
            }
        }
    }

    #[test]
    fn existing_devices_are_adopted_and_stale_ones_go() {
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
        fn any_plan_leads_to_any_other((before, after) in (small_plans(), small_plans())) {
            let mut observed = Observed::default();
            for plan in [&before, &after, &NodePlan::empty(after.node_key.clone())] {
                for action in diff(&observed, plan) {
                    carry_out(&mut observed, &action, plan);
                }
                prop_assert_eq!(&observed, &Observed::of(plan, &observed.marked));
                let left = diff(&observed, plan);
                let is_adoption = |action: &Action<'_>| match action {
                    Action::Attach { adopt, network, .. } => *adopt || !network.meets_host(),
                    Action::Link(_) | Action::Mesh { .. } | Action::Ingress { .. } => true,
                    _ => false,
                };
                prop_assert!(left.iter().all(is_adoption), "{:?}", left);
            }
            prop_assert_eq!(observed, Observed::default());
        }
    }
}
