//! Leases address blocks to nodes. A node assigns addresses from its blocks locally, so containers can start without a
//! manager. It keeps its blocks until the range has no free one left, and then gives up those that it does not use.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::{IpSubnet, Network, NetworkId, Node, NodeId, NodeState, Task};

use super::lan::{is_small_lan, lan_blocks};
use super::pass::Pass;
use super::standalone::standalone_containers;
use crate::scheduling::address_space::{Area, Layout};
use crate::scheduling::dirty_set::DirtySet;
use crate::state::{Command, State};

/// The number of addresses reserved for further containers on each node. Small networks reserve fewer.
const SPARE_ADDRESSES: u128 = 8;

/// What one node has on one network.
#[derive(Debug, Clone, Copy, Default)]
struct Demand {
    /// The tasks that have not terminated.
    tasks: u128,
    /// The terminated tasks, whose addresses should not be reused immediately.
    history: u128,
    containers: u128,
    has_pinned_service: bool,
}

impl Demand {
    /// Returns the number of containers that cannot run without an address.
    fn needed(self) -> u128 {
        self.tasks + self.containers
    }
}

/// Leases as many address blocks as each node's containers need, and releases the leases that workers no longer need.
pub fn allocate<'a>(state: &'a State, scope: &DirtySet, pass: &mut Pass<'a>, commands: &mut Vec<Command>) {
    let demands = demands(state, scope);
    release_leases(state, scope, &demands, commands);

    for ((network, node), demand) in demands {
        let Some(network) = state.networks.get(&network) else { continue };
        let held = network.leases.get(&node);
        let mut blocks = held.cloned().unwrap_or_default();

        for layout in Layout::all(state, network) {
            match is_small_lan(network, layout.subnet()) {
                true => grow_on_lan(state, network, layout, demand, pass, &mut blocks),
                false => grow(network, layout, demand, pass, &mut blocks),
            }
        }

        // A network that the nodes configure has leases without blocks.
        let joins = network.spec.config_from.is_some() && held.is_none();
        if blocks.len() > held.map_or(0, Vec::len) || joins {
            commands.push(set_lease(network, node, blocks));
        }
    }
}

fn set_lease(network: &Network, node: NodeId, blocks: Vec<IpSubnet>) -> Command {
    Command::SetLease { network: network.id, node, blocks, expected_version: network.meta.version }
}

/// Returns the demand of each node in `scope` on each network in which it should have a lease.
fn demands(state: &State, scope: &DirtySet) -> BTreeMap<(NetworkId, NodeId), Demand> {
    let mut demands: BTreeMap<(NetworkId, NodeId), Demand> = BTreeMap::new();
    let attachable =
        std::cell::LazyCell::new(|| Vec::from_iter(state.networks.values().filter(|network| network.spec.attachable)));

    for node in scope.nodes(state) {
        for task in state.tasks_on(node) {
            for network in task_networks(state, task) {
                let demand = demands.entry((network, node)).or_default();
                *(if task.needs_networks() { &mut demand.tasks } else { &mut demand.history }) += 1;
            }
        }

        for network in attachable.iter() {
            if state.may_attach(network, node) || demands.contains_key(&(network.id, node)) {
                demands.entry((network.id, node)).or_default().containers = standalone_containers(state, network, node);
            }
        }
    }

    // A service pinned to a node may run one-off containers there, even when it has no tasks.
    for service in scope.services(state).filter(|service| !service.removing) {
        let Some(node) = service.spec.placement.node.filter(|node| state.nodes.contains_key(node)) else { continue };
        for network in service.spec.network.attachments().iter().filter_map(|on| state.network_of(on)) {
            demands.entry((network.id, node)).or_default().has_pinned_service = true;
        }
    }

    // Each node chooses the addresses on its own default bridge.
    let bridge = state.network_named(crate::state::BRIDGE).map(|network| network.id);
    demands.retain(|(id, node), demand| {
        let may_hold_lease = || state.networks.get(id).is_some_and(|network| state.may_hold_lease(network, *node));
        Some(*id) != bridge && (demand.tasks > 0 || may_hold_lease())
    });
    demands
}

fn task_networks<'a>(state: &'a State, task: &'a Task) -> impl Iterator<Item = NetworkId> + 'a {
    task.spec.network.attachments().iter().filter_map(|on| state.network_of(on)).map(|network| network.id)
}

/// Adds blocks of one subnet until the node has what it needs, and spare addresses if there are plenty.
fn grow<'a>(network: &Network, layout: Layout<'a>, demand: Demand, pass: &mut Pass<'a>, blocks: &mut Vec<IpSubnet>) {
    let spare = demand.history + SPARE_ADDRESSES.min(layout.range.size() / 64);

    loop {
        let wanted = missing_addresses(network, layout.subnet(), blocks, &pass.fixed, demand.needed() + spare);
        if wanted == 0 {
            return;
        }

        let needed = missing_addresses(network, layout.subnet(), blocks, &pass.fixed, demand.needed());
        // Nodes without containers must leave room for services.
        let area = if needed > 0 && demand.needed() > 0 { Area::Anywhere } else { Area::OutsideVipBlock };
        let (space, fixed) = pass.space(layout);

        let missing = needed.max(wanted.min(space.spare_addresses()));
        let Some(block) = (missing > 0).then(|| space.find_block(missing, area, fixed)).flatten() else { return };
        space.lease(block);
        blocks.push(block);
    }
}

/// Adds single addresses of a small LAN range, preferably not static ones.
fn grow_on_lan<'a>(
    state: &State,
    network: &Network,
    layout: Layout<'a>,
    demand: Demand,
    pass: &mut Pass<'a>,
    blocks: &mut Vec<IpSubnet>,
) {
    let subnet = layout.subnet();
    let mut wanted = demand.needed() + demand.history;
    if network.spec.attachable || demand.has_pinned_service {
        // Spare addresses must not come out of another node's share.
        let share = lan_blocks(network, subnet).count() / state.nodes.len().max(1);
        wanted = (share.max(1) as u128).clamp(wanted, wanted + SPARE_ADDRESSES);
    }

    while usable_addresses(network, subnet, blocks, &pass.fixed) < wanted {
        let (space, fixed) = pass.space(layout);
        let free = lan_blocks(network, subnet).filter(|block| !space.is_leased(block));
        let Some(block) = free.min_by_key(|block| fixed.contains(&block.network())) else { return };
        space.lease(block);
        blocks.push(block);
    }
}

/// Returns how many more addresses of `subnet` a node with these blocks needs for this number of containers. They can
/// use any subnet of the family, but the node itself needs one address in each.
fn missing_addresses(
    network: &Network,
    subnet: IpSubnet,
    blocks: &[IpSubnet],
    fixed: &BTreeSet<IpAddr>,
    containers: u128,
) -> u128 {
    let usable = |subnet: IpSubnet| usable_addresses(network, subnet, blocks, fixed);
    let others = network.subnets.iter().filter(|other| **other != subnet && other.is_ipv4() == subnet.is_ipv4());
    let elsewhere: u128 = others.map(|other| usable(*other).saturating_sub(1)).sum();
    (containers.saturating_sub(elsewhere) + 1).saturating_sub(usable(subnet))
}

/// Returns how many addresses of `subnet` a node can use from its blocks, including its own address. Excludes static
/// and reserved addresses, and the subnet's first and last address.
fn usable_addresses(network: &Network, subnet: IpSubnet, blocks: &[IpSubnet], fixed: &BTreeSet<IpAddr>) -> u128 {
    let blocks = || blocks.iter().filter(|block| subnet.contains(block.network()));
    let is_inside = |address: &IpAddr| blocks().any(|block| block.contains(*address));

    let ends = [0, subnet.size() - 1].into_iter().filter_map(|offset| subnet.nth(offset));
    let excluded = ends.chain(fixed.iter().copied()).chain(network.spec.ipam.reserved());
    let unusable = BTreeSet::from_iter(excluded.filter(is_inside)).len();
    blocks().map(IpSubnet::size).sum::<u128>().saturating_sub(unusable as u128)
}

/// Releases the address blocks of workers that no longer qualify for a lease (see [`State::may_hold_lease`]).
fn release_leases(
    state: &State,
    scope: &DirtySet,
    demands: &BTreeMap<(NetworkId, NodeId), Demand>,
    commands: &mut Vec<Command>,
) {
    for node in scope.nodes(state).filter(|node| state.is_worker(*node)) {
        for network in state.networks.values().filter(|network| network.leases.contains_key(&node)) {
            if !demands.contains_key(&(network.id, node)) && !state.may_hold_lease(network, node) {
                commands.push(set_lease(network, node, Vec::new()));
            }
        }
    }
}

/// Returns the commands that take back the idle blocks in those subnets of `network` that have no free block.
pub fn release_idle_blocks(state: &State, network: &Network, fixed: &BTreeSet<IpAddr>) -> Vec<Command> {
    let layouts = Layout::all(state, network).filter(|layout| !is_small_lan(network, layout.subnet()));
    let full = Vec::from_iter(layouts.filter(|layout| !layout.has_free_block(Area::OutsideVipBlock)));
    if full.is_empty() {
        return Vec::new();
    }

    let shrink = |(node, held): (&NodeId, &Vec<IpSubnet>)| {
        let usage = Usage::of(state, network, state.nodes.get(node)?)?;
        let mut blocks = held.clone();
        for layout in &full {
            usage.drop_idle_blocks(network, layout, fixed, &mut blocks);
        }
        (blocks.len() < held.len()).then(|| set_lease(network, *node, blocks))
    };
    network.leases.iter().filter(|(_, blocks)| blocks.len() > network.subnets.len()).filter_map(shrink).collect()
}

/// All that a node uses of a network.
struct Usage {
    addresses: BTreeSet<IpAddr>,
    /// The number of tasks and standalone containers.
    containers: u128,
}

impl Usage {
    /// Returns `None` unless the managers know every address, which they do not while a container starts or the node is
    /// out of contact.
    fn of(state: &State, network: &Network, node: &Node) -> Option<Self> {
        let attached = Vec::from_iter(node.description.attached.iter().filter(|on| on.network == network.id));
        let reported = node.description.address_demand.get(&network.id).copied().unwrap_or(0);
        if node.state != NodeState::Ready || node.stale_since.is_some() || reported as usize > attached.len() {
            return None;
        }

        let mut addresses = BTreeSet::from_iter(attached.iter().flat_map(|on| &on.addresses).copied());
        // Only the owner of a block can answer a claim.
        addresses.extend(network.claims.iter().filter(|claim| claim.is_active()).map(|claim| claim.address));

        let mut containers = standalone_containers(state, network, node.id);
        let tasks = state.tasks_on(node.id).filter(|task| task.needs_networks());
        for task in tasks.filter(|task| task_networks(state, task).any(|id| id == network.id)) {
            let attachments = &task.status.container.as_ref()?.attachments;
            addresses
                .extend(&attachments.iter().find(|on| on.network == network.id && !on.addresses.is_empty())?.addresses);
            containers += 1;
        }
        Some(Self { addresses, containers })
    }

    /// Removes the unused blocks of one subnet. A node fills its blocks in order, so the last ones go first.
    fn drop_idle_blocks(
        &self,
        network: &Network,
        layout: &Layout<'_>,
        fixed: &BTreeSet<IpAddr>,
        blocks: &mut Vec<IpSubnet>,
    ) {
        let own = layout.node_address(blocks);

        for block in blocks.clone().into_iter().rev().filter(|block| layout.subnet().covers(block)) {
            let is_used = self.addresses.iter().chain(&own).any(|address| block.contains(*address));
            let rest = Vec::from_iter(blocks.iter().copied().filter(|other| *other != block));
            if !is_used && missing_addresses(network, layout.subnet(), &rest, fixed, self.containers) == 0 {
                *blocks = rest;
            }
        }
    }
}

/// Returns a range of `network` that has no free block, unless `node` already has a lease. Ignores small LAN ranges.
pub fn exhausted_range(state: &State, network: &Network, node: NodeId) -> Option<IpSubnet> {
    if network.leases.contains_key(&node) {
        return None;
    }

    let mut layouts = Layout::all(state, network).filter(|layout| !is_small_lan(network, layout.subnet()));
    layouts.find(|layout| !layout.has_free_block(Area::Anywhere)).map(|layout| layout.range)
}
