//! Parts of a network's subnets that nodes give out by themselves, so that containers start without a manager.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::{IpSubnet, Network, NetworkId, NodeId, Service, Task};

use super::endpoints::fixed_addresses;
use crate::scope::Scope;
use crate::state::{Command, State};

/// Prefix of a part of an IPv4 subnet: 16 addresses, so that a default one has room for nine hundred nodes.
const BLOCK: u8 = 28;
/// Prefix of a part of a small one, as users choose them: 8 addresses, so that a /24 has room for two dozen nodes.
const SMALL_BLOCK: u8 = 29;
/// Prefix of the largest part that a node with many tasks is given at once: 64 addresses. Services have as many at least.
const LARGE_BLOCK: u8 = 26;
/// How many bits longer than a subnet's prefix that of a node's part is, as long as it is between those.
const NODES: u8 = 6;
/// How many bits longer than a subnet's prefix that of its services' part is: 1,024 addresses of a default subnet.
const SERVICES: u8 = 4;
/// Addresses kept for standalone containers on each node; fewer where the network is small.
const SPARE: u128 = 8;

/// Leases as many address blocks as each node's tasks need, and releases the leases that workers no longer need.
pub fn allocate(state: &State, scope: &Scope, commands: &mut Vec<Command>) {
    let mut needs: BTreeMap<(NetworkId, NodeId), u128> = BTreeMap::new();
    let attachable: Vec<&Network> = state.networks.values().filter(|network| network.spec.attachable).collect();
    for node in scope.nodes(state) {
        for network in state.tasks_on(node).flat_map(|task| uses(state, task)) {
            *needs.entry((network, node)).or_default() += 1;
        }
        for network in attachable.iter().filter(|network| state.may_attach(network, node)) {
            needs.entry((network.id, node)).or_default();
        }
    }
    // A service that belongs to one node may have containers of its own there before, or besides, its tasks.
    for service in scope.services(state).filter(|service| !service.removing) {
        let Some(node) = service.spec.placement.node.filter(|node| state.nodes.contains_key(node)) else { continue };
        for attachment in service.spec.network.attachments() {
            if let Some(network) = state.network_of(attachment) {
                needs.entry((network.id, node)).or_default();
            }
        }
    }
    needs.retain(|(network, node), _| state.networks.get(network).is_some_and(|it| may_hold_lease(state, it, *node)));
    release(state, scope, commands);
    if needs.is_empty() {
        return;
    }
    let fixed: BTreeSet<IpAddr> = fixed_addresses(state).collect();
    let mut grown: BTreeMap<NetworkId, BTreeSet<IpSubnet>> = BTreeMap::new();
    // Where there is no part left for one node there is none for the next.
    let mut exhausted: BTreeSet<IpSubnet> = BTreeSet::new();
    for ((network, node), tasks) in needs {
        let Some(network) = state.networks.get(&network) else { continue };
        let taken = grown.entry(network.id).or_insert_with(|| network.leases.values().flatten().copied().collect());
        let mut blocks = network.leases.get(&node).cloned().unwrap_or_default();
        let before = blocks.len();
        let reserved = fixed.iter().copied().chain(network.spec.ipam.reserved()).collect();
        for &subnet in &network.subnets {
            // The first address of a node's first part is the node's own.
            let spare = SPARE.min(network.spec.ipam.range_of(subnet).size() / 64);
            while !exhausted.contains(&subnet) {
                let missing = (tasks + spare + 1).saturating_sub(usable(subnet, &blocks, &reserved));
                if missing == 0 {
                    break;
                }
                let Some(block) = free_block(network, subnet, missing, taken, &fixed) else {
                    exhausted.insert(subnet);
                    break;
                };
                taken.insert(block);
                blocks.push(block);
            }
        }
        if blocks.len() > before {
            commands.push(Command::SetLease { network: network.id, node, blocks, seen: network.meta.version });
        }
    }
}

/// Releases leases that their nodes may no longer hold.
fn release(state: &State, scope: &Scope, commands: &mut Vec<Command>) {
    for node in scope.nodes(state).filter(|node| state.is_worker(*node)) {
        for network in state.networks.values().filter(|network| network.leases.contains_key(&node)) {
            if !may_hold_lease(state, network, node) {
                let seen = network.meta.version;
                commands.push(Command::SetLease { network: network.id, node, blocks: Vec::new(), seen });
            }
        }
    }
}

/// Returns whether `node` may have a lease in `network`.
///
/// A lease gives access to the whole network, so a worker has one only while it has a reason to be there. Managers are
/// trusted and keep their leases.
fn may_hold_lease(state: &State, network: &Network, node: NodeId) -> bool {
    let is_pinned = |service: &Service| {
        !service.removing
            && service.spec.placement.node == Some(node)
            && service.spec.network.attachments().iter().any(|it| !it.local && it.network == network.spec.name)
    };
    !state.is_worker(node)
        || state.may_attach(network, node)
        || state.tasks_on(node).any(|task| task.needs_networks() && uses(state, task).any(|id| id == network.id))
        || state.services_on(&network.spec.name).any(is_pinned)
}

fn uses<'a>(state: &'a State, task: &'a Task) -> impl Iterator<Item = NetworkId> + 'a {
    task.spec.network.attachments().iter().filter_map(|a| state.network_of(a)).map(|network| network.id)
}

/// Whether a node has addresses of a network, or there is a part left for it.
pub fn can_lease(network: &Network, node: NodeId) -> bool {
    network.leases.contains_key(&node) || network.subnets.iter().all(|subnet| has_part(network, *subnet))
}

/// All parts are whole smallest ones, and apart: what is not leased is a part or more.
fn has_part(network: &Network, subnet: IpSubnet) -> bool {
    // What is left may be barred.
    if !network.claims.is_empty() {
        let taken = network.leases.values().flatten().copied().collect();
        return free_block(network, subnet, 1, &taken, &BTreeSet::new()).is_some();
    }
    let range = network.spec.ipam.range_of(subnet);
    let services = services_of(network, &range).map_or(0, |part| part.size());
    let leased = network.leases.values().flatten().filter(|block| range.overlaps(block)).map(IpSubnet::size);
    let least = range.part(block_prefix(&range), 0).map_or(0, |part| part.size());
    leased.sum::<u128>() + services + least <= range.size()
}

/// How many addresses of a subnet a node can give out of its parts, its own among them: neither the subnet's ends nor a
/// reserved one.
fn usable(subnet: IpSubnet, blocks: &[IpSubnet], reserved: &BTreeSet<IpAddr>) -> u128 {
    let blocks: Vec<&IpSubnet> = blocks.iter().filter(|block| subnet.contains(block.network())).collect();
    let inside = |address: &IpAddr| blocks.iter().any(|block| block.contains(*address));
    let ends = [0, subnet.size() - 1].into_iter().filter_map(|offset| subnet.nth(offset));
    let nobodys = ends.chain(reserved.iter().copied()).filter(inside).collect::<BTreeSet<_>>().len();
    blocks.iter().map(|block| block.size()).sum::<u128>().saturating_sub(nobodys as u128)
}

/// The first part that nobody has, of no more addresses than are missing as long as there are smaller parts. If possible one
/// without a fixed address: its node has to keep that free.
fn free_block(
    network: &Network,
    subnet: IpSubnet,
    missing: u128,
    taken: &BTreeSet<IpSubnet>,
    fixed: &BTreeSet<IpAddr>,
) -> Option<IpSubnet> {
    let range = network.spec.ipam.range_of(subnet);
    let services = services_of(network, &range);
    let least = block_prefix(&range);
    let wanted = if range.is_ipv4() { 32 - missing.max(1).ilog2().min(31) as u8 } else { least };
    let free = |prefix| {
        node_parts(range, prefix, services)
            .filter(|block| !is_taken(taken, block) && !is_barred(network, subnet, block))
    };
    let is_clean = |block: &IpSubnet| !fixed.iter().any(|address| block.contains(*address));
    let mut prefixes = wanted.max(LARGE_BLOCK).min(least)..=least;
    prefixes.find_map(|prefix| free(prefix).find(is_clean)).or_else(|| free(least).next())
}

/// Whether a container has claimed the address that a node would take for itself in a part: the first usable one.
fn is_barred(network: &Network, subnet: IpSubnet, block: &IpSubnet) -> bool {
    let is_usable = |at: &IpAddr| *at != subnet.network() && !network.spec.ipam.reserved().any(|other| other == *at);
    let first = (0..block.size()).filter_map(|offset| block.nth(offset)).find(is_usable);
    network.claims.iter().any(|claim| claim.stands() && Some(claim.address) == first)
}

/// Whether somebody has some of a part. Those that are taken are apart: only the last one that begins before its end can be
/// in it or around it.
fn is_taken(taken: &BTreeSet<IpSubnet>, block: &IpSubnet) -> bool {
    let width = if block.is_ipv4() { 32 } else { 128 };
    let end = block.nth(block.size() - 1).and_then(|last| IpSubnet::new(last, width));
    end.is_some_and(|end| taken.range(..=end).next_back().is_some_and(|other| other.overlaps(block)))
}

/// The parts of a length beside the services' one.
fn node_parts(range: IpSubnet, prefix: u8, services: Option<IpSubnet>) -> impl Iterator<Item = IpSubnet> {
    let parts = (0u128..).map_while(move |index| range.part(prefix, index));
    parts.filter(move |part| !services.is_some_and(|services| services.overlaps(part)))
}

/// The smallest part of a subnet: at most a quarter of a small one. Of an IPv6 subnet there are parts for a thousand
/// nodes.
fn block_prefix(subnet: &IpSubnet) -> u8 {
    if !subnet.is_ipv4() {
        return subnet.prefix().saturating_add(10).min(126);
    }
    let prefix = subnet.prefix();
    prefix.saturating_add(NODES).clamp(BLOCK, SMALL_BLOCK).max(prefix.saturating_add(2)).min(30)
}

/// What of a network's range is for services; where containers are on one link, nothing is.
fn services_of(network: &Network, range: &IpSubnet) -> Option<IpSubnet> {
    if network.spec.is_link() { None } else { services_part(range) }
}

/// What of a range is for the services' addresses. In IPv4 the first part: a sixteenth, but not less than 64 addresses or a
/// quarter. In IPv6 the last one, as nodes had the first before services had any; a small range is the containers' alone.
pub fn services_part(subnet: &IpSubnet) -> Option<IpSubnet> {
    let block = block_prefix(subnet);
    if subnet.is_ipv4() {
        let least = LARGE_BLOCK.max(subnet.prefix().saturating_add(2)).min(30);
        return subnet.part(subnet.prefix().saturating_add(SERVICES).min(least), 0);
    }
    let bits = block.checked_sub(subnet.prefix()).filter(|bits| *bits >= 2)?;
    subnet.part(block, (1 << bits) - 1)
}
